//! Connects webhook delivery with the readiness table, and carries the progress of a sender to the leader's log.

use super::Sentinel;
use crate::base::model::webhook::Progress;
use crate::base::model::webhook_path::WebhookPath;
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::fleet::readiness::Readiness;
use crate::sentinel::{Action, PeerMessage};
use std::collections::BTreeMap;

impl Sentinel {
    /// Takes the result of `Delivery::paths`. Pass on the earlier progress first.
    pub fn note_webhook_paths(&mut self, paths: BTreeMap<String, WebhookPath>) {
        self.hooks.senders.note_paths(paths);
    }

    /// A changed row is reported at once, because a handover waits for it.
    pub(super) fn check_webhook_senders(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if let Some(report) = self.hooks.senders.check(&view!(self), now, actions)
            && self.readiness.set_own_webhooks(report)
        {
            self.report_readiness(now, actions);
        }
    }

    /// Progress that cannot reach the leader is dropped, so the next sender repeats those events.
    pub(super) fn on_own_webhook_progress(
        &mut self,
        now: Instant,
        progress: Progress,
        actions: &mut Vec<Action>,
    ) {
        match view!(self).remote_leader() {
            Some(to) if Readiness::recipients(&self.ledger, &self.peers).any(|id| id == to) => {
                actions.push(Action::SendPeer { to, message: PeerMessage::WebhookProgress(progress) });
            }
            _ => self.on_webhook_progress(now, progress),
        }
    }

    pub(super) fn on_webhook_progress(&mut self, now: Instant, progress: Progress) {
        if self.consensus.leader() == Some(self.config.id) {
            self.hooks.on_webhook_progress(now, progress);
        }
    }

    pub(super) fn commit_webhook_progress(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.is_active_leader()
            && let Some(decision) = self.hooks.take_webhook_report(now.mono)
        {
            let refused = self.propose(now, vec![decision.clone()], actions).is_err();
            self.hooks.webhook_report_done(now.mono, refused.then_some(decision));
        }
    }
}
