//! Zone worlds: processes share hosts and zones, which fail as a whole. The network still has one `Host` number for
//! each process.

mod flaws;
mod forecast;
mod partial_partition;
mod standby;
mod writers;

use crate::simulation::check::Violation;
use crate::simulation::cluster::group_name;
use crate::simulation::layout::{Layout, STANDBY_ZONE, host_address};
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::seeds::seeds;
use crate::simulation::sweep::{catching_panics, for_each_seed};
use crate::simulation::tally::Tally;
use crate::simulation::world::{MS, World};
use crate::simulation::{Outcome, SECOND};
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use vedette::base::stdx::Rng;
use vedette::sentinel::ledger::{Group, Ledger};
use writers::Writers;

const STEP_US: u64 = 50 * MS;
const DEADLINE_US: u64 = 30 * SECOND;
const FOREVER_US: u64 = 3600 * SECOND;

type Checked<T = ()> = Result<T, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// The processes end, and their hosts refuse connections.
    Crash,
    PowerOff,
    /// The processes keep running, and reach each other and their local clients.
    CutOff,
}

struct Run {
    world: World,
    layout: Layout,
    rng: Rng,
    /// By group.
    writers: Vec<Writers>,
    last_write: u64,
    /// The processes that are down or cut off.
    lost: BTreeSet<Host>,
}

/// A kind of zone world.
pub struct Scenario {
    pub name: &'static str,
    /// As in `WorldKind`.
    pub weight: u32,
    pub run: fn(u64) -> Outcome,
}

pub const SCENARIOS: &[Scenario] = &[
    forecast::FORECAST,
    forecast::HIDDEN_FLAWS,
    partial_partition::SITES_APART,
    partial_partition::WITNESS_APART,
    standby::MAIN_SERVERS_LOST,
    standby::SWITCH_OF_SITES,
    standby::SMALL_STANDBY,
    standby::TAKEOVER,
    standby::PREFERRED_ZONE,
];

/// Runs `check` on a settled world, and also returns its result.
fn play<T>(
    seed: u64,
    draw: fn(&mut Rng) -> Layout,
    check: fn(&mut Run) -> Checked<T>,
) -> (Outcome, Option<T>) {
    let mut value = None;
    let outcome = catching_panics(|| {
        let mut run = Run::new(seed, draw);
        let result = run.settle().and_then(|()| check(&mut run)).map(|checked| value = Some(checked));
        run.world.trace.push((run.world.now_us, format!("{:?}", run.layout)));
        Outcome { trace: run.world.trace, ..Outcome::of(Vec::from_iter(result.err())) }
    });
    (outcome, value)
}

/// Fails the test unless the `Tally` passes. Returns the results of the seeds that passed.
fn sweep_with_results<T: Send>(kind: &str, usual: u64, play: fn(u64) -> (Outcome, Option<T>)) -> Vec<T> {
    let (mut tally, mut results) = (Tally::new(kind), Vec::new());
    for_each_seed(seeds(1..1 + usual), play, |seed, (outcome, result)| {
        tally.record(seed, &outcome.violations);
        results.extend(result);
        ControlFlow::Continue(())
    });
    tally.assert_passes();
    results
}

fn sweep(scenario: &Scenario, usual: u64) {
    crate::simulation::sweep::sweep(scenario.name, seeds(1..1 + usual));
}

fn require(holds: bool, text: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation!(Zones, "{}", text())) }
}

fn missing_group() -> Violation {
    violation!(Zones, "a group is not in the ledger")
}

impl Run {
    fn new(seed: u64, draw: fn(&mut Rng) -> Layout) -> Self {
        let mut rng = Rng::with_seed(!seed);
        let layout = draw(&mut rng);
        let mut run = Run {
            world: World::new(layout.clone().into_plan(seed), Vec::new()),
            writers: (0..layout.groups).map(|_| Writers::default()).collect(),
            layout,
            rng,
            last_write: 0,
            lost: BTreeSet::new(),
        };
        for (a, b) in run.links_around(&run.processes_in(&[STANDBY_ZONE])) {
            run.world.network.set_round_trip(a, b, run.layout.standby_round_trip_ms * MS);
        }
        run
    }

    fn note(&mut self, text: String) {
        self.world.note(format!("--- {text} ---"));
    }

    /// The newest state among the sentinels that are not lost.
    fn ledger(&self) -> Option<&Ledger> {
        let ledgers =
            self.sentinels_left().filter_map(|at| Some(self.world.sentinels[at].core.as_ref()?.ledger()));
        ledgers.max_by_key(|ledger| ledger.applied)
    }

    fn group(&self, group: usize) -> Option<&Group> {
        self.ledger()?.group(&group_name(group))
    }

    fn groups(&self) -> Range<usize> {
        0..self.layout.groups
    }

    fn master(&self, group: usize) -> usize {
        self.writers[group].master
    }

    fn voters(&self) -> BTreeSet<usize> {
        self.ledger().iter().flat_map(|ledger| ledger.membership.voters()).map(|id| id as usize - 1).collect()
    }

    fn sentinels_left(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.world.sentinels.len()).filter(|at| !self.lost.contains(at))
    }

    fn servers_left(&self, group: usize) -> impl Iterator<Item = usize> + '_ {
        self.world.cluster().plan.nodes_of(group).filter(|node| !self.is_server_lost(*node))
    }

    fn is_server_lost(&self, node: usize) -> bool {
        self.lost.contains(&self.world.node_host(node))
    }

    /// The sentinels that name masters to clients.
    fn answering(&self) -> Vec<usize> {
        self.sentinels_left().filter(|at| self.world.answer(*at).is_some()).collect()
    }

    /// Whether this zone is in the same site as the group's master.
    fn is_active(&self, group: usize, zone: &str) -> bool {
        (zone == STANDBY_ZONE) == (self.layout.server_zone(self.master(group)) == STANDBY_ZONE)
    }

    /// The processes on these hosts and in these zones.
    fn processes_in(&self, places: &[&str]) -> BTreeSet<Host> {
        let is_named =
            |host| places.contains(&self.layout.zones[host]) || places.contains(&host_address(host).as_str());
        self.layout
            .process_hosts()
            .enumerate()
            .filter(|(_, host)| is_named(*host))
            .map(|(at, _)| at)
            .collect()
    }

    fn links_around(&self, inside: &BTreeSet<Host>) -> Vec<(Host, Host)> {
        let outside = (0..self.world.client_host()).filter(|process| !inside.contains(process));
        outside.flat_map(|a| inside.iter().flat_map(move |b| [(a, *b), (*b, a)])).collect()
    }

    fn fail(&mut self, processes: &BTreeSet<Host>, failure: Failure) {
        let names = Vec::from_iter(processes.iter().map(|process| self.world.host_name(*process)));
        self.note(format!("{failure:?}: {}", names.join(" ")));
        if failure != Failure::Crash {
            let blocks = NetworkFault::Blocks { pairs: self.links_around(processes), lose: self.rng.bool() };
            self.world.begin_network_fault(blocks, FOREVER_US);
        }
        self.collect_replies();
        for &process in processes {
            match (failure, process.checked_sub(self.world.sentinels.len())) {
                (Failure::CutOff, _) => {}
                (_, Some(node)) => self.world.kill_node(node, true),
                // Killing it would close its links, which a host without power does not do.
                (Failure::PowerOff, None) => self.world.pause(process),
                (Failure::Crash, None) => self.world.kill_sentinel(process),
            }
        }
        self.lost.extend(processes);
    }

    fn repair(&mut self) {
        self.note("everything returns".into());
        for process in std::mem::take(&mut self.lost) {
            if self.world.is_stalled(process) {
                self.world.replace_process(process, MS);
            }
            self.world.restart_later(process, MS);
        }
        self.world.heal_network();
    }

    /// Sends a command to a random sentinel that answers, if there is one.
    fn command(&mut self, text: &str) {
        self.note(text.to_owned());
        if let Some(via) = self.rng.choice(self.answering())
            && let Some(command) = self.world.parse_at(via, text)
        {
            self.world.propose(via, 1, &command);
        }
    }

    fn run_for(&mut self, duration_us: u64) -> Checked {
        for _ in 0..duration_us.div_ceil(STEP_US) {
            self.world.run_until(self.world.now_us + STEP_US);
            self.collect_replies();
            self.send_writes();
        }
        self.world.checkers.failure().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    fn wait_until(&mut self, condition: impl Fn(&Run) -> Checked) -> Checked {
        let deadline_us = self.world.now_us + DEADLINE_US;
        loop {
            self.run_for(STEP_US)?;
            match condition(self) {
                Err(_) if self.world.now_us < deadline_us => {}
                result => return result.map_err(|reason| violation!(I11, "timed out: {reason}")),
            }
        }
    }

    /// Waits until the masters' site has exactly the votes and the sync sets, and all groups take writes if they can.
    fn settle(&mut self) -> Checked {
        let since_us = self.world.now_us;
        self.wait_until(|run| {
            run.groups().try_for_each(|group| run.check_group_settled(group, since_us))?;
            let active =
                (0..run.world.sentinels.len()).filter(|at| run.is_active(0, run.layout.sentinel_zone(*at)));
            require(active.eq(run.voters()), || format!("the voters are {:?}", run.voters()))?;
            require(run.sentinels_left().eq(run.answering()), || format!("only {:?} answer", run.answering()))
        })
    }

    fn check_group_settled(&self, index: usize, since_us: u64) -> Checked {
        let group = self.group(index).ok_or_else(missing_group)?;
        let replicas = || self.servers_left(index).filter(|node| *node != self.master(index));
        let active = replicas().filter(|node| self.is_active(index, self.layout.server_zone(*node)));
        let members = BTreeSet::from_iter(active.map(|node| self.layout.server_address(node)));
        let set = group.sync_set();
        let is_settled = set.members.keys().eq(&members)
            && (group.sets.len() == 1 || members.is_empty())
            && set.durability == self.layout.durability;
        require(is_settled, || format!("the sync sets of {} are {:?}", group.name, group.sets))?;
        require(group.failover.is_none(), || format!("{} is in {:?}", group.name, group.failover))?;
        let knows_all = replicas().all(|node| group.knows(&self.layout.server_address(node)));
        require(knows_all, || format!("{} has the replicas {:?}", group.name, group.replicas))?;
        let must_refuse = group.is_degraded() && self.layout.when_degraded.is_refuse();
        require(must_refuse || self.writers[index].served_us > since_us, || {
            format!("{} takes no writes", group.name)
        })
    }
}
