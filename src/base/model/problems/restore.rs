//! The problem that a restore causes in one of its groups.

use super::{Problem, ProblemKind};
use crate::base::model::remedy::{Action, Step};
use crate::base::model::restore::{RestorePhase, RestoreStatus, Served};

pub(super) fn of_restore(group: &str, restore: &RestoreStatus) -> Option<Problem> {
    let RestoreStatus { name, id, .. } = restore;
    let problem = |kind| Problem::new(kind, group, format!("The {}.", restore.summary()));
    Some(match restore.phase {
        RestorePhase::Switching if restore.reason.is_some() => {
            let text = format!(
                "To serve clients at once, send a sentinel SENTINEL RESTORE FAIL {name} {id} stalled"
            );
            let give_up =
                Step::new(Action::Other, text).losing("the part of the backup that is not restored yet");
            problem(ProblemKind::RestoreStalled).append(give_up)
        }
        RestorePhase::Switching | RestorePhase::Writing => problem(ProblemKind::Restoring).silence(),
        _ if restore.serves == Served::Partial => {
            let mut found = problem(ProblemKind::RestoreIncomplete);
            if let Some(file) = &restore.saved {
                found.evidence += &format!(" The previous data is in {file}.");
            }
            let text =
                format!("To keep the data as it is, send a sentinel SENTINEL RESTORE DISMISS {name} {id}");
            found.append(Step::new(Action::Other, text))
        }
        _ => return None,
    })
}
