//! A snapshot transfer that yields to replicas.
//!
//! A server sends one snapshot at a time, at the speed of its slowest reader. Stock servers do not abort
//! it for a replica that needs a full sync, so the reader must close its connection. A second thread does that,
//! because the reader may be blocked on its output.

use super::connection::{Connection, NodeInfo};
use parking_lot::Mutex;
use std::io::{self, Read};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(500);
/// How long a replica may wait, so that a transfer which is about to end is not wasted.
const GRACE: Duration = Duration::from_secs(3);

/// `None` once it was closed for a replica.
type Socket = Mutex<Option<Box<dyn Read + Send>>>;

pub(crate) struct SnapshotStream(Arc<Socket>);

/// Closes a [`SnapshotStream`] when it keeps a replica waiting.
pub(crate) struct ReplicaWatch(Weak<Socket>);

impl SnapshotStream {
    pub(crate) fn new(stream: Box<dyn Read + Send>) -> (Self, ReplicaWatch) {
        let socket = Arc::new(Mutex::new(Some(stream)));
        let watch = ReplicaWatch(Arc::downgrade(&socket));
        (SnapshotStream(socket), watch)
    }
}

impl Read for SnapshotStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.lock().as_mut() {
            Some(stream) => stream.read(buffer),
            None => Err(io::Error::other("it was stopped because a replica waits for a full sync")),
        }
    }
}

impl ReplicaWatch {
    /// Polls `server` until the stream is dropped. Call it once the snapshot has begun, because a reader that still
    /// waits for its turn delays no replica.
    pub(crate) fn start(self, mut server: Connection) {
        std::thread::spawn(move || {
            let mut waiting_since = None;
            loop {
                std::thread::sleep(POLL);
                if self.0.strong_count() == 0 {
                    return;
                }
                let Ok(info) = server.info() else { continue };
                if !delays_replica(&info) {
                    waiting_since = None;
                } else if waiting_since.get_or_insert_with(Instant::now).elapsed() >= GRACE {
                    break;
                }
            }
            if let Some(socket) = self.0.upgrade() {
                *socket.lock() = None;
            }
        });
    }
}

/// Whether a new request for a snapshot would have to wait.
pub(crate) fn is_sending_snapshot(info: &NodeInfo) -> bool {
    // A bundled server does not list the archiver among its replicas.
    info.has_syncing_replica() || !info.text("vedette_snapshot_export").is_empty()
}

fn delays_replica(info: &NodeInfo) -> bool {
    let is_waiting = |has_port: bool| {
        info.numbered("slave").any(|(_, entry)| {
            let has = |field: &str| entry.split(',').any(|it| it == field);
            has("state=wait_bgsave") && has("port=0") != has_port
        })
    };
    // A stock server shows a diskless transfer as `wait_bgsave` too. A transfer from a file delays no replica.
    let is_bundled = !info.text("vedette_version").is_empty();
    is_waiting(true) && (is_bundled || is_waiting(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_behind_a_diskless_transfer_is_delayed() {
        for (reader, other, is_delayed) in [
            ("wait_bgsave", "port=6380,state=wait_bgsave", true),
            ("wait_bgsave", "port=6380,state=online", false),
            ("wait_bgsave", "port=0,state=wait_bgsave", false),
            ("send_bulk", "port=6380,state=wait_bgsave", false),
        ] {
            let text = format!("slave0:ip=h,port=0,state={reader}\r\nslave1:ip=h,{other}\r\n");
            assert_eq!(delays_replica(&NodeInfo::parse(&text)), is_delayed, "{text}");
        }
    }
}
