//! The requests that bring a link up to date or carry out a client's change, one at a time, and their results.

use super::change::{requests_by_slot, subscription_request};
use super::names::belongs_on;
use super::{Handled, LinkInfo, LinkPushes, Pushes};
use crate::base::resp::Writer;
use crate::base::resp::proxy_messages::{MessageRequest, SubscriptionCommand, SubscriptionKind};
use crate::proxy::CloseReason;
use crate::proxy::commands::is_refusal;
use crate::proxy::framing::with_argv;
use crate::proxy::tracking::{TRACKING_OFF, Tracking};

#[derive(Debug)]
pub(super) enum SyncStep {
    Command(Vec<u8>),
    Resubscribe,
    Invalidate,
}

/// An unanswered request.
#[derive(Debug)]
pub(super) struct Pending {
    step: SyncStep,
    is_client_change: bool,
    /// For an (un)subscribe, the command and the number of confirmations still to come.
    pub(super) confirmations: Option<(SubscriptionCommand, usize)>,
}

impl Pushes {
    /// Whether [`Self::next_request`] must be called before the link carries another request of the client.
    #[inline]
    pub(crate) fn has_work(&self, link: &LinkPushes, at: LinkInfo<'_>) -> bool {
        self.version > 0
            && (link.version != self.version
                || !link.sync_steps.is_empty()
                || link.is_flush_due
                || self.unsent_step(at).is_some())
    }

    fn unsent_step(&self, at: LinkInfo<'_>) -> Option<&[u8]> {
        self.change.as_ref().filter(|change| !change.is_sent)?.step_for(at)
    }

    /// Call it when the link is logged in, outside `MULTI`, and has no unanswered request.
    pub(crate) fn next_request(
        &mut self,
        link: &mut LinkPushes,
        at: LinkInfo<'_>,
        link_out: &mut Vec<u8>,
        pushes: &mut Vec<u8>,
    ) -> Result<(), CloseReason> {
        if link.version != self.version {
            self.plan_sync(link, at);
        }
        if link.sync_steps.is_empty() && std::mem::take(&mut link.is_flush_due) {
            self.flush_cache(at.protocol, pushes);
        }
        let is_client_change = link.sync_steps.is_empty();
        let client_step = || self.unsent_step(at).map(|request| SyncStep::Command(request.to_vec()));
        let Some(step) = link.sync_steps.pop_front().or_else(client_step) else { return Ok(()) };
        if let Some(change) = &mut self.change {
            change.is_sent |= is_client_change;
            // A sync can undo the earlier steps of the change.
            change.needs_sync |= !is_client_change;
        }
        let mut confirmations = None;
        match &step {
            SyncStep::Command(request) => {
                link_out.extend_from_slice(request);
                confirmations = with_argv(request, |argv| {
                    let command = SubscriptionCommand::parse(argv.first()?)?;
                    let count = if argv.len() > 1 { argv.len() - 1 } else { link.names.count(command.kind) };
                    Some((command, count.max(1)))
                });
            }
            SyncStep::Resubscribe => {
                self.cursor
                    .as_ref()
                    .ok_or(CloseReason::MessagesLost)?
                    .write_resubscribe(&self.names, link_out);
            }
            SyncStep::Invalidate => MessageRequest::Invalidate.encode(link_out),
        }
        link.pending = Some(Pending { step, is_client_change, confirmations });
        Ok(())
    }

    /// Tracking comes between the two kinds of change, because a subscribed RESP2 link refuses `CLIENT`.
    fn plan_sync(&mut self, link: &mut LinkPushes, at: LinkInfo<'_>) {
        link.version = self.version;
        link.sync_steps.clear();
        self.plan_subscriptions(link, at, false);
        if link.tracking != self.tracking {
            let off = link.tracking.as_ref().map(|_| TRACKING_OFF.to_vec());
            let on = self.tracking.as_ref().map(Tracking::request);
            link.is_flush_due |= on.is_some();
            link.sync_steps.extend(off.into_iter().chain(on).map(SyncStep::Command));
        }
        if link.is_flush_due && link.is_attached && self.tracking.as_ref().is_some_and(Tracking::redirects) {
            link.sync_steps.push_back(SyncStep::Invalidate);
        }
        if !link.is_attached && self.cursor.take().is_some() {
            self.has_gap = true;
        }
        if self.cursor.is_some() && link.names.is_empty() {
            link.sync_steps.push_back(SyncStep::Resubscribe);
        } else {
            self.plan_subscriptions(link, at, true);
        }
    }

    /// Plans to add the link's missing subscriptions, or to remove its extra ones.
    fn plan_subscriptions(&mut self, link: &mut LinkPushes, at: LinkInfo<'_>, subscribes: bool) {
        let mut has_moved = false;
        for kind in SubscriptionKind::ALL {
            let is_wanted = |name: &[u8]| self.names.contains(kind, name) && belongs_on(at, kind, name);
            let candidates = if subscribes { &self.names } else { &link.names }.iter(kind);
            let differs =
                |name: &&[u8]| is_wanted(name) == subscribes && link.names.contains(kind, name) != subscribes;
            let names: Vec<_> = candidates.filter(differs).collect();
            has_moved |= !subscribes && names.iter().any(|name| self.names.contains(kind, name));
            let command = SubscriptionCommand { kind, subscribes };
            if kind == SubscriptionKind::ShardChannel && at.topology.is_cluster() {
                link.sync_steps
                    .extend(requests_by_slot(command, &names).map(|(_, it)| SyncStep::Command(it)));
            } else if !names.is_empty() {
                link.sync_steps.push_back(SyncStep::Command(subscription_request(command, &names)));
            }
        }
        self.has_gap |= has_moved;
    }

    /// The link's unanswered request was not executed, and [`Self::next_request`] will repeat it.
    pub(crate) fn on_refused(&mut self, link: &mut LinkPushes) {
        match (link.pending.take(), &mut self.change) {
            (Some(Pending { is_client_change: true, .. }), Some(change)) => change.is_sent = false,
            // The plan may be out of date, as after a slot move.
            (Some(_), _) => link.version = 0,
            (None, _) => {}
        }
    }

    pub(super) fn on_success(&mut self, link: &mut LinkPushes, at: LinkInfo<'_>) -> Handled {
        let Some(Pending { step, is_client_change, confirmations }) = link.pending.take() else {
            return Handled::Consumed;
        };
        match &step {
            SyncStep::Command(request) if confirmations.is_none() => {
                link.tracking = with_argv(request, |argv| Tracking::after(link.tracking.take(), argv));
            }
            SyncStep::Resubscribe => link.names = self.names.clone(),
            SyncStep::Command(_) | SyncStep::Invalidate => {}
        }
        let reply =
            self.change.take_if(|change| is_client_change && change.finish_step(at.topology)).map(|change| {
                self.version += u64::from(change.needs_sync);
                let mut reply = Vec::new();
                with_argv(&change.request, |argv| {
                    self.confirm(argv, &mut Writer::new(&mut reply, at.protocol))
                });
                reply
            });
        Handled::Answered { is_numbered: matches!(step, SyncStep::Command(_)), reply }
    }

    fn confirm(&mut self, argv: &[&[u8]], out: &mut Writer<'_>) {
        if let Some(command) = argv.first().and_then(|name| SubscriptionCommand::parse(name)) {
            return self.names.confirm(command, &argv[1..], out);
        }
        self.tracking = Tracking::after(self.tracking.take(), argv);
        out.ok();
    }

    pub(super) fn on_error(&mut self, link: &mut LinkPushes, error: &[u8]) -> Result<Handled, CloseReason> {
        let Some(pending) = &link.pending else { return Ok(Handled::NotMine) };
        match &pending.step {
            SyncStep::Command(request)
                if !link.is_attached && with_argv(request, |it| is_refusal(it, error)) =>
            {
                self.on_refused(link);
                Ok(Handled::Refused)
            }
            _ if pending.is_client_change => {
                // The sync undoes the steps that other shards have accepted.
                (link.pending, self.change) = (None, None);
                self.version += 1;
                Ok(Handled::Answered { is_numbered: true, reply: Some(error.to_vec()) })
            }
            SyncStep::Resubscribe => Err(CloseReason::MessagesLost),
            _ => Err(CloseReason::StateLost),
        }
    }
}
