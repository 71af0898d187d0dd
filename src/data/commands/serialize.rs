//! DUMP and RESTORE: one value in Redis' serialization format.

use super::args::{int, is, owned};
use super::effects::{Effects, Propagate};
use super::notify::{Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::rdb::{self, RdbError, VersionCheck};
use crate::data::store::access::KeyUsage;
use crate::data::store::{Hash, Value};
use std::collections::BTreeMap;

/// Keeps each propagated HPEXPIREAT small.
const FIELDS_PER_COMMAND_MAX: usize = 1024;

fn dump(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    match ctx.read(argv[1]) {
        Some(value) => reply.bulk(&rdb::dump(value)),
        None => reply.null(),
    }
    Ok(())
}

#[derive(Default)]
struct Options {
    replace: bool,
    is_absolute: bool,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl Options {
    fn parse(args: &[&[u8]]) -> Result<Options, CommandError> {
        let (mut options, mut at) = (Options::default(), 0);
        while at < args.len() {
            let (arg, value) = (args[at], args.get(at + 1));
            if is(arg, "replace") {
                options.replace = true;
            } else if is(arg, "absttl") {
                options.is_absolute = true;
            } else if let Some(value) = value.filter(|_| is(arg, "idletime") && options.frequency.is_none()) {
                let idle_s = u64::try_from(int(value)?);
                options.idle_s = Some(idle_s.map_err(|_| "ERR Invalid IDLETIME value, must be >= 0")?);
                at += 1;
            } else if let Some(value) = value.filter(|_| is(arg, "freq") && options.idle_s.is_none()) {
                let frequency = u8::try_from(int(value)?);
                options.frequency =
                    Some(frequency.map_err(|_| "ERR Invalid FREQ value, must be >= 0 and <= 255")?);
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        Ok(options)
    }
}

/// Clients get the texts of Redis. A replica or the AOF loader gets the cause, which goes to the operator.
fn payload_error(error: &RdbError, payload: &[u8], obeys: bool) -> CommandError {
    const BAD_FOOTER: &str = "ERR DUMP payload version or checksum are wrong";
    match error {
        _ if error.is_newer_version() && obeys => {
            CommandError::Text(rdb::PayloadRefusal::NewerVersion.to_string())
        }
        _ if error.is_newer_version() || payload.len() < rdb::DUMP_FOOT_BYTES => BAD_FOOTER.into(),
        RdbError::Checksum { .. } => BAD_FOOTER.into(),
        // Redis 7.0 has no reply to match for a payload of a later version.
        _ if error.is_unsupported_type() && (obeys || !rdb::has_portable_version(payload)) => {
            CommandError::Text(rdb::PayloadRefusal::UnsupportedType(error.to_string()).to_string())
        }
        _ => "ERR Bad data format".into(),
    }
}

fn restore(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let options = Options::parse(&argv[4..])?;
    let (key, now_ms) = (argv[1], ctx.now_ms());
    if !options.replace && ctx.exists(key) {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl_ms = u64::try_from(int(argv[2])?)
        .map_err(|_| CommandError::from("ERR Invalid TTL value, must be >= 0"))?;
    // A master that accepted a newer payload may be followed as long as its content is understood.
    let value = rdb::restore_with(argv[3], key, ctx.keyspace.seed(), VersionCheck::relaxed_if(ctx.obeys))
        .map_err(|error| payload_error(&error, argv[3], ctx.obeys))?;
    let at_ms = match (ttl_ms, options.is_absolute) {
        (0, _) => None,
        (at_ms, true) => Some(at_ms),
        // Redis does not check this sum for overflow and loses the key.
        (ttl_ms, false) => match ttl_ms.checked_add(now_ms).filter(|&at_ms| at_ms <= i64::MAX as u64) {
            Some(at_ms) => Some(at_ms),
            None => return Err("ERR invalid expire time in 'restore' command".into()),
        },
    };
    reply.ok();
    // Do not create a key that has already expired. A replica waits for its master's DEL instead.
    if at_ms.is_some_and(|at_ms| at_ms <= now_ms) && !ctx.keep_expired {
        ctx.effects.dirty += u64::from(ctx.delete(key));
        ctx.effects.rewrite(owned(&[b"DEL", key]));
        return Ok(());
    }
    if ctx.exists(key) {
        // Redis deletes the old key first, which results in a `new` event.
        ctx.note_new(ctx.db, key);
    }
    propagate_restore(ctx.effects, argv, &value, at_ms);
    ctx.store(key, value, at_ms);
    let idle_s = options.idle_s.map(|idle_s| KeyUsage::IdleS(u32::try_from(idle_s).unwrap_or(u32::MAX)));
    for used in idle_s.into_iter().chain(options.frequency.map(KeyUsage::Count)) {
        let place = ctx.keyspace.locate(ctx.db, key);
        ctx.keyspace.set_used(place, (now_ms / 1000) as u32, used);
    }
    ctx.effects.dirty += 1;
    Ok(())
}

/// Replicas get an absolute time, and a payload in the oldest version that holds the value. The expiry times of
/// hash fields follow as commands, because no payload with them suits both Redis and Valkey.
fn propagate_restore(effects: &mut Effects, argv: &[&[u8]], value: &Value, at_ms: Option<u64>) {
    let is_portable = rdb::has_portable_version(argv[3]) && value.format_needs().is_none();
    if effects.has_no_consumer || (is_portable && at_ms.is_none()) {
        return;
    }
    let mut restore = match at_ms {
        Some(at_ms) => {
            owned(&[b"RESTORE", argv[1], at_ms.to_string().as_bytes(), b"", b"REPLACE", b"ABSTTL"])
        }
        None => owned(&[&argv[..3], &[&b""[..]], &argv[4..]].concat()),
    };
    restore[3] = if is_portable { argv[3].to_vec() } else { rdb::dump_without_field_expiry(value) };
    let mut commands = vec![restore];
    if let Value::Hash(hash) = value
        && hash.has_expiring_fields()
    {
        push_field_expiry(&mut commands, argv[1], hash);
    }
    effects.propagate = Propagate::Rewritten(commands);
}

fn push_field_expiry(commands: &mut Vec<Vec<Vec<u8>>>, key: &[u8], hash: &Hash) {
    let mut by_time: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
    for (name, _, at_ms) in hash.iter_with_expiry() {
        if let Some(at_ms) = at_ms {
            by_time.entry(at_ms).or_default().push(name.to_vec());
        }
    }
    for (at_ms, mut names) in by_time {
        // A small hash puts a field before those with the same time, so the reverse order restores its order.
        names.reverse();
        for names in names.chunks_mut(FIELDS_PER_COMMAND_MAX) {
            let (mut time, mut count) = (itoa::Buffer::new(), itoa::Buffer::new());
            let (time, count) = (time.format(at_ms), count.format(names.len()));
            let mut command = owned(&[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", count.as_bytes()]);
            command.extend(names.iter_mut().map(std::mem::take));
            commands.push(command);
        }
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("dump", Exactly(2), READONLY, "Serializes the value of a key.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Generic, "2.6.0", "O(1)").args("key:key").tips("nondeterministic_output")
        .data(dump),
    Command::new("restore", AtLeast(4), WRITE | DENYOOM, "Creates a key from a serialized value.")
        .acl(acl::KEYSPACE | acl::DANGEROUS).keys(&[KeySpec::at(1, OW | UPDATE)])
        .docs(DocGroup::Generic, "2.6.0", "O(1)")
        .args("key:key ttl:int serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] \
               [IDLETIME=seconds:int@5.0.0] [FREQ=frequency:int@5.0.0]")
        .history(&[("3.0.0", "`REPLACE`."), ("5.0.0", "`ABSTTL`."), ("5.0.0", "`IDLETIME`, `FREQ`.")])
        .data(restore).notify(Notify::Stored(1, class::GENERIC, "restore")),
    Command::new("restore-asking", AtLeast(4), WRITE | DENYOOM | ASKING, "RESTORE as sent by MIGRATE.")
        .acl(acl::KEYSPACE | acl::DANGEROUS).keys(&[KeySpec::at(1, OW | UPDATE)])
        .docs(DocGroup::Server, "3.0.0", "O(1)")
        .args("key:key ttl:int serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0] \
               [IDLETIME=seconds:int@5.0.0] [FREQ=frequency:int@5.0.0]")
        .history(&[("3.0.0", "`REPLACE`."), ("5.0.0", "`ABSTTL`."), ("5.0.0", "`IDLETIME`, `FREQ`.")])
        .internal()
        .data(restore),
];
