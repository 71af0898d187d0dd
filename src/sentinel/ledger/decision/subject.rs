//! Properties of a decision: its group, whether it affects webhook delivery, and its required feature level.

use super::Decision;
use crate::base::config::policy::HOST_TIMEOUT;
use crate::base::model::upgrade::{BACKUP_LEVEL, HOST_TIMEOUT_LEVEL, MIN_LEVEL, START_ROLE_LEVEL};

impl Decision {
    /// The minimum feature level at which this decision may be proposed. A new kind of decision needs a higher one.
    pub(crate) fn feature_level(&self) -> u16 {
        match self {
            Decision::StartRole { .. } => START_ROLE_LEVEL,
            Decision::BackedUp { .. } => BACKUP_LEVEL,
            Decision::Monitor { settings, .. } if settings.host_timeout_ms > 0 => HOST_TIMEOUT_LEVEL,
            Decision::Set { options, .. }
                if options.iter().any(|(name, _)| name.eq_ignore_ascii_case(HOST_TIMEOUT)) =>
            {
                HOST_TIMEOUT_LEVEL
            }
            _ => MIN_LEVEL,
        }
    }

    /// Whether the webhook sender must be notified of this decision.
    pub(crate) fn changes_webhooks(&self) -> bool {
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
    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            Decision::Policy(decision) => decision.group(),
            Decision::Cluster(decision) => decision.group(),
            Decision::Lead { .. }
            | Decision::Sentinel { .. }
            | Decision::Silence { .. }
            | Decision::Configure { .. }
            | Decision::Own { .. }
            | Decision::Member(_)
            | Decision::HookJobs { .. }
            | Decision::Alerts { .. }
            | Decision::Archive(_)
            | Decision::BackedUp { .. }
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
            | Decision::StartRole { group, .. }
            | Decision::SlowMaster { group, .. }
            | Decision::MasterModified { group, .. }
            | Decision::UnidentifiedMaster { group, .. }
            | Decision::Observe { group, .. }
            | Decision::Reconfirm { group, .. } => Some(group),
        }
    }
}
