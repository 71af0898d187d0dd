//! This sentinel as a member of the fleet: its identity, its address, and whether it was removed.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::Address;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Ledger;

/// Identifies this sentinel. Both values belong to its data directory, so they survive a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub uuid: String,
    /// 40 hex digits. Clients see it as `myid`.
    pub run_id: String,
}

#[derive(Debug)]
pub(crate) struct LocalNode {
    identity: Identity,
    address: Address,
    started_at: Instant,
    /// Removed from the fleet: it no longer votes, monitors or answers.
    removed: bool,
}

impl LocalNode {
    pub(crate) fn new(identity: Identity, address: Address, now: Instant) -> Self {
        LocalNode { identity, address, started_at: now, removed: false }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed
    }

    pub(crate) fn mark_removed(&mut self) {
        self.removed = true;
    }

    /// The address without overrides: the configured one, or else the one with which this sentinel was added.
    pub(super) fn base_address(&self, config: &SentinelConfig, ledger: &Ledger) -> Address {
        let discovered = || ledger.own.get(&config.id).and_then(|own| own.found_at.clone());
        config.announced().or_else(discovered).unwrap_or_else(|| self.address.clone())
    }

    /// Applies the committed address overrides. Call after every change of the membership or of this
    /// sentinel's settings.
    pub(crate) fn apply_overrides(&mut self, config: &SentinelConfig, ledger: &Ledger) {
        if let Some(own) = ledger.own.get(&config.id) {
            self.address = own.apply_overrides(self.base_address(config, ledger));
        }
    }

    /// Takes the address from the committed membership, unless the configuration gives one.
    pub(crate) fn adopt_member_address(&mut self, config: &SentinelConfig, ledger: &Ledger) {
        if config.announced().is_none()
            && let Some(address) = ledger.membership.address(config.id)
        {
            self.address = address.clone();
        }
    }
}
