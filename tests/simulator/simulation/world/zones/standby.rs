//! The standby zone, and the return to a preferred zone. Every `Run::settle` requires that the standby site has no
//! vote and no member in a sync set.

use super::{Checked, DEADLINE_US, Failure, Run, STEP_US, Scenario, play, require, sweep};
use crate::simulation::SECOND;
use crate::simulation::cluster::group_name;
use crate::simulation::layout::{Layout, STANDBY_ZONE, Servers, ZONES};
use crate::simulation::schedule::Who;
use crate::simulation::world::MS;
use vedette::base::model::durability::{Durability, WhenDegraded};
use vedette::base::model::tolerance::AtRisk;
use vedette::base::stdx::Rng;

const SEEDS: u64 = 2;
const RETURN_AFTER_MS: u64 = 3000;

fn two_sites(rng: &mut Rng) -> Layout {
    let mut layout = Layout::three_zones(rng);
    layout.is_available_mode = layout.durability.is_async() && rng.u32(..4) == 0;
    layout.add_standby(rng.usize(2..=3), 2, rng);
    layout
}

impl Run {
    fn check_masters_in(&self, zones: &[&str]) -> Checked {
        self.groups().try_for_each(|group| {
            let zone = self.layout.server_zone(self.master(group));
            require(zones.contains(&zone), || {
                format!("the master of {} is in {zone}, not in {zones:?}", group_name(group))
            })
        })
    }

    fn check_nothing_lost(&self) -> Checked {
        self.groups().try_for_each(|group| {
            let lost = self.lost_writes(group);
            require(lost == AtRisk::None, || format!("{} has lost writes: {lost:?}", group_name(group)))
        })
    }

    /// Waits until every remaining server has the writes that its master has now.
    fn await_replication(&mut self) -> Checked {
        let writes = Vec::from_iter(self.groups().map(|group| self.surviving_writes(group)));
        self.wait_until(|run| {
            run.groups().flat_map(|group| run.servers_left(group)).try_for_each(|node| {
                let missing =
                    writes[run.world.group_of(node)].without(&run.world.writes_in_memory(node)).count();
                require(missing == 0, || {
                    format!("{} lacks {missing} writes", run.layout.server_address(node))
                })
            })
        })
    }

    /// Crashes the leader or any sentinel within the next second, and restarts it soon.
    fn crash_sentinel(&mut self) -> Checked {
        let delay_us = self.rng.u64(..SECOND);
        self.run_for(delay_us)?;
        let any = self.rng.usize(..self.world.sentinels.len());
        let sentinel = self.world.resolve_target(Who::Leader).filter(|_| self.rng.bool()).unwrap_or(any);
        self.note(format!("s{} crashes", sentinel + 1));
        self.world.replace_process(sentinel, self.rng.u64(MS..2 * SECOND));
        Ok(())
    }

    /// Requests a failover to the best replica in `zone` for each group whose master is elsewhere.
    fn request_failovers(&mut self, zone: &str, options: &str) {
        for group in self.groups() {
            if self.layout.server_zone(self.master(group)) != zone {
                let candidates =
                    self.servers_left(group).filter(|node| self.layout.server_zone(*node) == zone);
                let best = candidates.max_by_key(|node| self.world.writes_in_memory(*node).newest().next());
                let (name, address) = (group_name(group), self.layout.server_address(best.unwrap()));
                self.command(&format!("SENTINEL FAILOVER {name} TO {address}{options}"));
            }
        }
    }

    /// Repeats the requests, which an election can abort.
    fn retry_failovers(&mut self, zone: &str, options: &str) -> Checked {
        let deadline_us = self.world.now_us + DEADLINE_US;
        while self.check_masters_in(&[zone]).is_err() && self.world.now_us < deadline_us {
            self.request_failovers(zone, options);
            self.run_for(2 * SECOND)?;
        }
        self.check_masters_in(&[zone])
    }

    fn switch_sites(&mut self, zone: &str, crashes: usize) -> Checked {
        self.await_replication()?;
        self.run_for(SECOND)?;
        self.request_failovers(zone, "");
        if crashes > 0 {
            (0..crashes).try_for_each(|_| self.crash_sentinel())?;
            self.retry_failovers(zone, "")?;
        }
        self.wait_until(|run| run.check_masters_in(&[zone]))?;
        self.settle()?;
        self.check_masters_in(&[zone])?;
        self.check_nothing_lost()
    }
}

fn check_main_servers_lost(run: &mut Run) -> Checked {
    run.await_replication()?;
    // The sentinels stay, so only the rule prevents a promotion.
    let servers = run.processes_in(&ZONES).split_off(&run.world.node_host(0));
    let failure = run.rng.choice([Failure::Crash, Failure::PowerOff, Failure::CutOff]).unwrap();
    run.fail(&servers, failure);
    run.run_for(6 * SECOND)?;
    run.check_masters_in(&ZONES)?;
    run.repair();
    run.run_for(2 * SECOND)?;
    run.settle()?;
    run.check_masters_in(&ZONES)
}

pub(super) const MAIN_SERVERS_LOST: Scenario = Scenario {
    name: "zones-main-servers-lost",
    weight: 1,
    run: |seed| play(seed, two_sites, check_main_servers_lost).0,
};

#[test]
fn standby_is_never_promoted_automatically() {
    sweep(&MAIN_SERVERS_LOST, SEEDS);
}

fn check_switch_of_sites(run: &mut Run) -> Checked {
    [STANDBY_ZONE, ZONES[1]].into_iter().try_for_each(|zone| {
        let crashes = run.rng.choice([0, 0, 1, 3]).unwrap();
        run.switch_sites(zone, crashes)
    })
}

pub(super) const SWITCH_OF_SITES: Scenario = Scenario {
    name: "zones-switch-of-sites",
    weight: 1,
    run: |seed| play(seed, two_sites, check_switch_of_sites).0,
};

#[test]
fn switch_of_sites_loses_nothing_and_moves_the_votes() {
    sweep(&SWITCH_OF_SITES, SEEDS);
}

fn draw_small_standby(rng: &mut Rng) -> Layout {
    Layout {
        servers: Servers::Real,
        durability: Durability::Sync,
        when_degraded: WhenDegraded::Refuse,
        is_available_mode: false,
        sync_quorum: Some(2),
        ..two_sites(rng)
    }
}

fn check_small_standby(run: &mut Run) -> Checked {
    run.await_replication()?;
    run.request_failovers(STANDBY_ZONE, "");
    run.run_for(3 * SECOND)?;
    run.check_masters_in(&ZONES)?;
    run.settle()
}

pub(super) const SMALL_STANDBY: Scenario = Scenario {
    name: "zones-small-standby",
    weight: 1,
    run: |seed| play(seed, draw_small_standby, check_small_standby).0,
};

#[test]
fn masters_stay_if_the_standby_is_too_small_for_the_sync_quorum() {
    sweep(&SMALL_STANDBY, 1);
}

fn check_takeover(run: &mut Run) -> Checked {
    run.await_replication()?;
    let older = Vec::from_iter(run.writers.iter().map(|writers| writers.acknowledged.clone()));
    run.run_for(SECOND)?;
    run.fail(&run.processes_in(&ZONES), Failure::PowerOff);
    run.run_for(3 * SECOND)?;
    require(run.answering().is_empty(), || "the standby answers without the main site".into())?;

    // The other sentinels start without their logs, as the daemon does once it is superseded.
    let survivor = run.rng.choice(Vec::from_iter(run.sentinels_left()));
    run.world.replace_fleet(survivor, 2 * STEP_US);
    run.retry_failovers(STANDBY_ZONE, " FORCE")?;
    run.settle()?;
    for (group, writes) in older.iter().enumerate() {
        let lost = writes.without(&run.surviving_writes(group)).count();
        require(lost == 0, || format!("{lost} writes from before the last second are lost"))?;
    }

    run.reset_measurements();
    run.repair();
    run.await_replication()?;
    run.settle()?;
    run.check_masters_in(&[STANDBY_ZONE])?;
    // A stock master takes writes after its restart, until it is demoted.
    if run.layout.servers == Servers::StockModel {
        run.reset_measurements();
    }
    run.switch_sites(ZONES[0], 0)
}

pub(super) const TAKEOVER: Scenario =
    Scenario { name: "zones-takeover", weight: 1, run: |seed| play(seed, two_sites, check_takeover).0 };

#[test]
fn standby_takes_over_and_the_old_site_rejoins() {
    sweep(&TAKEOVER, SEEDS);
}

fn draw_preferred_zone(rng: &mut Rng) -> Layout {
    Layout {
        prefer_zone: Some(ZONES[0]),
        return_to_zone_after_ms: RETURN_AFTER_MS,
        ..Layout::three_zones(rng)
    }
}

fn check_preferred_zone(run: &mut Run) -> Checked {
    let (preferred, others) = ZONES.split_at(1);
    // The second failure must restart the wait.
    for _ in 0..2 {
        let failure = if run.rng.bool() { Failure::PowerOff } else { Failure::CutOff };
        run.fail(&run.processes_in(preferred), failure);
        run.wait_until(|run| run.check_masters_in(others))?;
        run.settle()?;
        run.repair();
        run.run_for(RETURN_AFTER_MS * MS - 500 * MS)?;
        run.check_masters_in(others)?;
    }
    run.reset_measurements();
    run.wait_until(|run| run.check_masters_in(preferred))?;
    run.settle()?;
    run.check_nothing_lost()
}

pub(super) const PREFERRED_ZONE: Scenario = Scenario {
    name: "zones-preferred",
    weight: 1,
    run: |seed| play(seed, draw_preferred_zone, check_preferred_zone).0,
};

#[test]
fn masters_return_once_the_preferred_zone_is_stable() {
    sweep(&PREFERRED_ZONE, SEEDS);
}
