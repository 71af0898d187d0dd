//! Applies committed decisions. Applying never fails: a decision whose precondition does not hold is a no-op.
//! Event texts and order match Redis Sentinel.

mod failover;
mod group;
pub(crate) mod policy;

use super::decision::{Decision, Entry, WebhookRequest};
use super::events::{EventWriter, detail};
use super::old_levels::ApplyRules;
use super::settings::group::Settings;
use super::{EVENTS_MAX, Group, Ledger, REPLICAS_MAX, Voter};
use crate::base::model::event::{Event, EventKind, Subject};
use crate::base::model::{Address, Epoch, NodeId};
use std::collections::BTreeMap;

impl Ledger {
    /// Applies one committed entry and returns its events in order.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Vec<Event> {
        self.applied = index;
        let mut last_id = self.last_event_id;
        let leader = self.leader.and_then(|id| self.voters.get(&id)).map(|voter| voter.run_id.clone());
        let leader = leader.unwrap_or_default();
        let rules = self.apply_rules();
        let mut writer =
            EventWriter { at_ms: entry.at_ms, rules, leader, last_id: &mut last_id, out: Vec::new() };
        for decision in &entry.decisions {
            let protection = decision.group().and_then(|name| self.group(name)).map(Group::protection);
            self.apply_decision(index, decision, &mut writer);
            self.update_shared_scopes(decision, &mut writer);
            if matches!(decision, Decision::Restore { .. } | Decision::Shard(_) | Decision::Remove { .. }) {
                // A restore does not wait for former members of the sync set.
                for group in self.groups.values_mut().filter(|group| group.is_restoring()) {
                    group.former_sets = None;
                }
                self.finish_restores(&mut writer);
            }
            if let Some(group) = decision.group() {
                if let Some((group, before)) = self.groups.get_mut(group).zip(protection) {
                    group.report_durability(before, &mut writer);
                }
                self.refresh_shard(group, &mut writer);
            }
        }
        let events = writer.out;
        self.incidents.record(entry, &events, &self.events, &self.groups);
        if rules.records_risks_of_kept_masters() {
            self.incidents.record_risks_of_kept_masters(entry);
        }
        self.last_event_id = last_id;
        self.events.extend(events.iter().cloned());
        while self.events.len() > EVENTS_MAX {
            self.events.pop_front();
        }
        events
    }

    fn apply_decision(&mut self, index: u64, decision: &Decision, writer: &mut EventWriter<'_>) {
        let epoch = self.epoch_at(index);
        match decision {
            Decision::Lead { node, uuid, run_id, cluster_id } => {
                self.record_leader(*node, uuid, run_id, cluster_id)
            }
            Decision::FeatureLevel { level } => {
                self.raise_feature_level(*level);
                writer.rules = self.apply_rules();
            }
            Decision::Member(decision) => {
                self.apply_membership(decision, writer);
                self.track_regrowth(writer);
            }
            Decision::Silence { node, silent_ms } => self.record_silence(*node, *silent_ms, writer),
            Decision::Sentinel { node, uuid, run_id, address } => {
                self.record_voter(*node, uuid, run_id, address, writer)
            }
            Decision::Monitor { group, address, settings, configured } => {
                self.add_group(epoch, group, address, settings, *configured, writer)
            }
            // Removing the group during a failover would leave its replicas frozen and without a master.
            Decision::Remove { group } if self.groups.get(group).is_some_and(Group::failing_over) => {}
            // Its slots would have no owner.
            Decision::Remove { group } if self.groups.get(group).and_then(Group::shard_of).is_some() => {}
            Decision::Remove { group } => {
                if let Some(gone) = self.groups.remove(group) {
                    writer.master(EventKind::MonitorEnd, &gone, &gone.master, "");
                }
            }
            Decision::EpochFloor { group, above, displaced } => {
                self.raise_epoch_floor(index, group, *above, *displaced, writer.rules)
            }
            Decision::Own { node, options, address } => {
                self.set_own(*node, options, address.as_ref(), writer)
            }
            Decision::Configure { options } => {
                for (name, value) in options {
                    // The leader rejects invalid values, so a failure is a setting of another version. Skip
                    // it.
                    let _ = self.fleet.set(name, value);
                }
            }
            Decision::HookJobs { up_to, left, events } => {
                if *up_to >= self.hook_jobs_up_to {
                    self.hook_jobs_up_to = *up_to;
                    self.hook_jobs_left.clone_from(left);
                }
                for (kind, payload) in events {
                    let no_group = Group::new("", &Address::new("-", 0), &Settings::with_quorum(1), 0);
                    writer.emit(*kind, &no_group, None, payload.clone());
                }
            }
            Decision::Policy(decision) => self.apply_policy(decision, writer),
            Decision::Webhooks { .. } => self.apply_webhook_progress(decision, writer),
            Decision::Webhook { name, request } => match request {
                WebhookRequest::Test => drop(writer.fleet(EventKind::WebhookTest, name.clone())),
                WebhookRequest::Replay { from } => self.replay_webhook(name, *from),
                WebhookRequest::Enable => {
                    if self.enable_webhook(name) {
                        writer.fleet(EventKind::WebhookEnabled, name.clone());
                    }
                }
            },
            Decision::Archive(decision) => self.apply_archive(decision),
            Decision::BackedUp { name } => self.apply_backup(name, writer.at_ms),
            Decision::Alerts { opened, ended } => self.apply_alerts(opened, ended, writer),
            Decision::Restore { group, change } => self.apply_restore(epoch, group, change, writer),
            Decision::Shared { scope, change } => self.apply_shared(scope, change, writer),
            Decision::Drill(decision) => self.apply_drill(decision, writer),
            Decision::Cluster(decision) => {
                self.apply_cluster(decision, writer);
                debug_assert!(self.clusters.values().all(|it| it.map.validate().is_ok()), "{decision:?}");
            }
            Decision::Shard(decision) => self.apply_shard(decision, writer),
            Decision::Retired { group, address, change } => {
                self.apply_retired(group, address, change, writer)
            }
            Decision::SwapAddresses { group, from, other_group, to } => {
                self.swap_addresses(epoch, (group, from), (other_group, to), writer)
            }
            Decision::AddReplica { group, address } => self.add_replica(group, address, writer),
            Decision::Returned { group, epoch, instance, divergent_bytes, saved_as, .. } => {
                let is_awaited = self.incidents.awaits(group, *epoch, instance);
                if let Some(group) = self.groups.get(group).filter(|_| is_awaited) {
                    group.emit_divergent_writes(instance, *divergent_bytes, saved_as.as_deref(), writer);
                }
            }
            Decision::Evidence { .. } | Decision::Copies { .. } => {}
            Decision::Set { group, .. }
            | Decision::Reset { group, .. }
            | Decision::Gone { group, .. }
            | Decision::Forget { group, .. }
            | Decision::Verified { group, .. }
            | Decision::TolerantSize { group, .. }
            | Decision::StartRole { group, .. }
            | Decision::SlowMaster { group, .. }
            | Decision::MasterModified { group, .. }
            | Decision::UnidentifiedMaster { group, .. }
            | Decision::Dismiss { group, .. }
            | Decision::Identity { group, .. }
            | Decision::Relocate { group, .. }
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
            | Decision::GroupId { group, .. }
            | Decision::Server { group, .. }
            | Decision::Branch { group, .. }
            | Decision::Uncounted { group }
            | Decision::ReplicaLost { group, .. }
            | Decision::Observe { group, .. }
            | Decision::Reconfirm { group, .. } => {
                self.apply_to_group(group, epoch, decision, writer);
            }
        }
    }

    fn record_leader(&mut self, node: NodeId, uuid: &str, run_id: &str, cluster_id: &str) {
        if self.cluster_id.is_empty() {
            cluster_id.clone_into(&mut self.cluster_id);
        }
        self.leader = Some(node);
        let address = self.voters.get(&node).and_then(|voter| voter.address.clone());
        let voter = Voter { uuid: uuid.to_owned(), run_id: run_id.to_owned(), address };
        match self.voters.get_mut(&node) {
            Some(known) if known.uuid == voter.uuid => *known = voter,
            // The ID is bound to another data directory. `check_binding` stops the later process.
            Some(_) => {}
            None => {
                self.voters.insert(node, voter);
            }
        }
    }

    fn record_voter(
        &mut self,
        node: NodeId,
        uuid: &str,
        run_id: &str,
        address: &Address,
        writer: &mut EventWriter<'_>,
    ) {
        // A proposal made before the member's removal must not bring it back.
        let members = &self.membership.members;
        if !members.is_empty() && !members.contains_key(&node) {
            return;
        }
        if self.voters.get(&node).is_some_and(|known| known.uuid != uuid) {
            return;
        }
        let voter =
            Voter { uuid: uuid.to_owned(), run_id: run_id.to_owned(), address: Some(address.clone()) };
        let known = self.voters.insert(node, voter);
        self.move_member(node, address, run_id, writer);
        if known.is_none_or(|known| known.address.is_none()) {
            for group in self.groups.values() {
                let subject =
                    Subject::Sentinel { run_id, address, group: &group.name, master: &group.master };
                writer.emit(EventKind::Sentinel, group, Some(address), subject.to_string());
            }
        }
    }

    fn add_group(
        &mut self,
        epoch: Epoch,
        group: &str,
        address: &Address,
        settings: &Settings,
        configured: bool,
        writer: &mut EventWriter<'_>,
    ) {
        if configured {
            self.configured.insert(group.to_owned());
            if let Some(known) = self.groups.get_mut(group) {
                known.note_overridden_mode(settings.durability, writer.rules);
            }
        }
        let taken = self.group_of(address).is_some() || self.groups.contains_key(group);
        if !taken && self.groups.len() < writer.rules.groups_max() {
            self.unwatch_retired(address, writer);
            let new_group = Group::new(group, address, settings, epoch);
            let extra = format!("quorum {}", settings.quorum);
            writer.master(EventKind::Monitor, &new_group, address, &extra);
            for voter in self.voters.values() {
                let Some(at) = &voter.address else { continue };
                let (run_id, group) = (&voter.run_id, &new_group.name);
                let subject = Subject::Sentinel { run_id, address: at, group, master: address };
                writer.emit(EventKind::Sentinel, &new_group, Some(at), subject.to_string());
            }
            self.groups.insert(group.to_owned(), new_group);
        }
    }

    fn add_replica(&mut self, group: &str, address: &Address, writer: &mut EventWriter<'_>) {
        if self.group_of(address).is_some() {
            return;
        }
        self.unwatch_retired(address, writer);
        if let Some(group) = self.groups.get_mut(group)
            && group.replicas.len() < REPLICAS_MAX
        {
            group.replicas.insert(address.clone());
            writer.replica(EventKind::Replica, group, address, "");
        }
    }

    fn raise_epoch_floor(
        &mut self,
        index: u64,
        group: &str,
        above: Epoch,
        displaced: bool,
        rules: ApplyRules,
    ) {
        self.epoch_base = self.epoch_base.max(above.saturating_sub(index).saturating_add(1));
        let epoch = self.epoch_at(index);
        if let Some(group) = self.groups.get_mut(group)
            && group.failover.is_none()
            && epoch > group.last_epoch
        {
            group.advance_master_epoch(epoch);
            if displaced {
                group.forget_master(rules);
            } else if group.run_id.is_some() {
                // Other replicas may have counted for WAIT in the meantime.
                group.restart_sets(BTreeMap::new(), rules);
            }
        }
    }

    fn apply_webhook_progress(&mut self, decision: &Decision, writer: &mut EventWriter<'_>) {
        let Decision::Webhooks { cursors, dropped, dead, replayed, disabled } = decision else { return };
        for (name, cursor) in cursors {
            let known = self.webhooks.entry(name.clone()).or_default();
            *known = (*known).max(*cursor);
        }
        self.record_deliveries(dropped, dead, replayed);
        for (name, count) in dropped {
            let event = writer.fleet(EventKind::WebhookDropped, format!("{name} {count}"));
            detail(event, "webhook", name);
            detail(event, "events", count);
        }
        for (name, reason) in disabled {
            if self.disable_webhook(name, reason) {
                let event = writer.fleet(EventKind::WebhookDisabled, name.clone());
                detail(event, "reason", reason);
            }
        }
    }

    /// Applies a decision about one group. A failover caused by a drill is expected, so it does not count
    /// towards flapping.
    fn apply_to_group(
        &mut self,
        name: &str,
        epoch: Epoch,
        decision: &Decision,
        writer: &mut EventWriter<'_>,
    ) {
        let drilled = self.is_drilled(name);
        let Some(group) = self.groups.get_mut(name) else { return };
        let counted = (group.policy.automatic_ms.clone(), group.policy.flapping);
        group.apply_decision(epoch, decision, writer);
        if drilled && matches!(decision, Decision::Switch { .. }) {
            (group.policy.automatic_ms, group.policy.flapping) = counted;
        }
    }
}
