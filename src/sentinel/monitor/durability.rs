//! Which durability modes a server supports, according to its INFO.

use super::info::InstanceInfo;
use super::instances::Registry;
use super::sdown;
use crate::base::model::{Address, Durability};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;

/// Why a server does not support every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DurabilityLimit {
    Stock,
    NoAof,
}

impl DurabilityLimit {
    /// The strongest mode of a server with this limit, or with none.
    pub(crate) fn strongest_mode(limit: Option<Self>) -> Durability {
        match limit {
            Some(DurabilityLimit::Stock) => Durability::Async,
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
            DurabilityLimit::NoAof => "has no append-only file",
        }
    }

    pub(crate) fn remedy(self) -> &'static str {
        match self {
            DurabilityLimit::Stock => "replace it with `vedette server`",
            DurabilityLimit::NoAof => "set `appendonly yes` on it",
        }
    }
}

impl InstanceInfo {
    pub(crate) fn durability_limit(&self) -> Option<DurabilityLimit> {
        match &self.bundled {
            None => Some(DurabilityLimit::Stock),
            Some(bundled) if !bundled.aof_enabled => Some(DurabilityLimit::NoAof),
            Some(_) => None,
        }
    }

    /// What prevents this server from working in `mode`.
    pub(crate) fn lacks_durability(&self, mode: Durability) -> Option<DurabilityLimit> {
        self.durability_limit().filter(|limit| limit.prevents(mode))
    }
}

/// The servers that keep the group from raising its mode, each with its limit.
pub(crate) fn limits<'a>(
    group: &'a Group,
    registry: &'a Registry,
    now: Instant,
) -> impl Iterator<Item = (&'a Address, DurabilityLimit)> {
    group.instances().filter_map(move |address| {
        let server = registry.get(address)?;
        // A replica that is down may never return. The master counts in any case.
        let is_gone = *address != group.master && sdown::down(server, group, now);
        let counts = server.ownership.foreign().is_none() && !is_gone;
        // The last INFO counts after a disconnect too, so that a short outage does not clear the refusal.
        Some((address, server.last_known_info.as_ref().filter(|_| counts)?.durability_limit()?))
    })
}
