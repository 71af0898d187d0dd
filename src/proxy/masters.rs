//! What the links of all clients have recently learned about each master. With it, a new client skips the round trips
//! of a handshake, and does not wait again for a master that has long refused writes.

use super::session::Session;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// For this long after a successful `ATTACH`, other links send requests without waiting for the reply to theirs.
const ATTACH_VALIDITY: Duration = Duration::from_secs(1);
/// Well below the time after which a server expires a session without a link.
const SPARE_VALIDITY: Duration = Duration::from_secs(10);
const SPARES_MAX: usize = 256;

/// A server in one epoch.
pub(super) type MasterId = (Address, u64);

#[derive(Default)]
pub(super) struct Masters {
    attached: Mutex<BTreeMap<MasterId, Attached>>,
    /// The first and the last refused write since a write succeeded.
    refusals: Mutex<BTreeMap<MasterId, (Instant, Instant)>>,
    /// Keeps that lock off the path of writes.
    has_refusals: AtomicBool,
}

#[derive(Default)]
struct Attached {
    at: Instant,
    /// Oldest first.
    spares: VecDeque<Spare>,
}

/// The session of a client that has left. Opening a session costs a commit, and continuing one does not.
struct Spare {
    session: Session,
    /// `None` without a login.
    user: Option<Box<[u8]>>,
    since: Instant,
}

impl Masters {
    pub(super) fn note_attached(&self, master: MasterId, now: Instant) {
        let mut attached = self.attached.lock();
        attached.retain(|_, it| now < it.at + SPARE_VALIDITY);
        attached.entry(master).or_default().at = now;
    }

    pub(super) fn forget_attached(&self, master: &MasterId) {
        self.attached.lock().remove(master);
    }

    pub(super) fn was_just_attached(&self, master: &MasterId, now: Instant) -> bool {
        self.attached.lock().get(master).is_some_and(|it| now < it.at + ATTACH_VALIDITY)
    }

    /// Returns whether the session was kept.
    pub(super) fn put_spare(
        &self,
        master: &MasterId,
        user: Option<&[u8]>,
        session: Session,
        now: Instant,
    ) -> bool {
        let mut attached = self.attached.lock();
        let Some(known) = attached.get_mut(master).filter(|it| it.spares.len() < SPARES_MAX) else {
            return false;
        };
        known.spares.push_back(Spare { session, user: user.map(Box::from), since: now });
        true
    }

    pub(super) fn take_spare(&self, master: &MasterId, user: Option<&[u8]>, now: Instant) -> Option<Session> {
        let mut attached = self.attached.lock();
        let spares = &mut attached.get_mut(master)?.spares;
        while spares.pop_front_if(|spare| now >= spare.since + SPARE_VALIDITY).is_some() {}
        spares
            .remove(spares.iter().position(|spare| spare.user.as_deref() == user)?)
            .map(|spare| spare.session)
    }

    /// Returns since when the master has refused writes. Refusals that are more than `wait` apart are unrelated.
    pub(super) fn note_refused_write(&self, master: MasterId, now: Instant, wait: Duration) -> Instant {
        let mut refusals = self.refusals.lock();
        refusals.retain(|_, (_, last)| now < *last + wait);
        self.has_refusals.store(true, Relaxed);
        let (first, last) = refusals.entry(master).or_insert((now, now));
        *last = now;
        *first
    }

    /// Whether the master has refused a write within `wait`, and has accepted none since.
    #[inline]
    pub(super) fn refuses_writes(&self, master: Option<&Address>, now: Instant, wait: Duration) -> bool {
        self.has_refusals.load(Relaxed) && {
            let mut refusals = self.refusals.lock();
            refusals.retain(|_, (_, last)| now < *last + wait);
            self.has_refusals.store(!refusals.is_empty(), Relaxed);
            refusals.keys().any(|(address, _)| Some(address) == master)
        }
    }

    #[inline]
    pub(super) fn note_write(&self, master: Option<&Address>, now: Instant, wait: Duration) {
        if self.has_refusals.load(Relaxed) {
            let mut refusals = self.refusals.lock();
            refusals.retain(|(address, _), (_, last)| Some(address) != master && now < *last + wait);
            self.has_refusals.store(!refusals.is_empty(), Relaxed);
        }
    }
}
