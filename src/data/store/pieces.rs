//! A point-in-time view of a large collection, split into pieces so that a snapshot can write millions of
//! elements without blocking clients.
//!
//! Creating the view reads no elements. It takes time proportional to the number of pieces, which hold a few
//! hundred elements each.

use super::cow::{CowView, Retained};
use super::hash_entry::HashEntry;
use super::hash_expiry::{ExpiringField, FieldWithExpiry};
use super::list_node::NodeView;
use super::rows::Rows;
use super::score_table::LongScored;
use super::set_table::CompactMember;
use super::stream::node;
use super::table::Keyed;
use super::tree::Scored;
use super::{SmallBytes, Value, footprint};

/// Minimum table elements, or list and stream nodes, for splitting into pieces. Smaller values are written in
/// about one snapshot slice.
const ELEMENTS_MIN: usize = 1024;
const NODES_MIN: usize = 32;
/// A value with fewer but long elements is split from this size on.
const BYTES_MIN: usize = 32 * 1024;

pub(crate) enum Piece {
    List(NodeView),
    Set(CowView<Rows<SmallBytes>>),
    ZSet(CowView<Rows<Scored>>),
    Stream(CowView<Vec<node::Node>>),
    /// Fields with expiry times. The other fields of the same hash are in [`Piece::HashEntries`].
    ExpiringHash(CowView<Rows<ExpiringField>>),
    /// Members in compact entries. The other members of the same set are in [`Piece::Set`].
    ShortSet(CowView<Rows<CompactMember>>),
    HashEntries(CowView<Rows<HashEntry>>),
    /// Long members. The other members of the same sorted set are in [`Piece::ZSet`].
    LongZSet(CowView<Rows<LongScored>>),
}

impl Piece {
    /// The members in a piece of a set. Empty for other pieces.
    pub(crate) fn set_members(&self) -> Box<dyn Iterator<Item = &[u8]> + '_> {
        match self {
            Piece::Set(members) => Box::new(members.iter().map(Keyed::key)),
            Piece::ShortSet(members) => Box::new(members.iter().map(Keyed::key)),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// The members and scores in a piece of a sorted set. Empty for other pieces.
    pub(crate) fn scored_members(&self) -> Box<dyn Iterator<Item = (&[u8], f64)> + '_> {
        match self {
            Piece::ZSet(members) => Box::new(members.iter().map(|scored| (scored.key(), scored.score))),
            Piece::LongZSet(members) => Box::new(members.iter().map(LongScored::parts)),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// The name, value and expiry time of each field in a piece of a hash. Empty for other pieces.
    pub(crate) fn hash_fields(&self) -> Box<dyn Iterator<Item = FieldWithExpiry<'_>> + '_> {
        match self {
            Piece::HashEntries(fields) => Box::new(fields.iter().map(HashEntry::parts)),
            Piece::ExpiringHash(fields) => Box::new(fields.iter().map(ExpiringField::parts)),
            _ => Box::new(std::iter::empty()),
        }
    }
}

impl Value {
    /// Shares the current [`Value::parts`] copy-on-write. Pieces are ordered for lists and streams and
    /// unordered otherwise. Returns `None` if the value is too small to benefit. Later reads and writes of
    /// the value are unaffected.
    pub(crate) fn share(&mut self, retained: &Retained) -> Option<Vec<Piece>> {
        let parts_min =
            if matches!(self, Value::List(_) | Value::Stream(_)) { NODES_MIN } else { ELEMENTS_MIN };
        if self.parts() < parts_min && footprint::of_value(self, footprint::SAMPLES) < BYTES_MIN {
            return None;
        }
        self.share_any_size(retained)
    }

    /// Like [`Value::share`], but returns `None` only for strings and compact encodings.
    pub(crate) fn share_any_size(&mut self, retained: &Retained) -> Option<Vec<Piece>> {
        Some(match self {
            Value::Str(_) => return None,
            Value::List(list) => list.share(retained).map(Piece::List).collect(),
            Value::Set(set) => set.table_mut()?.share(retained),
            Value::Hash(hash) => hash.share(retained)?,
            Value::ZSet(zset) => zset.table_mut()?.share(retained),
            Value::Stream(stream) => stream.share(retained).map(Piece::Stream).collect(),
        })
    }
}
