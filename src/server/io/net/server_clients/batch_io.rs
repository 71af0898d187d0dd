//! Batches single requests from many clients like a pipeline: one system call reads them, their cache misses
//! overlap, and one system call writes the replies.
//!
//! This only does early, and only in the common case, what [`Connection::run`] and [`Connection::flush`]
//! would do next. Both are still called, and they handle errors and partial writes.

use super::{Connection, Ended, READ_BYTES, ThreadBuffers};
use crate::base::session::GateDecision;
use crate::server::io::net::service::{Service, TOGETHER_MAX};
use slab::Slab;
use smallvec::SmallVec;
use std::os::fd::AsFd;

/// Smaller batches are served one connection at a time.
const BATCH_MIN: usize = 3;
/// A longer reply gets its own system call. In a batch it would delay the other replies after their gate
/// check.
const REPLY_BYTES_MAX: usize = 16 * 1024;

type Few<T> = SmallVec<T, TOGETHER_MAX>;

/// Reads from the connections in `numbers`, at most [`TOGETHER_MAX`]. Returns those that must be closed.
pub(in crate::server::io::net) fn read(
    connections: &mut Slab<Connection>,
    numbers: &[usize],
    service: &impl Service,
    thread_buffers: &mut ThreadBuffers,
) -> Few<usize> {
    let mut ended = Few::new();
    let Some(numbers) = select_batch(connections, numbers, Connection::can_batch_read) else {
        return ended;
    };
    let mut buffers: Few<_> =
        numbers.iter().map(|_| thread_buffers.inputs.pop().unwrap_or_default()).collect();
    buffers.iter_mut().for_each(|buffer| buffer.reserve_exact(READ_BYTES));
    let sockets = numbers.iter().map(|&number| connections[number].socket.as_fd());
    let transferred = thread_buffers.ring.receive(&sockets.collect::<Few<_>>(), &mut buffers);
    for ((&number, buffer), transferred) in numbers.iter().zip(buffers).zip(transferred) {
        let connection = &mut connections[number];
        connection.input = buffer;
        let read = match transferred {
            Some(received) => connection.socket.was_read(received, connection.input.capacity()),
            None => connection.socket.read(&mut connection.input),
        };
        match connection.handle_read_result(read) {
            Ok(has_input) => connection.has_runnable_input = has_input,
            Err(Ended) => ended.push(number),
        }
    }
    let inputs: Few<_> = numbers.iter().map(|&number| &connections[number].input[..]).collect();
    service.look_ahead(connections[numbers[0]].id, &inputs);
    ended
}

/// Writes the replies of the connections in `numbers` that still exist, at most [`TOGETHER_MAX`].
pub(in crate::server::io::net) fn write(
    connections: &mut Slab<Connection>,
    numbers: &[usize],
    service: &impl Service,
    thread_buffers: &mut ThreadBuffers,
) {
    if !thread_buffers.ring.is_open() {
        return;
    }
    let Some(mut numbers) = select_batch(connections, numbers, Connection::can_batch_write) else { return };
    let gate_decision =
        |number: usize| connections[number].gated.map_or(GateDecision::Open, |hold| service.passage(hold));
    // Writing the log can take any amount of time, so every gate is checked again afterwards.
    if numbers.iter().any(|&number| gate_decision(number) == GateDecision::Unwritten) {
        service.write_log();
    }
    numbers.retain(|number| gate_decision(*number) == GateDecision::Open);
    let writes =
        numbers.iter().map(|&number| (connections[number].socket.as_fd(), &connections[number].out.open[..]));
    let transferred = thread_buffers.ring.send(&writes.collect::<Few<_>>());
    for (number, transferred) in numbers.into_iter().zip(transferred) {
        if let Some(Ok(count)) = transferred {
            connections[number].out.advance(count);
        }
    }
}

/// The connections that satisfy `fits`, or `None` if they are too few for a batch.
fn select_batch(
    connections: &Slab<Connection>,
    numbers: &[usize],
    fits: impl Fn(&Connection) -> bool,
) -> Option<Few<usize>> {
    if numbers.len() < BATCH_MIN {
        return None;
    }
    let fit: Few<_> =
        numbers.iter().copied().filter(|&number| connections.get(number).is_some_and(&fits)).collect();
    (fit.len() >= BATCH_MIN).then_some(fit)
}

impl Connection {
    fn can_batch_read(&self) -> bool {
        let is_at_rest =
            self.input.is_empty() && self.out.is_empty() && !self.blocked && !self.has_runnable_input;
        is_at_rest
            && self.read_ahead.is_empty()
            && self.authenticated
            && self.socket.is_plain()
            && self.wants_read()
            && !self.outbox.has_pending()
    }

    fn can_batch_write(&self) -> bool {
        let is_new = self.out.sent() == 0 && !self.is_write_blocked;
        is_new
            && self.socket.is_plain()
            && (1..=REPLY_BYTES_MAX).contains(&self.out.end())
            && self.out.end() == self.out.open.len()
    }
}
