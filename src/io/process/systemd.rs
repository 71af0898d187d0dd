//! systemd notifications: READY, STATUS, WATCHDOG and STOPPING.
//!
//! The main loop notifies the watchdog every second, so a stuck loop gets the service restarted, unless
//! `Notifier::cover_long_commands` finds the process busy computing. Without systemd, every call is a
//! no-op.

use crate::base::stdx::time::{Duration, Instant};
use sd_notify::NotifyState;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Frequent notifications leave nearly all of `WatchdogSec` for a stall.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A busy process whose loop is blocked for longer than this is considered stuck.
const LONG_COMMAND_MAX: Duration = Duration::from_secs(600);
/// The minimum share of one core at which a process counts as busy. An idle or deadlocked process uses far
/// less.
const BUSY_SHARE_MIN: f64 = 0.05;

/// Decides, once per period, whether to notify the watchdog in place of a loop that is blocked by a long command.
#[derive(Debug, Default)]
struct StallMonitor {
    heartbeats: u64,
    cpu_seconds: f64,
    stalled_for: Duration,
}

impl StallMonitor {
    fn should_notify(&mut self, period: Duration, heartbeats: u64, cpu_seconds: f64) -> bool {
        let is_stalled = std::mem::replace(&mut self.heartbeats, heartbeats) == heartbeats;
        let used = cpu_seconds - std::mem::replace(&mut self.cpu_seconds, cpu_seconds);
        self.stalled_for = if is_stalled { self.stalled_for + period } else { Duration::ZERO };
        is_stalled && used >= period.as_secs_f64() * BUSY_SHARE_MIN && self.stalled_for <= LONG_COMMAND_MAX
    }
}

/// Owned by a loop, which calls [`Notifier::heartbeat`] in every iteration.
#[derive(Debug)]
pub(crate) struct Notifier {
    present: bool,
    heartbeat_interval: Option<Duration>,
    last_heartbeat: Option<Instant>,
    heartbeats: Arc<AtomicU64>,
    status: String,
}

impl Notifier {
    /// Reads `NOTIFY_SOCKET` and `WATCHDOG_USEC`. The latter applies only if `WATCHDOG_PID` is this process.
    pub(crate) fn from_environment() -> Self {
        Notifier {
            present: std::env::var_os("NOTIFY_SOCKET").is_some(),
            heartbeat_interval: sd_notify::watchdog_enabled()
                .map(|whole| (whole / 2).min(HEARTBEAT_INTERVAL_MAX)),
            last_heartbeat: None,
            heartbeats: Arc::default(),
            status: String::new(),
        }
    }

    /// A notifier that sends nothing.
    pub(crate) fn silent() -> Self {
        Notifier {
            present: false,
            heartbeat_interval: None,
            last_heartbeat: None,
            heartbeats: Arc::default(),
            status: String::new(),
        }
    }

    /// Whether a service manager receives the notifications.
    pub(crate) fn is_heard(&self) -> bool {
        self.present
    }

    /// Reports that the service accepts connections.
    pub(crate) fn ready(&mut self, status: &str) {
        self.status = status.to_owned();
        self.notify(&[NotifyState::Ready, NotifyState::Status(status)]);
    }

    /// One line for `systemctl status`; sent only when it changed.
    pub(crate) fn status(&mut self, status: &str) {
        if self.status != status {
            self.status = status.to_owned();
            self.notify(&[NotifyState::Status(status)]);
        }
    }

    /// Notifies the watchdog if that is due. An idle loop must still call this every
    /// [`Notifier::heartbeat_interval`].
    pub(crate) fn heartbeat(&mut self, now: Instant) {
        let Some(every) = self.heartbeat_interval else { return };
        if self.last_heartbeat.is_none_or(|last| now.since(last) >= every) {
            self.last_heartbeat = Some(now);
            self.heartbeats.fetch_add(1, Relaxed);
            self.notify(&[NotifyState::Watchdog]);
        }
    }

    /// Notifies the watchdog from a thread while the loop is blocked and the process is computing, as during
    /// a long script or KEYS. A deadlock uses no CPU time, and a stopped process stops that thread too.
    pub(crate) fn cover_long_commands(&self, cpu_seconds: fn() -> f64) -> std::io::Result<()> {
        let Some(period) = self.heartbeat_interval.filter(|_| self.present) else { return Ok(()) };
        let heartbeats = Arc::downgrade(&self.heartbeats);
        let watch = move || {
            let mut monitor = StallMonitor::default();
            while let Some(count) = heartbeats.upgrade().map(|heartbeats| heartbeats.load(Relaxed)) {
                if monitor.should_notify(period, count, cpu_seconds()) {
                    let _ = sd_notify::notify(&[NotifyState::Watchdog]);
                }
                std::thread::sleep(period);
            }
        };
        std::thread::Builder::new().name("watchdog".into()).spawn(watch).map(drop)
    }

    /// The longest that the loop may sleep: half the notification interval, so that none is missed. `None`
    /// means no limit.
    pub(crate) fn heartbeat_interval(&self) -> Option<Duration> {
        self.heartbeat_interval.map(|every| every / 2)
    }

    /// Extends systemd's start or stop timeout, for example while a large data set is loaded or saved.
    pub(crate) fn takes_longer(&self, more: Duration) {
        let us = u32::try_from(more.as_micros()).unwrap_or(u32::MAX);
        self.notify(&[NotifyState::ExtendTimeoutUsec(us)]);
    }

    pub(crate) fn stopping(&mut self) {
        self.notify(&[NotifyState::Stopping]);
    }

    fn notify(&self, states: &[NotifyState]) {
        if self.present {
            // If the notification fails, systemd's own timeouts apply.
            let _ = sd_notify::notify(states);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_loop_is_covered_only_while_busy_and_up_to_limit() {
        let (mut monitor, second) = (StallMonitor::default(), Duration::from_secs(1));
        assert!(!monitor.should_notify(second, 1, 1.0), "the loop beats by itself");
        assert!(monitor.should_notify(second, 1, 2.0));
        assert!(!monitor.should_notify(second, 1, 2.0), "a deadlock");
        assert!(!monitor.should_notify(LONG_COMMAND_MAX, 1, 600.0), "an endless loop");
    }

    #[test]
    fn heartbeats_are_spaced_by_half_the_limit() {
        let mut notifier = Notifier {
            present: false,
            heartbeat_interval: Some(Duration::from_secs(5)),
            last_heartbeat: None,
            heartbeats: Arc::default(),
            status: String::new(),
        };
        let mut sent = Vec::new();
        for second in 0..20 {
            let now = Instant::from_millis(second * 1000);
            notifier.heartbeat(now);
            if notifier.last_heartbeat == Some(now) {
                sent.push(second);
            }
        }
        assert_eq!(sent, [0, 5, 10, 15]);
        assert!(
            notifier.heartbeat_interval().is_some_and(|longest_sleep| longest_sleep < Duration::from_secs(5))
        );
    }
}
