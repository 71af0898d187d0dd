//! Reads the replication stream from one server, by partial resync only.

use super::poll::Probe;
use super::shard::Event;
use super::shared::{Shared, Stop};
use crate::archive::record::LinkRequest;
use crate::base::model::Offset;
use crate::base::model::timestamp::ARCHIVER_CAPABILITY;
use crate::client::data::connection::{Connection, RequestError};
use crate::io::net::blocking::{BlockingClient, CallError};
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 64 << 10;
const ACK_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_millis(50);
/// A pause after a short read, so that the server does not have to wake this thread for every write.
const BATCH_DELAY: Duration = Duration::from_millis(2);
const SHORT_READ_BYTES: usize = 4096;

pub(super) enum LinkEvent {
    Connected(Offset),
    Received(Vec<u8>),
    Failed(LinkError),
}

pub(super) enum LinkError {
    /// The server offers only a full sync.
    Refused,
    Other(String),
}

impl From<RequestError> for LinkError {
    fn from(error: RequestError) -> Self {
        LinkError::Other(error.into())
    }
}

/// Port 0 keeps sentinels from discovering the connection.
pub(super) fn introduce(connection: &mut Connection) -> Result<(), RequestError> {
    let rdb_version = format!("vedette-rdb:{}", crate::data::rdb::VERSION_READ_MAX);
    let mut args = vec!["REPLCONF", "listening-port", "0"];
    for capability in ["eof", "psync2", "vedette-restore", ARCHIVER_CAPABILITY, &rdb_version] {
        args.extend(["capa", capability]);
    }
    connection.call(&args).map(drop)
}

pub(super) fn run(shared: &Shared, request: &LinkRequest, events: &SyncSender<Event>, stop: &Stop) {
    let send = |event| drop(events.send(Event::Link(stop.clone(), event)));
    let result = Link::open(shared, request).and_then(|mut link| {
        send(LinkEvent::Connected(link.offset));
        link.read(shared, stop, |bytes| send(LinkEvent::Received(bytes)))
            .map_err(|error| broken(request, error))
    });
    if let Err(error) = result {
        send(LinkEvent::Failed(error));
    }
}

fn broken(request: &LinkRequest, error: CallError) -> LinkError {
    LinkError::Other(format!("the link to {} was lost: {error}", request.address))
}

struct Link {
    client: BlockingClient,
    offset: Offset,
    is_to_master: bool,
}

impl Link {
    fn open(shared: &Shared, request: &LinkRequest) -> Result<Self, LinkError> {
        let LinkRequest { address, replid, .. } = request;
        let changed = || LinkError::Other(format!("{address} does not serve the next part of the stream"));
        let mut probe = Probe::open(shared, address)?;
        introduce(&mut probe.connection)?;
        // A PSYNC that fails makes the server start a snapshot, so the last poll is not trusted.
        let state = probe.state()?;
        let offset = request.offset.unwrap_or(state.offset);
        if state.replid != *replid || !state.can_serve || offset > state.offset {
            return Err(changed());
        }
        if state.backlog_start > Some(offset) {
            return Err(LinkError::Refused);
        }
        let mut client = probe.connection.take_client()?;
        // A master without a backlog refuses this too, but creates the backlog for the next attempt.
        let reply = match client.call(&["PSYNC", replid.as_str(), &(offset + 1).to_string()]) {
            // A server sends newlines while it delays a full sync.
            Err(CallError::Malformed(_)) => return Err(LinkError::Refused),
            result => result.map_err(|error| broken(request, error))?,
        };
        if let Some(error) = reply.error() {
            return Err(probe.connection.refusal(&["PSYNC"], error).into());
        }
        match reply.as_str().and_then(|text| text.strip_prefix("CONTINUE ")) {
            Some(id) if id == replid.as_str() => Ok(Link { client, offset, is_to_master: state.is_master }),
            Some(_) => Err(changed()),
            None => Err(LinkError::Refused),
        }
    }

    fn read(&mut self, shared: &Shared, stop: &Stop, deliver: impl Fn(Vec<u8>)) -> Result<(), CallError> {
        self.client.set_timeout(READ_TIMEOUT)?;
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut next_ack = Instant::now();
        while !stop.is_set() {
            if Instant::now() >= next_ack {
                next_ack = Instant::now() + ACK_INTERVAL;
                // A stock master would count a true offset for WAIT. A stock replica waits for it at shutdown, and
                // closes the link when it is promoted.
                let offset = if self.is_to_master { 0 } else { self.offset };
                self.client.send(&["REPLCONF", "ACK", &offset.to_string()])?;
            }
            if shared.is_queue_full() {
                std::thread::sleep(BATCH_DELAY * 5);
                continue;
            }
            let count = match self.client.read_bytes(&mut buffer) {
                Err(CallError::Timeout) => continue,
                result => result?,
            };
            self.offset += count as u64;
            deliver(buffer[..count].to_vec());
            if count < SHORT_READ_BYTES {
                std::thread::sleep(BATCH_DELAY);
            }
        }
        Ok(())
    }
}
