//! A group's durability as text, for the status page and the command line.

use crate::base::model::commit_stats::{CommitLatency, CommitState};
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;

/// `sync`, or `async (wanted: sync)`.
pub(crate) fn mode(status: &DurabilityStatus) -> String {
    if status.mode == status.wanted {
        status.mode.to_string()
    } else {
        format!("{} (wanted: {})", status.mode, status.wanted)
    }
}

/// `sync, when-degraded refuse, degraded for 12 s in total`.
pub(crate) fn summary(status: &DurabilityStatus, now_ms: u64) -> String {
    let mut text = format!("{}, when-degraded {}", mode(status), status.when_degraded);
    if let total_ms @ 1.. = status.time_degraded_ms(now_ms) {
        text.push_str(&format!(", degraded for {} in total", duration(total_ms)));
    }
    text
}

/// `p50 0.18 ms, p99 1.2 ms`.
pub(crate) fn latency(latency: CommitLatency) -> String {
    let ms = |us: u64| {
        let decimals = match us {
            0..1_000 => 2,
            1_000..100_000 => 1,
            _ => 0,
        };
        format!("{:.decimals$} ms", us as f64 / 1000.0)
    };
    format!("p50 {}, p99 {}", ms(latency.p50_us), ms(latency.p99_us))
}

/// `40 ms`, `12 s`, `5 min`, `2.5 h`, `3 days`.
pub(crate) fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{:.1} h", ms as f64 / 3_600_000.0),
        _ => format!("{} days", ms / 86_400_000),
    }
}

/// One sentence per problem, the most serious first.
pub(crate) fn problems(status: &DurabilityStatus) -> Vec<String> {
    let mut sentences = Vec::from_iter(write_problem(status));
    if let Some(reason) = &status.refusal {
        let mut sentence = format!("{}.", reason.trim_end_matches('.'));
        if let Some(first) = sentence.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        sentences.push(sentence);
    }
    sentences
}

fn write_problem(status: &DurabilityStatus) -> Option<String> {
    if status.degraded {
        let since = status.degraded_since_ms.map_or(String::new(), |at| {
            format!(" since {:.19} UTC", calendar::rfc3339(Wall(at)).replace('T', " "))
        });
        let effect = match status.commit_state {
            _ if status.refuses_writes() => "no write is acknowledged",
            Some(CommitState::Waiting) => "writes wait",
            _ => "writes are acknowledged without the sync quorum",
        };
        return Some(format!("Degraded{since}: too few replicas are in sync, so {effect}."));
    }
    match status.commit_state? {
        CommitState::Refusing => {
            Some("The master refuses writes, because too few replicas acknowledge them.")
        }
        CommitState::Waiting => Some("Writes wait, because too few replicas acknowledge them."),
        _ => None,
    }
    .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::durability::{Durability, WhenDegraded};
    use crate::monitoring::status::sample;

    #[test]
    fn problems_state_the_effect_on_writes() {
        let mut status = sample::synchronous().groups.remove(0).durability;
        assert!(problems(&status).is_empty());
        status.commit_state = Some(CommitState::Refusing);
        assert!(problems(&status)[0].starts_with("The master refuses writes"));

        (status.degraded, status.degraded_since_ms) = (true, Some(1_795_300_000_000));
        status.commit_state = None;
        assert!(problems(&status)[0].starts_with("Degraded since 2026-11-21 22:26:40 UTC: "));
        assert!(problems(&status)[0].ends_with("no write is acknowledged."));
        status.when_degraded = WhenDegraded::Continue;
        assert!(problems(&status)[0].ends_with("acknowledged without the sync quorum."));
        assert_eq!(
            summary(&status, 1_795_300_008_000),
            "sync, when-degraded continue, degraded for 12 s in total"
        );
    }

    #[test]
    fn a_refused_mode_is_shown_with_its_reason() {
        let status = DurabilityStatus {
            wanted: Durability::SyncDisk,
            refusal: Some("durability sync-disk is not in force: h:1 has no append-only file".into()),
            ..DurabilityStatus::default()
        };
        assert_eq!(mode(&status), "async (wanted: sync-disk)");
        assert_eq!(problems(&status), ["Durability sync-disk is not in force: h:1 has no append-only file."]);
    }
}
