//! Encodes values, either whole (for DUMP and most snapshot entries) or piece by piece.

use super::dialect::Dialect;
use super::expiring_hash::{self, FieldLayout};
use super::output::Output;
use super::primitive::put_length;
use super::{kind, payload, stream};
use crate::base::stdx::number::{exact_integer, format_f64};
use crate::data::store::listpack::Elements;
use crate::data::store::pieces::Piece;
use crate::data::store::{Hash, Value};

/// Returns the RDB type. As in Redis, small collections are written as one listpack, which is compressed as a
/// single string.
///
/// A value that the dialect cannot hold keeps a type that does hold it, so an old reader fails and loses nothing.
pub(super) fn kind_of(value: &Value, dialect: Dialect) -> u8 {
    match value {
        Value::Str(_) => kind::STRING,
        Value::List(_) => kind::LIST_QUICKLIST_2,
        Value::Set(_) => kind::SET,
        Value::Hash(hash) if !hash.has_expiring_fields() => kind_without_times(hash),
        Value::Hash(_) if dialect == Dialect::Valkey80 => kind::VALKEY_HASH_EXPIRING,
        Value::Hash(hash) if hash.is_small() => kind::HASH_EXPIRING_LISTPACK,
        Value::Hash(_) => kind::HASH_EXPIRING,
        Value::ZSet(zset) if zset.is_small() => kind::SORTED_SET_LISTPACK,
        Value::ZSet(_) => kind::SORTED_SET_2,
        Value::Stream(stream) => dialect.stream_kind(stream.format_needs()),
    }
}

fn kind_without_times(hash: &Hash) -> u8 {
    if hash.is_small() { kind::HASH_LISTPACK } else { kind::HASH }
}

/// The `LIST_QUICKLIST_2` container type for a node that holds a listpack.
const NODE_PACKED: u64 = 2;

fn put_pack(out: &mut Output, elements: &Elements) {
    let mut bytes = Vec::new();
    elements.write(&mut bytes);
    out.put_string(&bytes);
}

pub(super) fn put_value(out: &mut Output, value: &Value, kind: u8) {
    match value {
        Value::Str(string) => out.put_string(string.bytes(&mut itoa::Buffer::new())),
        Value::List(list) => {
            put_length(out, list.parts() as u64);
            let mut pack = Vec::new();
            for node in list.nodes() {
                put_length(out, NODE_PACKED);
                pack.clear();
                node.write(&mut pack);
                out.put_string(&pack);
            }
        }
        Value::Set(set) => {
            put_length(out, set.len() as u64);
            set.visit(|member| out.put_string(member));
        }
        Value::Hash(hash) if kind == kind::HASH_EXPIRING_LISTPACK => {
            let elements = expiring_hash::begin_listpack(out, hash);
            put_pack(out, &elements);
        }
        Value::Hash(hash) if kind == kind::HASH_LISTPACK => {
            if let Some(packed) = hash.packed() {
                let mut bytes = Vec::new();
                packed.write(&mut bytes);
                return out.put_string(&bytes);
            }

            let mut elements = Elements::default();
            for (field, value) in hash.iter() {
                elements.push(&field);
                elements.push(&value);
            }
            put_pack(out, &elements);
        }
        Value::Hash(hash) => {
            let layout = FieldLayout::begin(out, hash, kind);
            put_length(out, hash.len() as u64);
            for (field, value, at_ms) in hash.iter_with_expiry() {
                layout.put_field(out, &field, &value, at_ms);
            }
        }
        Value::ZSet(zset) if zset.is_small() => {
            if let Some(packed) = zset.packed_as_in_redis() {
                let mut bytes = Vec::new();
                packed.write(&mut bytes);
                return out.put_string(&bytes);
            }
            let mut elements = Elements::default();
            zset.visit_members(0..zset.len(), false, |member, score| {
                elements.push_element(member);
                match exact_integer(score) {
                    Some(integer) => elements.push_integer(integer),
                    None => elements.push(format_f64(score).as_bytes()),
                }
            });
            put_pack(out, &elements);
        }
        Value::ZSet(zset) => {
            put_length(out, zset.len() as u64);
            // Written in descending order as in Redis, whose loader then inserts without searching.
            zset.visit_back(0..zset.len(), &mut |scored| put_scored(out, (&scored.member, scored.score)));
        }
        Value::Stream(stream) => stream::put(out, stream, kind),
    }
}

fn put_scored(out: &mut Output, (member, score): (&[u8], f64)) {
    out.put_string(member);
    out.extend_from_slice(&score.to_le_bytes());
}

/// Writes about 64 KiB of a piece of a large value, after its first `skip` elements. Returns the number of elements
/// written if the piece may have more. The value's length must already have been written.
pub(super) fn put_piece(out: &mut Output, piece: &Piece, skip: usize, layout: FieldLayout) -> Option<usize> {
    fn put_some<T>(
        out: &mut Output,
        mut elements: impl Iterator<Item = T>,
        put: impl Fn(&mut Output, T),
    ) -> Option<usize> {
        let end = out.len() + 64 * 1024;
        let last = elements.position(|element| {
            put(out, element);
            out.len() >= end
        });
        last.map(|last| last + 1)
    }
    match piece {
        Piece::List(node) => {
            let mut pack = Vec::new();
            node.write(&mut pack);
            put_length(out, NODE_PACKED);
            out.put_string(&pack);
            None
        }
        Piece::Set(_) | Piece::ShortSet(_) => {
            put_some(out, piece.set_members().skip(skip), Output::put_string)
        }
        Piece::HashEntries(_) | Piece::ExpiringHash(_) => {
            put_some(out, piece.hash_fields().skip(skip), |out, (name, value, at_ms)| {
                layout.put_field(out, &name, &value, at_ms)
            })
        }
        Piece::ZSet(_) | Piece::LongZSet(_) => put_some(out, piece.scored_members().skip(skip), put_scored),
        Piece::Stream(nodes) => {
            put_some(out, nodes.iter().skip(skip), |out, node| stream::put_nodes(out, std::iter::once(node)))
        }
    }
}

/// Encodes one value as a DUMP payload: type, value, version and checksum. The version is the oldest that holds
/// the value.
pub fn dump(value: &Value) -> Vec<u8> {
    let dialect = Dialect::oldest_for(value.format_needs());
    dump_as(value, kind_of(value, dialect), dialect)
}

/// Like [`dump`], but leaves out the expiry times of hash fields, for which Redis and Valkey have no common
/// encoding.
pub(crate) fn dump_without_field_expiry(value: &Value) -> Vec<u8> {
    match value {
        Value::Hash(hash) => dump_as(value, kind_without_times(hash), Dialect::Redis10),
        _ => dump(value),
    }
}

fn dump_as(value: &Value, kind: u8, dialect: Dialect) -> Vec<u8> {
    let mut out = Output::new(Vec::with_capacity(1024), true);
    out.push(kind);
    put_value(&mut out, value, kind);
    payload::add_footer(out.into_bytes(), dialect.version())
}
