//! P21: reads the forecast for a loss, causes that loss, and compares it with what clients see.
//!
//! A predicted pause may not occur, and the successor may be another replica. The forecast does not cover a further
//! failure, one that the sentinel has not noticed yet, a hook's veto, or a lag above a `max-loss` limit.
//!
//! An outage is observed for at least 4 simulated seconds, and in one seed of 20 for 15. Hosts with a majority of the
//! voters are never cut off, because they would continue as the fleet. The named successor, the remedies, and the
//! limits on failovers and on loss are not checked.
//!
//! With a hidden flaw, the forecast names the worst case, so only a promise of survival must come true.

use super::flaws::{self, FLAWS, Flaw};
use super::{Checked, DEADLINE_US, FOREVER_US, Failure, Run, STEP_US, Scenario, play, sweep_with_results};
use crate::simulation::SECOND;
use crate::simulation::cluster::group_name;
use crate::simulation::layout::{Layout, Servers, ZoneSource, host_address};
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::world::MS;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::tolerance::{AtRisk, Forecast, GroupForecast, Outcome};

const SEEDS: u64 = 70;
const SEEDS_WITH_FLAWS: u64 = 24;
/// A longer time between two writes is a pause.
const GAP_MAX_US: u64 = 150 * MS;
const OUTCOMES: [Outcome; 5] =
    [Outcome::NoEffect, Outcome::Pause, Outcome::Failover, Outcome::Unsupervised, Outcome::Outage];
const RISKS: [AtRisk; 4] = [AtRisk::None, AtRisk::Unconfirmed, AtRisk::Confirmed, AtRisk::All];

/// The forecast for one group, and what happened.
struct Comparison {
    expected: GroupForecast,
    outcome: Outcome,
    lost: AtRisk,
    /// The loss included a voter or a server of the group.
    is_affected: bool,
}

struct Loss {
    forecast: Forecast,
    /// Those from before the loss.
    voters: BTreeSet<Host>,
    comparisons: Vec<Comparison>,
}

fn require(holds: bool, text: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation!(P21, "{}", text())) }
}

fn survives(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::NoEffect | Outcome::Pause | Outcome::Failover)
}

impl Comparison {
    fn check_promise(&self) -> Checked {
        let Comparison { expected, outcome, lost, .. } = self;
        require(!survives(expected.outcome) || (survives(*outcome) && *lost <= expected.at_risk), || {
            format!("forecast {expected:?}, result {outcome:?}, lost {lost:?}")
        })
    }

    fn check(&self) -> Checked {
        let Comparison { expected, outcome, lost, is_affected } = self;
        // Whether writes wait depends on how the host fails, and on which sentinel leads at that moment.
        let is_pause_avoided =
            *is_affected && (expected.outcome, *outcome) == (Outcome::Pause, Outcome::NoEffect);
        require(expected.outcome == *outcome || is_pause_avoided, || {
            format!("forecast {:?}, result {outcome:?} in {}", expected.outcome, expected.group)
        })?;
        let is_covered = *lost <= expected.at_risk;
        require(is_covered && (expected.at_risk == AtRisk::All) == (*lost == AtRisk::All), || {
            format!("at risk {:?}, lost {lost:?} in {}", expected.at_risk, expected.group)
        })
    }
}

impl Run {
    fn hosts(&self) -> BTreeSet<String> {
        self.layout.process_hosts().map(host_address).collect()
    }

    fn zones(&self) -> BTreeSet<String> {
        let hosts = self.layout.process_hosts().filter(|_| self.layout.zone_source != ZoneSource::None);
        hosts.map(|host| self.layout.zones[host].to_owned()).collect()
    }

    /// Prefers the place of a master, whose loss has the most outcomes.
    fn draw_place(&mut self) -> String {
        let host = match self.rng.u32(..3) {
            0 => self.layout.server_hosts[self.master(0)],
            _ => self.rng.choice(Vec::from_iter(self.layout.process_hosts())).unwrap(),
        };
        let is_zone = self.layout.zone_source != ZoneSource::None && self.rng.u32(..3) == 0;
        if is_zone { self.layout.zones[host].to_owned() } else { host_address(host) }
    }

    fn has_majority(&self, is_counted: impl Fn(&Host) -> bool) -> bool {
        let voters = self.voters();
        voters.iter().filter(|voter| is_counted(voter)).count() > voters.len() / 2
    }

    /// Stops one or two processes, but keeps the majority that is needed to answer.
    fn degrade(&mut self) -> Checked {
        let (count, all) = (self.rng.usize(1..=2), self.world.client_host());
        let processes = BTreeSet::from_iter((0..count).map(|_| self.rng.usize(..all)));
        if self.has_majority(|voter| !processes.contains(voter)) {
            let failure = if self.rng.bool() { Failure::Crash } else { Failure::PowerOff };
            self.fail(&processes, failure);
            self.run_for(self.reaction_us() + 2 * SECOND)?;
        }
        Ok(())
    }

    fn start_maintenance(&mut self) -> Checked {
        let node = self.rng.usize(..self.world.plan.nodes);
        let (name, address) = (group_name(self.world.group_of(node)), self.layout.server_address(node));
        let instance = if self.rng.u32(..3) == 0 { String::new() } else { format!(" INSTANCE {address}") };
        self.command(&format!("SENTINEL PAUSE {name}{instance}"));
        self.run_for(500 * MS)
    }

    fn forecast(&self, sentinel: usize, places: &[&str]) -> Checked<Forecast> {
        let core = self.world.sentinels[sentinel].core.as_ref().unwrap();
        core.forecast(self.world.sentinel_now(sentinel), places).map_err(|reason| violation!(P21, "{reason}"))
    }

    fn check_tolerance(&self, sentinel: usize) -> Checked {
        let core = self.world.sentinels[sentinel].core.as_ref().unwrap();
        let tolerance = core
            .status(self.world.sentinel_now(sentinel))
            .tolerance
            .ok_or_else(|| violation!(P21, "the status has no tolerance"))?;
        let (hosts, zones, mut critical) = (self.hosts(), self.zones(), BTreeSet::new());
        for place in hosts.union(&zones) {
            if !self.forecast(sentinel, &[place])?.survives {
                critical.insert(place.clone());
            }
        }
        let agrees = tolerance.any_host == hosts.is_disjoint(&critical)
            && tolerance.any_zone == (!zones.is_empty()).then(|| zones.is_disjoint(&critical))
            && critical == tolerance.critical.iter().map(|place| place.name.clone()).collect();
        require(agrees, || {
            format!("the status differs from the forecasts, which name {critical:?}: {tolerance:?}")
        })
    }

    /// The time in which leases end, and the sentinels notice a failure and usually handle it.
    fn reaction_us(&self) -> u64 {
        // A stock master counts a silent replica until `min-replicas-max-lag` has passed.
        let lag_us = if self.layout.servers == Servers::StockModel { 3500 * MS } else { 0 };
        SECOND + 2 * self.world.plan.down_after_ms * MS + lag_us
    }

    fn outcome(&self, group: usize, old_master: usize) -> Outcome {
        let writers = &self.writers[group];
        if self.world.now_us - writers.served_us > GAP_MAX_US {
            Outcome::Outage
        } else if self.answering().is_empty() {
            Outcome::Unsupervised
        } else if writers.master != old_master {
            Outcome::Failover
        } else if writers.longest_gap_us > GAP_MAX_US {
            Outcome::Pause
        } else {
            Outcome::NoEffect
        }
    }

    /// Runs until the outcomes are final. To keep the sweep fast, only some seeds run for the whole deadline.
    fn observe(&mut self, forecast: &Forecast) -> Checked<Vec<Outcome>> {
        let masters = Vec::from_iter(self.groups().map(|group| self.master(group)));
        let outcomes =
            |run: &Run| Vec::from_iter(run.groups().map(|group| run.outcome(group, masters[group])));
        let survivors = |run: &Run| outcomes(run).into_iter().filter(|outcome| survives(*outcome)).count();
        let deadline_us = self.world.now_us + DEADLINE_US / 2;
        self.run_for(self.reaction_us())?;
        if self.layout.servers != Servers::StockModel && survivors(self) < self.layout.groups {
            self.run_for(2 * SECOND)?;
        }
        let expected = forecast.groups.iter().filter(|group| survives(group.outcome)).count();
        let is_long = self.rng.u32(..20) == 0;
        while self.world.now_us < deadline_us && (is_long || survivors(self) < expected) {
            self.run_for(STEP_US)?;
        }
        Ok(outcomes(self))
    }

    /// Some links of a failing master end a little earlier, so that its replicas hold different writes.
    fn cut_some_replication_links(&mut self, failing: &BTreeSet<Host>) -> Checked {
        let mut pairs = Vec::new();
        for group in self.groups() {
            let master = self.world.node_host(self.master(group));
            pairs.extend(self.servers_left(group).map(|node| (master, self.world.node_host(node))));
        }
        pairs.retain(|(master, replica)| {
            failing.contains(master) && !failing.contains(replica) && self.rng.bool()
        });
        self.world.cut(NetworkFault::Blocks { pairs, lose: false }, FOREVER_US);
        self.run_for(2 * STEP_US)
    }

    fn compare_forecast(&mut self) -> Checked<Vec<Comparison>> {
        // Each sentinel must have polled the settled servers.
        self.run_for(1200 * MS)?;
        if self.rng.u32(..3) == 0 {
            self.degrade()?;
        }
        if self.rng.u32(..6) == 0 {
            self.start_maintenance()?;
        }
        let Loss { forecast, voters, comparisons } = self.cause_loss()?;
        comparisons.iter().try_for_each(Comparison::check)?;
        let has_survived = comparisons.iter().all(|group| survives(group.outcome));
        let totals = (has_survived, voters.len(), (&voters - &self.lost).len());
        require((forecast.survives, forecast.voters, forecast.voters_left) == totals, || {
            format!("survival, voters and voters left are {totals:?}")
        })?;
        Ok(comparisons)
    }

    fn compare_with_flaw(&mut self) -> Checked<(Flaw, Vec<Comparison>)> {
        let flaw = self.add_flaw()?;
        let Loss { comparisons, .. } = self.cause_loss()?;
        comparisons.iter().try_for_each(Comparison::check_promise)?;
        Ok((flaw, comparisons))
    }

    /// Reads the forecast for a random loss, and causes that loss.
    fn cause_loss(&mut self) -> Checked<Loss> {
        self.wait_until(|run| require(!run.answering().is_empty(), || "no sentinel answers".into()))?;
        let sentinel = self.rng.choice(self.answering()).unwrap();
        let count = if self.rng.u32(..5) == 0 { 2 } else { 1 };
        let places = BTreeSet::from_iter((0..count).map(|_| self.draw_place()));
        let places = Vec::from_iter(places.iter().map(String::as_str));
        let forecast = self.forecast(sentinel, &places)?;
        self.note(format!("s{}: {forecast:?}", sentinel + 1));
        self.check_tolerance(sentinel)?;

        let (voters, processes) = (self.voters(), &self.processes_in(&places) - &self.lost);
        let failure = match self.rng.u32(..5) {
            0 => Failure::Crash,
            // A majority that is cut off continues as the fleet, so the other side would be the lost one.
            1 | 2 if !self.has_majority(|voter| processes.contains(voter)) => Failure::CutOff,
            _ => Failure::PowerOff,
        };
        self.reset_measurements();
        if failure != Failure::Crash {
            self.cut_some_replication_links(&processes)?;
        }
        self.fail(&processes, failure);
        let outcomes = self.observe(&forecast)?;

        let mut comparisons = Vec::new();
        for (group, &outcome) in outcomes.iter().enumerate() {
            let expected = forecast.groups.iter().find(|expected| expected.group == group_name(group));
            let expected = expected.ok_or_else(|| violation!(P21, "the forecast lacks a group"))?.clone();
            let mut servers = self.world.cluster().plan.nodes_of(group);
            let is_affected = !voters.is_disjoint(&processes)
                || servers.any(|node| processes.contains(&self.world.node_host(node)));
            comparisons.push(Comparison { expected, outcome, lost: self.lost_writes(group), is_affected });
        }
        Ok(Loss { forecast, voters, comparisons })
    }
}

pub(super) const FORECAST: Scenario = Scenario {
    name: "zones-forecast",
    weight: 4,
    run: |seed| play(seed, Layout::random, Run::compare_forecast).0,
};

pub(super) const HIDDEN_FLAWS: Scenario = Scenario {
    name: "zones-hidden-flaws",
    weight: 3,
    run: |seed| play(seed, flaws::draw_layout, Run::compare_with_flaw).0,
};

#[test]
fn forecast_matches_the_real_loss() {
    let seeds =
        sweep_with_results(FORECAST.name, SEEDS, |seed| play(seed, Layout::random, Run::compare_forecast));
    let mut totals = BTreeMap::<String, usize>::new();
    for Comparison { expected, outcome, lost, .. } in seeds.iter().flatten() {
        *totals.entry(format!("forecast {:?}, result {outcome:?}", expected.outcome)).or_default() += 1;
        *totals.entry(format!("at risk {:?}, lost {lost:?}", expected.at_risk)).or_default() += 1;
    }
    println!("{} seeds: {totals:#?}", seeds.len());
    if seeds.len() as u64 >= SEEDS {
        for outcome in OUTCOMES {
            assert!(
                seeds.iter().flatten().any(|group| group.outcome == outcome),
                "no seed ends in {outcome:?}"
            );
        }
        for risk in RISKS {
            assert!(seeds.iter().flatten().any(|group| group.lost == risk), "no seed loses {risk:?}");
        }
    }
}

#[test]
fn no_hidden_flaw_breaks_a_promise_of_the_forecast() {
    let seeds = sweep_with_results(HIDDEN_FLAWS.name, SEEDS_WITH_FLAWS, |seed| {
        play(seed, flaws::draw_layout, Run::compare_with_flaw)
    });
    let mut totals = BTreeMap::<(Flaw, bool, bool), usize>::new();
    for (flaw, groups) in &seeds {
        for group in groups {
            *totals.entry((*flaw, survives(group.expected.outcome), survives(group.outcome))).or_default() +=
                1;
        }
    }
    println!("{} seeds, by flaw, forecast survival and real survival: {totals:?}", seeds.len());
    if seeds.len() as u64 >= SEEDS_WITH_FLAWS {
        assert!(
            FLAWS.iter().all(|flaw| seeds.iter().any(|(drawn, _)| drawn == flaw)),
            "a flaw is never drawn"
        );
        assert!(totals.keys().any(|(_, is_promised, _)| *is_promised), "no seed promises survival");
    }
}

/// The leader sees one of five replicas fail a moment before the master on the same host.
#[test]
fn a_replica_that_fails_with_its_master_does_not_block_the_failover() {
    let mut run = Run::new(508, |rng| Layout { servers: Servers::BundledModel, ..Layout::random(rng) });
    run.settle().unwrap();
    assert_eq!(run.compare_forecast().unwrap()[0].outcome, Outcome::Failover);
}

/// A stock standby replica has the newest writes, and the sentinel of its site is down.
#[test]
fn a_standby_that_served_a_catch_up_is_not_mistaken_for_a_takeover() {
    let mut run = Run::new(4994, Layout::random);
    run.settle().unwrap();
    assert_eq!(run.compare_forecast().unwrap()[0].outcome, Outcome::Failover);
}

/// In mode `available`, the first leader after the loss cannot reach the replica with the confirmed writes.
#[test]
fn the_forecast_allows_for_a_leader_that_promotes_before_it_hands_over() {
    let mut run = Run::new(100_474, flaws::draw_layout);
    run.settle().unwrap();
    let (flaw, groups) = run.compare_with_flaw().unwrap();
    assert_eq!((flaw, groups[0].expected.at_risk), (Flaw::ServerCut, AtRisk::Confirmed));
}

/// The sentinel that is asked cannot use the master, and the quorum needs a sentinel on a host without servers.
#[test]
fn the_status_agrees_with_the_forecast_on_a_witness_host() {
    let mut run = Run::new(200_163, flaws::draw_layout);
    run.settle().unwrap();
    assert_eq!(run.compare_with_flaw().unwrap().0, Flaw::Password);
}

/// Two sentinels survive no loss, like a fleet that was set up with two.
#[test]
fn a_shrunken_fleet_is_unhealthy_until_that_is_acknowledged() {
    let mut run = Run::new(1, flaws::three_stock_servers);
    let problems = |run: &Run| {
        let core = run.world.sentinels[0].core.as_ref().unwrap();
        Vec::from_iter(core.open_problems().filter(|it| it.fails_status()).map(|it| it.evidence.clone()))
    };
    run.settle().and_then(|()| run.run_for(4 * SECOND)).unwrap();
    assert_eq!(problems(&run), [""; 0]);

    run.fail(&BTreeSet::from([2]), Failure::Crash);
    run.run_for(2 * SECOND).unwrap();
    run.command("SENTINEL PEER REMOVE 3");
    run.run_for(6 * SECOND).unwrap();
    let expected = "The group has 3 server(s) and 2 sentinel(s) instead of 3 and 3, and no longer survives the loss of host \
                    10.0.2.1: 1 of 2 voting sentinels would be left, and a majority is 2.";
    assert_eq!(problems(&run), [expected]);

    run.command(&format!("SENTINEL ACKNOWLEDGE {}", group_name(0)));
    run.run_for(5 * SECOND).unwrap();
    assert_eq!(problems(&run), [""; 0]);
}
