//! Selects the standby for a planned switchover: the best replica that could take over now. It is committed
//! before any write is paused.

use crate::model::{Address, Offset, RunId};
use crate::sentinel::failover::FailoverAttempt;
use crate::sentinel::failover::successor;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, StandBy};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::{Duration, Instant};

/// How long to wait for all replicas to answer before choosing among them.
const ALL_REPLICAS_WAIT: Duration = Duration::from_millis(100);

impl Work<'_> {
    /// Chooses the standby and proposes it, before writes are paused. Returns false when a forced switchover
    /// stops waiting for a candidate.
    pub(super) fn choose_standby(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) -> bool {
        let waited = self.now.since(attempt.since);
        let candidates: Vec<Address> = match &failover.target {
            Some(target) => vec![target.clone()],
            None => self.group.replicas.iter().cloned().collect(),
        };
        let mut best = None;
        let mut obstacles = Vec::new();
        let mut silent = false;
        for address in candidates {
            let fitness = self.check_eligibility(&address, attempt.since).and_then(|fit| {
                let replica = self.registry.get(&address).and_then(Instance::current);
                let caught_up = replica.is_some_and(|facts| self.caught_up(facts.asked_at, facts.offset));
                let saves = replica.is_some_and(|facts| !facts.cannot_persist);
                match () {
                    () if !caught_up => Err(format!("is behind (offset {})", fit.2)),
                    () if !saves && failover.cause != Cause::Forced => {
                        Err("cannot save to its disk, and would refuse writes as master".to_owned())
                    }
                    () => Ok((fit, saves)),
                }
            });
            match fitness {
                Ok(((run_id, priority, offset), saves)) => {
                    let rank = successor::preference(self.group, &address, priority);
                    let key = (!saves, rank, std::cmp::Reverse(offset), address.clone());
                    if best.as_ref().is_none_or(|(known, _)| key < *known) {
                        best = Some((key, StandBy { address, run_id }));
                    }
                }
                Err(obstacle) => {
                    obstacles.push(format!("{address} {obstacle}"));
                    let Some(replica) = self.registry.get(&address) else { continue };
                    // Polled until eligible, because its offset may have been read before the master's.
                    silent |= replica.up() && replica.since(attempt.since).is_none();
                    if replica.up() && !replica.awaits(|request| *request == Request::Info) {
                        self.request_info(&address);
                    }
                }
            }
        }
        match best {
            Some((_, standby)) if !silent || waited > attempt.timeout(ALL_REPLICAS_WAIT, 3) => {
                self.decisions.push(Decision::StandBy {
                    group: self.group.name.clone(),
                    epoch: failover.epoch,
                    successor: standby.address,
                    run_id: standby.run_id,
                });
            }
            None if failover.cause == Cause::Forced && waited > attempt.timeout(ALL_REPLICAS_WAIT, 3) => {
                attempt.switchover.unplanned = true;
            }
            None if waited > failover.pause_limit(attempt) => {
                let reason = format!("no replica could take over: {}", obstacles.join("; "));
                self.abort(failover, attempt, AbortKind::RolledBack, reason);
            }
            _ => {}
        }
        !attempt.switchover.unplanned
    }

    /// The replica's run id, priority and offset if it can take over, or the reason why it cannot.
    pub(crate) fn check_eligibility(
        &self,
        address: &Address,
        since: Instant,
    ) -> Result<(RunId, i64, Offset), String> {
        let replica = self.registry.get(address).ok_or("is not known yet")?;
        let live = replica.up() && !sdown::suspect(replica, self.group, self.now);
        let facts = replica.since(since).filter(|_| live).ok_or("does not answer")?;
        let run_id = facts.run_id.clone().ok_or("does not name its process")?;
        let in_step = facts.bundled.as_ref().is_none_or(|b| b.synced && b.epoch >= self.group.epoch);
        if facts.priority == 0 {
            Err("has priority 0: never to be master".into())
        } else if facts.bundled.as_ref().is_some_and(|b| b.stopping) {
            Err("is shutting down".into())
        } else if let Some(pause) = self.group.policy.instances.get(address) {
            Err(format!("is in maintenance{}", pause.describe()))
        } else if !facts.follows(&self.group.master) || !facts.link_up || facts.syncing || facts.loading {
            Err("does not stream from the master".into())
        } else if facts.history != self.group.history || !in_step {
            Err("is of another history".into())
        } else {
            Ok((run_id, facts.priority, facts.offset))
        }
    }
}
