//! The rule for backups that have stopped.

use super::{Problem, ProblemKind};
use crate::base::model::status::Status;

/// One job often takes all backups, and then stops for all.
const PROBLEMS_MAX: usize = 8;

/// An archive takes the place of backups, and has its own problems.
pub(super) fn problems(status: &Status) -> impl Iterator<Item = Problem> {
    let unarchived =
        status.backups.iter().filter(|backup| status.archives.iter().all(|it| it.name != backup.name));
    let overdue = unarchived.filter_map(|backup| {
        let (name, days) = (&backup.name, backup.overdue_days(status.time_ms)?);
        let evidence = format!("The last backup of {name} is {days} days old.");
        Some(Problem::new(ProblemKind::BackupOverdue, name, evidence))
    });
    overdue.take(PROBLEMS_MAX)
}
