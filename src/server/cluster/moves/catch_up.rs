//! Delays the first barrier of an import while standby replicas catch up. The leader commits a move only once
//! a standby site has the keys, and clients must not wait for that transfer.

use crate::base::model::Offset;
use crate::base::stdx::time::{Duration, Instant};

/// Replicas acknowledge every second, but a congested link delays that.
const STALL: Duration = Duration::from_secs(10);
/// Few writes can have queued up during a shorter round.
const LAST_ROUND_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum CatchUp {
    NotStarted,
    Running(Round),
    Done,
}

/// The wait for one offset. The next round waits for the writes that were made meanwhile.
#[derive(Clone, Copy)]
pub(super) struct Round {
    offset: Offset,
    started: Instant,
    first_lag: u64,
    lag: u64,
    progress_at: Instant,
}

impl CatchUp {
    /// `end`: the master's offset. `lag_at`: the bytes that the replicas lack before an offset.
    pub(super) fn is_awaited(&mut self, now: Instant, end: Offset, lag_at: impl Fn(Offset) -> u64) -> bool {
        let next_round = |lag_max: u64| match lag_at(end) {
            lag if lag == 0 || lag >= lag_max => CatchUp::Done,
            lag => {
                CatchUp::Running(Round { offset: end, started: now, first_lag: lag, lag, progress_at: now })
            }
        };
        *self = match *self {
            CatchUp::NotStarted => next_round(u64::MAX),
            CatchUp::Running(round) => match lag_at(round.offset) {
                0 if now.since(round.started) <= LAST_ROUND_MAX => CatchUp::Done,
                0 => next_round(round.first_lag),
                lag if lag != round.lag => CatchUp::Running(Round { lag, progress_at: now, ..round }),
                _ if now.since(round.progress_at) < STALL => *self,
                _ => CatchUp::Done,
            },
            CatchUp::Done => CatchUp::Done,
        };
        !matches!(self, CatchUp::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds waited for a replica that starts 1,000 bytes behind. The rates are in bytes per second.
    fn seconds_waited(writes: u64, link: u64) -> Option<u64> {
        let mut catch_up = CatchUp::NotStarted;
        (0..100).find(|second| {
            let now = Instant::ZERO + Duration::from_secs(*second);
            !catch_up.is_awaited(now, 1000 + second * writes, |offset| offset.saturating_sub(second * link))
        })
    }

    #[test]
    fn the_wait_lasts_only_while_the_lag_shrinks() {
        assert_eq!(seconds_waited(0, 50), Some(20));
        assert_eq!(seconds_waited(50, 100), Some(19));
        assert_eq!(seconds_waited(200, 100), Some(10));
        assert_eq!(seconds_waited(0, 0), Some(STALL.as_secs()));
    }
}
