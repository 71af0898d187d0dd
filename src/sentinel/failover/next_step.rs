//! Decides from what an attempt has read whether it waits, keeps the restarted master, promotes a replica or is
//! refused. `selection` gathers the facts and carries out the result.

/// How long the attempt has been freezing servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Waited {
    Briefly,
    /// A replica that works would have answered.
    ForLateReplicas,
    /// Also one that had to reconnect.
    #[default]
    Fully,
}

/// How the master's own data compares, if it has only lost its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MasterCopy {
    Unread,
    /// A replica has more.
    Behind,
    /// It has as much as those read, but an unread server may have more.
    BestOfThoseRead,
    Best,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Readings {
    pub is_rule_met: bool,
    /// The servers that were read provably hold every acknowledged write.
    pub is_lossless: bool,
    /// Every server that may hold a confirmed write was read, so waiting cannot bring one back.
    pub is_all_read: bool,
    /// An unread server may hold more than all that were read.
    pub has_awaited: bool,
    pub is_forced: bool,
    /// `mode: available`.
    pub prefers_availability: bool,
    /// `None` if the master is gone, or its data does not count.
    pub master: Option<MasterCopy>,
    /// With the rule met, a master that is best keeps its role only if this is set.
    pub prefers_master: bool,
    /// Some replica has data with which the group could continue.
    pub has_candidate: bool,
    /// The largest copy has a replication ID that no sentinel has seen.
    pub has_incomparable_copy: bool,
    /// A reachable replica has not confirmed its freeze.
    pub has_pending_replica: bool,
    /// A connected one has not, although it counts as down. It may be busy, or its reply may be queued.
    pub has_silent_replica: bool,
    /// Since the rule was met, or else since the freeze began.
    pub waited: Waited,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Wait,
    KeepMaster,
    /// The operator has given up the servers that may have more.
    KeepMasterByForce,
    Promote {
        is_at_risk: bool,
    },
    RefuseIncomparable,
    RefuseUnmetRule,
}

pub(super) fn next_step(read: &Readings) -> NextStep {
    let is_early = read.waited == Waited::Briefly;
    let is_master_unread = read.master == Some(MasterCopy::Unread);
    let is_master_best = read.master == Some(MasterCopy::Best);
    if read.is_rule_met {
        // A restarted master may hold more than its replicas. Those writes are unconfirmed, but are still kept.
        return match is_master_best && read.prefers_master {
            _ if is_early && (read.has_pending_replica || is_master_unread) => NextStep::Wait,
            true => NextStep::KeepMaster,
            false => NextStep::Promote { is_at_risk: false },
        };
    }
    let accepts_risk = read.is_forced || read.prefers_availability || read.is_all_read;
    // If no promotion is possible anyway, a server that may still answer gets the longer wait.
    let may_answer = read.has_pending_replica || read.has_silent_replica;
    let needed = if may_answer && !accepts_risk { Waited::Fully } else { Waited::ForLateReplicas };
    let is_forced_to_keep = read.is_forced && read.master == Some(MasterCopy::BestOfThoseRead);
    match () {
        () if is_early && (is_master_unread || (read.master.is_some() && read.has_pending_replica)) => {
            NextStep::Wait
        }
        () if read.has_incomparable_copy && !read.is_forced => NextStep::RefuseIncomparable,
        () if is_master_best => NextStep::KeepMaster,
        () if (read.has_pending_replica || !accepts_risk) && read.waited < needed => NextStep::Wait,
        // A replica that has only just gone silent may hold more.
        () if is_forced_to_keep && read.has_awaited && read.waited < Waited::Fully => NextStep::Wait,
        () if is_forced_to_keep => NextStep::KeepMasterByForce,
        () if accepts_risk && read.has_candidate => NextStep::Promote { is_at_risk: !read.is_lossless },
        () => NextStep::RefuseUnmetRule,
    }
}

#[cfg(test)]
mod tests {
    use super::MasterCopy::{Behind, Best, BestOfThoseRead, Unread};
    use super::NextStep::{KeepMaster, KeepMasterByForce, RefuseIncomparable, RefuseUnmetRule, Wait};
    use super::Waited::{Briefly, ForLateReplicas};
    use super::*;

    #[test]
    fn each_state_of_an_attempt_has_one_next_step() {
        let (safely, at_risk) =
            (NextStep::Promote { is_at_risk: false }, NextStep::Promote { is_at_risk: true });
        let short = Readings { has_candidate: true, ..Readings::default() };
        let met = Readings { is_rule_met: true, prefers_master: true, ..short };
        let forced = Readings { is_forced: true, ..short };
        let all_read = Readings { is_all_read: true, master: Some(Behind), ..short };
        let best_read = Some(BestOfThoseRead);
        let table = [
            (met, safely),
            (Readings { waited: Briefly, ..met }, safely),
            (Readings { waited: Briefly, has_pending_replica: true, ..met }, Wait),
            (Readings { waited: ForLateReplicas, has_pending_replica: true, ..met }, safely),
            (Readings { waited: Briefly, master: Some(Unread), ..met }, Wait),
            (Readings { master: Some(Best), ..met }, KeepMaster),
            (Readings { master: Some(Best), prefers_master: false, ..met }, safely),
            (Readings { master: Some(Behind), ..met }, safely),
            (short, RefuseUnmetRule),
            (Readings { waited: Briefly, ..short }, Wait),
            (Readings { waited: ForLateReplicas, ..short }, RefuseUnmetRule),
            (Readings { waited: ForLateReplicas, has_silent_replica: true, ..short }, Wait),
            (Readings { master: Some(Best), ..short }, KeepMaster),
            (Readings { master: best_read, has_awaited: true, ..short }, RefuseUnmetRule),
            (all_read, at_risk),
            (Readings { is_lossless: true, ..all_read }, safely),
            (Readings { has_candidate: false, ..all_read }, RefuseUnmetRule),
            (Readings { has_incomparable_copy: true, ..all_read }, RefuseIncomparable),
            (Readings { prefers_availability: true, waited: Briefly, ..short }, at_risk),
            (Readings { has_incomparable_copy: true, ..forced }, at_risk),
            (Readings { waited: Briefly, has_pending_replica: true, ..forced }, Wait),
            (Readings { master: best_read, has_awaited: true, waited: ForLateReplicas, ..forced }, Wait),
            (Readings { master: best_read, has_awaited: true, ..forced }, KeepMasterByForce),
        ];
        for (readings, expected) in table {
            assert_eq!(next_step(&readings), expected, "{readings:?}");
        }
    }
}
