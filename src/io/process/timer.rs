//! A one-shot timer on a `timerfd`, polled like a socket. Tokio timers wake the process up to 4 times per
//! deadline (at each timer wheel slot boundary, and when the timer is set), which would dominate the CPU use
//! of an idle sentinel or server.

#![allow(unsafe_code, reason = "registering a descriptor with tokio is unsafe")]

use super::clock;
use crate::base::stdx::time::{Duration, Instant};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, ready};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) struct Alarm {
    timer: AsyncFd<OwnedFd>,
    /// The current deadline; `None` after the timer has fired.
    set_to: Option<Instant>,
}

impl Alarm {
    /// Must be called inside the runtime that the timer will wake.
    pub(crate) fn new() -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        // SAFETY: an `OwnedFd` names the same open file from here until it is dropped, which `AsyncFd` does itself.
        let timer = unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?;
        Ok(Alarm { timer, set_to: None })
    }

    /// Sets the deadline to `at`, replacing any earlier deadline.
    #[expect(clippy::expect_used, reason = "invariant: the descriptor and the timeout are valid")]
    pub(crate) fn set(&mut self, at: Instant) {
        if self.set_to == Some(at) {
            return;
        }
        // Read the clock again, since disk I/O may have delayed the caller. A zero value would disarm the
        // timer.
        let left = at.since(clock::mono()).max(Duration::from_micros(1));
        let value = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: i64::from(left.subsec_nanos()) };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once)
            .expect("timerfd_settime accepts any non-negative timeout");
        self.set_to = Some(at);
    }

    /// Ready if the timer has fired since the last call. Rearming resets the kernel's expiration count, so
    /// the descriptor is never read.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // An error means that the runtime is ending.
        if let Ok(mut guard) = ready!(self.timer.poll_read_ready(context)) {
            guard.clear_ready();
        }
        self.set_to = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn fires_once_at_the_most_recent_deadline() {
        let mut alarm = Alarm::new().expect("a timer");
        let begun = clock::mono();
        alarm.set(begun + Duration::from_millis(5));
        alarm.set(begun + Duration::from_secs(3600));
        alarm.set(begun + Duration::from_millis(40));
        poll_fn(|context| alarm.poll(context)).await;
        assert!(clock::mono() >= begun + Duration::from_millis(40));
        let again = poll_fn(|context| Poll::Ready(alarm.poll(context))).await;
        assert!(again.is_pending(), "it rang twice");
        // A deadline in the past fires immediately.
        alarm.set(begun);
        poll_fn(|context| alarm.poll(context)).await;
    }
}
