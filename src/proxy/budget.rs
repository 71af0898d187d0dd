//! The limit on the buffers of all clients together.
//!
//! A server accepts a request that is larger than the whole budget. One client at a time is therefore exempt, and
//! its buffers do not count against the others.

use crate::base::resp::Limits;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Usage is rounded down to this, so that ordinary requests do not write to shared memory.
const STEP_BYTES: usize = 8 << 10;
/// Above the largest request, so that a longer one gets its protocol error.
const EXEMPT_BYTES_MAX: usize = Limits::AFTER_AUTH.request_bytes_max + (16 << 20);

#[derive(Default)]
pub(super) struct Budget {
    bytes_max: usize,
    bytes: AtomicUsize,
    exempt_bytes: AtomicUsize,
    has_exempt_client: AtomicBool,
}

impl Budget {
    pub(super) fn new(bytes_max: usize) -> Self {
        Budget { bytes_max, ..Budget::default() }
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.bytes.load(Relaxed) + self.exempt_bytes.load(Relaxed)
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes.load(Relaxed) < self.bytes_max
    }

    pub(super) fn is_half_used(&self) -> bool {
        self.bytes.load(Relaxed) >= self.bytes_max / 2
    }
}

/// One client's part of the budget, which is returned on drop.
pub(super) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
    is_exempt: bool,
}

impl Reservation {
    pub(super) fn new(budget: Arc<Budget>) -> Self {
        Reservation { budget, bytes: 0, is_exempt: false }
    }

    pub(super) fn resize(&mut self, bytes: usize) {
        let bytes = bytes - bytes % STEP_BYTES;
        let total = if self.is_exempt { &self.budget.exempt_bytes } else { &self.budget.bytes };
        if bytes != self.bytes {
            total.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    pub(super) fn may_grow(&self) -> bool {
        if self.is_exempt { self.bytes < EXEMPT_BYTES_MAX } else { self.budget.has_room() }
    }

    /// Does nothing while another client is exempt.
    pub(super) fn request_exemption(&mut self) {
        if !self.budget.has_exempt_client.swap(true, Relaxed) {
            self.set_exempt(true);
        }
    }

    pub(super) fn release_exemption(&mut self) {
        if self.is_exempt {
            self.set_exempt(false);
            self.budget.has_exempt_client.store(false, Relaxed);
        }
    }

    fn set_exempt(&mut self, is_exempt: bool) {
        let bytes = self.bytes;
        self.resize(0);
        self.is_exempt = is_exempt;
        self.resize(bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
        self.release_exemption();
    }
}
