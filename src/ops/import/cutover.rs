//! The second phase of an import: pauses the old cluster, verifies the copy and creates the new cluster.
//!
//! The first pause expires, so the old cluster recovers by itself if this process is killed. It is made
//! permanent just before the cluster is created, and only if it cannot have expired.

use super::Import;
use super::sentinels::{create_command, retry_for};
use super::shard::{NewShard, Replication};
use super::source::{PERMANENT_PAUSE, SourceError, SourceState};
use crate::client::data::connection::in_parallel;
use crate::client::interrupt::Interrupt;
use crate::ops::persistence::shared_set;
use std::time::{Duration, Instant};

/// Added to the first pause, because the old nodes time it by their own clocks.
const PAUSE_MARGIN: Duration = Duration::from_secs(5);
const CREATE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(5);

pub(super) enum Cutover {
    Created {
        state: SourceState,
        paused_at: Instant,
    },
    /// The old cluster changed just before the pause. Its writes are resumed.
    Postponed,
}

/// The limits on the steps between the pause and the creation of the cluster.
struct PauseLimit {
    began: Instant,
    length: Duration,
    interrupt: Interrupt,
}

impl PauseLimit {
    fn check(&self, step: &str) -> Result<(), String> {
        if self.interrupt.is_set() {
            return Err("interrupted".to_owned());
        }
        if self.began.elapsed() > self.length {
            return Err(format!("--max-pause ({} s) ended while {step}", self.length.as_secs()));
        }
        Ok(())
    }
}

impl Import<'_> {
    pub(super) fn cut_over(&mut self, before: &SourceState) -> Result<Cutover, String> {
        // The copy may have taken hours, so check the sentinels again before pausing.
        self.sentinels.check(&self.options.name, &self.shards)?;
        self.operator.check_interrupt()?;
        self.operator.note("pausing writes on the old cluster");
        let length = Duration::from_secs(self.options.max_pause);
        let limit = PauseLimit { began: Instant::now(), length, interrupt: self.operator.interrupt() };
        self.source.pause(before, length + PAUSE_MARGIN)?;
        let paused = match self.source.read_state() {
            Ok(state) if state.has_same_topology(before) => state,
            Err(SourceError::Permanent(reason)) => return Err(reason),
            Ok(_) | Err(SourceError::Transient(_)) => {
                let problems = self.source.resume();
                return if problems.is_empty() { Ok(Cutover::Postponed) } else { Err(problems.join("; ")) };
            }
        };
        self.wait_for_last_write(&paused, &limit)?;
        self.promote(&limit)?;
        self.monitor(&limit)?;
        in_parallel(&mut self.shards, NewShard::check_master_process)
            .into_iter()
            .collect::<Result<(), String>>()?;
        self.make_pause_permanent(&paused, &limit)?;
        self.create()?;
        Ok(Cutover::Created { state: paused, paused_at: limit.began })
    }

    /// A paused master still sends PING to its replicas, so an offset beyond the one in `paused` counts as equal.
    fn wait_for_last_write(&mut self, paused: &SourceState, limit: &PauseLimit) -> Result<(), String> {
        let mut progress = self.replication(paused)?;
        while !progress.iter().all(|shard| matches!(shard, Replication::Streaming { lag: 0, .. })) {
            limit.check("the new servers were catching up")?;
            std::thread::sleep(POLL);
            progress = self.replication(paused)?;
        }
        for (shard, old) in progress.iter().zip(&paused.masters) {
            let expected = old.info.keys();
            if let Replication::Streaming { keys, .. } = shard
                && let Some((server, count)) = keys.iter().find(|(_, count)| *count != expected)
            {
                return Err(format!(
                    "the server {server} has {count} keys, but the old master {} has {expected} at the same offset",
                    old.address
                ));
            }
        }
        Ok(())
    }

    fn promote(&mut self, limit: &PauseLimit) -> Result<(), String> {
        let promote = |shard: &mut NewShard| {
            shard.promote()?;
            while !shard.has_all_replicas()? {
                limit.check(&format!("the replicas of {} were reconnecting", shard.master()))?;
                std::thread::sleep(POLL);
            }
            Ok(())
        };
        in_parallel(&mut self.shards, promote).into_iter().collect()
    }

    /// Returns when the sentinels have seen enough of the new groups to accept the cluster.
    fn monitor(&mut self, limit: &PauseLimit) -> Result<(), String> {
        let may_retry = || limit.check("waiting for the sentinels");
        let (quorum, down_after) =
            (self.quorum.to_string(), self.options.down_after.map(|ms| ms.to_string()));
        let settings = [
            ("down-after-milliseconds", &down_after),
            ("auth-user", &self.server_access.user),
            ("auth-pass", &self.server_access.password),
        ];
        let settings: Vec<&str> =
            settings.iter().filter_map(|(name, value)| Some([*name, value.as_deref()?])).flatten().collect();
        for shard in &self.shards {
            let (name, master) = (shard.name.as_str(), shard.master());
            self.monitored += 1;
            let monitor = ["SENTINEL", "MONITOR", name, &master.host, &master.port.to_string(), &quorum];
            self.sentinels.request(&monitor, may_retry)?;
            if !settings.is_empty() {
                self.sentinels
                    .request(&[&["SENTINEL", "SET", name], settings.as_slice()].concat(), may_retry)?;
            }
        }
        // The cluster takes over the settings of its shards, so it never exists without them.
        for shard in self.shards.iter().filter(|_| !self.persistence.is_empty()) {
            self.sentinels.request(&shared_set(&shard.name, &self.persistence), may_retry)?;
        }
        let mut dry_run = create_command(&self.options.name, &self.shards);
        dry_run.push("DRYRUN".to_owned());
        self.sentinels.request(&dry_run, may_retry)
    }

    /// Also checks that no old node has restarted, which would have ended its pause.
    fn make_pause_permanent(&mut self, paused: &SourceState, limit: &PauseLimit) -> Result<(), String> {
        limit.check("waiting for the sentinels")?;
        self.source.pause(paused, PERMANENT_PAUSE)?;
        let now = self.source.read_state()?;
        let has_same_keys =
            now.masters.iter().zip(&paused.masters).all(|(now, then)| now.info.keys() == then.info.keys());
        if !now.has_same_topology(paused) || !has_same_keys {
            return Err("the old cluster changed while it was paused; try again".to_owned());
        }
        limit.check("extending the pause")
    }

    fn create(&mut self) -> Result<(), String> {
        let name = &self.options.name;
        self.is_create_sent = true;
        let created = self.sentinels.request(&create_command(name, &self.shards), retry_for(CREATE_TIMEOUT));
        // A request whose reply was lost may have been committed.
        created
            .or_else(|error| if self.sentinels.has_cluster(name, &self.shards) { Ok(()) } else { Err(error) })
    }
}
