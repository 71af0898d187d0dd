//! The pre-failover hook. It is called as soon as a failover begins, in parallel with the freeze, so a quick
//! answer costs no time. Its verdict is applied before a successor is chosen. A new leader calls it again.

use super::attempt::FailoverAttempt;
use super::copies::Observed;
use super::loss::OffsetHistory;
use super::preview::Preview;
use crate::base::config::hooks::{Forced, HookConfig, OnError};
use crate::base::model::Address;
use crate::base::model::named::Name;
use crate::sentinel::Action;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Cause};
use crate::sentinel::rule::{GroupView, Output};

use crate::base::stdx::time::{Duration, Instant};
use serde_json::json;

/// A hook's verdict on a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allow,
    /// The hook denied the failover, for this reason.
    Deny(String),
    /// The hook could not be run, failed, or timed out, for this reason.
    Failed(String),
}

/// The state of the hook call in one failover attempt.
#[derive(Debug, Default)]
pub(crate) struct HookCall {
    asked_at: Option<Instant>,
    verdict: Option<Verdict>,
}

/// Extra wait beyond the hook's deadline. The daemon enforces the deadline, but its report may be lost.
const DEADLINE_GRACE: Duration = Duration::from_secs(1);
const REASON_CHARS_MAX: usize = 300;

impl FailoverAttempt {
    pub(crate) fn record_hook_verdict(&mut self, verdict: Verdict) {
        self.hook.verdict = Some(verdict);
    }

    /// Whether the failover must wait for its hook or was aborted by it. If `waits` is set, the failover is
    /// blocked until the hook has answered.
    pub(super) fn blocked_by_hook(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        offsets: &OffsetHistory,
        failover: &Failover,
        waits: bool,
    ) -> bool {
        let Some(hook) = view.pre_failover_hook else { return false };
        if failover.cause == Cause::Forced && hook.forced == Forced::Skip {
            return false;
        }
        let asked_at = match self.hook.asked_at {
            Some(at) => at,
            None => {
                self.hook.asked_at = Some(view.now);
                ask_hook(view, out, offsets, failover, hook);
                view.now
            }
        };
        let late = view.now.since(asked_at) > hook.deadline() + DEADLINE_GRACE;
        let verdict = match &self.hook.verdict {
            None if late => Verdict::Failed("no answer".to_owned()),
            None => return waits,
            Some(verdict) => verdict.clone(),
        };
        let reason = match verdict {
            Verdict::Allow => return false,
            Verdict::Failed(_) if hook.on_error == OnError::Allow => return false,
            Verdict::Deny(reason) => reason,
            Verdict::Failed(why) => format!("the hook failed and on-error is deny: {why}"),
        };
        let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
        self.abort(view, out, failover, AbortKind::Vetoed, reason);
        true
    }
}

fn ask_hook(
    view: &GroupView,
    out: &mut Output,
    offsets: &OffsetHistory,
    failover: &Failover,
    hook: &HookConfig,
) {
    let group = view.group;
    let members = &group.sync_set().members;
    let seen = |address: &Address| {
        let info = view.info(address);
        json!({
            "address": address.to_string(),
            "reachable": info.is_some(),
            "offset": info.map(|info| info.offset),
            "priority": info.map(|info| info.priority),
            "in_sync": members.contains_key(address),
        })
    };
    let replicas: Vec<_> = group.replicas.iter().map(seen).collect();
    let rule = Preview::without_master(Observed::of(view, offsets)).copies.coverage.rule;
    let body = json!({
        "hook": "pre-failover",
        "group": group.name,
        "epoch": failover.epoch,
        "cause": view.group.cause_name(failover.cause),
        "mode": group.settings.mode.name(),
        "master": group.master.to_string(),
        "target": failover.target.as_ref().map(Address::to_string),
        "promotion_rule": rule.explain(),
        "replicas": replicas,
    });
    // Serialization cannot fail, because every key is a string.
    let body = serde_json::to_vec(&body).unwrap_or_default();
    let (group, epoch) = (group.name.clone(), failover.epoch);
    out.push_action(Action::AskHook { group, epoch, hook: hook.clone(), body });
}
