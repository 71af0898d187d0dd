//! Zone worlds: processes share hosts and zones, which fail as a whole. The network still has one `Host` number for
//! each process.

mod flaws;
mod forecast;
mod partial_partition;
mod standby;
mod writers;

use crate::simulation::cluster::group_name;
use crate::simulation::layout::{Layout, STANDBY_ZONE, host_address};
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::seeds::seeds;
use crate::simulation::sweep::{message, number};
use crate::simulation::world::{MS, World};
use crate::simulation::{SECOND, workers};
use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use vedette::base::stdx::Rng;
use vedette::sentinel::ledger::{Group, Ledger};
use writers::Writers;

const STEP_US: u64 = 50 * MS;
const DEADLINE_US: u64 = 30 * SECOND;
const FOREVER_US: u64 = 3600 * SECOND;

type Checked<T = ()> = Result<T, String>;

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
    /// What the test has done, for the report of a failure.
    actions: Vec<String>,
}

/// Runs `check` on a settled world for each seed, and reports all seeds that fail. `VEDETTE_SEED` traces one seed.
fn sweep<T: Send>(usual: u64, draw: fn(&mut Rng) -> Layout, check: fn(&mut Run) -> Checked<T>) -> Vec<T> {
    let (traced, seeds) = (number("VEDETTE_SEED"), Mutex::new(seeds(1..1 + usual)));
    let (passed, failed) = (Mutex::new(Vec::new()), Mutex::new(BTreeSet::new()));
    let run_seed = |seed| {
        let mut run = Run::new(seed, draw);
        let result = catch_unwind(AssertUnwindSafe(|| run.settle().and_then(|()| check(&mut run))));
        for (at_us, line) in run.world.trace.iter().filter(|_| traced.is_some()) {
            println!("{:>10.3} {line}", *at_us as f64 / 1e6);
        }
        match result.unwrap_or_else(|panic| Err(format!("panic: {}", message(&*panic)))) {
            Ok(value) => passed.lock().unwrap().push(value),
            Err(text) => {
                println!("seed {seed}: {text}\n  {:?}\n  {}", run.layout, run.actions.join("\n  "));
                failed.lock().unwrap().insert(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..workers() {
            scope.spawn(|| std::iter::from_fn(|| seeds.lock().unwrap().next()).for_each(run_seed));
        }
    });
    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "{} seeds fail: {failed:?}; VEDETTE_SEED traces one", failed.len());
    passed.into_inner().unwrap()
}

fn require(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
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
            actions: Vec::new(),
        };
        for (a, b) in run.links_around(&run.processes_in(&[STANDBY_ZONE])) {
            run.world.network.set_round_trip(a, b, run.layout.standby_round_trip_ms * MS);
        }
        run
    }

    fn note(&mut self, text: String) {
        self.world.note(format!("--- {text} ---"));
        self.actions.push(text);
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
        self.world.checkers.failure().map_or(Ok(()), |text| Err(text.to_owned()))
    }

    fn wait_until(&mut self, condition: impl Fn(&Run) -> Checked) -> Checked {
        let deadline_us = self.world.now_us + DEADLINE_US;
        loop {
            self.run_for(STEP_US)?;
            match condition(self) {
                Err(_) if self.world.now_us < deadline_us => {}
                result => return result.map_err(|reason| format!("timed out: {reason}")),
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
        let group = self.group(index).ok_or("a group is not in the ledger")?;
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
