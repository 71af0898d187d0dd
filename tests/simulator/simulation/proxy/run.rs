//! Runs the proxy and its clients in a world, and checks what concerns all of them: closed connections, progress,
//! memory, and the final data.

use super::application::{CREATE_USER, Context, LARGE_VALUE_BYTES, Role};
use super::connection::{Connection, READ_BYTES_MAX, Shell};
use super::draw::is_planned;
use super::link::Cut;
use super::{Counts, Verdict};
use crate::simulation::check::Violation;
use crate::simulation::schedule::Kind;
use crate::simulation::sweep::number;
use crate::simulation::world::{MS, World};
use crate::simulation::{CONVERGE_US, SECOND, heal};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use vedette::base::model::info::Info;
use vedette::base::resp::Reply;
use vedette::proxy::{CloseReason, Counter, Settings, Shared, Topology};

/// How long a master keeps a session without a link, and a margin.
const SESSION_EXPIRY_US: u64 = 65 * SECOND;
/// What a server may store while all clients have short pipelines and small values.
const RECORD_BYTES_MAX: i64 = 32 << 10;
/// How old a subscriber's last message may have been when it arrived.
const MESSAGE_DELAY_US: u64 = 100 * MS;
const STEP_US: u64 = 50 * MS;

pub fn play(world: &mut World) -> Counts {
    let mut run = Run::start(world);
    let verdict = run.play();
    let counts = run.counts();
    if let Err(failure) = verdict {
        world.checkers.fail(failure);
    }
    counts
}

pub(super) struct Run<'a> {
    pub(super) world: &'a mut World,
    pub(super) connections: BTreeMap<usize, Connection>,
    shell: Shell,
    context: Context,
    /// By client, the sum of the epochs when it connected.
    first_epochs: Vec<u64>,
    /// By shard, the times at which the proxy got a new epoch.
    epoch_changes_us: BTreeMap<String, Vec<u64>>,
    /// The index in the sentinels' log that the topology reflects.
    topology_index: u64,
    next_topology_us: u64,
    /// Until then no sentinel answers, so the next topology can have several changes.
    pub(super) topology_outage_us: u64,
    next_cut_us: u64,
    total_bytes_max: usize,
}

impl<'a> Run<'a> {
    pub(super) fn start(world: &'a mut World) -> Self {
        world.await_start();
        let plan = world.plan.proxy.clone().expect("this is a proxy world");
        let mut context =
            Context::new(world.now_us, plan.clone(), world.rng.fork(), world.cluster().plan.clone());
        context.may_lose_writes = is_async(world) && !world.faults.iter().all(is_planned);
        context.has_power_cuts = world.faults.iter().any(|fault| fault.kind == Kind::PowerCut);
        for (key, command) in context.initial_data().into_iter().chain([(0, CREATE_USER.to_owned())]) {
            let reply = world.call_server(world.master_of(key), &command);
            assert_eq!(reply.error(), None, "{command}");
        }
        // Lets the data and the user reach every server.
        world.run_until(world.now_us + 300 * MS);
        context.now_us = world.now_us;
        let wait = Duration::from_millis(if plan.has_short_wait { 150 } else { 50_000 });
        let mut settings = Settings { wait, bugs: plan.proxy_bugs(), ..Settings::default() };
        if plan.has_small_buffers {
            (settings.client_bytes_max, settings.client_requests_max) = (2 << 10, 6);
        }
        let total_bytes_max = settings.client_bytes_max * context.roles().len();
        let shell = Shell {
            shared: Arc::new(Shared::new(settings)),
            topology: Arc::new(Topology::unknown()),
            wants_topology: false,
            cuts_new_links: false,
            closed_links: BTreeMap::new(),
            traced_client: number("VEDETTE_CLIENT").map(|client| client as usize),
        };
        Run {
            world,
            connections: BTreeMap::new(),
            shell,
            context,
            first_epochs: Vec::new(),
            epoch_changes_us: BTreeMap::new(),
            topology_index: 0,
            next_topology_us: 0,
            topology_outage_us: 0,
            next_cut_us: u64::MAX,
            total_bytes_max,
        }
    }

    fn play(&mut self) -> Verdict {
        for role in self.context.roles() {
            self.connect(role);
        }
        if self.context.plan.cut_period_ms > 0 {
            (self.shell.cuts_new_links, self.next_cut_us) = (true, 0);
        }
        self.run_for(300 * MS)?;
        self.world.arm_schedule();
        self.run_for(self.world.plan.chaos_ms * MS)?;
        (self.shell.cuts_new_links, self.next_cut_us) = (false, u64::MAX);
        heal(self.world);
        self.await_recovery()?;
        let before = self.context.counts.clone();
        self.run_while(15 * SECOND, |run| {
            let is_stuck = |role: Role| run.context.counts.get(role.counter()) == before.get(role.counter());
            let role = run.context.roles().into_iter().find(|role| is_stuck(*role))?;
            Some(violation!(I48, "no {} after the faults: {}", role.counter(), run.describe_clients()))
        })?;
        if !self.context.plan.has_bulk_client
            && self.highest_statistic("proxy_reply_bytes") > RECORD_BYTES_MAX
        {
            return Err(violation!(
                I49,
                "a server stores {} bytes",
                self.highest_statistic("proxy_reply_bytes")
            ));
        }
        self.context.is_stopping = true;
        self.await_clients()?;
        self.check_final_data()?;
        // The wait costs as much as the rest of the run.
        if self.world.plan.seed.is_multiple_of(7) {
            self.await_freed_records(SESSION_EXPIRY_US)
        } else {
            Ok(())
        }
    }

    pub(super) fn counts(&self) -> Counts {
        let mut counts = self.context.counts.clone();
        Counter::ALL.into_iter().for_each(|it| counts.increase(it.name(), self.shell.shared.count(it)));
        counts
    }

    pub(super) fn connect(&mut self, role: Role) -> &mut Connection {
        let id = self.first_epochs.len();
        self.first_epochs.push(self.epochs());
        self.connections.entry(id).or_insert(Connection::new(id, role, &self.shell, &mut self.context))
    }

    fn epochs(&self) -> u64 {
        self.shell.topology.shards().iter().map(|shard| shard.epoch).sum()
    }

    /// Runs until `blocker` returns `None`, or fails with its last result.
    pub(super) fn run_while(
        &mut self,
        limit_us: u64,
        blocker: impl Fn(&mut Self) -> Option<Violation>,
    ) -> Verdict {
        let deadline_us = self.world.now_us + limit_us;
        while let Some(reason) = blocker(self) {
            if self.world.now_us > deadline_us {
                return Err(reason);
            }
            self.run_for(STEP_US.max(limit_us / 200))?;
        }
        Ok(())
    }

    pub(super) fn await_recovery(&mut self) -> Verdict {
        self.run_while(CONVERGE_US, |run| run.world.start_blocker().map(|reason| violation!(I11, "{reason}")))
    }

    /// Waits until all clients have left, and the servers have seen the end of every link.
    pub(super) fn await_clients(&mut self) -> Verdict {
        self.run_while(20 * SECOND, |run| {
            let is_done = run.connections.is_empty() && run.shell.closed_links.is_empty();
            (!is_done).then(|| violation!(I48, "clients do not finish: {}", run.describe_clients()))
        })?;
        match self.shell.shared.buffered_bytes() {
            0 => Ok(()),
            bytes => Err(violation!(I49, "the proxy counts {bytes} bytes without a client")),
        }
    }

    pub(super) fn await_freed_records(&mut self, limit_us: u64) -> Verdict {
        self.context.counts.count("waits_for_freed_records");
        self.run_while(limit_us, |run| {
            let left = ["proxy_sessions", "proxy_reply_bytes"].map(|name| run.highest_statistic(name));
            (left != [0, 0])
                .then(|| violation!(I49, "a server keeps {} sessions and {} bytes", left[0], left[1]))
        })
    }

    fn highest_statistic(&mut self, name: &str) -> i64 {
        let values = (0..self.world.plan.nodes).filter_map(|node| {
            let info = self.world.query_process(node, &["INFO", "stats"])?;
            Some(Info::parse(info.as_str()?).number(name).expect("INFO has the field"))
        });
        values.max().expect("a server answers")
    }

    /// Reads without the proxy, which also finds a write that ran again after its client had gone.
    pub(super) fn check_final_data(&mut self) -> Verdict {
        self.run_for(100 * MS)?;
        let is_exact = !self.context.may_lose_writes
            && self.context.counts.get("justified_closes")
                == self.context.counts.get(CloseReason::MessagesLost.name());
        for (key, name) in std::mem::take(&mut self.context.logs) {
            let request = format!("LRANGE {name} 0 -1");
            let found = self.world.call_server(self.world.master_of(key), &request);
            let values = found.as_array().ok_or_else(|| violation!(I48, "`{request}` returns {found:?}"))?;
            let has_repeat = BTreeSet::from_iter(values.iter().map(Reply::as_integer)).len() < values.len();
            if has_repeat || (is_exact && found != self.context.reference.query(&request)) {
                return Err(violation!(
                    I44,
                    "{name} ends as {:?}",
                    Vec::from_iter(values.iter().flat_map(Reply::as_str))
                ));
            }
        }
        Ok(())
    }

    fn describe_clients(&self) -> String {
        self.connections
            .iter()
            .map(|(id, it)| format!("\nclient {id} ({})", it.application.describe()))
            .collect()
    }

    pub(super) fn run_for(&mut self, duration_us: u64) -> Verdict {
        let end_us = self.world.now_us + duration_us;
        while self.world.now_us < end_us {
            let next_close_us = self.shell.closed_links.keys().next().map(|(at_us, _)| *at_us);
            let wakeups =
                self.connections.values().map(|connection| connection.wakeup_us).chain(next_close_us);
            let until_us = wakeups.fold(end_us.min(self.next_topology_us).min(self.next_cut_us), u64::min);
            if let Some((client, id, bytes)) = self.world.await_proxy_segment(until_us)
                && let Some(connection) = self.connections.get_mut(&client)
            {
                connection.wakeup_us = self.world.now_us;
                if let Some(link) = connection.links().find(|link| link.connection == id) {
                    link.receive(self.world.now_us, bytes);
                }
            }
            if let Some(failure) = self.world.checkers.failure() {
                return Err(failure.clone());
            }
            self.run_due_work()?;
        }
        Ok(())
    }

    fn run_due_work(&mut self) -> Verdict {
        let now_us = self.world.now_us;
        self.context.now_us = now_us;
        while let Some(closed) = self.shell.closed_links.first_entry().filter(|entry| entry.key().0 <= now_us)
        {
            closed.remove().close_at_server(self.world);
        }
        if self.next_topology_us <= now_us {
            self.refresh_topology();
        }
        if self.next_cut_us <= now_us {
            let rng = &mut self.context.rng;
            self.next_cut_us = now_us + rng.u64(1..2 * self.context.plan.cut_period_ms * MS);
            if let Some(link) =
                rng.choice(Vec::from_iter(self.connections.values_mut().flat_map(Connection::links)))
            {
                link.plan_cut(Cut::draw(rng));
            }
        }
        let due = self.connections.iter().filter(|(_, connection)| connection.wakeup_us <= now_us);
        for id in Vec::from_iter(due.map(|(id, _)| *id)) {
            self.run_connection(id).map_err(|violation| {
                violation
                    .with_detail(format!("client {id} ({})", self.connections[&id].application.describe()))
            })?;
        }
        if std::mem::take(&mut self.shell.wants_topology) {
            self.next_topology_us = self.next_topology_us.min(now_us + 20 * MS);
        }
        // A request and a reply may each exceed the limit by their own size and one read.
        match self.shell.shared.buffered_bytes() {
            bytes if bytes <= self.total_bytes_max + 4 * (READ_BYTES_MAX + LARGE_VALUE_BYTES) => Ok(()),
            bytes => Err(violation!(I49, "the proxy buffers {bytes} bytes")),
        }
    }

    pub(super) fn refresh_topology(&mut self) {
        let (now_us, rng) = (self.world.now_us, &mut self.context.rng);
        self.next_topology_us = now_us + rng.u64(MS..150 * MS);
        if now_us < self.topology_outage_us {
            return;
        }
        if rng.u8(..100) == 0 && !self.world.faults.is_empty() {
            self.topology_outage_us = now_us + rng.u64(..2 * SECOND);
        }
        let newer = self
            .world
            .ask_for_topology(&self.shell.topology)
            .filter(|(index, _)| *index > self.topology_index);
        let Some((index, topology)) = newer else { return };
        self.topology_index = index;
        if topology != *self.shell.topology {
            self.world.note(format!("proxy: the topology of index {index}"));
            if self.shell.topology.shards().first().is_some_and(|home| home.name != topology.shards()[0].name)
            {
                self.context.counts.count("home_changes");
            }
            for new in topology.shards() {
                if self
                    .shell
                    .topology
                    .shards()
                    .iter()
                    .any(|old| old.name == new.name && old.epoch != new.epoch)
                {
                    self.epoch_changes_us.entry(new.name.clone()).or_default().push(self.world.now_us);
                }
            }
            self.shell.topology = Arc::new(topology);
            for connection in self.connections.values_mut() {
                connection.set_topology(self.world.now_us, self.shell.topology.clone());
            }
        }
    }

    fn run_connection(&mut self, id: usize) -> Verdict {
        let connection = self.connections.get_mut(&id).unwrap();
        connection.run(self.world, &mut self.shell, &mut self.context)?;
        let Some(reason) = connection.close_reason else { return Ok(()) };
        let role = connection.application.role;
        if !connection.application.has_left {
            self.world.note(format!("proxy: closes client {id}: {reason:?}"));
            if !self.is_close_justified(id, reason) {
                return Err(violation!(I45, "the proxy closes a connection with {reason:?}"));
            }
            self.context.counts.count("justified_closes");
            self.context.counts.count(reason.name());
            if reason == CloseReason::RepeatLimit {
                self.context.closed_at_repeat_limit.insert(role);
            }
        }
        self.connections.remove(&id);
        self.context.reference.disconnect(id);
        if !self.context.is_stopping && role != Role::Scripted {
            self.connect(role);
        }
        Ok(())
    }

    /// Whether one shard has changed its master, or plain links have ended, often enough since the client's oldest
    /// unfinished request.
    fn has_reached_repeat_limit(&self, id: usize) -> bool {
        let pipeline = &self.connections[&id].application.pipeline;
        let Some((_, sent_us)) = pipeline.unfinished().next() else { return false };
        let link_ends = self.connections[&id].link_ends_us.iter().filter(|at_us| *at_us >= sent_us);
        if self.context.plan.has_plain_links && link_ends.count() >= 9 {
            return true;
        }
        let may_hang = |request: &str| ["EVAL", "FCALL", "KEYS"].iter().any(|name| request.starts_with(name));
        let limit = if pipeline.unfinished().any(|(request, _)| may_hang(request)) { 2 } else { 5 };
        self.epoch_changes_us
            .values()
            .any(|times| times.iter().filter(|at_us| *at_us >= sent_us).count() >= limit)
    }

    fn is_close_justified(&self, id: usize, reason: CloseReason) -> bool {
        let plan = &self.context.plan;
        let has_new_master = self.world.sum_of_epochs() > self.first_epochs[id];
        let may_have_lost_write = has_new_master && self.context.may_lose_writes;
        match reason {
            CloseReason::WriteLost => may_have_lost_write,
            CloseReason::OutcomeUnknown => {
                // The proxy cannot tell a switchover from a crash that lost the record of a moved write.
                let may_have_moved = has_new_master
                    && is_async(self.world)
                    && self.context.is_cluster()
                    && plan.cut_period_ms > 0;
                may_have_lost_write || may_have_moved || plan.has_short_wait || plan.has_plain_links
            }
            CloseReason::RepeatLimit => self.has_reached_repeat_limit(id),
            CloseReason::StateLost => plan.has_short_wait,
            CloseReason::MessagesLost if self.context.is_cluster() => self.connections[&id].was_interrupted,
            CloseReason::MessagesLost => {
                let silence_us = self.world.now_us - self.connections[&id].application.last_message_us;
                may_have_lost_write || self.world.message_history_us() < silence_us + MESSAGE_DELAY_US
            }
            _ => false,
        }
    }
}

fn is_async(world: &World) -> bool {
    world.plan.durability.as_ref().is_some_and(|durability| durability.mode.is_async())
}
