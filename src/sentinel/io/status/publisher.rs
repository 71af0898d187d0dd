//! Builds the status snapshot for the HTTP thread and for systemd.
//!
//! This is the only work that the sentinel loop does for HTTP reads. It does not depend on the number of
//! requests, and each loop iteration does a bounded part of it.

use crate::base::model::status::{GroupStatus, Status, WebhookStatus};
use crate::base::stdx::time::{Duration, Instant};
use crate::io::net::http::Freshness;
use crate::io::process::clock;
use crate::sentinel::Sentinel;
use crate::sentinel::io::delivery::alert_sender::merge_status;
use crate::sentinel::io::security::certificates::CertificateTracker;
use std::sync::Arc;
use tokio::sync::watch;

const GROUPS_PER_SLICE: usize = 32;
/// Each loop iteration reads one slice of groups, then more for up to `1 / TURN_FRACTION` of the time that
/// the iteration has taken so far. With only one slice per iteration, an overloaded sentinel, whose
/// iterations are few and long, would never complete a snapshot.
const TURN_FRACTION: u32 = 4;
/// The pause after a snapshot, as a multiple of its cost. A burst of events in a large fleet would
/// otherwise keep the loop building snapshots.
const PAUSE_PER_COST: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(250);

pub(crate) struct Publisher {
    sender: watch::Sender<Arc<Status>>,
    freshness: Arc<Freshness>,
    requested: bool,
    paused_until: Instant,
    draft: Option<Draft>,
    /// Whether the sentinel had quorum contact in the previous loop iteration.
    was_fresh: bool,
    /// Whether the sentinel has had quorum contact in every loop iteration since it began the published
    /// snapshot.
    published_is_fresh: bool,
}

struct Draft {
    /// Sorted by name.
    groups: Vec<GroupStatus>,
    /// Groups read without quorum contact may be stale, even if contact returns before the snapshot is
    /// complete.
    fresh_throughout: bool,
    cost: Duration,
}

impl Publisher {
    pub(crate) fn new(sender: watch::Sender<Arc<Status>>, freshness: Arc<Freshness>) -> Self {
        Publisher {
            sender,
            freshness,
            requested: false,
            paused_until: Instant::ZERO,
            draft: None,
            was_fresh: false,
            published_is_fresh: false,
        }
    }

    /// Requests a snapshot that starts after this call.
    pub(crate) fn request(&mut self) {
        self.requested = true;
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        (self.draft.is_some() || self.requested).then_some(self.paused_until)
    }

    /// Does one loop iteration's share of the work. Returns the snapshot if one was completed and published.
    pub(crate) fn advance(
        &mut self,
        turn_began: Instant,
        core: &Sentinel,
        webhooks: &watch::Receiver<Vec<WebhookStatus>>,
        certificates: &CertificateTracker,
    ) -> Option<Arc<Status>> {
        let now = clock::now();
        let fresh = core.is_fresh(now.mono);
        if std::mem::replace(&mut self.was_fresh, fresh) != fresh {
            self.requested = true;
        }
        if !fresh && std::mem::take(&mut self.published_is_fresh) {
            self.freshness.expire();
        }
        if self.draft.is_none() && self.requested && self.paused_until <= now.mono {
            self.requested = false;
            let groups = Vec::with_capacity(core.ledger().groups.len());
            self.draft = Some(Draft { groups, fresh_throughout: true, cost: Duration::ZERO });
        }
        let mut published = None;
        if let Some(mut draft) = self.draft.take() {
            draft.fresh_throughout &= fresh;
            let deadline = now.mono + now.mono.since(turn_began) / TURN_FRACTION;
            let complete = loop {
                let after = draft.groups.last().map(|group| group.name.as_str());
                let mut slice = core.group_statuses(now.mono, after, GROUPS_PER_SLICE);
                certificates.add_to_groups(&mut slice);
                let complete = slice.len() < GROUPS_PER_SLICE;
                draft.groups.extend(slice);
                if complete || deadline <= clock::mono() {
                    break complete;
                }
            };
            draft.cost += clock::mono().since(now.mono);
            if complete {
                let mut status = core.status_with(now, draft.groups);
                status.fresh &= draft.fresh_throughout;
                merge_status(&mut status.webhooks, &webhooks.borrow());
                status.certificates = certificates.files();
                core.list_problems(&mut status);
                self.published_is_fresh = status.fresh;
                self.paused_until = now.mono + (draft.cost * PAUSE_PER_COST).min(PAUSE_MAX);
                let status = Arc::new(status);
                self.sender.send_replace(status.clone());
                published = Some(status);
            } else {
                self.draft = Some(draft);
            }
        }
        if self.published_is_fresh {
            // With quorum contact, the loop runs at every heartbeat, which is more often than the minimum
            // election timeout.
            self.freshness.renew(Duration::from_millis(core.config().raft.election_milliseconds_min));
        }
        published
    }
}
