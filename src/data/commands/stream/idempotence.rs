//! Idempotent producers: the IDMP and IDMPAUTO options of XADD, XCFGSET and XIDMPRECORD.
//!
//! Each server expires records by its own clock. A new entry is therefore propagated as a plain XADD and an
//! XIDMPRECORD, so that a replica that still has an old record cannot take the entry for a duplicate.

use super::ids::strict;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::args::{int, is, owned};
use crate::data::commands::notify::Notify;
use crate::data::commands::{CommandContext, CommandError, CommandResult, DataRow, Propagate};
use crate::data::store::stream::idempotence::IdempotenceSettings;
use crate::data::store::{Place, StreamId};
use std::borrow::Cow;
use twox_hash::XxHash3_128;

/// Expired records that are removed for each new one. More than one, so that they cannot accumulate.
const EXPIRED_PER_RECORD: usize = 2;

/// The IDMP or IDMPAUTO option of XADD.
#[derive(Clone, Copy, Debug)]
pub(in crate::data::commands) struct IdempotenceOption<'a> {
    producer: &'a [u8],
    /// `None` for IDMPAUTO.
    iid: Option<&'a [u8]>,
}

impl<'a> IdempotenceOption<'a> {
    /// Parses the option at the start of `args` into `slot`. Returns its number of arguments, or `None` if
    /// `args` starts with something else.
    pub(in crate::data::commands) fn parse(
        args: &[&'a [u8]],
        slot: &mut Option<Self>,
    ) -> Result<Option<usize>, CommandError> {
        let (name, option) = match *args {
            [name, producer, iid, ..] if is(name, "idmp") => ("IDMP", Self { producer, iid: Some(iid) }),
            [name, producer, ..] if is(name, "idmpauto") => ("IDMPAUTO", Self { producer, iid: None }),
            _ => return Ok(None),
        };
        if slot.replace(option).is_some() {
            return Err("ERR syntax error, IDMP/IDMPAUTO specified multiple times".into());
        }
        let empty = match option.iid {
            _ if option.producer.is_empty() => "producer",
            Some([]) => "idempotent",
            iid => return Ok(Some(2 + usize::from(iid.is_some()))),
        };
        Err(CommandError::Text(format!("ERR syntax error, {name} requires a non-empty {empty} ID")))
    }

    pub(in crate::data::commands) fn message(self, fields: &[&[u8]]) -> Message<'a> {
        let iid = self.iid.map_or_else(|| Cow::Owned(content_id(fields)), Cow::Borrowed);
        Message { producer: self.producer, iid }
    }
}

/// The ID that IDMPAUTO derives from the fields, whatever their order. It must equal the one that Redis derives,
/// because records are exchanged through snapshots and replication.
fn content_id(fields: &[&[u8]]) -> Vec<u8> {
    let (mut sums, mut xors, mut pair_bytes) = ([0u64; 2], [0u64; 2], Vec::new());
    for pair in fields.as_chunks::<2>().0 {
        pair_bytes.clear();
        for part in [pair[0], &(pair[0].len() as u64).to_le_bytes(), pair[1]] {
            pair_bytes.extend_from_slice(part);
        }
        let hash = XxHash3_128::oneshot(&pair_bytes);
        for (index, half) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            sums[index] = sums[index].wrapping_add(half);
            xors[index] ^= half;
        }
    }
    [sums[0] ^ xors[1].rotate_left(1), sums[1] ^ xors[0].rotate_left(1)].map(u64::to_le_bytes).concat()
}

/// Identifies a message of an idempotent producer.
pub(in crate::data::commands) struct Message<'a> {
    producer: &'a [u8],
    iid: Cow<'a, [u8]>,
}

impl Message<'_> {
    /// The ID of the entry that this message created before, if any. `requested` is the ID given to XADD.
    ///
    /// A master has already decided: it sends a new message with its new ID, and a duplicate with `*` (Redis)
    /// or with the original ID.
    pub(in crate::data::commands) fn original(
        &self,
        ctx: &CommandContext<'_>,
        place: Place,
        requested: Option<StreamId>,
    ) -> Result<Option<StreamId>, CommandError> {
        let Some(stream) = ctx.stream_at(place)? else { return Ok(None) };
        let recorded = stream.idempotence().find(self.producer, &self.iid);
        Ok(match requested {
            _ if !ctx.obeys => recorded,
            Some(id) => (id <= stream.last_id()).then_some(id),
            None => recorded.or(Some(stream.last_id())),
        })
    }

    /// Counts a duplicate. It is propagated so that a WAIT after the retry covers the original write.
    pub(in crate::data::commands) fn count_duplicate(
        &self,
        ctx: &mut CommandContext<'_>,
        place: Place,
        key: &[u8],
        original: StreamId,
    ) -> CommandResult {
        let idempotence = ctx.change_stream(place)?.ok_or(CommandError::NoSuchKey)?.idempotence_mut();
        let mut counters = idempotence.counters();
        counters.duplicates = counters.duplicates.saturating_add(1);
        idempotence.set_counters(counters);
        // With the original ID, no replica can add an entry, even if its record has expired.
        let id = original.to_string();
        ctx.effects.dirty += 1;
        ctx.effects.rewrite(owned(&[
            b"XADD",
            key,
            b"IDMP",
            self.producer,
            &self.iid,
            id.as_bytes(),
            b"",
            b"",
        ]));
        Ok(())
    }

    /// Whether this propagated command is the one of [`Self::count_duplicate`].
    pub(in crate::data::commands) fn is_duplicate_command(command: &[Vec<u8>]) -> bool {
        command.get(2).is_some_and(|arg| arg == b"IDMP")
    }

    /// Records the message and appends the commands that do the same on a replica.
    pub(in crate::data::commands) fn record(
        &self,
        ctx: &mut CommandContext<'_>,
        place: Place,
        key: &[u8],
        id: StreamId,
        commands: &mut Vec<Vec<Vec<u8>>>,
    ) -> CommandResult {
        let server = ctx.keyspace.limits().stream_idempotence;
        let idempotence = ctx.change_stream(place)?.ok_or(CommandError::NoSuchKey)?.idempotence_mut();
        if !idempotence.is_used() {
            // A replica or a restarted server may be configured differently.
            let settings = idempotence.inherit(server);
            idempotence.configure(settings, server);
            commands.push(settings_args(key, settings));
        }
        idempotence.record(self.producer, &self.iid, id);
        commands.push(record_args(key, self.producer, &self.iid, id));
        ctx.keyspace.note_format_needs(place);
        Ok(())
    }
}

/// Removes a few expired records, so that a busy stream does not depend on the background scan.
pub(in crate::data::commands) fn expire_some_records(
    ctx: &mut CommandContext<'_>,
    place: Place,
) -> CommandResult {
    let now_ms = ctx.now_ms();
    if let Some(stream) = ctx.change_stream(place)? {
        stream.idempotence_mut().expire(now_ms, EXPIRED_PER_RECORD);
    }
    Ok(())
}

pub(in crate::data::commands) fn settings_args(key: &[u8], settings: IdempotenceSettings) -> Vec<Vec<u8>> {
    let (duration, size) = (settings.duration_s.to_string(), settings.max_size.to_string());
    owned(&[b"XCFGSET", key, b"IDMP-DURATION", duration.as_bytes(), b"IDMP-MAXSIZE", size.as_bytes()])
}

pub(in crate::data::commands) fn record_args(
    key: &[u8],
    producer: &[u8],
    iid: &[u8],
    id: StreamId,
) -> Vec<Vec<u8>> {
    owned(&[b"XIDMPRECORD", key, producer, iid, id.to_string().as_bytes()])
}

/// Parses the value of an XCFGSET option into `slot`.
fn parse_setting(slot: &mut Option<u64>, name: &str, value: &[u8], max: u64, unit: &str) -> CommandResult {
    if slot.is_some() {
        return Err(CommandError::Text(format!("ERR {name} specified multiple times")));
    }
    let value = u64::try_from(int(value)?).ok().filter(|value| (1..=max).contains(value));
    let error = || CommandError::Text(format!("ERR {name} must be between 1 and {max} {unit}"));
    *slot = Some(value.ok_or_else(error)?);
    Ok(())
}

fn xcfgset(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let server = ctx.keyspace.limits().stream_idempotence;
    let place = ctx.place(argv[1]);
    let old =
        ctx.stream_at(place)?.ok_or(CommandError::NoSuchKey)?.idempotence().settings().unwrap_or(server);
    let (mut duration_s, mut max_size) = (None, None);
    for pair in argv[2..].chunks(2) {
        match *pair {
            [name, value] if is(name, "idmp-duration") => {
                let max = IdempotenceSettings::DURATION_S_MAX.into();
                parse_setting(&mut duration_s, "IDMP-DURATION", value, max, "seconds")?;
            }
            [name, value] if is(name, "idmp-maxsize") => {
                let max = IdempotenceSettings::SIZE_MAX.into();
                parse_setting(&mut max_size, "IDMP-MAXSIZE", value, max, "entries")?;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    if argv.len() == 2 {
        return Err("ERR At least one parameter must be specified".into());
    }
    let settings = IdempotenceSettings::new(
        duration_s.unwrap_or(old.duration_s.into()),
        max_size.unwrap_or(old.max_size.into()),
    );
    let settings = settings.ok_or(CommandError::Syntax)?;
    ctx.change_stream(place)?.ok_or(CommandError::NoSuchKey)?.idempotence_mut().configure(settings, server);
    ctx.keyspace.note_format_needs(place);
    ctx.effects.dirty += 1;
    ctx.effects.rewrite_with(|| settings_args(argv[1], settings));
    reply.ok();
    Ok(())
}

fn xidmprecord(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, producer, iid, id) = (argv[1], argv[2], argv[3], strict(argv[4])?);
    if producer.is_empty() {
        return Err("ERR producer ID must be non-empty".into());
    }
    if iid.is_empty() {
        return Err("ERR idempotent ID must be non-empty".into());
    }
    let place = ctx.place(key);
    let stream = ctx.stream_at(place)?.ok_or(CommandError::NoSuchKey)?;
    // A master or the AOF may record a message whose entry was trimmed, or one whose earlier record has not
    // expired here yet.
    if !ctx.obeys && !stream.contains(id) {
        return Err("ERR No such message in stream".into());
    }
    match stream.idempotence().find(producer, iid) {
        Some(recorded) if recorded == id => {}
        Some(_) if !ctx.obeys => {
            return Err("ERR IID already exists for this producer with a different stream ID".into());
        }
        _ => {
            let mut commands = Vec::new();
            Message { producer, iid: iid.into() }.record(ctx, place, key, id, &mut commands)?;
            ctx.effects.dirty += 1;
            ctx.effects.propagate = Propagate::Rewritten(commands);
        }
    }
    reply.ok();
    Ok(())
}

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("xcfgset", AtLeast(2), WRITE | FAST, "Sets how long and how many idempotent IDs a stream keeps.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "8.6.0", "O(1)")
        .args("key:key [IDMP-DURATION=idmp-duration:int] [IDMP-MAXSIZE=idmp-maxsize:int]")
        .data(xcfgset).notify(Notify::NotesOnly),
    Command::new("xidmprecord", Exactly(5), WRITE | DENYOOM | FAST,
        "Records the idempotent ID of an existing entry.")
        .acl(acl::STREAM).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Stream, "8.6.2", "O(1)").args("key:key pid iid stream-id")
        .data(xidmprecord).notify(Notify::NotesOnly),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_id_equals_that_of_redis() {
        let of = |text: &str| {
            let fields: Vec<&[u8]> = text.split(' ').map(str::as_bytes).collect();
            u128::from_be_bytes(content_id(&fields).try_into().unwrap())
        };
        assert_eq!(of("a b"), 0xd6d908589f096a8947096f2ddd9dc09c);
        assert_eq!(of("ab "), 0x49a5ba74a79bae8490affdb3a351965f);
        assert_eq!(of("a b a b"), 0x242e89abe84b3bb5c44ecc0d6bacf753);
        assert_eq!(of("a b c d"), 0x65320e3f13a71f52e0616326fab89970);
        assert_eq!(of("c d a b"), of("a b c d"));
    }
}
