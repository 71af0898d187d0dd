//! Waits for the effects of a committed change: moves end, shards serve, and servers receive the map.

use super::change::find_shard;
use super::progress::MoveProgress;
use crate::base::model::cluster::status::{ClusterStatus, MoveState, MoveStatus};
use crate::base::model::status::Status;
use crate::client::Failure;
use crate::client::fleet::{FleetClient, find_cluster, list, with_note};
use std::time::{Duration, Instant};

const SERVING_WITHIN: Duration = Duration::from_secs(60);
/// A server that is slow to take the map must not fail a change that is already committed.
const CONVERGED_WITHIN: Duration = Duration::from_secs(3);

impl FleetClient {
    /// Waits until the selected shards serve, then briefly until every server has the map.
    pub(crate) fn wait_until_serving(
        &mut self,
        name: &str,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<ClusterStatus, Failure> {
        let is_serving = |status: &Status| {
            find_cluster(status, name).ok().is_none_or(|cluster| {
                cluster.shards.iter().all(|shard| shard.serving || !is_selected(&shard.name))
            })
        };
        let advice = format!("the change is committed: see {}", self.command(&["cluster", "status", name]));
        let limit = self.limit_or(SERVING_WITHIN);
        let (status, serving) =
            self.poll(limit, is_serving).map_err(|failure| with_note(failure, &advice))?;
        let cluster = find_cluster(&status, name)?;
        if !serving {
            let waiting = cluster.shards.iter().filter(|shard| !shard.serving && is_selected(&shard.name));
            let waiting = list(waiting.map(|shard| shard.name.as_str()));
            return Err(Failure::new(format!(
                "not serving after {} s: {waiting}; {advice}",
                limit.as_secs()
            )));
        }
        Ok(self.wait_until_converged(cluster.clone()))
    }

    /// Waits briefly until every reachable server has the map, so that clients are not redirected twice.
    /// Returns the newest status, which is `cluster` if no sentinel answers.
    pub(crate) fn wait_until_converged(&mut self, mut cluster: ClusterStatus) -> ClusterStatus {
        if !cluster.converged {
            // The change is complete, so a timeout or an interrupt here is not a failure.
            let _ = self.poll(CONVERGED_WITHIN, |status| match find_cluster(status, &cluster.name) {
                Ok(now) => {
                    cluster = now.clone();
                    cluster.converged
                }
                Err(_) => true,
            });
        }
        cluster
    }

    /// Shows the progress of `moves` on stderr until all have ended, and updates them in place. Returns the
    /// status in which the last one ended.
    pub(crate) fn wait_for_moves(
        &mut self,
        name: &str,
        moves: &mut [MoveStatus],
    ) -> Result<ClusterStatus, Failure> {
        let mut progress = MoveProgress::new(moves);
        let since = Instant::now();
        loop {
            let cluster = self.cluster(name).map_err(|failure| self.moves_continue(name, failure))?;
            for entry in moves.iter_mut().filter(|entry| entry.state.is_open()) {
                refresh(entry, &cluster);
            }
            progress.update(moves);
            if !moves.iter().any(|entry| entry.state.is_open()) {
                return Ok(cluster);
            }
            self.pause(since).map_err(|failure| self.moves_continue(name, failure))?;
        }
    }

    fn moves_continue(&self, name: &str, failure: Failure) -> Failure {
        let [follow, cancel] = ["status", "cancel"].map(|action| self.command(&["cluster", action, name]));
        with_note(failure, &format!("the moves continue\n  follow them: {follow}\n  cancel them: {cancel}"))
    }
}

fn refresh(entry: &mut MoveStatus, cluster: &ClusterStatus) {
    if let Some(now) = cluster.moves.iter().find(|now| now.id == entry.id) {
        *entry = now.clone();
    } else if find_shard(cluster, &entry.target).is_some_and(|shard| entry.slots.is_subset(&shard.slots)) {
        // The status keeps only the most recently ended moves, so the owner of the slots tells the outcome.
        (entry.state, entry.reason) = (MoveState::Committed, None);
    } else {
        entry.state = MoveState::Failed;
        entry.reason = Some("it has ended, and the target does not own the slots".to_owned());
    }
}
