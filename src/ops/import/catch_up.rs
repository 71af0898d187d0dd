//! The first phase of an import: the new shards replicate from the old masters, also across failovers there,
//! until they lag little enough for a short pause.

use super::Import;
use super::shard::Replication;
use super::source::{SourceError, SourceState};
use crate::base::model::cluster::SlotSet;
use crate::client::data::connection::in_parallel;
use std::time::{Duration, Instant};

/// The most bytes that a server may lag when the pause begins.
const LAG_MAX: u64 = 1 << 20;
const POLL: Duration = Duration::from_millis(100);
const QUESTION: &str = "The new servers have the data and keep replicating. After the cutover the old cluster \
                        takes no more\nwrites, and clients need the new addresses. Type yes to cut over, or no to undo:";

impl Import<'_> {
    /// Returns the old cluster's state when the cutover may begin.
    pub(super) fn catch_up(&mut self) -> Result<SourceState, String> {
        let limit = Duration::from_secs(self.options.link_timeout);
        // A sync does not reset this, so that syncs that fail again and again also reach the limit.
        let mut time_down = Duration::ZERO;
        loop {
            let began = Instant::now();
            self.operator.check_interrupt()?;
            let outage = match self.source.read_state() {
                Err(SourceError::Permanent(reason)) => return Err(reason),
                Err(SourceError::Transient(reason)) => {
                    self.operator.status("waiting for the old cluster to recover");
                    Some(reason)
                }
                Ok(state) => {
                    self.follow(&state)?;
                    let progress = self.replication(&state)?;
                    self.operator.status(&describe(&progress));
                    if progress.iter().all(|shard| matches!(shard, Replication::Streaming { .. })) {
                        time_down = Duration::ZERO;
                    }
                    let is_close = |shard: &Replication| matches!(shard, Replication::Streaming { lag, .. } if *lag <= LAG_MAX);
                    if progress.iter().all(is_close) && self.operator.confirm_cutover(QUESTION)? {
                        return Ok(state);
                    }
                    progress.iter().find_map(describe_outage)
                }
            };
            std::thread::sleep(POLL);
            if let Some(reason) = outage {
                time_down += began.elapsed();
                if time_down > limit {
                    return Err(format!("after {} s, {reason}", limit.as_secs()));
                }
            }
        }
    }

    /// Points each new master at the current owner of its slots.
    fn follow(&mut self, state: &SourceState) -> Result<(), String> {
        let is_kept = |slots: &SlotSet| state.masters.iter().any(|old| old.slots == *slots);
        if let Some(shard) = self.shards.iter().find(|shard| !is_kept(&shard.slots)) {
            return Err(format!(
                "slots have moved in the old cluster: no master owns exactly {} any more; stop resharding and try again",
                shard.slots
            ));
        }
        for (shard, old) in self.shards.iter_mut().zip(&state.masters) {
            if shard.follow(&old.address, self.source.access())? {
                self.operator.note(&format!(
                    "{}: {} replicates from {}",
                    shard.name,
                    shard.master(),
                    old.address
                ));
            }
        }
        Ok(())
    }

    pub(super) fn replication(&mut self, state: &SourceState) -> Result<Vec<Replication>, String> {
        let pairs = self.shards.iter_mut().zip(&state.masters);
        in_parallel(pairs, |(shard, old)| shard.replication(old)).into_iter().collect()
    }
}

fn describe_outage(shard: &Replication) -> Option<String> {
    let Replication::Down(server) = shard else { return None };
    Some(format!(
        "the server {server} cannot replicate; see its log and its master's log (common causes: a firewall, a \
         certificate, a user without +psync +replconf, or Valkey data with hash field expiry)"
    ))
}

fn describe(shards: &[Replication]) -> String {
    let (mut in_sync, mut copied_keys, mut max_lag, mut received) = (0, 0, 0, 0);
    for shard in shards {
        match shard {
            Replication::Down(_) => {}
            Replication::Copying { bytes } => received += bytes,
            Replication::Streaming { lag, keys } => {
                in_sync += 1;
                copied_keys += keys.first().map_or(0, |(_, keys)| *keys);
                max_lag = max_lag.max(*lag);
            }
        }
    }
    let copying =
        if received > 0 { format!(", {} MiB of snapshots received", received >> 20) } else { String::new() };
    format!(
        "{in_sync} of {} shards copied: {copied_keys} keys, lag {} KiB{copying}",
        shards.len(),
        max_lag >> 10
    )
}
