//! HyperLogLog commands. The encoding is in `data::store::hyperloglog`. Other commands see the value as a string.

use super::args::{is, owned};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::hyperloglog::{self as hll, Corrupt, Registers, Run};
use crate::data::store::{Place, Str, Value};

const INVALID_HLL: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";

impl From<Corrupt> for CommandError {
    fn from(_: Corrupt) -> Self {
        "INVALIDOBJ Corrupted HLL object detected".into()
    }
}

fn check(string: &Str) -> Result<&Str, CommandError> {
    if hll::has_valid_header(string.bytes(&mut itoa::Buffer::new())) {
        Ok(string)
    } else {
        Err(INVALID_HLL.into())
    }
}

/// Returns a copy of the HyperLogLog at `place`, if any.
fn copy_at(ctx: &CommandContext<'_>, place: Place) -> Result<Option<Vec<u8>>, CommandError> {
    ctx.str_at(place)?.map(|string| Ok(check(string)?.to_vec())).transpose()
}

/// Replaces the value and keeps the key's expiry.
fn put(ctx: &mut CommandContext<'_>, place: Place, key: &[u8], bytes: Vec<u8>) {
    let value = Value::Str(Str::grown(bytes));
    match ctx.keyspace.value_mut(place) {
        Some(old) => *old = value,
        None => {
            ctx.keyspace.insert_at(place, key, value, None);
            ctx.note_new(ctx.db, key);
        }
    }
}

/// Adds all elements and returns whether a register changed.
fn add_all(bytes: &mut Vec<u8>, elements: &[&[u8]], sparse_max: usize) -> Result<bool, CommandError> {
    let mut changed = false;
    for element in elements {
        changed |= hll::add(bytes, element, sparse_max)?;
    }
    if changed {
        hll::invalidate_cache(bytes);
    }
    Ok(changed)
}

fn pfadd(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let sparse_max = ctx.keyspace.limits().hll_sparse_bytes as usize;
    let place = ctx.place(argv[1]);
    let is_new = !place.is_found();
    let is_dense = match ctx.str_at(place)? {
        None => false,
        Some(string) => hll::is_dense(check(string)?.bytes(&mut itoa::Buffer::new())),
    };
    let changed = if is_dense {
        // The dense encoding cannot be corrupt, so an update cannot fail halfway and is safe in place.
        match ctx.change_str(place)? {
            Some(string) => add_all(string.make_raw(), &argv[2..], sparse_max)?,
            None => false,
        }
    } else {
        let mut bytes = copy_at(ctx, place)?.unwrap_or_else(hll::empty);
        let changed = add_all(&mut bytes, &argv[2..], sparse_max)?;
        if is_new {
            // As in Redis, a new HyperLogLog has no cached cardinality.
            hll::invalidate_cache(&mut bytes);
        }
        if changed || is_new {
            put(ctx, place, argv[1], bytes);
        }
        changed || is_new
    };
    ctx.effects.dirty += u64::from(changed);
    reply.integer(i64::from(changed));
    Ok(())
}

fn pfcount(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let [_, key] = argv else { return pfcount_union(ctx, argv, reply) };
    let Some(string) = ctx.read_str(key)? else {
        reply.integer(0);
        return Ok(());
    };
    let mut scratch = itoa::Buffer::new();
    let bytes = check(string)?.bytes(&mut scratch);
    if let Some(count) = hll::cached(bytes) {
        reply.integer(count as i64);
        return Ok(());
    }
    let count = hll::count(bytes)?;
    reply.integer(count as i64);
    // Cache the cardinality in the value. A replica does so only on its master's command.
    if !ctx.keep_expired || ctx.obeys {
        let (at, patch) = hll::cache_bytes(count);
        let place = ctx.keyspace.locate(ctx.db, key);
        if let Some(string) = ctx.change_str(place)? {
            string.bytes_mut()[at..at + patch.len()].copy_from_slice(&patch);
        }
        ctx.effects.dirty += 1;
        ctx.effects.rewrite(owned(&[b"SETRANGE", key, at.to_string().as_bytes(), &patch]));
    }
    Ok(())
}

fn pfcount_union(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let mut registers = Registers::default();
    for key in &argv[1..] {
        if let Some(string) = ctx.read_str(key)? {
            registers.merge(check(string)?.bytes(&mut itoa::Buffer::new()))?;
        }
    }
    reply.integer(registers.count() as i64);
    Ok(())
}

fn pfmerge(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let sparse_max = ctx.keyspace.limits().hll_sparse_bytes as usize;
    let (mut registers, mut any_dense) = (Registers::default(), false);
    for key in &argv[1..] {
        let place = ctx.place(key);
        ctx.count_read(key, place.is_found());
        if let Some(string) = ctx.str_at(place)? {
            let mut scratch = itoa::Buffer::new();
            let bytes = check(string)?.bytes(&mut scratch);
            any_dense |= hll::is_dense(bytes);
            registers.merge(bytes)?;
        }
    }
    let place = ctx.place(argv[1]);
    let mut bytes = copy_at(ctx, place)?.unwrap_or_else(hll::empty);
    if any_dense {
        hll::make_dense(&mut bytes)?;
    }
    registers.store(&mut bytes, sparse_max)?;
    hll::invalidate_cache(&mut bytes);
    put(ctx, place, argv[1], bytes);
    ctx.effects.dirty += 1;
    reply.ok();
    Ok(())
}

fn pfdebug(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[2]);
    let Some(mut bytes) = copy_at(ctx, place)? else {
        return Err("ERR The specified key does not exist".into());
    };
    let known = ["getreg", "decode", "encoding", "todense"].iter().any(|name| is(argv[1], name));
    if !known {
        let name = String::from_utf8_lossy(argv[1]);
        return Err(CommandError::Text(format!("ERR Unknown PFDEBUG subcommand '{name}'")));
    }
    if is(argv[1], "encoding") {
        reply.simple(if hll::is_dense(&bytes) { "dense" } else { "sparse" });
    } else if is(argv[1], "decode") {
        if hll::is_dense(&bytes) {
            return Err("ERR HLL encoding is not sparse".into());
        }
        let shown = hll::runs(&bytes).map(|(run, is_long)| match run {
            Run::Zeros(len) if is_long => format!("Z:{len}"),
            Run::Zeros(len) => format!("z:{len}"),
            Run::Value(value, len) => format!("v:{value},{len}"),
        });
        reply.bulk(shown.collect::<Vec<_>>().join(" ").as_bytes());
    } else {
        let changed = hll::make_dense(&mut bytes)?;
        if is(argv[1], "getreg") {
            let mut registers = Registers::default();
            registers.merge(&bytes)?;
            reply.array(hll::REGISTERS);
            registers.iter().for_each(|value| reply.integer(i64::from(value)));
        } else {
            reply.integer(i64::from(changed));
        }
        if changed {
            put(ctx, place, argv[2], bytes);
            ctx.effects.dirty += 1;
        }
    }
    Ok(())
}

/// Checks that both encodings give the same count and that the error is within bounds.
fn pfselftest(_: &mut CommandContext<'_>, _: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (mut sparse, mut dense) = (hll::empty(), hll::empty());
    hll::make_dense(&mut dense)?;
    for n in 1..=20_000u64 {
        let element = n.to_le_bytes();
        hll::add(&mut sparse, &element, hll::SPARSE_BYTES_MAX)?;
        hll::add(&mut dense, &element, hll::SPARSE_BYTES_MAX)?;
        if n.is_power_of_two() || n == 20_000 {
            let (a, b) = (hll::count(&sparse)?, hll::count(&dense)?);
            if a != b {
                return Err(CommandError::Text(format!(
                    "ERR TESTFAILED dense/sparse disagree at {n}: {b}, {a}"
                )));
            }
            // Allow 4 times the standard error, plus 1 for small counts.
            if a.abs_diff(n) as f64 > n as f64 * 4.0 * 0.008_125 + 1.0 {
                return Err(CommandError::Text(format!("ERR TESTFAILED Too big error: {a} instead of {n}")));
            }
        }
    }
    reply.ok();
    Ok(())
}

/// PFCOUNT updates the cached cardinality, for which Redis has no event.
fn pfcount_events(events: &mut Events<'_, '_>) {
    for key in &events.write.argv[1..] {
        events.emit(0, "", key);
    }
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("pfadd", AtLeast(2), WRITE | DENYOOM | FAST, "Adds elements to a HyperLogLog.")
        .acl(acl::HYPERLOGLOG).keys(&[KeySpec::at(1, RW | INSERT)])
        .docs(DocGroup::HyperLogLog, "2.8.9", "O(1)").args("key:key [element...]")
        .data(pfadd).notify(Notify::Key(class::STRING, "pfadd")),
    Command::new("pfcount", AtLeast(2), READONLY | MAY_REPLICATE, "Returns the approximate cardinality.")
        .acl(acl::HYPERLOGLOG).keys(&[KeySpec::all_from(1, RW | ACCESS)])
        .docs(DocGroup::HyperLogLog, "2.8.9", "O(1)").args("key:key...")
        .data(pfcount).notify(Notify::Custom(pfcount_events)),
    Command::new("pfmerge", AtLeast(2), WRITE | DENYOOM, "Merges HyperLogLogs into the first.")
        .acl(acl::HYPERLOGLOG)
        .keys(&[KeySpec::at(1, RW | ACCESS | INSERT), KeySpec::all_from(2, RO | ACCESS)])
        .docs(DocGroup::HyperLogLog, "2.8.9", "O(N)").args("destkey:key sourcekey:key1...")
        .data(pfmerge).notify(Notify::Key(class::STRING, "pfadd")),
    Command::new("pfdebug", Exactly(3), WRITE | DENYOOM | ADMIN, "Inspects the internals of a HyperLogLog.")
        .acl(acl::HYPERLOGLOG).keys(&[KeySpec::at(2, RW | ACCESS)])
        .docs(DocGroup::HyperLogLog, "2.8.9", "").args("subcommand key:key").internal()
        .data(pfdebug),
    Command::new("pfselftest", Exactly(1), ADMIN, "Runs the HyperLogLog self-test.")
        .acl(acl::HYPERLOGLOG)
        .docs(DocGroup::HyperLogLog, "2.8.9", "").internal()
        .data(pfselftest),
];
