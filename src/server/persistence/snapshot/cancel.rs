//! BGSAVE CANCEL. The snapshot counts as running until the I/O layer has removed its temporary file, so that
//! late results are not attributed to the next snapshot.

use super::Done;
use crate::resp::Writer;
use crate::server::{Action, Server};

pub(super) fn cancel(server: &mut Server, out: &mut Writer<'_>) -> Done {
    let snapshot = &mut server.persistence.snapshot;
    let Some(running) = snapshot.running.as_mut().filter(|running| !running.is_base) else {
        if !std::mem::take(&mut snapshot.scheduled) {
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
        server.cx.keyspace.take_snapshot_sink();
        server.cx.actions.push(Action::SnapshotCancel);
    }
    out.simple("Background saving cancelled");
    Ok(())
}
