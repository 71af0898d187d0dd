//! Evaluates failover drills and renders their scorecards.
//!
//! Evaluation is deterministic and performs no I/O. A drill never passes if it saw too few writes or lost a
//! write that had to survive.

pub(crate) mod application;
pub(crate) mod archive;
pub(crate) mod cluster;
pub(crate) mod evaluate;
pub(crate) mod html;
pub(crate) mod junit;
mod loss_rule;
pub(crate) mod proxy;
pub(crate) mod record;
pub(crate) mod text;
mod timeline;

pub(crate) use loss_rule::LossRule;
pub(crate) use record::Record;
pub(crate) use record::{Attempt, Holding};

/// Exit status for these drills: 0 if all passed, 1 if a check or an objective failed, 2 if one could not be
/// run.
pub(crate) fn exit_status(cards: &[crate::base::model::drill::Scorecard]) -> u8 {
    use crate::base::model::drill::Verdict;
    let any = |verdict: Verdict| cards.iter().any(|card| card.verdict == verdict);
    if any(Verdict::Failed) || any(Verdict::SloMissed) { 1 } else { u8::from(any(Verdict::Aborted)) * 2 }
}

/// Formats a duration with about 3 significant digits: `412 ms`, `1.87 s`.
pub(crate) fn figure(us: u64) -> String {
    match us {
        0..=999 => format!("{us} µs"),
        1_000..=9_999 => format!("{:.1} ms", us as f64 / 1e3),
        10_000..=999_999 => format!("{} ms", (us + 500) / 1000),
        1_000_000..=99_999_999 => format!("{:.2} s", us as f64 / 1e6),
        _ => format!("{} s", us / 1_000_000),
    }
}
