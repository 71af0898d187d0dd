//! RDB encoding of streams: the nodes in the store's layout, then the metadata, then the consumer groups.
//! Each type number extends the previous layout: 19 adds counters to 15, 21 the consumers' active times, 26
//! idempotence and 27 released entries. The caller picks a type that holds what the stream needs.

use super::error::{BlobError, RdbError};
use super::kind;
use super::output::Output;
use super::primitive::put_length;
use super::source::Source;
use crate::data::store::stream::StreamMarks;
use crate::data::store::stream::group::{Group, Pending};
use crate::data::store::stream::idempotence::{Idempotence, IdempotenceCounters, IdempotenceSettings};
use crate::data::store::stream::node::Node;
use crate::data::store::{Stream, StreamId};
use std::collections::BTreeMap;
use std::io::Read;

/// Redis writes -1 for an unknown counter.
const UNKNOWN: u64 = u64::MAX;

fn put_id(out: &mut Vec<u8>, id: StreamId) {
    put_length(out, id.ms);
    put_length(out, id.seq);
}

pub(super) fn put(out: &mut Output, stream: &Stream, kind: u8) {
    put_length(out, stream.nodes().len() as u64);
    put_nodes(out, stream.nodes().iter());
    put_marks_and_groups(out, stream, kind);
}

pub(super) fn put_nodes<'a>(out: &mut Output, nodes: impl Iterator<Item = &'a Node>) {
    let mut written = Vec::new();
    for node in nodes {
        out.put_string(&node.id().to_bytes());
        written.clear();
        node.write(&mut written);
        out.put_string(&written);
    }
}

pub(super) fn put_marks_and_groups(out: &mut Output, stream: &Stream, kind: u8) {
    let marks = stream.marks();
    put_length(out, stream.len());
    put_id(out, marks.last_id);
    put_id(out, stream.first_id());
    put_id(out, marks.max_deleted_id);
    put_length(out, marks.entries_added);
    put_length(out, stream.consumer_groups().len() as u64);
    for (name, group) in stream.consumer_groups().iter() {
        out.put_string(name);
        put_group(out, group, kind);
    }
    if kind >= kind::STREAM_4 {
        put_idempotence(out, stream.idempotence());
    }
}

fn put_idempotence(out: &mut Output, idempotence: &Idempotence) {
    let settings = idempotence.settings().unwrap_or(IdempotenceSettings::DEFAULT);
    put_length(out, u64::from(settings.duration_s));
    put_length(out, u64::from(settings.max_size));
    put_length(out, idempotence.producer_count() as u64);
    for (name, producer) in idempotence.producers() {
        out.put_string(name);
        put_length(out, producer.len() as u64);
        for (iid, id) in producer.records() {
            out.put_string(iid);
            put_id(out, id);
        }
    }
    put_length(out, idempotence.counters().added);
    put_length(out, idempotence.counters().duplicates);
}

fn put_group(out: &mut Output, group: &Group, kind: u8) {
    put_id(out, group.last_id);
    put_length(out, group.entries_read.unwrap_or(UNKNOWN));
    put_length(out, group.pending_entries().len() as u64);
    for (id, pending) in group.pending_entries().iter() {
        out.extend_from_slice(&id.to_bytes());
        out.extend_from_slice(&pending.delivered_at_ms.to_le_bytes());
        put_length(out, pending.deliveries);
    }
    put_length(out, group.consumer_count() as u64);
    for consumer in group.consumer_states() {
        out.put_string(&consumer.name);
        out.extend_from_slice(&consumer.seen_at_ms.to_le_bytes());
        if kind >= kind::STREAM_3 {
            out.extend_from_slice(&consumer.active_at_ms.to_le_bytes());
        }
        put_length(out, consumer.pending.len() as u64);
        consumer.pending.keys().for_each(|id| out.extend_from_slice(&id.to_bytes()));
    }
    if kind >= kind::STREAM_5 {
        put_length(out, group.released_count() as u64);
        group.released().for_each(|(id, _)| out.extend_from_slice(&id.to_bytes()));
    }
}

fn id<R: Read>(source: &mut Source<R>) -> Result<StreamId, RdbError> {
    Ok(StreamId::new(source.length()?, source.length()?))
}

fn raw_id<R: Read>(source: &mut Source<R>) -> Result<StreamId, RdbError> {
    Ok(StreamId::from_bytes(source.array()?))
}

pub(super) fn read<R: Read>(source: &mut Source<R>, kind: u8) -> Result<Stream, RdbError> {
    let mut stream = Stream::default();
    for _ in 0..source.length()? {
        let Ok(key) = <[u8; 16]>::try_from(source.string()?) else {
            return Err(source.malformed("stream node key is not a valid ID"));
        };
        let bytes = source.string()?;
        let loaded = stream.load_node(StreamId::from_bytes(key), &bytes);
        loaded.map_err(|what| BlobError(what).at(source.offset()))?;
    }
    // Redis 7.0 and Valkey load a wrong length and write it back. The nodes were validated and counted above,
    // so the stored length is not needed.
    source.length()?;
    let newest = stream.newest().map_or(StreamId::ZERO, |entry| entry.id);
    let last_id = id(source)?;
    if last_id < newest {
        return Err(source.malformed("stream has entries after its last ID"));
    }
    let mut marks = StreamMarks { last_id, entries_added: stream.len(), ..StreamMarks::default() };
    if kind != kind::STREAM {
        // The first id follows from the entries.
        id(source)?;
        marks.max_deleted_id = id(source)?;
        marks.entries_added = source.length()?;
    }
    stream.set_marks(marks);
    for _ in 0..source.length()? {
        let name = source.string()?;
        let group = read_group(source, kind, &stream)?;
        if !stream.add_group(&name, group) {
            return Err(source.malformed("duplicate consumer group name"));
        }
    }
    if kind >= kind::STREAM_4 {
        read_idempotence(source, stream.idempotence_mut())?;
    }
    Ok(stream)
}

fn read_idempotence<R: Read>(source: &mut Source<R>, idempotence: &mut Idempotence) -> Result<(), RdbError> {
    let Some(settings) = IdempotenceSettings::new(source.length()?, source.length()?) else {
        return Err(source.malformed("stream idempotence duration or size limit is out of range"));
    };
    // Every stream of this type has settings. The default ones are also written for a stream that has none.
    if settings != IdempotenceSettings::DEFAULT {
        idempotence.configure(settings, IdempotenceSettings::DEFAULT);
    }
    for _ in 0..source.length()? {
        let producer = source.string()?;
        for _ in 0..source.length()? {
            let iid = source.string()?;
            if producer.is_empty() || iid.is_empty() {
                return Err(source.malformed("empty producer ID or idempotent ID in a stream"));
            }
            if idempotence.find(&producer, &iid).is_some() {
                return Err(source.malformed("duplicate idempotent ID in a stream"));
            }
            idempotence.record(&producer, &iid, id(source)?);
        }
    }
    idempotence.set_counters(IdempotenceCounters { added: source.length()?, duplicates: source.length()? });
    Ok(())
}

fn read_group<R: Read>(source: &mut Source<R>, kind: u8, stream: &Stream) -> Result<Group, RdbError> {
    let last_id = id(source)?;
    let entries_read = if kind == kind::STREAM {
        stream.added_up_to(last_id)
    } else {
        Some(source.length()?).filter(|&read| read != UNKNOWN)
    };
    let mut group = Group::new(last_id, entries_read);
    let mut delivered = BTreeMap::new();
    for _ in 0..source.length()? {
        let id = raw_id(source)?;
        let delivered_at_ms = u64::from_le_bytes(source.array()?);
        if delivered.insert(id, (delivered_at_ms, source.length()?)).is_some() {
            return Err(source.malformed("duplicate pending entry"));
        }
    }
    for _ in 0..source.length()? {
        let name = source.string()?;
        let seen_at_ms = u64::from_le_bytes(source.array()?);
        // As in Redis, the seen time stands in for an active time that was not stored.
        let active_at_ms =
            if kind >= kind::STREAM_3 { i64::from_le_bytes(source.array()?) } else { seen_at_ms as i64 };
        let (consumer, is_new) = group.meet(&name, seen_at_ms);
        if !is_new {
            return Err(source.malformed("duplicate consumer name"));
        }
        group.set_active_time(consumer, active_at_ms);
        for _ in 0..source.length()? {
            let id = raw_id(source)?;
            let Some((delivered_at_ms, deliveries)) = delivered.remove(&id) else {
                return Err(source.malformed(if group.pending_entries().contains_key(&id) {
                    "a pending entry has two consumers"
                } else {
                    "a consumer's pending entry is missing from its group"
                }));
            };
            group.assign(id, Pending { consumer, delivered_at_ms, deliveries });
        }
    }
    if kind >= kind::STREAM_5 {
        for _ in 0..source.length()? {
            let id = raw_id(source)?;
            let Some((_, deliveries)) = delivered.remove(&id) else {
                return Err(
                    source.malformed("a released entry is not pending, is repeated or has a consumer")
                );
            };
            group.assign(id, Pending::released(deliveries));
        }
    }
    if !delivered.is_empty() {
        return Err(source.malformed("a pending entry without a consumer"));
    }
    Ok(group)
}
