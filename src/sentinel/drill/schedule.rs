//! Due times of drill schedules. The current leader handles each due time once. One that passed while there
//! was no leader is skipped, because a drill at an unplanned time is an outage.

use super::Drills;
use crate::base::config::drills::DrillConfig;

/// How late a due drill may still begin.
const LATE_MS_MAX: u64 = 60_000;

/// Returns the schedule's due time if it has arrived and has not been handled.
pub(crate) fn due(drill: &DrillConfig, drills: &Drills, now_ms: u64) -> Option<u64> {
    let decided = drills.considered.get(&drill.name).map_or(0, |known| known.due_ms);
    let from = decided.max(now_ms.saturating_sub(LATE_MS_MAX));
    let mut due = drill.next_after(from).filter(|due| *due <= now_ms)?;
    // If several due times have passed, only the latest counts.
    while let Some(next) = drill.next_after(due).filter(|next| *next <= now_ms && *next > due) {
        due = next;
    }
    Some(due)
}

/// Why the schedule did not run when it was last due, or empty. A due time that no leader handled leaves nothing in the
/// log. Such times count only after `started_ms`, because the schedule may have been different before this process started.
pub(super) fn skip_reason(drill: &DrillConfig, drills: &Drills, started_ms: u64, now_ms: u64) -> String {
    let considered = drills.considered.get(&drill.name);
    let next = drill.next_after(considered.map_or(0, |known| known.due_ms).max(started_ms));
    if drills.running.is_none()
        && due(drill, drills, now_ms).is_none()
        && next.is_some_and(|next| next <= now_ms)
    {
        return "no leader had this schedule when it was due, or another drill was running".to_owned();
    }
    considered.map(|known| known.skipped.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::ledger::Considered;

    fn drill(schedule: &str) -> DrillConfig {
        serde_yaml::from_str(&format!("name: d\ngroup: m\nscenario: planned\nschedule: \"{schedule}\""))
            .unwrap()
    }

    const MIDNIGHT: u64 = 1_795_305_600_000;

    #[test]
    fn due_time_is_handled_once_and_missed_one_is_skipped() {
        let hourly = drill("0 * * * *");
        let mut drills = Drills::default();
        assert_eq!(due(&hourly, &drills, MIDNIGHT - 1), None);
        assert_eq!(due(&hourly, &drills, MIDNIGHT + 5), Some(MIDNIGHT));
        drills.considered.insert("d".into(), Considered { due_ms: MIDNIGHT, skipped: String::new() });
        assert_eq!(due(&hourly, &drills, MIDNIGHT + 5), None);
        assert_eq!(due(&hourly, &drills, MIDNIGHT + 3_600_000), Some(MIDNIGHT + 3_600_000));
        // There was no leader for 10 minutes.
        assert_eq!(due(&hourly, &drills, MIDNIGHT + 3_600_000 + 600_000), None);
    }

    #[test]
    fn due_time_that_no_leader_handled_counts_as_skipped() {
        let (hourly, mut drills, late) = (drill("0 * * * *"), Drills::default(), MIDNIGHT + 600_000);
        assert_eq!(skip_reason(&hourly, &drills, MIDNIGHT - 5000, MIDNIGHT + 5), "");
        assert!(skip_reason(&hourly, &drills, MIDNIGHT - 5000, late).starts_with("no leader"));
        assert_eq!(skip_reason(&hourly, &drills, MIDNIGHT + 5000, late), "");
        drills.considered.insert("d".into(), Considered { due_ms: MIDNIGHT, skipped: "busy".into() });
        assert_eq!(skip_reason(&hourly, &drills, MIDNIGHT - 5000, late), "busy");
    }

    #[test]
    fn only_latest_due_time_is_run() {
        let often = drill("*/10 * * * * *");
        assert_eq!(due(&often, &Drills::default(), MIDNIGHT + 31_000), Some(MIDNIGHT + 30_000));
    }
}
