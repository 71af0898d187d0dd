//! The lease that the agent holds for its server, and the fence while there is none.
//!
//! The fence is `CLIENT PAUSE`, which changes neither configuration nor replication, allows reads, and expires by
//! itself. A raised `min-replicas-to-write` would outlast a dead agent.

use super::{Action, Agent, Peer, RequestKind};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};

const FENCE_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between warnings that the server is not guarded.
const UNGUARDED_WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Agent {
    /// Handles a `SENTINEL VOUCH` reply: the verdict (`master`, `other` or `undecided`), the group's epoch,
    /// and its down-after in milliseconds.
    pub(super) fn on_lease_reply(
        &mut self,
        now: Instant,
        sentinel: Peer,
        asked_at: Instant,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let Some([verdict, epoch, down_after_ms]) = reply.as_array() else { return };
        let number = |reply: &Reply| reply.as_integer().and_then(|n| u64::try_from(n).ok());
        let (Some(verdict), Some(epoch), Some(down_after_ms)) =
            (verdict.as_str(), number(epoch), number(down_after_ms))
        else {
            return;
        };
        // A sentinel that is behind has never reported the highest epoch. If one that has now reports a lower
        // one, the fleet was rebuilt or restored, and may never reach that epoch again.
        let previous = std::mem::replace(&mut self.link(sentinel).epoch, epoch);
        if epoch < self.epoch && previous != self.epoch {
            return;
        }
        self.epoch = epoch;
        // The lease must expire before the sentinels declare the master down. Both sides see a partition for
        // the same time.
        self.lease = self.plan.lease.min(Duration::from_millis(down_after_ms) / 2);
        if verdict == "other" {
            self.promoted_at.take_if(|promoted_at| asked_at >= *promoted_at);
        }
        match verdict {
            "master" => {
                self.lease_until = self.lease_until.max(asked_at + self.lease);
                self.had_lease = true;
            }
            "other" if self.lease_until > now => {
                self.lease_until = now;
                if !self.replica {
                    let mut text = format!("another server is master at epoch {epoch}");
                    if !self.had_lease {
                        text.push_str(
                            "; if that is this server, set `announced` to the address that the sentinels \
                             use for it",
                        );
                    }
                    actions.push(Action::Log { warning: true, text });
                }
            }
            _ => {}
        }
    }

    /// A replica needs no lease, so wrong settings would otherwise show only when its promotion pauses all writes.
    fn warn_of_unheard_replica(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.next_unguarded_warning.is_none_or(|again| again <= now) {
            self.next_unguarded_warning = Some(now + UNGUARDED_WARNING_INTERVAL);
            let text = format!(
                "{} is NOT GUARDED: no sentinel has ever answered this agent{}, so as master it would get no lease. \
                 Compare `group`, `sentinels` and `sentinel-pass-file` with the sentinels' configuration",
                self.plan.announced,
                self.reasons()
            );
            actions.push(Action::Log { warning: true, text });
        }
    }

    /// The sentinels promote a server before they commit it as master, so its first lease may take two more polls.
    pub(super) fn promotion_grace_end(&self) -> Option<Instant> {
        self.promoted_at.map(|at| at + self.poll_interval() * 5 / 2)
    }

    /// Fences a master that has no lease. Lifts the fence when the lease is renewed or the server becomes a
    /// replica, which refuses writes by itself.
    pub(super) fn guard(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.has_lease(now) || self.promotion_grace_end().is_some_and(|end| end <= now) {
            self.promoted_at = None;
        }
        let needs_no_fence = self.replica || self.has_lease(now);
        if needs_no_fence {
            let is_unheard = self.epoch == 0 && !self.has_lease(now);
            if is_unheard && self.sentinels.iter().all(|link| link.error.is_some()) {
                self.warn_of_unheard_replica(now, actions);
            } else if self.next_unguarded_warning.take().is_some() && self.has_lease(now) {
                let text = format!("{} is guarded now", self.plan.announced);
                actions.push(Action::Log { warning: false, text });
            }
            // The grace period at startup lifts no pause, because a failover or switchover may depend on it.
            let is_confirmed = self.epoch > 0 && (self.had_lease || self.replica);
            let released = self.fenced || (self.inherited && is_confirmed);
            if released && self.server.up {
                self.send_request(now, Peer::Server, RequestKind::Release, actions);
                if self.fenced {
                    let why = if self.replica { "it is a replica now" } else { "its lease was renewed" };
                    let text = format!("released: {why}");
                    actions.push(Action::Log { warning: false, text });
                }
                (self.fenced, self.inherited) = (false, false);
            }
            return;
        }
        if self.promoted_at.is_some() {
            return;
        }
        if self.is_misconfigured() {
            // Let an existing fence expire instead of lifting it: a previous, correctly configured agent may
            // have set it.
            self.fenced = false;
            if self.next_unguarded_warning.is_none_or(|again| again <= now) {
                self.next_unguarded_warning = Some(now + UNGUARDED_WARNING_INTERVAL);
                let text = format!(
                    "{} is NOT GUARDED: no sentinel has ever granted it a lease, and all reachable \
                     sentinels refuse this agent{}. Compare `group`, `sentinels` and `sentinel-pass-file` \
                     with the sentinels' configuration",
                    self.plan.announced,
                    self.reasons()
                );
                actions.push(Action::Log { warning: true, text });
            }
            return;
        }
        self.next_unguarded_warning = None;
        if !self.fenced {
            (self.fenced, self.fence_logged) = (true, false);
            self.next_fence = now;
        }
        if self.next_fence <= now {
            self.next_fence = now + FENCE_RENEWAL_INTERVAL;
            self.send_request(now, Peer::Server, RequestKind::Fence, actions);
        }
    }
}
