//! Queue between the snapshot scan and the consumer of its output. A value must be contiguous
//! in an RDB, so later output waits while a large one is written piece by piece.
//!
//! Output keeps its order. One step moves about 64 KiB of a large value, or a few parts.

use super::encode::put_piece;
use super::expiring_hash::FieldLayout;
use super::large_string::LargeString;
use super::output::Output;
use super::write::PART_BYTES;
use crate::data::store::pieces::Piece;
use std::collections::VecDeque;

/// Parts moved per step. Serialized bytes are cheap to move and must drain faster than writes add to them.
const STEP_PARTS_MAX: usize = 8;

pub(super) struct Queue {
    /// Output that is ready to be taken.
    pub(super) front: Output,
    waiting: VecDeque<Waiting>,
    /// Memory used by `waiting`, excluding data that pieces share with the keyspace.
    waiting_bytes: usize,
    /// Elements of the first waiting piece that have been written.
    written_elements: usize,
    /// Receives new output while `waiting` is not empty.
    back: Output,
}

enum Waiting {
    Pieces(VecDeque<Piece>, FieldLayout),
    String(LargeString),
    Bytes(Output),
}

impl Waiting {
    fn has_pieces(&self) -> bool {
        match self {
            Waiting::Pieces(pieces, _) => !pieces.is_empty(),
            Waiting::String(string) => !string.is_written(),
            Waiting::Bytes(_) => false,
        }
    }

    fn allocated_bytes(&self) -> usize {
        match self {
            Waiting::Pieces(pieces, _) => pieces.capacity() * size_of::<Piece>(),
            Waiting::String(_) => 0,
            Waiting::Bytes(bytes) => bytes.allocated_bytes(),
        }
    }
}

impl Queue {
    pub(super) fn new(front: Output) -> Self {
        Queue {
            back: front.continuation(),
            front,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            written_elements: 0,
        }
    }

    pub(super) fn is_behind(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.front.allocated_bytes() + self.waiting_bytes + self.back.allocated_bytes()
    }

    /// Returns the buffer for new output.
    pub(super) fn end(&mut self) -> &mut Output {
        if !self.is_behind() {
            return &mut self.front;
        }
        if self.back.len() >= PART_BYTES {
            self.close_back();
        }
        &mut self.back
    }

    pub(super) fn push_pieces(&mut self, pieces: Vec<Piece>, layout: FieldLayout) {
        self.close_back();
        self.push(Waiting::Pieces(pieces.into(), layout));
    }

    pub(super) fn push_string(&mut self, string: LargeString) {
        self.close_back();
        self.push(Waiting::String(string));
    }

    fn close_back(&mut self) {
        if !self.back.is_empty() {
            self.back.shrink_to_fit();
            let closed = std::mem::replace(&mut self.back, self.front.continuation());
            self.push(Waiting::Bytes(closed));
        }
    }

    fn push(&mut self, waiting: Waiting) {
        self.waiting_bytes += waiting.allocated_bytes();
        self.waiting.push_back(waiting);
    }

    /// Moves the next waiting output to the front.
    pub(super) fn step(&mut self) {
        if let Some(Waiting::Pieces(pieces, layout)) = self.waiting.front_mut()
            && let Some(piece) = pieces.front()
        {
            match put_piece(&mut self.front, piece, self.written_elements, *layout) {
                Some(count) => self.written_elements += count,
                None => {
                    pieces.pop_front();
                    self.written_elements = 0;
                }
            }
            return;
        }
        if let Some(Waiting::String(string)) = self.waiting.front_mut() {
            string.put_piece(&mut self.front);
        }
        for _ in 0..STEP_PARTS_MAX {
            let Some(first) = self.waiting.pop_front_if(|first| !first.has_pieces()) else { break };
            self.waiting_bytes -= first.allocated_bytes();
            if let Waiting::Bytes(bytes) = first {
                self.front.join(bytes);
            }
        }
        if self.waiting.is_empty() {
            self.close_back();
        }
    }
}
