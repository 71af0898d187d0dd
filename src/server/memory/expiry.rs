//! Active expiry of keys and hash fields. A cycle runs about 10 times per second and repeats after a short pause while expired keys
//! remain. A million keys that expire together are therefore gone in seconds, sparse expired keys do not
//! accumulate, and no request waits longer than one cycle. A cycle is bounded by an entry count; the clock
//! only measures its duration.

use super::Memory;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::context::Context;

/// Maximum removals per cycle, for keys and again for fields: each about 1 ms of work.
pub(crate) const ROUND_ENTRIES: usize = 2000;

/// Pause between cycles while expired keys remain, by `active-expire-effort`. Expiry takes about 20% of the
/// engine's time at effort 1 and 67% at effort 10.
fn cycle_pause(effort: usize) -> Duration {
    Duration::from_micros(4500_u64.saturating_sub(400 * effort as u64))
}

impl Memory {
    /// `DEBUG SET-ACTIVE-EXPIRE`.
    pub(crate) fn set_active_expiry(&mut self, is_on: bool) {
        self.active_expire_off = !is_on;
    }

    /// Returns whether the cycle may run.
    pub(crate) fn begin_expiry_cycle(&mut self) -> bool {
        self.next_expiry = None;
        !self.active_expire_off
    }

    pub(crate) fn end_expiry_cycle(
        &mut self,
        cx: &mut Context,
        now: Now,
        began: Option<Instant>,
        has_more: bool,
    ) {
        if has_more {
            cx.metrics.stats.expiry_cut_short += 1;
            self.next_expiry = Some(now.mono + cycle_pause(cx.config.stock.expire_effort));
        }
        if let (Some(clock), Some(began)) = (cx.metrics.clock(), began) {
            let took = clock().since(began);
            cx.metrics.stats.expiry_took += took;
            cx.note_if_slow(now, "expire-cycle", took);
        }
    }

    /// Time of the next cycle, if the previous one left expired keys.
    pub(crate) fn expiry_wakeup(&self) -> Option<Instant> {
        self.next_expiry
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn higher_effort_shortens_pause() {
        assert!(cycle_pause(1) > Duration::from_millis(4) && cycle_pause(10) < Duration::from_millis(1));
    }
}
