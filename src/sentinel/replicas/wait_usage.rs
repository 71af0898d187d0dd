//! Finds out whether clients call `WAIT` on a stock master. If none does, a replica outside the sync set confirms no
//! write, so no failover waits for it, and the sync quorum may exceed 1. The master is asked only while it has such a
//! replica, an append-only file (`failover::aof_restart`), or enough replicas for a higher quorum.

use crate::base::model::info::Info;
use crate::base::model::{Address, own_wait};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::quorum_for;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

const READ_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct WaitUsage {
    /// The master and the generation of its connection, and when it was last asked.
    asked: Option<(Address, u64, Instant)>,
    /// Whether the last reply on that connection proved that no call was made.
    is_unused: Option<bool>,
    /// It outlasts `CONFIG RESETSTAT` and a change of master, which reset the counters but not the clients.
    has_seen_call: bool,
    has_read_ledger: bool,
}

impl WaitUsage {
    /// Whether `WAIT` is known to be unused. `None` without a current reading.
    pub(crate) fn is_unused(&self) -> Option<bool> {
        if self.has_seen_call { Some(false) } else { self.is_unused }
    }

    /// Learns of a call that an earlier leader has seen, which the master's counters may not show. A new leader must
    /// do so before it runs a failover, because that replaces the sync set.
    pub(crate) fn read_ledger(&mut self, view: &GroupView) {
        if !std::mem::replace(&mut self.has_read_ledger, true) {
            self.has_seen_call |= view.group.has_quorum_for_wait();
        }
    }

    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        let group = view.group;
        let non_members = || group.replicas.iter().filter(|at| group.may_be_connected_non_member(at));
        let is_silent = |at: &Address| view.info(at).is_none();
        // During a migration, a stock replica can succeed a bundled master.
        let is_stock = |at: &Address| view.info(at).is_some_and(|info| info.bundled.is_none());
        let decides_quorum = group.settings.policy.sync_quorum.is_none()
            && quorum_for(group.replicas.len()) > 1
            && group.instances().any(is_stock);
        let decides_failover = !group.bundled
            && (view.master_info().is_some_and(|info| info.stock_aof_bytes.is_some())
                || non_members().next().is_some());
        let is_needed =
            !self.has_seen_call && view.master_matches_ledger() && (decides_quorum || decides_failover);
        let Some(master) = view.master().filter(|_| is_needed) else {
            (self.asked, self.is_unused) = (None, None);
            return;
        };
        if ["WAIT", "WAITAOF"].into_iter().any(|name| group.settings.renames.of(name) != name) {
            self.is_unused = Some(false);
            return;
        }
        if !self.has_asked(&group.master, master.generation) {
            (self.asked, self.is_unused) = (None, None);
        }
        // An idle master has no new write to confirm, so a healthy group needs no further reading.
        let is_idle = !master.write_errors.has_recent_write(view.now);
        if is_idle && self.is_unused.is_some() && !non_members().any(is_silent) {
            return;
        }
        let due = self.asked.as_ref().map_or(view.now, |(_, _, at)| *at + READ_EVERY);
        if due > view.now {
            out.check_again_at(due);
        } else if out.send(view, &group.master, Request::ReadCommandStats) {
            self.asked = Some((group.master.clone(), master.generation, view.now));
            out.check_again_at(view.now + READ_EVERY);
        }
    }

    /// Records the reply to `INFO commandstats`. An error, or a reply without that section, proves nothing.
    pub(crate) fn on_reply(&mut self, from: &Address, generation: u64, reply: &Reply) {
        if !self.has_asked(from, generation) {
            return;
        }
        let info = Info::from_bytes(reply.as_bytes().unwrap_or_default());
        let called = || info.fields().filter_map(|(field, _)| field.strip_prefix("cmdstat_"));
        self.has_seen_call |= shows_wait(&info);
        self.is_unused = Some(!self.has_seen_call && called().next().is_some());
    }

    fn has_asked(&self, master: &Address, generation: u64) -> bool {
        self.asked.as_ref().is_some_and(|(address, asked, _)| address == master && *asked == generation)
    }
}

/// Whether `INFO commandstats` shows a client's call of `WAIT` or `WAITAOF`.
fn shows_wait(info: &Info<'_>) -> bool {
    info.fields().any(|(field, counters)| match field {
        "cmdstat_wait" => own_wait::shows_other_call(counters),
        other => other == "cmdstat_waitaof",
    })
}
