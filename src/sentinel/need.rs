//! Decides whether a group needs a failover now, and whether an attempt justifies freezing its replicas.

use super::decision::{Cause, Decision};
use super::facts::Role;
use super::failover::external::{self, Change};
use super::fruitless;
use super::lead::Work;
use super::ledger::{Rule, gist};
use super::objective::Verdict;
use super::prospect::prospect;
use super::rebooting::waited_for;
use super::registry::Instance;
use super::servers::copies::{self, Unread};
use super::subjective;
use super::successor::{self, Frozen};
use crate::model::Address;
use crate::model::event::EventKind;
use std::collections::BTreeMap;

impl Work<'_> {
    pub(super) fn consider_failover(&mut self, verdict: Verdict) {
        let wrong_role = self.master().and_then(Instance::current).is_some_and(|facts| {
            facts.role == Role::Replica && !facts.awaiting() && facts.run_id == self.group.run_id
        });
        if wrong_role {
            self.own.wrong_role_since.get_or_insert(self.now);
        } else {
            self.own.wrong_role_since = None;
        }
        let wrong_for = self.own.wrong_role_since.map(|at| self.now.since(at));
        let restarted = self.restarted();
        if wrong_role && self.follow_role_change() {
            return;
        }
        let cause = match verdict {
            Verdict::Down { .. } => Cause::Silent,
            Verdict::Crashed { .. } => Cause::Crashed,
            _ if self.master_is_foreign() && self.master_has_witness() => return,
            _ if restarted && self.master().is_some_and(|m| waited_for(m, self.group, self.now)) => return,
            _ if restarted => Cause::Restarted,
            _ if wrong_for.is_some_and(|long| long > self.group.settings.down_after()) => Cause::WrongRole,
            Verdict::Well => {
                self.own.attempts = 0;
                self.own.tried = None;
                self.own.retry_at = self.now;
                return;
            }
            _ => return,
        };
        let waits = self.now < self.own.retry_at;
        let moot = !waits && cause == Cause::Restarted && self.limit_is_moot();
        if (!moot && self.held_back("the master is lost and a failover is due")) || waits {
            return;
        }
        // Preview the outcome first, to avoid freezing the replicas for nothing.
        let prospect = prospect(self.group, self.registry, &self.own.trail, self.now);
        let inputs = fruitless::inputs(cause, self.group, self.registry, &prospect);
        if self.own.fruitless && self.own.tried.as_ref() == Some(&inputs) {
            return;
        }
        let (reachable, rule, too_much) = (prospect.reachable, prospect.rule, prospect.too_much);
        let hopeful = rule == Rule::Met || (!self.group.settings.safe() && !reachable.is_empty());
        let unknown = self.unknown_master();
        let hopeful = hopeful && too_much.is_none();
        let master = self.master().and_then(Instance::current).and_then(Frozen::from_facts);
        let all_here = Unread::of(self.group, master.as_ref(), &prospect.candidates).awaited.is_empty();
        // A restarted master may hold the best copy. That is also decided in a failover.
        let may_stay = self.master_may_stay(cause) && (all_here || !self.group.settings.safe());
        let moved = all_here && copies::master_moved(self.group, &prospect.candidates);
        if unknown.is_some() || !(hopeful || may_stay || moved) {
            let by_loss = too_much.filter(|_| rule == Rule::Met || !self.group.settings.safe());
            let short = || self.refusal(&rule, &prospect.candidates, cause);
            let reason = unknown.or(by_loss).unwrap_or_else(short);
            if self.group.refused.as_deref().map(gist) != Some(gist(&reason)) {
                self.decisions.push(Decision::Refused { group: self.group.name.clone(), reason });
            }
            return;
        }
        if cause == Cause::Restarted && !self.master_is_foreign() {
            let empty = self.master().and_then(Instance::current).is_some_and(|f| !f.loading && f.is_empty());
            let kind = if empty { EventKind::RebootEmpty } else { EventKind::Reboot };
            let master = self.group.master.clone();
            self.flag(&master, kind, "");
        }
        self.own.tried = Some(inputs);
        self.own.fruitless = false;
        let stopped_cleanly = self.own.stopping.is_some() && self.own.stopping == self.group.run_id;
        self.begin_failover(cause, !stopped_cleanly);
    }

    fn begin_failover(&mut self, cause: Cause, counts: bool) {
        self.hurry = true;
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
            ours && subjective::witness(replica, self.group, self.now)
        })
    }

    /// Explains why the promotion rule refuses a promotion with these frozen replicas, and what an operator
    /// can do.
    pub(super) fn refusal(&self, rule: &Rule, frozen: &BTreeMap<Address, Frozen>, cause: Cause) -> String {
        let disobeys = |address: &Address| self.own.refusals.of_moving(address);
        let loads = |address: &Address| self.registry.get(address).is_some_and(Instance::loads);
        let mut rule = rule.clone();
        if let Rule::Short { missing, .. } = &mut rule {
            missing.retain(|address| {
                !frozen.contains_key(address) && disobeys(address).is_none() && !loads(address)
            });
        }
        let useless = |(address, frozen): (&Address, &Frozen)| {
            successor::holds_nothing(self.group, frozen).map(|why| format!("; {address} {why}"))
        };
        let refuses = |address: &Address| Some(format!("; {address}: {}", disobeys(address)?));
        let disobedient = self.group.replicas.iter().filter_map(refuses);
        let loading = self.group.instances().filter(|address| loads(address));
        let loading =
            loading.map(|address| format!("; {address} is loading its data set, which takes its time"));
        let reasons = frozen.iter().filter_map(useless).chain(disobedient).chain(loading);
        let reason = reasons.fold(rule.explain(), |text, why| text + &why);
        // A healthy master does not need to be started.
        let serves = self.master_is_sound();
        let away = Some(&self.group.master).filter(|m| !serves && !self.master_may_stay(cause) && !loads(m));
        let answers = |address: &Address| {
            let replica = self.registry.get(address);
            replica.is_some_and(|i| i.up() && !subjective::suspect(i, self.group, self.now))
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
            let force = match self.restarted() {
                true => format!(", or take the loss with `vedette failover {} --force`", self.group.name),
                false => String::new(),
            };
            return format!("{reason}; no replica answers{start}{force}");
        }
        // Forcing does not promote a replica that is barred from promotion.
        let fit = |(address, frozen): (&Address, &Frozen)| {
            frozen.holds(self.group).is_some() && successor::barred(self.group, address, frozen).is_none()
        };
        let force_helps = self.restarted()
            || frozen.iter().any(fit)
            || successor::last_resort(self.group, frozen).is_some();
        let remedy = rule.remedy(&self.group.name, away, force_helps);
        let wait = || (serves && rule == Rule::NobodyInSync).then(|| "wait until one has synced".to_owned());
        remedy.or_else(wait).map_or_else(|| reason.clone(), |remedy| format!("{reason}; {remedy}"))
    }

    /// The committed refusal, updated with the servers that are missing now.
    pub(super) fn refusal_now(&self, agreed: &str) -> String {
        let prospect = prospect(self.group, self.registry, &self.own.trail, self.now);
        let cause = if self.restarted() { Cause::Restarted } else { Cause::Silent };
        let now = self.refusal(&prospect.rule, &prospect.candidates, cause);
        if gist(&now) == gist(agreed) { now } else { agreed.to_owned() }
    }
}
