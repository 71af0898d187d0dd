//! BGSAVE CANCEL. The snapshot counts as running until the I/O layer has removed its temporary file, so that
//! late results are not attributed to the next snapshot.

use super::{Done, Snapshot};
use crate::base::resp::Writer;
use crate::server::Action;
use crate::server::context::Context;

pub(super) fn cancel(snapshot: &mut Snapshot, cx: &mut Context, out: &mut Writer<'_>) -> Done {
    let was_queued = std::mem::take(&mut snapshot.is_bgsave_queued);
    let Some(running) = snapshot.running.as_mut().filter(|running| !running.is_base && !was_queued) else {
        if !std::mem::take(&mut snapshot.scheduled) && !was_queued {
            return Err("ERR Background saving is currently not in progress or scheduled".into());
        }
        out.simple("Scheduled background saving cancelled");
        return Ok(());
    };
    if running.is_last || !running.waiting.is_empty() || !running.flushers.is_empty() {
        return Err(
            "ERR Background saving cannot be cancelled: SAVE, FLUSHALL or SHUTDOWN waits for it".into()
        );
    }
    if !running.is_cancelled {
        if running.is_serialized {
            return Err(
                "ERR Background saving cannot be cancelled: the file is complete and being synced".into()
            );
        }
        (running.is_cancelled, running.is_serialized) = (true, true);
        cx.keyspace.take_snapshot_sink();
        cx.actions.push(Action::SnapshotCancel);
    }
    out.simple("Background saving cancelled");
    Ok(())
}
