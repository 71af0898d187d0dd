//! A large collection as it was at one moment, in pieces: for a snapshot that must not hold up everybody while
//! it writes millions of elements.
//!
//! Promise: lending takes time with the number of pieces, some hundred elements each, and reads no element.
//! Has never heard of how they are written.

use super::hash::Field;
use super::list_node::LentNode;
use super::loan::{Loan, Retained};
use super::rows::Rows;
use super::tree::Scored;
use super::{SmallBytes, Value, stream_node};

/// Fewer are written in about the time of one slice of a snapshot: of elements in a table, and of nodes of some
/// kilobytes.
const ELEMENTS_MIN: usize = 1024;
const NODES_MIN: usize = 32;

pub enum Piece {
    List(LentNode),
    Set(Loan<Rows<SmallBytes>>),
    Hash(Loan<Rows<Field>>),
    ZSet(Loan<Rows<Scored>>),
    Stream(Loan<Vec<stream_node::Node>>),
}

impl Value {
    /// Its [`Value::parts`] as they are now: those of a list or a stream in their order, others in none. `None`
    /// for what is too small to be worth it. Nobody who reads or changes the value notices.
    pub fn lend(&mut self, retained: &Retained) -> Option<Vec<Piece>> {
        let parts_min =
            if matches!(self, Value::List(_) | Value::Stream(_)) { NODES_MIN } else { ELEMENTS_MIN };
        if self.parts() < parts_min {
            return None;
        }
        Some(match self {
            Value::Str(_) => return None,
            Value::List(list) => list.lend(retained).map(Piece::List).collect(),
            Value::Set(set) => set.table_mut()?.lend(retained).map(Piece::Set).collect(),
            Value::Hash(hash) => hash.table_mut()?.lend(retained).map(Piece::Hash).collect(),
            Value::ZSet(zset) => zset.table_mut()?.lend(retained).map(Piece::ZSet).collect(),
            Value::Stream(stream) => stream.lend(retained).map(Piece::Stream).collect(),
        })
    }
}
