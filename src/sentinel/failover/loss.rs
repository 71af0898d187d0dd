//! Estimates the data that a promotion would lose by comparing the master's sampled offsets with the
//! successor's offset. Writes after the last sample are not included, because no surviving node knows of
//! them.
//!
//! A leader that started after the master died has no samples of its offset, and refuses the promotion if a loss
//! limit is set.

use crate::base::model::{Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::rule::GroupView;
use std::collections::VecDeque;

const SAMPLES_MAX: usize = 128;
const STEP_MIN: Duration = Duration::from_millis(250);
const RECENT_MAX: usize = 16;

/// Timestamped samples of the master's offset. The sampling interval doubles whenever the buffer fills.
#[derive(Debug, Default)]
pub(crate) struct OffsetHistory {
    history: Option<ReplId>,
    samples: Vec<(Instant, Offset)>,
    /// The last samples that are `STEP_MIN` apart. After hours, `samples` is too coarse to show a lag of seconds.
    recent: VecDeque<(Instant, Offset)>,
    newest: Option<(Instant, Offset)>,
    /// Its next process does not show this while it loads.
    has_aof: bool,
    /// The offset at the end of the latest observed write, if the server reports it.
    last_write: Option<Offset>,
    step: Duration,
}

/// Estimated loss. `ms` is how far the successor lags in time. `at_least` is set when the samples do not
/// reach back that far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub bytes: u64,
    pub ms: u64,
    pub at_least: bool,
}

impl OffsetHistory {
    /// Samples the master's offset, if it is master under the committed replication ID.
    pub(crate) fn observe(&mut self, view: &GroupView) {
        let Some(info) = view.master_info() else { return };
        if let Some(history) = info.history.as_ref().filter(|h| view.group.history.as_ref() == Some(*h))
            && info.is_master()
        {
            let wrote = info.bundled.as_ref().and_then(|bundled| bundled.wrote);
            self.note(history, info.asked_at, info.offset, wrote);
            self.has_aof = info.has_aof;
        }
    }

    /// Whether the master had an append-only file at its last sample.
    pub(super) fn master_has_aof(&self) -> bool {
        self.has_aof
    }

    fn note(&mut self, history: &ReplId, at: Instant, offset: Offset, wrote: Option<Offset>) {
        if self.history.as_ref() != Some(history) {
            *self =
                OffsetHistory { history: Some(history.clone()), step: STEP_MIN, ..OffsetHistory::default() };
        }
        if self.newest.is_some_and(|(newest, _)| newest >= at) {
            return;
        }
        self.newest = Some((at, offset));
        self.last_write = wrote;
        if self.recent.back().is_none_or(|(last, _)| at.since(*last) >= STEP_MIN) {
            if self.recent.len() == RECENT_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((at, offset));
        }
        if self.samples.last().is_some_and(|(last, _)| at.since(*last) < self.step) {
            return;
        }
        if self.samples.len() == SAMPLES_MAX {
            let mut keep = false;
            self.samples.retain(|_| {
                keep = !keep;
                keep
            });
            self.step *= 2;
        }
        self.samples.push((at, offset));
    }

    /// A lower bound on the bytes of writes that the master had beyond `offset` under the committed
    /// replication ID.
    pub(crate) fn writes_beyond(&self, group: &Group, offset: Offset) -> Option<u64> {
        let wrote = self.last_write.filter(|_| self.history == group.history)?;
        Some(wrote.saturating_sub(offset))
    }

    /// When the master was first seen with a write beyond `offset`, under the committed replication ID.
    pub(super) fn first_seen_beyond(&self, group: &Group, offset: Offset) -> Option<Instant> {
        let samples = self.samples.iter().chain(&self.recent).chain(&self.newest);
        let (at, _) = samples.filter(|(_, had)| *had > offset).min()?;
        (self.history == group.history && self.writes_beyond(group, offset) != Some(0)).then_some(*at)
    }

    /// The loss from promoting a replica that had `offset` at `moment`. `None` if the master was not sampled
    /// under the committed replication ID before then.
    pub(crate) fn loss(&self, group: &Group, offset: Offset, moment: Instant) -> Option<Loss> {
        let before = |(at, _): &(Instant, Offset)| *at <= moment;
        let latest_sample = self.newest.filter(before);
        let (newest_at, newest) = latest_sample
            .or_else(|| self.samples.iter().rev().copied().find(before))
            .filter(|_| self.history == group.history)?;
        let bytes = newest.saturating_sub(offset);
        if bytes == 0 {
            return Some(Loss { bytes, ms: 0, at_least: false });
        }
        let had = self.samples.iter().rev().find(|(_, had)| *had <= offset);
        let from = had.or(self.samples.first()).map_or(newest_at, |(at, _)| *at);
        let ms = newest_at.since(from).as_millis() as u64;
        Some(Loss { bytes, ms, at_least: had.is_none() })
    }
}

pub(super) fn has_limit(group: &Group) -> bool {
    let limits = &group.settings.policy;
    limits.max_loss_bytes.is_some() || limits.max_loss_seconds.is_some()
}

/// The reason to refuse a promotion with this loss, if it exceeds a limit of the group.
pub(crate) fn exceeded_limit(group: &Group, loss: Option<Loss>) -> Option<String> {
    let limits = &group.settings.policy;
    let (max_bytes, max_seconds) = (limits.max_loss_bytes, limits.max_loss_seconds);
    if !has_limit(group) {
        return None;
    }
    let Some(loss) = loss else {
        return Some(
            "the loss cannot be estimated because this leader never saw the master's offset, and max-loss is set".to_owned(),
        );
    };
    let about = if loss.at_least { "at least" } else { "about" };
    if let Some(max) = max_bytes.filter(|max| loss.bytes > *max) {
        return Some(format!("{about} {} bytes would be lost and max-loss-bytes is {max}", loss.bytes));
    }
    // Samples that do not reach back far enough cannot prove that the limit is met.
    let max = max_seconds.filter(|max| loss.ms > max.saturating_mul(1000) || loss.at_least)?;
    Some(format!(
        "{about} {}.{:03} s of writes would be lost and max-loss-seconds is {max}",
        loss.ms / 1000,
        loss.ms % 1000
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::sentinel::ledger::Ledger;
    use crate::sentinel::ledger::decision::{Decision, Entry};
    use crate::sentinel::ledger::settings::group::Settings;

    fn group() -> Group {
        let mut ledger = Ledger::default();
        let monitor = Decision::Monitor {
            group: "m".into(),
            address: Address::new("h", 1),
            settings: Settings::with_quorum(2),
            configured: false,
        };
        ledger.apply(1, &Entry { at_ms: 0, by: 1, decisions: vec![monitor] });
        let mut group = ledger.groups["m"].clone();
        group.history = ReplId::parse("now");
        group
    }

    #[test]
    fn loss_is_estimated_in_bytes_and_time() {
        let (mut group, now) = (group(), ReplId::parse("now").unwrap());
        let end = Instant::from_millis(20_000);
        let mut offsets = OffsetHistory::default();
        assert_eq!(offsets.loss(&group, 5, end), None);
        for second in 1..=10 {
            offsets.note(&now, Instant::from_millis(second * 1000), second * 100, None);
        }
        assert_eq!(offsets.loss(&group, 1000, end), Some(Loss { bytes: 0, ms: 0, at_least: false }));
        assert_eq!(offsets.loss(&group, 750, end), Some(Loss { bytes: 250, ms: 3000, at_least: false }));
        assert_eq!(offsets.loss(&group, 20, end), Some(Loss { bytes: 980, ms: 9000, at_least: true }));
        // An earlier replica offset is compared with the master's offset at that time.
        let then = Instant::from_millis(5_500);
        assert_eq!(offsets.loss(&group, 500, then), Some(Loss { bytes: 0, ms: 0, at_least: false }));
        assert_eq!(exceeded_limit(&group, None), None, "no limit is set");
        group.settings.policy.max_loss_bytes = Some(250);
        assert_eq!(exceeded_limit(&group, offsets.loss(&group, 750, end)), None);
        assert!(exceeded_limit(&group, offsets.loss(&group, 749, end)).unwrap().contains("251 bytes"));
        assert!(exceeded_limit(&group, None).is_some());
        group.settings.policy.max_loss_bytes = None;
        group.settings.policy.max_loss_seconds = Some(2);
        assert!(exceeded_limit(&group, offsets.loss(&group, 750, end)).unwrap().contains("3.000 s"));
        assert_eq!(exceeded_limit(&group, offsets.loss(&group, 800, end)), None);
        // The samples do not apply to another replication ID.
        group.history = ReplId::parse("next");
        assert_eq!(offsets.loss(&group, 800, end), None);
    }

    #[test]
    fn sample_count_is_bounded() {
        let now = ReplId::parse("now").unwrap();
        let mut offsets = OffsetHistory::default();
        for second in 1..=100_000 {
            offsets.note(&now, Instant::from_millis(second * 1000), second, None);
        }
        assert!(offsets.samples.len() <= SAMPLES_MAX);
        let loss = offsets.loss(&group(), 1000, Instant::from_millis(200_000_000)).unwrap();
        assert!(!loss.at_least && loss.bytes == 99_000);
        assert_eq!(offsets.first_seen_beyond(&group(), 99_995), Some(Instant::from_millis(99_996_000)));
    }
}
