//! Properties of a decision: its group, whether it affects webhook delivery, and its required feature level.

use super::Decision;
use crate::base::model::event::EventKind;
use crate::sentinel::ledger::ZONES_LEVEL;
use crate::sentinel::ledger::settings::group::required_level;
use crate::sentinel::ledger::shared_state::SharedChange;
use crate::sentinel::ledger::{
    BASE_LEVEL, DURABILITY_LEVEL, IDENTITY_LEVEL, LARGE_STATE_LEVEL, MemberDecision,
};

impl Decision {
    /// The minimum feature level at which this decision may be proposed.
    pub(crate) fn feature_level(&self) -> u16 {
        match self {
            Decision::Monitor { settings, .. } if !settings.zone_options().is_empty() => ZONES_LEVEL,
            Decision::Server { record, .. } if record.zone.is_some() => ZONES_LEVEL,
            Decision::Member(
                MemberDecision::Zone { .. } | MemberDecision::Standby { .. } | MemberDecision::GiveUp { .. },
            ) => ZONES_LEVEL,
            Decision::Monitor { settings, .. } if !settings.ignore_replicas.is_empty() => {
                crate::sentinel::ledger::IGNORED_REPLICAS_LEVEL
            }
            Decision::Server { record, .. } if record.wait_unused => {
                crate::sentinel::ledger::IGNORED_REPLICAS_LEVEL
            }
            Decision::Monitor { settings, .. } if !settings.switchover_when_slow => {
                crate::sentinel::ledger::LAST_COPY_LEVEL
            }
            Decision::Monitor { settings, .. } if settings.uses_durability() => DURABILITY_LEVEL,
            Decision::SyncSet { durability, .. } if !durability.is_async() => DURABILITY_LEVEL,
            Decision::Cluster(decision) if decision.uses_durability() => DURABILITY_LEVEL,
            Decision::Flag {
                kind: EventKind::Degraded | EventKind::DurabilityRefused | EventKind::DurabilityRefusedEnd,
                ..
            } => DURABILITY_LEVEL,
            Decision::Shared { change: SharedChange::Forget { .. } | SharedChange::MergePart(_), .. } => {
                LARGE_STATE_LEVEL
            }
            Decision::SyncSetOnDisk { .. } => LARGE_STATE_LEVEL,
            Decision::TolerantSize { .. } => crate::sentinel::ledger::READINESS_LEVEL,
            Decision::Shard(_)
            | Decision::Archive(_)
            | Decision::Retired { .. }
            | Decision::ReplicaLost { .. }
            | Decision::SwapAddresses { .. }
            | Decision::Restore { .. }
            | Decision::Shared { .. }
            | Decision::Verified { .. }
            | Decision::SlowMaster { .. }
            | Decision::UnidentifiedMaster { .. }
            | Decision::MasterModified { .. } => crate::sentinel::ledger::LAST_COPY_LEVEL,
            Decision::GroupId { .. }
            | Decision::Server { .. }
            | Decision::Branch { .. }
            | Decision::Uncounted { .. }
            | Decision::Observe { .. }
            | Decision::Cluster(_) => IDENTITY_LEVEL,
            Decision::Alerts { .. } => crate::sentinel::ledger::LAST_COPY_LEVEL,
            Decision::Member(MemberDecision::Admit { .. } | MemberDecision::Expire { .. }) => IDENTITY_LEVEL,
            Decision::Set { options, .. } | Decision::Own { options, .. } => {
                options.iter().map(|(name, value)| required_level(name, value)).fold(BASE_LEVEL, u16::max)
            }
            // `FeatureLevel` itself is proposed only when every sentinel can read it.
            _ => BASE_LEVEL,
        }
    }

    /// Whether the webhook sender must be notified of this decision.
    pub fn changes_webhooks(&self) -> bool {
        match self {
            Decision::Webhook { .. } => true,
            Decision::Webhooks { replayed, .. } => !replayed.is_empty(),
            _ => false,
        }
    }

    /// Every group that it changes.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        let other = match self {
            Decision::SwapAddresses { other_group, .. } => Some(other_group.as_str()),
            _ => None,
        };
        self.group().into_iter().chain(other)
    }

    /// The group it concerns, if it concerns one.
    pub fn group(&self) -> Option<&str> {
        match self {
            Decision::Policy(decision) => decision.group(),
            Decision::Cluster(decision) => decision.group(),
            Decision::Lead { .. }
            | Decision::Sentinel { .. }
            | Decision::Silence { .. }
            | Decision::Configure { .. }
            | Decision::Own { .. }
            | Decision::Member(_)
            | Decision::Errands { .. }
            | Decision::Alerts { .. }
            | Decision::Archive(_)
            | Decision::Webhooks { .. }
            | Decision::Webhook { .. }
            | Decision::FeatureLevel { .. }
            | Decision::Shard(_)
            | Decision::Shared { .. }
            | Decision::Drill(_) => None,
            Decision::Monitor { group, .. }
            | Decision::Set { group, .. }
            | Decision::Remove { group }
            | Decision::Reset { group, .. }
            | Decision::AddReplica { group, .. }
            | Decision::Gone { group, .. }
            | Decision::Forget { group, .. }
            | Decision::Dismiss { group, .. }
            | Decision::Identity { group, .. }
            | Decision::Relocate { group, .. }
            | Decision::SwapAddresses { group, .. }
            | Decision::EpochFloor { group, .. }
            | Decision::Flag { group, .. }
            | Decision::SyncSet { group, .. }
            | Decision::SyncSetSettled { group, .. }
            | Decision::SyncSetOnDisk { group, .. }
            | Decision::Begin { group, .. }
            | Decision::StandBy { group, .. }
            | Decision::Manage { group, .. }
            | Decision::Unmanage { group, .. }
            | Decision::Schedule { group, .. }
            | Decision::Unschedule { group, .. }
            | Decision::Refused { group, .. }
            | Decision::Abort { group, .. }
            | Decision::Promote { group, .. }
            | Decision::Switch { group, .. }
            | Decision::Repoint { group, .. }
            | Decision::End { group, .. }
            | Decision::Evidence { group, .. }
            | Decision::Copies { group, .. }
            | Decision::Returned { group, .. }
            | Decision::GroupId { group, .. }
            | Decision::Server { group, .. }
            | Decision::Branch { group, .. }
            | Decision::Uncounted { group }
            | Decision::ReplicaLost { group, .. }
            | Decision::Retired { group, .. }
            | Decision::Restore { group, .. }
            | Decision::Verified { group, .. }
            | Decision::TolerantSize { group, .. }
            | Decision::SlowMaster { group, .. }
            | Decision::MasterModified { group, .. }
            | Decision::UnidentifiedMaster { group, .. }
            | Decision::Observe { group, .. }
            | Decision::Reconfirm { group, .. } => Some(group),
        }
    }
}
