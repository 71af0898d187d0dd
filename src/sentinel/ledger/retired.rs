//! Addresses that have left a group, but at which an old stock master may start again. A stock server takes its
//! role from its arguments or its file, so it would accept writes beside the group's master.

use super::events::{EventWriter, detail};
use super::old_levels::ApplyRules;
use super::{Group, Ledger};
use crate::base::model::event::EventKind;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, ReplId, RunId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Per group. Each address costs every sentinel a link.
const WATCHED_MAX: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetiredServers {
    /// Members that have been a stock master. They are watched once they leave.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) former_masters: BTreeSet<Address>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) watched: BTreeMap<Address, RetiredServer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RetiredServer {
    /// When it left the group or last stopped (Unix time in milliseconds).
    pub since_ms: u64,
    /// Its replication ID when it was last recognized. Its next snapshot has this ID instead of the group's.
    pub history: Option<ReplId>,
    pub running: Option<RetiredProcess>,
    /// An unidentified server has run here, so data without a replication ID may be its own.
    pub was_unidentified: bool,
}

/// A process that was found as a master at a retired address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredProcess {
    pub(crate) run_id: RunId,
    pub(crate) state: RetiredState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RetiredState {
    /// It follows a closed port, and keeps its data.
    Frozen,
    /// Its writes are paused, because it refuses SLAVEOF, as a Redis Cluster node does.
    Paused,
    /// It refuses both commands.
    Refuses,
    /// Nothing shows whether it is the old server or a new one, so it is left alone.
    Unidentified,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RetiredChange {
    Watch,
    Running { process: RetiredProcess, history: Option<ReplId> },
    Stopped,
    Unwatch,
}

impl RetiredState {
    pub(crate) fn accepts_writes(self) -> bool {
        matches!(self, RetiredState::Refuses | RetiredState::Unidentified)
    }

    /// The text of the event. It is replicated state, so its wording is fixed.
    fn describe(self, group: &str, address: &Address) -> String {
        format!(
            "{}: stop and disable its service or, if the address has a new use, run `vedette replica forget {group} \
             {address}`",
            self.evidence(address)
        )
    }

    pub(crate) fn finding(self, group: &str, address: &Address) -> Finding {
        let forget = Step::new(Action::Configure, "If the address has a new use, run").command(&[
            "replica",
            "forget",
            group,
            &address.to_string(),
        ]);
        Finding::new(self.evidence(address))
            .step(Step::new(Action::Stop, "Stop and disable its service").on([address]))
            .step(forget)
    }

    fn evidence(self, address: &Address) -> String {
        let state = match self {
            RetiredState::Frozen => "was made read-only",
            RetiredState::Paused => "has its writes paused",
            RetiredState::Refuses => "accepts writes, and refuses SLAVEOF and CLIENT PAUSE",
            RetiredState::Unidentified => "accepts writes, and may be the old server or a new one",
        };
        format!("A master at the retired address {address} {state}")
    }
}

impl RetiredServers {
    pub(super) fn is_empty(&self) -> bool {
        self.former_masters.is_empty() && self.watched.is_empty()
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (&Address, RetiredState)> {
        self.watched.iter().filter_map(|(address, server)| Some((address, server.running.as_ref()?.state)))
    }
}

impl Ledger {
    /// Called before an address is added to a group, because an address has only one link.
    pub(super) fn unwatch_retired(&mut self, address: &Address, writer: &mut EventWriter<'_>) {
        for group in self.groups.values_mut() {
            group.change_retired(address, &RetiredChange::Unwatch, writer);
        }
    }

    pub(super) fn apply_retired(
        &mut self,
        name: &str,
        address: &Address,
        change: &RetiredChange,
        writer: &mut EventWriter<'_>,
    ) {
        let is_taken = |group: &Group| group.knows(address) || group.retired.watched.contains_key(address);
        if *change == RetiredChange::Watch && self.groups.values().any(is_taken) {
            return;
        }
        if let Some(group) = self.groups.get_mut(name) {
            group.change_retired(address, change, writer);
        }
    }
}

impl Group {
    /// Whether this member has been a stock master, so that its configuration may still give it that role.
    pub(crate) fn may_restart_as_master(&self, address: &Address) -> bool {
        self.retired.former_masters.contains(address)
            || self.servers.get(address).is_some_and(|record| record.was_master && record.node.is_none())
    }

    /// Called before the master is replaced. A bundled server never takes the master role by itself.
    pub(super) fn note_former_master(&mut self, rules: ApplyRules) {
        if rules.retires_former_masters() && !self.bundled {
            self.retired.former_masters.insert(self.master.clone());
        }
    }

    /// Called before a replica is removed.
    pub(super) fn retire_if_former_master(&mut self, replica: &Address, writer: &mut EventWriter<'_>) {
        let in_maintenance = self.policy.pause.is_some() || self.policy.instances.contains_key(replica);
        let has_new_use = self.foreign.contains(replica)
            || self.policy.spared.contains(replica)
            || (in_maintenance && self.odd_roles.contains(replica));
        if writer.rules.retires_former_masters() && self.may_restart_as_master(replica) && !has_new_use {
            self.change_retired(replica, &RetiredChange::Watch, writer);
        }
        self.retired.former_masters.remove(replica);
    }

    fn change_retired(&mut self, address: &Address, change: &RetiredChange, writer: &mut EventWriter<'_>) {
        match (change, self.retired.watched.get_mut(address)) {
            (RetiredChange::Watch, None) => self.watch_retired(address, writer),
            (RetiredChange::Running { process, history }, Some(server)) => {
                server.history = history.clone().or(server.history.take());
                server.was_unidentified |= process.state == RetiredState::Unidentified;
                if server.running.replace(process.clone()).as_ref() != Some(process) {
                    self.emit_retired_master(address, process.state, writer);
                }
            }
            (RetiredChange::Stopped | RetiredChange::Unwatch, Some(server)) => {
                if server.running.take().is_some() {
                    server.since_ms = writer.at_ms;
                    writer.replica(EventKind::RetiredMasterEnd, self, address, "");
                }
                if *change == RetiredChange::Unwatch {
                    self.retired.watched.remove(address);
                }
            }
            _ => {}
        }
    }

    fn watch_retired(&mut self, address: &Address, writer: &mut EventWriter<'_>) {
        if !Safeguard::WatchRetired.is_enabled() {
            return;
        }
        let watched = &self.retired.watched;
        let oldest = watched.iter().min_by_key(|(_, server)| (server.running.is_some(), server.since_ms));
        if let Some(oldest) = oldest.filter(|_| watched.len() >= WATCHED_MAX).map(|(at, _)| at.clone()) {
            self.change_retired(&oldest, &RetiredChange::Unwatch, writer);
        }
        let server =
            RetiredServer { since_ms: writer.at_ms, history: None, running: None, was_unidentified: false };
        self.retired.watched.insert(address.clone(), server);
    }

    pub(super) fn emit_retired_master(
        &self,
        address: &Address,
        state: RetiredState,
        writer: &mut EventWriter<'_>,
    ) {
        let extra = if state.accepts_writes() { "#writable" } else { "#read-only" };
        let event = writer.replica(EventKind::RetiredMaster, self, address, extra);
        detail(event, "reason", state.describe(&self.name, address));
    }
}
