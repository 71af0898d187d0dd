//! The replicated state of synchronous durability (P12): the mode in force, degradation, and their events.
//!
//! The master learns its mode with a version of the sync set. Until a version has settled, the master may still
//! use an older one, so every promise holds only as far as all open versions keep it.

use super::events::{EventWriter, detail};
use super::settings::group::{DURABILITY, WHEN_DEGRADED};
use super::{Group, SyncSet};
use crate::base::config::sentinel::defaults;
use crate::base::model::event::EventKind;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Durability, WhenDegraded};
use crate::base::stdx::time::Duration;

/// Long enough for a redial, which tells a reset connection from a crash.
const SYNC_CRASH_GRACE: Duration = Duration::from_millis(50);

/// The state whose changes are reported as events.
#[derive(Clone, Copy)]
pub(super) struct Protection {
    mode: Durability,
    degraded: bool,
}

impl SyncSet {
    /// How many members must acknowledge a write before a synchronous master replies.
    pub(crate) fn required_acks(&self) -> usize {
        if self.degraded { self.quorum.min(self.members.len()) } else { self.quorum }
    }

    /// Whether the master can acknowledge no write under this version because it has no members.
    fn is_empty_and_refusing(&self) -> bool {
        !self.durability.is_async() && self.members.is_empty() && !self.degraded
    }
}

impl Group {
    /// The weakest mode that the master may still apply.
    pub fn durability_in_force(&self) -> Durability {
        self.sets.iter().map(|set| set.durability).min().unwrap_or_default()
    }

    /// Whether the group is synchronous and has fewer replicas in sync than its sync quorum.
    pub fn is_degraded(&self) -> bool {
        let set = self.sync_set();
        !set.durability.is_async() && set.members.len() < set.quorum
    }

    /// The mode that a new master starts in, and that it and the sync set members must support. A lowered setting
    /// counts at once, so that an operator can unblock a failover to a server that lacks the support.
    pub(crate) fn required_durability(&self) -> Durability {
        self.sync_set().durability.min(self.settings.durability)
    }

    /// The mode that the master certainly applies. After `vedette recover`, it may have a sync set
    /// that this ledger has missed.
    pub(crate) fn certain_durability(&self) -> Durability {
        if self.has_recovered_sync_set() { Durability::Async } else { self.durability_in_force() }
    }

    /// Whether every acknowledged write is on the master's disk, and on the disks of a sync quorum of an open set.
    pub(crate) fn has_writes_on_disk(&self) -> bool {
        self.certain_durability() == Durability::SyncDisk && self.sets.first().is_some_and(|set| set.on_disk)
    }

    /// Whether the master may have acknowledged writes that no replica had to confirm.
    pub(crate) fn may_have_acknowledged_alone(&self) -> bool {
        let may_degrade = !self.sync_set().durability.is_async() && !self.settings.when_degraded.is_refuse();
        // A restart of the master replaces the degraded set, and `vedette recover` may have lost it.
        let set_is_gone = self.has_recovered_sync_set()
            || (self.degraded_since_ms.is_some() && self.sets.iter().all(|set| set.members.is_empty()));
        self.sets.iter().any(|set| set.degraded && set.members.is_empty()) || (may_degrade && set_is_gone)
    }

    /// Why this shard cannot protect slots from `source` as well as `source` does.
    pub(crate) fn import_obstacle(&self, source: &Group) -> Option<String> {
        let (name, needed) = (&self.name, source.durability_in_force());
        if self.durability_in_force() < needed {
            return Some(format!("durability {needed} is in force on '{}' but not on '{name}'", source.name));
        }
        self.is_degraded().then(|| format!("'{name}' has too few replicas in sync for its durability"))
    }

    /// Changes the settings that are given, as `SENTINEL SET` does.
    pub(super) fn set_durability(
        &mut self,
        durability: Option<Durability>,
        when_degraded: Option<WhenDegraded>,
        writer: &mut EventWriter<'_>,
    ) {
        let when_degraded = when_degraded.filter(|new| *new != self.settings.when_degraded);
        let durability = durability.filter(|new| *new != self.settings.durability);
        let options = [
            when_degraded.map(|new| (WHEN_DEGRADED.to_owned(), new.to_string())),
            durability.map(|new| (DURABILITY.to_owned(), new.to_string())),
        ];
        self.set(&options.into_iter().flatten().collect::<Vec<_>>(), writer);
    }

    pub(super) fn protection(&self) -> Protection {
        Protection { mode: self.durability_in_force(), degraded: self.sync_set().degraded }
    }

    /// Whether the newest sync set is to replace older ones. A set that stops all writes does not, so that the
    /// former members can still be promoted when they return.
    pub(crate) fn has_set_to_settle(&self) -> bool {
        self.sets.len() > 1 && !self.sync_set().is_empty_and_refusing()
    }

    /// Whether no sync set covers the writes from before the open ones. The oldest open set does so if it has
    /// members. Those that follow an empty set prove that they hold these writes only by settling.
    pub(crate) fn lacks_settled_members(&self) -> bool {
        let proven = if Safeguard::SettledMembers.is_enabled() { 1 } else { self.sets.len() };
        self.sets.iter().take(proven).all(|set| set.members.is_empty())
    }

    /// Whether no replica is known to hold every acknowledged write. An empty set that follows another one
    /// changes nothing if the master acknowledges no write under it.
    pub(super) fn master_may_hold_only_copy(&self) -> bool {
        let newest = self.sync_set();
        self.lacks_settled_members()
            || (newest.members.is_empty() && !newest.is_empty_and_refusing())
            || self.may_have_acknowledged_alone()
    }

    /// How long the master must refuse connections before it counts as crashed. Zero disables this detection.
    ///
    /// The grace lets a restarted master keep writes that no replica has. A synchronous master has acknowledged
    /// none, so only a grace that the operator has raised is kept.
    pub(crate) fn crash_grace(&self) -> Duration {
        let grace = self.settings.crash_grace();
        let is_protected = !self.certain_durability().is_async() && !self.is_degraded();
        let is_raised = self.settings.crash_grace_ms > defaults::crash_grace_ms();
        if is_protected && !is_raised { grace.min(SYNC_CRASH_GRACE) } else { grace }
    }

    /// Emits the events that follow from a decision about the group. `before` was in force until then.
    pub(super) fn report_durability(&mut self, before: Protection, writer: &mut EventWriter<'_>) {
        let mode = self.durability_in_force();
        if mode != before.mode {
            let text = format!("#durability {mode} was {}", before.mode);
            let event = writer.master(EventKind::Durability, self, &self.master, &text);
            detail(event, "durability", mode);
            detail(event, "previous", before.mode);
        }
        // Also reported during an open degradation, because writes are now acknowledged without protection.
        if self.sync_set().degraded && !before.degraded {
            self.degraded_since_ms.get_or_insert(writer.at_ms);
            self.emit_degraded(writer);
        }
        if !self.is_degraded()
            && let Some(since_ms) = self.degraded_since_ms.take()
        {
            let length_ms = writer.at_ms.saturating_sub(since_ms);
            self.degraded_total_ms = self.degraded_total_ms.saturating_add(length_ms);
            detail(writer.master(EventKind::DegradedEnd, self, &self.master, ""), "degraded_ms", length_ms);
        }
    }

    pub(super) fn begin_degradation(&mut self, writer: &mut EventWriter<'_>) {
        if self.is_degraded() && self.degraded_since_ms.is_none() {
            self.degraded_since_ms = Some(writer.at_ms);
            self.emit_degraded(writer);
        }
    }

    pub(super) fn emit_degraded(&self, writer: &mut EventWriter<'_>) {
        let set = self.sync_set();
        let (members, quorum) = (set.members.len(), set.quorum);
        let writes = if set.degraded { "unprotected" } else { "refused" };
        let text = format!("#members {members} quorum {quorum} writes {writes}");
        let event = writer.master(EventKind::Degraded, self, &self.master, &text);
        detail(
            event,
            "reason",
            format!("{members} of {quorum} required replicas are in sync: writes are {writes}"),
        );
        detail(event, "writes", writes);
    }

    pub(super) fn set_durability_refusal(&mut self, reason: Option<&str>, writer: &mut EventWriter<'_>) {
        if self.durability_refusal.as_deref() == reason {
            return;
        }
        self.durability_refusal = reason.map(str::to_owned);
        self.emit_durability_refusal(writer);
        if reason.is_none() {
            writer.master(EventKind::DurabilityRefusedEnd, self, &self.master, "");
        }
    }

    pub(super) fn emit_durability_refusal(&self, writer: &mut EventWriter<'_>) {
        if let Some(reason) = &self.durability_refusal {
            let text = format!("#reason {reason}");
            detail(writer.master(EventKind::DurabilityRefused, self, &self.master, &text), "reason", reason);
        }
    }
}
