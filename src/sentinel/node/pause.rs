//! Detects a pause of this process from a late wakeup, so that a long pause does not count as silence of
//! other nodes.

use super::{Sentinel, Timer};
use crate::stdx::time::{Duration, Instant};

impl Sentinel {
    /// If this process was paused, discards its outdated observations. The pause must not count as silence of
    /// an instance or another sentinel.
    pub(super) fn detect_own_pause(&mut self, now: Instant) {
        let Some(late) = self.next_wakeup().map(|due| now.since(due)) else { return };
        if late < Duration::from_millis(50) {
            return;
        }
        let ledger = &self.ledger;
        for (address, instance) in self.registry.iter_mut() {
            let half = ledger.group(&instance.group).map(|group| group.settings.down_after() / 2);
            if half.is_some_and(|half| late > half) {
                instance.forget(now);
                self.schedule.sooner(&Timer::Instance(address.clone()), now);
            }
        }
        self.leader_since = self.leader_since.map(|at| at + late);
        for peer in self.peers.values_mut() {
            peer.views.clear();
            peer.heard_at = peer.heard_at.map(|at| at + late);
        }
    }
}
