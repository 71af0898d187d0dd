//! Fetches the snapshot of one shard from one of its servers, over the replication protocol.

use crate::base::model::cluster::{MapVersion, ServerReport, SlotSet};
use crate::base::model::{Address, Offset};
use crate::base::resp::RedisError;
use crate::client::data::connection::{Access, Connection, NodeInfo};
use crate::client::data::snapshot_stream::{SnapshotStream, is_sending_snapshot};
use crate::client::dataset::Shard;
use crate::client::progress;
use crate::data::backup::{self, BackupError, SharedRecord, Snapshot, Transfer};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);
/// How long a replica that is behind may apply nothing.
const REPLICA_STALL_MAX: Duration = Duration::from_secs(10);
/// How long a synchronous master may take to commit the writes in a snapshot.
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);
/// The default `repl-timeout`. A server sends newlines while it prepares a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_BUFFER_BYTES: usize = 256 * 1024;
/// Valkey chooses its RDB version by the version that the replica reports.
const VALKEY_VERSION: &str = "9.0.0";

/// Why an attempt to take the backup failed.
pub(crate) enum Problem {
    /// Another attempt may succeed.
    Transient(String),
    Permanent(String),
    /// By a signal, or because another shard has failed.
    Cancelled,
}

pub(crate) type IsCancelled<'a> = &'a (dyn Fn() -> bool + Sync);

/// A server to take a snapshot from, and the state of its master when the attempt began.
pub(crate) struct Source {
    pub(crate) address: Address,
    pub(crate) keys: u64,
    /// `None` outside cluster mode.
    pub(crate) map_version: Option<MapVersion>,
    /// The users and settings to add to the copy.
    pub(crate) shared: Option<SharedRecord>,
    master: Connection,
    replid: String,
    offset: Offset,
    is_synchronous: bool,
    access: Arc<Access>,
}

/// A server closes its clients when its role changes, and may do so several times. Any other error from a server that
/// accepts connections is about TLS, the login or permissions, so it will recur.
fn classify(server: &Connection, error: String) -> Problem {
    let will_recur = !server.was_disconnected() && server.is_listening();
    if will_recur { Problem::Permanent(error) } else { Problem::Transient(error) }
}

fn info(server: &mut Connection) -> Result<NodeInfo, Problem> {
    // The second call reconnects, in case the server has only closed an idle connection.
    server.info().or_else(|_| server.info()).map_err(|error| classify(server, error.into()))
}

fn map_version(info: &NodeInfo) -> Option<MapVersion> {
    ServerReport::decode(info.text("vedette_cluster")).map(|report| report.version)
}

impl Source {
    /// Reads the master's offset, which covers every write that it has acknowledged.
    pub(crate) fn open(shard: &Shard, address: &Address, access: &Arc<Access>) -> Result<Self, Problem> {
        let mut master = Connection::new(&shard.group.master.address, access);
        let info = info(&mut master)?;
        let replication = info.replication();
        // Without a lease, another master may already have acknowledged later writes.
        if !replication.is_master || info.text("vedette_vouched") == "no" {
            return Err(Problem::Transient(format!("the master {} does not accept writes", master.address)));
        }
        Ok(Source {
            address: address.clone(),
            keys: info.keys(),
            map_version: map_version(&info),
            shared: None,
            master,
            replid: replication.replid,
            offset: replication.master_offset,
            is_synchronous: !info.text("vedette_commit_state").is_empty(),
            access: access.clone(),
        })
    }

    /// Copies the keys of `slots`, or all keys.
    pub(crate) fn fetch(
        &mut self,
        slots: Option<&SlotSet>,
        to: &mut dyn Write,
        on_key: impl FnMut(),
        is_cancelled: IsCancelled<'_>,
    ) -> Result<Snapshot, Problem> {
        let address = self.address.clone();
        let mut server = Connection::new(&address, &self.access);
        if address != self.master.address {
            self.wait_for_offset(&mut server, is_cancelled)?;
        }
        if is_sending_snapshot(&info(&mut server)?) {
            progress::note(&format!("waiting: {address} is sending another snapshot"));
        }
        let stream = request_snapshot(&mut server).map_err(|error| classify(&server, error))?;
        let (stream, watch) = SnapshotStream::new(stream);
        let broken = |error: &dyn std::fmt::Display| match is_cancelled() {
            true => Problem::Cancelled,
            false => Problem::Transient(format!("the transfer from {address} failed: {error}")),
        };
        let socket = Socket { stream, is_cancelled };
        let transfer = Transfer::begin(socket).map_err(|error| broken(&error))?.map_err(|refusal| {
            let message = server.describe_refusal(&["PSYNC"], &refusal);
            let is_permanent = RedisError::of(&refusal).is_permanent();
            if is_permanent { Problem::Permanent(message) } else { Problem::Transient(message) }
        })?;
        watch.start(server);
        let master = info(&mut self.master)?;
        self.check_position(&master, &transfer.replid, transfer.offset)?;
        self.wait_for_commit(master, &transfer.replid, transfer.offset, is_cancelled)?;
        let mut to = BufWriter::with_capacity(WRITE_BUFFER_BYTES, to);
        let copied = backup::copy_snapshot_with(transfer, slots, self.shared.as_ref(), &mut to, on_key);
        copied.map_err(|error| match error {
            BackupError::Write(error) => Problem::Permanent(format!("cannot write the backup: {error}")),
            _ if error.is_incomplete() => broken(&error),
            _ if error.is_unsupported() => Problem::Permanent(format!(
                "the snapshot of {address} cannot be verified: {error}; `redis-cli --rdb FILE` takes an unverified one"
            )),
            _ => Problem::Permanent(format!("the snapshot of {address} is invalid: {error}")),
        })
    }

    fn wait_for_offset(
        &self,
        replica: &mut Connection,
        is_cancelled: IsCancelled<'_>,
    ) -> Result<(), Problem> {
        let (mut applied, mut since) = (0, Instant::now());
        while !is_cancelled() {
            let replication = info(replica)?.replication();
            let offset = replication.replica_offset;
            if !replication.is_replicating(&self.replid) {
                let master = &self.master.address;
                return Err(Problem::Transient(format!("{} does not replicate from {master}", self.address)));
            } else if offset >= self.offset {
                return Ok(());
            } else if offset > applied {
                (applied, since) = (offset, Instant::now());
            } else if since.elapsed() > REPLICA_STALL_MAX {
                let behind = self.offset - offset;
                return Err(Problem::Transient(format!(
                    "{} stays {behind} bytes behind its master",
                    self.address
                )));
            }
            std::thread::sleep(POLL);
        }
        Err(Problem::Cancelled)
    }

    /// Waits until a synchronous master has committed the writes in the snapshot. If it cannot, the backup goes on
    /// with a warning, because that master may have the only copy.
    fn wait_for_commit(
        &mut self,
        mut master: NodeInfo,
        replid: &str,
        offset: Offset,
        is_cancelled: IsCancelled<'_>,
    ) -> Result<(), Problem> {
        if !self.is_synchronous {
            return Ok(());
        }
        let began = Instant::now();
        while !is_cancelled() {
            let address = &self.master.address;
            if master.text("vedette_role") != "master" || master.replication().replid != replid {
                return Err(Problem::Transient(format!("{address} is no longer the master")));
            }
            if master.text("vedette_commit_pending") != "1"
                || master.number("vedette_commit_offset") >= offset
            {
                return Ok(());
            }
            if master.text("vedette_commit_state") == "refusing" || began.elapsed() > COMMIT_WAIT_MAX {
                let _ = writeln!(
                    io::stderr(),
                    "warning: {address} cannot commit, so the backup may hold writes that were never acknowledged"
                );
                return Ok(());
            }
            std::thread::sleep(POLL);
            master = info(&mut self.master)?;
        }
        Err(Problem::Cancelled)
    }

    /// Runs when the snapshot has begun, so later failovers and slot moves cannot affect it.
    fn check_position(&self, master: &NodeInfo, replid: &str, offset: Offset) -> Result<(), Problem> {
        let is_current = match replid == self.replid {
            true => offset >= self.offset,
            // A master takes a new replication ID when it creates its backlog.
            false => self.address == self.master.address && master.replication().is_master,
        };
        if !is_current {
            return Err(Problem::Transient(format!(
                "the snapshot of {} lacks the latest writes",
                self.address
            )));
        }
        // A master deletes the keys of a moved slot only after it has received the new layout.
        let layout = |version: Option<MapVersion>| version.map(|version| version.layout);
        if layout(map_version(master)) != layout(self.map_version) {
            return Err(Problem::Transient("slots are moving".to_owned()));
        }
        Ok(())
    }
}

/// Port 0 keeps sentinels from discovering this client. It never sends an acknowledgement, so it cannot count
/// for WAIT.
fn request_snapshot(server: &mut Connection) -> Result<Box<dyn Read + Send>, String> {
    let rdb_version = format!("vedette-rdb:{}", backup::VERSION_READ_MAX);
    server.call(&["REPLCONF", "listening-port", "0", "capa", "eof", "capa", &rdb_version])?;
    // Servers that lack these options send a usable snapshot anyway.
    server.exchange(&["REPLCONF", "rdb-only", "1"])?;
    server.exchange(&["REPLCONF", "version", VALKEY_VERSION])?;
    Ok(server.detach(&["PSYNC", "?", "-1"], CANCEL_CHECK_INTERVAL)?)
}

/// Blocking reads that can be cancelled.
struct Socket<'a> {
    stream: SnapshotStream,
    is_cancelled: IsCancelled<'a>,
}

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        while began.elapsed() < SILENCE_MAX && !(self.is_cancelled)() {
            match self.stream.read(buffer) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                result => return result,
            }
        }
        Err(io::Error::new(ErrorKind::TimedOut, format!("no data for {} s", SILENCE_MAX.as_secs())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn closed_connections_are_transient_once_the_server_has_answered() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
        // It answers one request, and closes every connection.
        std::thread::spawn(move || {
            for (index, mut client) in listener.incoming().flatten().enumerate() {
                if index == 0 && client.read(&mut [0; 64]).is_ok() {
                    client.write_all(b"$0\r\n\r\n").unwrap();
                }
            }
        });
        let access = Arc::new(Access { user: None, password: None, tls: None, flag_prefix: "--" });
        let mut server = Connection::new(&address, &access);
        assert!(info(&mut server).is_ok());
        assert!(matches!(info(&mut server), Err(Problem::Transient(_))));
        assert!(matches!(info(&mut Connection::new(&address, &access)), Err(Problem::Permanent(_))));
    }
}
