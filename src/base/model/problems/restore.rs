//! The problem that a restore causes in one of its groups.

use super::Problem;
use crate::base::model::restore::{RestorePhase, RestoreStatus, Served};

pub(super) fn of_restore(group: &str, restore: &RestoreStatus) -> Option<Problem> {
    let RestoreStatus { name, id, .. } = restore;
    let problem = |kind| Problem::new(kind, group, format!("The {}.", restore.summary()));
    Some(match restore.phase {
        RestorePhase::Switching if restore.reason.is_some() => problem("restore-stalled").append_remedy(&format!(
            "To serve clients at once, perhaps with partial data, send a sentinel SENTINEL RESTORE FAIL {name} {id} stalled."
        )),
        RestorePhase::Switching | RestorePhase::Writing => problem("restoring").silence(),
        _ if restore.serves == Served::Partial => {
            let saved = restore.saved.as_ref().map(|file| format!("The previous data is in {file}. ")).unwrap_or_default();
            problem("restore-incomplete").append_remedy(&format!(
                "{saved}To keep the data as it is, send a sentinel SENTINEL RESTORE DISMISS {name} {id}."
            ))
        }
        _ => return None,
    })
}
