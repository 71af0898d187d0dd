//! Decides when a proxy is cut off from its fleet. It still knows the masters then, but must not report that it is ready.

use std::time::{Duration, Instant};

pub(super) struct Isolation {
    wait: Duration,
    unreachable_since: Option<Instant>,
}

impl Isolation {
    pub(super) fn new(wait: Duration) -> Self {
        Isolation { wait, unreachable_since: None }
    }

    /// Returns whether the proxy is cut off. A master that has crashed is unreachable too until the sentinels mark it as
    /// down. If that made every proxy unready, a load balancer would refuse the clients that can wait for the failover.
    pub(super) fn update(
        &mut self,
        reaches_no_master: bool,
        sentinels_reachable: usize,
        now: Instant,
    ) -> bool {
        self.unreachable_since = reaches_no_master.then(|| self.unreachable_since.unwrap_or(now));
        self.unreachable_since.is_some_and(|since| sentinels_reachable == 0 || now - since >= self.wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_that_reaches_a_sentinel_stays_ready_while_its_clients_wait() {
        let (mut isolation, start) = (Isolation::new(Duration::from_secs(10)), Instant::now());
        for (second, reaches_no_master, sentinels, is_cut_off) in [
            (0, false, 0, false),
            (1, true, 0, true),
            (2, true, 1, false),
            (11, true, 1, true),
            (12, false, 1, false),
            (13, true, 1, false),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(isolation.update(reaches_no_master, sentinels, now), is_cut_off, "second {second}");
        }
    }
}
