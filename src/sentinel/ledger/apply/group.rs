//! Applies decisions about one group and emits their events.

use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch, ReplId, RunId};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::events::{EventWriter, detail};
use crate::sentinel::ledger::group::ANCESTORS_MAX;
use crate::sentinel::ledger::{Ancestor, Failover, Group, SyncSet};

impl Group {
    pub(crate) fn apply_decision(&mut self, epoch: Epoch, decision: &Decision, writer: &mut EventWriter<'_>) {
        match decision {
            Decision::Set { options, .. } => self.set(options, writer),
            Decision::Reset { forget, .. } => {
                writer.master(EventKind::ResetMaster, self, &self.master, "");
                for replica in forget {
                    if self.is_expendable(replica) {
                        self.forget(replica, writer);
                    }
                }
            }
            Decision::ReplicaLost { replica, .. } => {
                self.unheard.remove(replica);
            }
            Decision::Gone { replica, gone, .. } => self.mark_gone(replica, *gone, writer.at_ms),
            Decision::Dismiss { replicas, reason, .. } => {
                for replica in replicas {
                    if self.is_expendable(replica) {
                        let event = self.forget(replica, writer);
                        detail(event, "reason", reason);
                    }
                }
            }
            Decision::MasterModified { epoch, modified, .. } => {
                if *epoch == self.epoch {
                    self.master_modified = *modified;
                }
            }
            Decision::UnidentifiedMaster { run_id, .. } => {
                self.policy.unidentified_master = Some((run_id.clone(), writer.at_ms));
            }
            Decision::SlowMaster { address, change, .. } => {
                self.apply_slow_master(epoch, writer.at_ms, address, change)
            }
            Decision::TolerantSize { size, .. } => self.policy.tolerant_size = *size,
            Decision::StartRole { role, .. } => self.start_role.clone_from(role),
            Decision::Verified { report, .. } => self.apply_verified(report, writer),
            Decision::Forget { replica, since_ms, .. } => self.forget_gone(replica, *since_ms, writer),
            Decision::Identity { epoch, run_id, history, bundled, before, .. } => {
                if self.epoch == *epoch
                    && self.accepts_identity()
                    && (writer.rules.accepts_identity_before_switch()
                        || self.failover.as_ref().is_none_or(Failover::switched))
                {
                    self.record_identity(run_id, history, *bundled, before.as_ref());
                }
            }
            Decision::Relocate { to, .. } => self.relocate(epoch, to, writer),
            Decision::Observe { epoch: of, observation, .. } => {
                if self.epoch == *of {
                    self.apply_observation(epoch, observation, writer);
                }
            }
            Decision::Flag { kind: EventKind::Degraded, .. } => self.begin_degradation(writer),
            Decision::Flag { kind: EventKind::DurabilityRefused, text, .. } => {
                self.set_durability_refusal(Some(text), writer);
            }
            Decision::Flag { kind: EventKind::DurabilityRefusedEnd, .. } => {
                self.set_durability_refusal(None, writer);
            }
            Decision::Flag { instance, kind, text, reason, .. } => {
                self.flag(instance, *kind, text, reason.as_deref(), writer);
            }
            Decision::SyncSet { .. } => self.add_sync_set(decision, writer),
            Decision::GroupId { id, .. } => {
                self.id.get_or_insert_with(|| id.clone());
            }
            Decision::Server { epoch, address, record, .. } => {
                if self.epoch == *epoch && self.knows(address) {
                    self.set_record(address, record.clone(), writer);
                }
            }
            Decision::Branch { branch, .. } => {
                if self.failing_over() && !self.has_had(&branch.history) {
                    self.branches.push_front(branch.clone());
                    self.branches.truncate(ANCESTORS_MAX);
                }
            }
            Decision::Uncounted { .. } => {
                if let Some(failover) = self.failover.as_mut().filter(|failover| !failover.switched()) {
                    failover.uncounted = true;
                }
            }
            Decision::SyncSetSettled { version, .. } => {
                let newest = self.sync_set().version;
                self.sets.retain(|set| set.version >= (*version).min(newest));
            }
            Decision::SyncSetOnDisk { version, .. } => {
                self.sets.iter_mut().filter(|set| set.version == *version).for_each(|set| set.on_disk = true);
            }
            Decision::Begin { .. } => self.apply_begin(epoch, decision, writer),
            Decision::Manage { .. }
            | Decision::Unmanage { .. }
            | Decision::Schedule { .. }
            | Decision::Unschedule { .. } => self.apply_plan(decision, writer),
            Decision::StandBy { epoch, successor, run_id, .. } => {
                self.apply_standby(*epoch, successor, run_id)
            }
            Decision::Refused { reason, .. } => {
                if self.failover.is_none() && self.refused.as_ref() != Some(reason) {
                    self.refused = Some(reason.clone());
                    let event = writer.master(EventKind::AbortNoGoodReplica, self, &self.master, "");
                    detail(event, "reason", reason);
                }
            }
            Decision::Abort { epoch: of, kind, reason, untouched, .. } => {
                let master_epoch = (!untouched).then_some(epoch);
                self.abort(epoch, master_epoch, *of, *kind, reason, writer);
            }
            Decision::Promote { .. } => self.apply_promote(decision, writer),
            Decision::Switch { epoch, run_id, history, bundled, .. } => {
                self.switch(*epoch, run_id, history, *bundled, writer);
            }
            Decision::Repoint { epoch, stages, .. } => self.apply_repoint(*epoch, stages, writer),
            Decision::End { epoch, timeout, .. } => self.apply_end(*epoch, *timeout, writer),
            Decision::Reconfirm { .. } => self.apply_reconfirm(epoch, decision, writer),
            // Only the incident records read these.
            Decision::Evidence { .. } | Decision::Copies { .. } => {}
            // Applied by `Ledger`, not by the group.
            Decision::Returned { .. }
            | Decision::Lead { .. }
            | Decision::FeatureLevel { .. }
            | Decision::Sentinel { .. }
            | Decision::Silence { .. }
            | Decision::Member(_)
            | Decision::Monitor { .. }
            | Decision::Remove { .. }
            | Decision::AddReplica { .. }
            | Decision::SwapAddresses { .. }
            | Decision::Retired { .. }
            | Decision::EpochFloor { .. }
            | Decision::Configure { .. }
            | Decision::Own { .. }
            | Decision::HookJobs { .. }
            | Decision::Policy(_)
            | Decision::Webhooks { .. }
            | Decision::Webhook { .. }
            | Decision::Cluster(_)
            | Decision::Shard(_)
            | Decision::Alerts { .. }
            | Decision::Restore { .. }
            | Decision::Shared { .. }
            | Decision::Archive(_)
            | Decision::BackedUp { .. }
            | Decision::Drill(_) => {}
        }
    }

    /// A published master may change its replication ID while replicas are still being reconfigured. A stock master
    /// does so when its first replica connects, for which a switchover may be waiting while the master takes writes.
    pub(crate) fn accepts_identity(&self) -> bool {
        self.failover.as_ref().is_none_or(|failover| {
            let awaits_standby =
                failover.cause == Cause::Manual && failover.standby.is_none() && failover.successor.is_none();
            failover.switched() || (awaits_standby && !self.bundled && self.run_id.is_some())
        })
    }

    fn record_identity(
        &mut self,
        run_id: &RunId,
        history: &ReplId,
        bundled: bool,
        before: Option<&Ancestor>,
    ) {
        match before {
            _ if self.history.as_ref() == Some(history) => {}
            Some(before) => {
                self.ancestors.push_front(before.clone());
                self.ancestors.truncate(ANCESTORS_MAX);
                let branches = self.branches.iter_mut();
                branches.for_each(|branch| branch.up_to = branch.up_to.min(before.up_to));
            }
            None => self.detach_replication_ids(),
        }
        self.run_id = Some(run_id.clone());
        self.history = Some(history.clone());
        self.bundled = bundled;
        self.confirm = false;
    }

    fn add_sync_set(&mut self, decision: &Decision, writer: &mut EventWriter<'_>) {
        let Decision::SyncSet { epoch, version, quorum, members, durability, degraded, .. } = decision else {
            return;
        };
        let next = self.sync_set().version + 1;
        if self.failover.as_ref().is_none_or(Failover::switched)
            && self.epoch == *epoch
            && *version == next
            // The operator may have forbidden it since it was proposed.
            && !(*degraded && self.settings.when_degraded.is_refuse())
        {
            self.unheard.retain(|address| !members.contains_key(address));
            let set = SyncSet {
                version: next,
                quorum: *quorum,
                members: members.clone(),
                durability: *durability,
                degraded: *degraded,
                on_disk: false,
            };
            let names: Vec<String> = set.members.keys().map(Address::to_string).collect();
            let quorum_before = self.sync_set().quorum;
            self.former_sets =
                self.next_former_sets(*durability, writer).filter(|_| members.is_empty() && !degraded);
            self.sets.push(set);
            let extra = format!("#version {next} members {} quorum {quorum}", names.len());
            let event = writer.master(EventKind::SyncSet, self, &self.master, &extra);
            detail(event, "members", names.join(","));
            detail(event, "quorum", quorum);
            if writer.rules.tracks_sync_set_members() {
                self.note_members_present();
                self.policy.check_recovery(members);
                if writer.rules.reports_raised_quorum() {
                    self.warn_of_raised_quorum(quorum_before, writer);
                }
            }
        }
    }

    /// Warns when the default sync quorum rises, because a master of 0.4.0 answers WAIT before the quorum has the write.
    fn warn_of_raised_quorum(&self, before: usize, writer: &mut EventWriter<'_>) {
        let quorum = self.sync_set().quorum;
        let relies_on_wait = self.sync_set().durability.is_async();
        if quorum > before && self.settings.policy.sync_quorum.is_none() && relies_on_wait {
            let text = format!(
                "#quorum {quorum} was {before}: only writes confirmed by WAIT {quorum} are sure to survive a failover; \
                 SENTINEL SET {} sync-quorum {before} keeps the old count",
                self.name
            );
            let event = writer.master(EventKind::SyncQuorumRaised, self, &self.master, &text);
            detail(event, "quorum", quorum);
            detail(event, "previous", before);
        }
    }

    pub(in crate::sentinel::ledger) fn set(
        &mut self,
        options: &[(String, String)],
        writer: &mut EventWriter<'_>,
    ) {
        let mode_before = self.settings.durability;
        for (name, value) in options {
            if writer.rules.sets_group_option(name, value) && self.settings.set(name, value).is_ok() {
                if name.eq_ignore_ascii_case("quorum") {
                    self.keep_quorum();
                }
                let payload = crate::sentinel::ledger::settings::group::event_text(name, value);
                writer.master(EventKind::Set, self, &self.master, &payload);
            }
        }
        self.note_overridden_mode(mode_before, writer.rules);
    }

    fn flag(
        &mut self,
        instance: &Address,
        kind: EventKind,
        text: &str,
        reason: Option<&str>,
        writer: &mut EventWriter<'_>,
    ) {
        if !self.knows(instance) {
            return;
        }
        let changed = match kind {
            EventKind::SDown => self.down.insert(instance.clone()),
            EventKind::SDownEnd => self.down.remove(instance),
            EventKind::ODown => !std::mem::replace(&mut self.odown, true),
            EventKind::ODownEnd => {
                self.refused = None;
                std::mem::replace(&mut self.odown, false)
            }
            EventKind::RoleMismatch => self.odd_roles.insert(instance.clone()),
            EventKind::RoleChange => self.odd_roles.remove(instance),
            EventKind::ForeignData => self.foreign.insert(instance.clone()),
            EventKind::ForeignDataEnd => self.foreign.remove(instance),
            EventKind::OtherSentinels => !std::mem::replace(&mut self.other_sentinels, true),
            EventKind::OtherSentinelsEnd => std::mem::replace(&mut self.other_sentinels, false),
            EventKind::CommandRefused => self.refusing.insert((instance.clone(), text.to_owned())),
            EventKind::CommandObeyed => self.refusing.remove(&(instance.clone(), text.to_owned())),
            EventKind::Unreachable => !std::mem::replace(&mut self.unreachable, true),
            EventKind::UnreachableEnd => std::mem::replace(&mut self.unreachable, false),
            EventKind::LeaseLost => !std::mem::replace(&mut self.lease_lost, true),
            EventKind::LeaseBack => std::mem::replace(&mut self.lease_lost, false),
            _ => true,
        };
        if changed {
            if matches!(kind, EventKind::SDown | EventKind::SDownEnd) {
                self.mark_gone(instance, kind == EventKind::SDown, writer.at_ms);
            }
            let event = writer.instance(kind, self, instance, text);
            if let Some(reason) = reason {
                detail(event, "reason", reason);
            }
        }
    }

    /// Emits an event if an old master returned with writes that no other server has.
    pub(super) fn emit_divergent_writes(
        &self,
        instance: &Address,
        bytes: Option<u64>,
        saved: Option<&str>,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(bytes) = bytes.filter(|bytes| *bytes > 0 && self.knows(instance)) else { return };
        let kind = if saved.is_some() { EventKind::DivergentSaved } else { EventKind::DivergentWrites };
        let mut extra = format!("#bytes {bytes}");
        if let Some(file) = saved {
            extra.push_str(&format!(" file {file}"));
        }
        let event = writer.instance(kind, self, instance, &extra);
        detail(event, "bytes", bytes);
        if let Some(file) = saved {
            detail(event, "file", file);
        }
    }
}
