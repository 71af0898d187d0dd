//! The archiver's requests to a server. This is the simulator's counterpart of `poll`, `link` and `snapshot` in
//! `archive/io/run`. Polls take no time; streams and snapshots cross the network.

use super::FIRST_ARCHIVE_CLIENT;
use crate::simulation::process::{ConnectionId, take_line};
use crate::simulation::world::World;
use crate::simulation::world::processes::Content;
use vedette::archive::format::SnapshotName;
use vedette::archive::record::ServerState;
use vedette::base::model::ReplId;
use vedette::base::model::info::Info;
use vedette::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};

const INTRODUCTION: &str =
    "REPLCONF listening-port 0 capa eof capa psync2 capa vedette-restore capa vedette-archiver";

pub(super) fn poll(world: &mut World, node: usize) -> Option<ServerState> {
    world.answers_clients(node).then_some(())?;
    world.query_process(node, &["REPLCONF", "vedette-timestamps", "1"]).filter(|reply| reply.is_ok())?;
    let reply = world.query_process(node, &["INFO", "replication"])?;
    let info = Info::parse(reply.as_str()?);
    // INFO counts two offsets from 1.
    let offset = |field| info.offset(field)?.checked_sub(1);
    let is_master = info.get("role") == Some("master");
    Some(ServerState {
        run_id: world.process_run_id(node)?.to_string(),
        is_master,
        replid: ReplId::parse(info.get("master_replid")?)?,
        parent: info.get("master_replid2").and_then(ReplId::parse).zip(offset("second_repl_offset")),
        offset: info.offset("master_repl_offset")?,
        backlog_start: offset("repl_backlog_first_byte_offset"),
        backlog_size: info.offset("repl_backlog_size")?,
        can_serve: is_master || info.get("master_link_status") == Some("up"),
        has_timestamps: true,
    })
}

/// A connection that has sent PSYNC.
pub(super) struct SyncConnection {
    pub(super) id: ConnectionId,
    pub(super) input: Vec<u8>,
}

impl SyncConnection {
    pub(super) fn open(world: &mut World, group: usize, node: usize, requests: &str) -> Self {
        let id = world.connect_client(FIRST_ARCHIVE_CLIENT + group, node);
        let connection = SyncConnection { id, input: Vec::new() };
        connection.send(world, &format!("{INTRODUCTION}\r\n{requests}"));
        connection
    }

    pub(super) fn send(&self, world: &mut World, requests: &str) {
        world.send_to_server(self.id, Content::Data(format!("{requests}\r\n").into_bytes()));
    }

    pub(super) fn close(self, world: &mut World) {
        world.send_to_server(self.id, Content::Close);
    }

    /// Skips the replies to REPLCONF.
    pub(super) fn take_reply(&mut self) -> Option<String> {
        let line = std::iter::from_fn(|| take_line(&mut self.input)).find(|line| line != b"+OK")?;
        Some(String::from_utf8_lossy(&line).into_owned())
    }
}

pub(super) struct SnapshotTransfer {
    pub(super) connection: SyncConnection,
    /// The creation time and the position.
    pub(super) name: Option<(u64, SnapshotName)>,
    pub(super) rdb: Vec<u8>,
    receiver: Option<SnapshotReceiver>,
}

impl SnapshotTransfer {
    pub(super) fn open(world: &mut World, group: usize, node: usize) -> Self {
        let connection = SyncConnection::open(world, group, node, "REPLCONF rdb-only 1\r\nPSYNC ? -1");
        SnapshotTransfer { connection, name: None, rdb: Vec::new(), receiver: None }
    }

    /// Returns whether the snapshot is complete, or `None` if the server has refused.
    pub(super) fn receive(&mut self, now_ms: u64, bytes: &[u8]) -> Option<bool> {
        self.connection.input.extend_from_slice(bytes);
        loop {
            if let Some(receiver) = &mut self.receiver {
                let chunk = receiver.take(&std::mem::take(&mut self.connection.input));
                self.rdb.extend(chunk.rdb);
                return Some(chunk.rest.is_some());
            }
            let Some(line) = self.connection.take_reply() else { return Some(false) };
            if self.name.is_some() {
                self.receiver = Some(SnapshotReceiver::new(SnapshotFraming::parse(line.as_bytes())?));
            } else {
                let (replid, offset) = line.strip_prefix("+FULLRESYNC ")?.split_once(' ')?;
                self.name = Some((
                    now_ms,
                    SnapshotName { replid: ReplId::parse(replid)?, offset: offset.parse().ok()? },
                ));
            }
        }
    }
}
