//! Describes why a switchover is rolled back. The text becomes the reason of its event and of the command's error.

use super::state::{Facts, Failure};
use super::{Context, SwitchoverAttempt};
use crate::base::model::Address;
use crate::base::model::event_pairs::id::COMMAND_TAG;
use crate::sentinel::ledger::decision::AbortKind;
use crate::sentinel::replicas::refusals::Refusals;

impl Failure {
    pub(super) fn kind(self) -> AbortKind {
        match self {
            Failure::PromotionTimeout | Failure::StandbyRestarted => AbortKind::ReplicaTimeout,
            _ => AbortKind::RolledBack,
        }
    }
}

impl SwitchoverAttempt {
    pub(super) fn describe(
        &self,
        cx: &Context,
        refusals: &Refusals,
        facts: &Facts,
        failure: Failure,
    ) -> String {
        let master = &cx.view.group.master;
        // The failures that name the standby occur only once there is one.
        let standby = cx.failover.standby.as_ref().map_or(master, |standby| &standby.address);
        let refusal = refusals.replicaof_refusal(standby).unwrap_or_default();
        match failure {
            Failure::MasterUnreachable => {
                format!(
                    "{master} does not answer, but no quorum reports it as down; use FORCE to replace it anyway"
                )
            }
            Failure::MasterDown => format!("{master} is down"),
            Failure::MasterRestarted => format!("{master} restarted"),
            Failure::MasterCannotBeStopped => {
                // Only the freeze showed the setting, and the writes since then have not reached the replicas.
                let advice = if self.state.master_keeps_role() { "" } else { "; run vedette verify" };
                format!(
                    "{master} refuses CLIENT PAUSE, and nothing else stops its writes unless it has replica-read-only \
                     yes{advice}"
                )
            }
            Failure::StandbyDown => format!("{standby} is down"),
            Failure::StandbyRestarted => format!("{standby} restarted before its promotion completed"),
            Failure::StandbyRefuses => format!("at {standby}: {}", refusal.trim_start_matches(COMMAND_TAG)),
            Failure::PauseTimeout => self.describe_pause_timeout(cx, refusals, facts, standby),
            Failure::PromotionTimeout => format!(
                "{standby} did not become master within {} ms{}",
                facts.limits.promotion.as_millis(),
                refusal.replace(COMMAND_TAG, ": ")
            ),
        }
    }

    fn describe_pause_timeout(
        &self,
        cx: &Context,
        refusals: &Refusals,
        facts: &Facts,
        standby: &Address,
    ) -> String {
        let (master, limit) = (&cx.view.group.master, facts.limits.pause.as_millis());
        if let Some(refusal) = self.pause.refusal().filter(|_| cx.stopped_master.is_none()) {
            let other = refusals.replicaof_refusal(master).unwrap_or_default().replace(COMMAND_TAG, " ");
            return format!("{master} did not stop taking writes within {limit} ms: {refusal}{other}");
        }
        let Some(goal) = self.state.stop().map(|stop| stop.offset) else {
            return format!("{master} did not report within {limit} ms that writes are paused");
        };
        let had = cx.view.info(standby).map(|info| info.offset);
        let has_caught_up = facts.standby.is_some_and(|standby| standby.has_caught_up);
        if has_caught_up && facts.master.owes_replies {
            return format!(
                "{master} could not acknowledge its last writes within {limit} ms; check its replicas and its disk, or \
                 use FORCE to discard their replies"
            );
        }
        if has_caught_up {
            return format!(
                "{standby} had caught up, but {master} did not hand over its role within {limit} ms"
            );
        }
        let goal = cx.stopped_master.as_ref().map_or(goal, |stopped| stopped.offset.max(goal));
        let state = match had {
            None => "it does not answer".to_owned(),
            Some(had) if had < goal => format!("it has {had}"),
            Some(_) => "it has restarted, or follows another master".to_owned(),
        };
        format!("{standby} did not catch up with offset {goal} within {limit} ms ({state})")
    }
}
