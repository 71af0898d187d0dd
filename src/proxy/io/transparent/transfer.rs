//! The reads and writes of one turn. With io_uring, one system call serves many plaintext sockets.
//!
//! The read buffers belong to the thread, so an idle client has none.

use super::connection::{Connection, Endpoint};
use crate::base::stdx::time::Instant;
use crate::io::net::ring::SizedRing;
use crate::proxy::Socket as SocketId;
use slab::Slab;
use smallvec::SmallVec;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

const BATCH_MAX: usize = 64;
/// Fewer sockets are faster with plain system calls.
const BATCH_MIN: usize = 3;
/// A socket is read once per turn, so this also limits how long one client can delay the others.
const READ_BYTES: usize = 64 << 10;

type Batch<T> = SmallVec<T, BATCH_MAX>;

pub(super) struct Transfer {
    ring: SizedRing<BATCH_MAX>,
    buffers: Vec<Vec<u8>>,
    selected: Vec<Selected>,
}

/// A socket that is read or written in this turn.
struct Selected {
    client: usize,
    id: SocketId,
    is_plain: bool,
    server: Option<SocketAddr>,
}

impl Transfer {
    pub(super) fn new() -> Self {
        let buffers = (0..BATCH_MAX).map(|_| Vec::with_capacity(READ_BYTES)).collect();
        Transfer { ring: SizedRing::default(), buffers, selected: Vec::new() }
    }

    /// Must be called on the thread that does the I/O.
    pub(super) fn open_ring(&mut self) -> io::Result<()> {
        self.ring = SizedRing::open()?;
        Ok(())
    }

    pub(super) fn read(&mut self, connections: &mut Slab<Connection>, turn: &[usize], now: Instant) {
        self.select(connections, turn, Connection::can_read);
        self.selected.sort_by_key(|socket| socket.is_plain);
        for batch in batches(&self.selected) {
            // An earlier batch may have dropped a link, or used up the room for more input.
            let (batch, descriptors): (Batch<_>, Batch<_>) = batch
                .iter()
                .filter_map(|socket| {
                    let connection = &connections[socket.client];
                    let endpoint =
                        connection.endpoint(socket.id).filter(|endpoint| connection.can_read(endpoint))?;
                    Some((socket, endpoint.socket.as_fd()))
                })
                .unzip();
            let uses_ring = self.ring.is_open() && batch.len() >= BATCH_MIN && batch[0].is_plain;
            let results = uses_ring.then(|| self.ring.receive(&descriptors, &mut self.buffers));
            drop(descriptors);
            for (index, socket) in batch.iter().enumerate() {
                let (connection, buffer) = (&mut connections[socket.client], &mut self.buffers[index]);
                if let Some(endpoint) = connection.endpoint_mut(socket.id) {
                    let result = match results.as_ref().and_then(|results| results[index]) {
                        Some(received) => endpoint.socket.was_read(received, buffer.capacity()),
                        None => endpoint.socket.read(buffer),
                    };
                    connection.handle_read(now, socket.id, result.map(|_| &buffer[..]));
                }
                buffer.clear();
            }
        }
    }

    pub(super) fn write(&mut self, connections: &mut Slab<Connection>, turn: &[usize], now: Instant) {
        self.select(connections, turn, Connection::can_write);
        // A server that gets the requests of all its links together wakes once, and commits them as one batch.
        // Links precede clients in a batch, because a write to a client can change the output of its links.
        self.selected.sort_by_key(|socket| (socket.is_plain, socket.server.is_none(), socket.server));
        for batch in batches(&self.selected) {
            let (batch, writes): (Batch<_>, Batch<_>) = batch
                .iter()
                .filter_map(|socket| {
                    let connection = &connections[socket.client];
                    let (descriptor, bytes) =
                        (connection.endpoint(socket.id)?.socket.as_fd(), connection.output(socket.id));
                    Some(((socket, bytes.len()), (descriptor, bytes)))
                })
                .unzip();
            let uses_ring = self.ring.is_open() && batch.len() >= BATCH_MIN && batch[0].0.is_plain;
            let results = uses_ring.then(|| self.ring.send(&writes));
            drop(writes);
            for (index, &(socket, length)) in batch.iter().enumerate() {
                let connection = &mut connections[socket.client];
                let result = match (
                    results.as_ref().and_then(|results| results[index]),
                    connection.endpoint_mut(socket.id),
                ) {
                    (Some(sent), Some(endpoint)) => endpoint.socket.was_written(sent, length),
                    _ => connection.write(socket.id),
                };
                connection.handle_written(now, socket.id, result);
            }
        }
    }

    fn select(
        &mut self,
        connections: &Slab<Connection>,
        turn: &[usize],
        is_due: impl Fn(&Connection, &Endpoint) -> bool,
    ) {
        self.selected.clear();
        for &client in turn {
            let connection = &connections[client];
            for endpoint in connection.endpoints().iter().filter(|endpoint| is_due(connection, endpoint)) {
                let is_plain = endpoint.socket.is_plain();
                self.selected.push(Selected { client, id: endpoint.id, is_plain, server: endpoint.server });
            }
        }
    }
}

/// In each batch, either all sockets use TLS or none does.
fn batches(selected: &[Selected]) -> impl Iterator<Item = &[Selected]> {
    selected.chunk_by(|a, b| a.is_plain == b.is_plain).flat_map(|run| run.chunks(BATCH_MAX))
}
