//! Decides whether a group needs a failover now, and whether an attempt justifies freezing its replicas.

use super::external::{self, Change};
use super::preview::preview_failover;
use super::retry;
use super::successor::{self, FrozenReplica};
use crate::model::Address;
use crate::model::event::EventKind;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Rule, refusal_summary};
use crate::sentinel::monitor::info::Role;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::reboot_grace::in_reboot_grace;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::copies::{self, UnreadReplicas};
use std::collections::BTreeMap;

impl Work<'_> {
    pub(crate) fn consider_failover(&mut self, verdict: Verdict) {
        let wrong_role = self.master().and_then(Instance::current).is_some_and(|facts| {
            facts.role == Role::Replica && !facts.awaiting() && facts.run_id == self.group.run_id
        });
        if wrong_role {
            self.runtime.wrong_role_since.get_or_insert(self.now);
        } else {
            self.runtime.wrong_role_since = None;
        }
        let wrong_for = self.runtime.wrong_role_since.map(|at| self.now.since(at));
        let restarted = self.master_restarted();
        if wrong_role && self.follow_role_change() {
            return;
        }
        let cause = match verdict {
            Verdict::Down { .. } => Cause::Silent,
            Verdict::Crashed { .. } => Cause::Crashed,
            _ if self.master_is_foreign() && self.master_has_witness() => return,
            _ if restarted && self.master().is_some_and(|m| in_reboot_grace(m, self.group, self.now)) => {
                return;
            }
            _ if restarted => Cause::Restarted,
            _ if wrong_for.is_some_and(|long| long > self.group.settings.down_after()) => Cause::WrongRole,
            Verdict::Well => {
                self.runtime.attempts = 0;
                self.runtime.last_attempt_inputs = None;
                self.runtime.retry_at = self.now;
                return;
            }
            _ => return,
        };
        let waits = self.now < self.runtime.retry_at;
        let skip_limit = !waits && cause == Cause::Restarted && self.can_skip_failover_limit();
        if (!skip_limit && self.held_back("the master is lost and a failover is due")) || waits {
            return;
        }
        // Preview the outcome first, to avoid freezing the replicas for nothing.
        let preview = preview_failover(self.group, self.registry, &self.runtime.offset_history, self.now);
        let inputs = retry::inputs(cause, self.group, self.registry, &preview);
        if self.runtime.no_eligible_replica && self.runtime.last_attempt_inputs.as_ref() == Some(&inputs) {
            return;
        }
        let (reachable, rule, too_much) = (preview.reachable, preview.rule, preview.loss_refusal);
        let feasible = rule == Rule::Met || (!self.group.settings.safe() && !reachable.is_empty());
        let unknown = self.unknown_master_reason();
        let feasible = feasible && too_much.is_none();
        let master = self.master().and_then(Instance::current).and_then(FrozenReplica::from_facts);
        let all_here =
            UnreadReplicas::of(self.group, master.as_ref(), &preview.candidates).awaited.is_empty();
        // A restarted master may hold the best copy. That is also decided in a failover.
        let may_stay = self.master_may_stay(cause) && (all_here || !self.group.settings.safe());
        let moved = all_here && copies::master_moved(self.group, &preview.candidates);
        if unknown.is_some() || !(feasible || may_stay || moved) {
            let by_loss = too_much.filter(|_| rule == Rule::Met || !self.group.settings.safe());
            let short = || self.refusal_reason(&rule, &preview.candidates, cause);
            let reason = unknown.or(by_loss).unwrap_or_else(short);
            if self.group.refused.as_deref().map(refusal_summary) != Some(refusal_summary(&reason)) {
                self.decisions.push(Decision::Refused { group: self.group.name.clone(), reason });
            }
            return;
        }
        if cause == Cause::Restarted && !self.master_is_foreign() {
            let empty = self.master().and_then(Instance::current).is_some_and(|f| !f.loading && f.is_empty());
            let kind = if empty { EventKind::RebootEmpty } else { EventKind::Reboot };
            let master = self.group.master.clone();
            self.propose_event(&master, kind, "");
        }
        self.runtime.last_attempt_inputs = Some(inputs);
        self.runtime.no_eligible_replica = false;
        let stopped_cleanly = self.runtime.stopping.is_some() && self.runtime.stopping == self.group.run_id;
        self.begin_failover(cause, !stopped_cleanly);
    }

    fn begin_failover(&mut self, cause: Cause, counts: bool) {
        self.poll_info_now = true;
        let group = self.group.name.clone();
        if let Some(failover) = &self.group.failover {
            self.decisions.push(Decision::End { group: group.clone(), epoch: failover.epoch, timeout: true });
        }
        let after = self.group.last_epoch;
        self.decisions.push(Decision::Begin {
            group: group.clone(),
            after,
            cause,
            target: None,
            timeout_ms: 0,
        });
        if !counts {
            self.decisions.push(Decision::Uncounted { group });
        }
    }

    /// Adopts an external role change. It has already happened, so no guard holds it back. Returns whether
    /// something was proposed.
    fn follow_role_change(&mut self) -> bool {
        match external::change(self.group, self.registry) {
            Some(Change::Done(_)) => self.begin_failover(Cause::WrongRole, false),
            Some(Change::ToUnknown(address)) => {
                self.decisions.push(Decision::AddReplica { group: self.group.name.clone(), address });
            }
            None => return false,
        }
        true
    }

    /// A replica still streams the group's history from the master's address, so that address leads elsewhere only for us.
    fn master_has_witness(&self) -> bool {
        self.group.replicas.iter().filter_map(|address| self.registry.get(address)).any(|replica| {
            let ours = replica.current().is_some_and(|facts| facts.history == self.group.history);
            ours && sdown::hears_master(replica, self.group, self.now)
        })
    }

    /// Explains why the promotion rule refuses a promotion with these frozen replicas, and what an operator
    /// can do.
    pub(crate) fn refusal_reason(
        &self,
        rule: &Rule,
        frozen: &BTreeMap<Address, FrozenReplica>,
        cause: Cause,
    ) -> String {
        let refused_replicaof = |address: &Address| self.runtime.refusals.replicaof_refusal(address);
        let loads = |address: &Address| self.registry.get(address).is_some_and(Instance::loads);
        let mut rule = rule.clone();
        if let Rule::Short { missing, .. } = &mut rule {
            missing.retain(|address| {
                !frozen.contains_key(address) && refused_replicaof(address).is_none() && !loads(address)
            });
        }
        let useless = |(address, frozen): (&Address, &FrozenReplica)| {
            successor::holds_nothing(self.group, frozen).map(|why| format!("; {address} {why}"))
        };
        let refuses = |address: &Address| Some(format!("; {address}: {}", refused_replicaof(address)?));
        let refusing = self.group.replicas.iter().filter_map(refuses);
        let loading = self.group.instances().filter(|address| loads(address));
        let loading =
            loading.map(|address| format!("; {address} is loading its data set, which takes its time"));
        let reasons = frozen.iter().filter_map(useless).chain(refusing).chain(loading);
        let reason = reasons.fold(rule.explain(), |text, why| text + &why);
        // A healthy master does not need to be started.
        let serves = self.master_matches_ledger();
        let away = Some(&self.group.master).filter(|m| !serves && !self.master_may_stay(cause) && !loads(m));
        let answers = |address: &Address| {
            let replica = self.registry.get(address);
            replica.is_some_and(|i| i.up() && !sdown::suspect(i, self.group, self.now))
        };
        if frozen.is_empty() && !self.group.replicas.iter().any(answers) {
            // Forcing does not help here, unless the master itself is awaiting a role.
            let gone = |address: &&Address| {
                let answers = |instance: &Instance| instance.up() && instance.ownership.counts_as_alive();
                !self.registry.get(address).is_some_and(answers)
            };
            let servers: Vec<String> =
                self.group.replicas.iter().chain(away).filter(gone).take(4).map(Address::to_string).collect();
            let start = match servers.is_empty() {
                true => String::new(),
                false => format!(": start {}", servers.join(" or ")),
            };
            let force = match self.master_restarted() {
                true => format!(", or take the loss with `vedette failover {} --force`", self.group.name),
                false => String::new(),
            };
            return format!("{reason}; no replica answers{start}{force}");
        }
        // Forcing does not promote a replica that is barred from promotion.
        let fit = |(address, frozen): (&Address, &FrozenReplica)| {
            frozen.holds(self.group).is_some()
                && successor::ineligible_reason(self.group, address, frozen).is_none()
        };
        let force_helps = self.master_restarted()
            || frozen.iter().any(fit)
            || successor::last_resort(self.group, frozen).is_some();
        let remedy = rule.remedy(&self.group.name, away, force_helps);
        let wait = || (serves && rule == Rule::NobodyInSync).then(|| "wait until one has synced".to_owned());
        remedy.or_else(wait).map_or_else(|| reason.clone(), |remedy| format!("{reason}; {remedy}"))
    }

    /// The committed refusal, updated with the servers that are missing now.
    pub(crate) fn current_refusal_reason(&self, committed: &str) -> String {
        let preview = preview_failover(self.group, self.registry, &self.runtime.offset_history, self.now);
        let cause = if self.master_restarted() { Cause::Restarted } else { Cause::Silent };
        let now = self.refusal_reason(&preview.rule, &preview.candidates, cause);
        if refusal_summary(&now) == refusal_summary(committed) { now } else { committed.to_owned() }
    }
}
