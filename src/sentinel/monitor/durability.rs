//! Which durability modes a server supports, according to its INFO.

use super::info::InstanceInfo;
use crate::model::Durability;

/// Why a server does not support every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DurabilityLimit {
    Stock,
    OlderRelease,
    NoAof,
}

impl DurabilityLimit {
    /// The strongest mode of a server with this limit, or with none.
    pub(crate) fn strongest_mode(limit: Option<Self>) -> Durability {
        match limit {
            Some(DurabilityLimit::Stock | DurabilityLimit::OlderRelease) => Durability::Async,
            Some(DurabilityLimit::NoAof) => Durability::Sync,
            None => Durability::SyncDisk,
        }
    }

    pub(crate) fn prevents(self, mode: Durability) -> bool {
        mode > Self::strongest_mode(Some(self))
    }

    /// Follows the server's address in a sentence.
    pub(crate) fn description(self) -> &'static str {
        match self {
            DurabilityLimit::Stock => "is a stock server",
            DurabilityLimit::OlderRelease => "runs an older Vedette release",
            DurabilityLimit::NoAof => "has no append-only file",
        }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            DurabilityLimit::Stock => "replace it with `vedette server`",
            DurabilityLimit::OlderRelease => "upgrade it",
            DurabilityLimit::NoAof => "set `appendonly yes` on it",
        }
    }
}

impl InstanceInfo {
    pub(crate) fn durability_limit(&self) -> Option<DurabilityLimit> {
        match &self.bundled {
            None => Some(DurabilityLimit::Stock),
            Some(bundled) if !bundled.supports_durability => Some(DurabilityLimit::OlderRelease),
            Some(bundled) if !bundled.aof_enabled => Some(DurabilityLimit::NoAof),
            Some(_) => None,
        }
    }

    /// What prevents this server from working in `mode`.
    pub(crate) fn lacks_durability(&self, mode: Durability) -> Option<DurabilityLimit> {
        self.durability_limit().filter(|limit| limit.prevents(mode))
    }
}
