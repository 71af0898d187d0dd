//! Commands that set, read and remove the expiry times of hash fields, and HGETDEL.
//!
//! Changes are propagated as HSET, HDEL, HPEXPIREAT and HPERSIST with only the affected fields. Redis 7.4 has all
//! four, and a replica needs neither a clock nor a condition to apply them.

mod options;
mod rows;

use super::args::owned;
use super::hashes::reply_field;
use super::notify::{Events, class};
use super::{CommandContext, CommandResult, Propagate};
use crate::base::resp::Writer;
use crate::data::store::{Hash, HashSeed, Place, Value};
use options::{Expiry, Parser, TimeUnit};
pub(super) use rows::ROWS;

/// Replies for one field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const CONDITION_NOT_MET: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

fn parser<'a>(ctx: &CommandContext<'_>, argv: &'a [&'a [u8]]) -> Parser<'a> {
    Parser { argv, now_ms: ctx.now_ms(), obeys: ctx.obeys }
}

/// What a command does to each field that it affects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Delete,
    Persist,
    ExpireAt(u64),
}

impl Change {
    /// A time that has passed deletes the field, unless that is the master's decision.
    fn for_time(ctx: &CommandContext<'_>, at_ms: u64) -> Change {
        if at_ms <= ctx.now_ms() && ctx.expires_fields() { Change::Delete } else { Change::ExpireAt(at_ms) }
    }

    fn apply(self, hash: &mut Hash, seed: &HashSeed, name: &[u8]) {
        match self {
            Change::Delete => hash.remove(name),
            Change::Persist => hash.set_expiry(seed, name, None),
            Change::ExpireAt(at_ms) => hash.set_expiry(seed, name, Some(at_ms)),
        };
    }

    /// The command that propagates this change.
    pub(super) fn command(self, key: &[u8], names: &[&[u8]]) -> Vec<Vec<u8>> {
        let count = names.len().to_string();
        let mut argv = match self {
            Change::Delete => owned(&[b"HDEL", key]),
            Change::Persist => owned(&[b"HPERSIST", key, b"FIELDS", count.as_bytes()]),
            Change::ExpireAt(at_ms) => {
                owned(&[b"HPEXPIREAT", key, at_ms.to_string().as_bytes(), b"FIELDS", count.as_bytes()])
            }
        };
        argv.extend(names.iter().map(|name| name.to_vec()));
        argv
    }
}

/// Calls `decide` for each name in turn, with the field's value and time if it exists, and applies and propagates
/// `change` where it returns true. The caller has checked the type of the key.
fn change_fields(
    ctx: &mut CommandContext<'_>,
    (place, key): (Place, &[u8]),
    names: &[&[u8]],
    change: Change,
    mut decide: impl FnMut(Option<(&[u8], Option<u64>)>) -> bool,
) {
    let place = ctx.expire_named_fields(place, key, names);
    let Some((Value::Hash(hash), seed)) = ctx.keyspace.value_and_seed_mut(place) else {
        return names.iter().for_each(|_| _ = decide(None));
    };
    let mut changed = Vec::new();
    for &name in names {
        if decide(hash.get_with_expiry(name).as_ref().map(|(value, at_ms)| (value.as_slice(), *at_ms))) {
            change.apply(hash, seed, name);
            changed.push(name);
        }
    }
    if !changed.is_empty() {
        ctx.keyspace.note_format_needs(place);
        ctx.delete_if_empty(place);
        ctx.effects.dirty += changed.len() as u64;
        ctx.effects.rewrite_with(|| change.command(key, &changed));
    }
}

/// Locates a key for writing and checks its type, which Redis does before it parses the arguments.
fn hash_place(ctx: &mut CommandContext<'_>, key: &[u8]) -> Result<Place, super::CommandError> {
    let place = ctx.place(key);
    ctx.hash_at(place)?;
    Ok(place)
}

fn expire(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    unit: TimeUnit,
) -> CommandResult {
    let place = hash_place(ctx, argv[1])?;
    let at_ms = parser(ctx, argv).time(argv[2], unit)?;
    let (conditions, names) = parser(ctx, argv).conditions_and_fields()?;
    let change = Change::for_time(ctx, at_ms);
    reply.array(names.len());
    change_fields(ctx, (place, argv[1]), names, change, |field| {
        let result = match field {
            None => NO_FIELD,
            Some((_, old_ms)) if !conditions.allow(old_ms, at_ms) => CONDITION_NOT_MET,
            Some(_) if change == Change::Delete => DELETED,
            Some(_) => CHANGED,
        };
        reply.integer(result);
        result >= CHANGED
    });
    Ok(())
}

fn time_to_live(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    unit: TimeUnit,
) -> CommandResult {
    let names = parser(ctx, argv).only_fields();
    let base_ms = if unit.is_absolute { 0 } else { ctx.now_ms() };
    let hash = ctx.read_fields(argv[1], &[])?;
    let names = names?;
    reply.array(names.len());
    for name in names {
        reply.integer(match hash.and_then(|hash| hash.get_with_expiry(name)) {
            None => NO_FIELD,
            Some((_, None)) => NO_EXPIRY,
            Some((_, Some(at_ms))) => {
                i64::try_from(at_ms.saturating_sub(base_ms).div_ceil(unit.unit_ms)).unwrap_or(i64::MAX)
            }
        });
    }
    Ok(())
}

fn hpersist(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = hash_place(ctx, argv[1])?;
    let names = parser(ctx, argv).only_fields()?;
    reply.array(names.len());
    change_fields(ctx, (place, argv[1]), names, Change::Persist, |field| {
        let result = field.map_or(NO_FIELD, |(_, at_ms)| at_ms.map_or(NO_EXPIRY, |_| CHANGED));
        reply.integer(result);
        result == CHANGED
    });
    Ok(())
}

fn hgetdel(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = hash_place(ctx, argv[1])?;
    let names = parser(ctx, argv).only_fields()?;
    reply.array(names.len());
    change_fields(ctx, (place, argv[1]), names, Change::Delete, |field| {
        reply_field(reply, field.map(|(value, _)| value));
        field.is_some()
    });
    Ok(())
}

fn hgetex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = hash_place(ctx, argv[1])?;
    let options = parser(ctx, argv).options(false)?;
    let expiry = options.expiry.unwrap_or(Expiry::Keep);
    let change = if let Expiry::At(at_ms) = expiry { Change::for_time(ctx, at_ms) } else { Change::Persist };
    reply.array(options.fields.len());
    change_fields(ctx, (place, argv[1]), options.fields, change, |field| {
        reply_field(reply, field.map(|(value, _)| value));
        field.is_some_and(|(_, old_ms)| match expiry {
            Expiry::Keep => false,
            Expiry::Persist => old_ms.is_some(),
            Expiry::At(_) => true,
        })
    });
    Ok(())
}

fn hsetex(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (key, options) = (argv[1], parser(ctx, argv).options(true)?);
    let names: Vec<&[u8]> = options.fields.iter().step_by(2).copied().collect();
    let place = ctx.place_for_fields(key, &names);
    let old = ctx.hash_at(place)?;
    let exists = |name: &[u8]| old.is_some_and(|hash| hash.get(name).is_some());
    let is_allowed = options.key_must_exist.is_none_or(|wanted| wanted == old.is_some())
        && options.fields_must_exist.is_none_or(|wanted| names.iter().all(|name| exists(name) == wanted));
    reply.integer(i64::from(is_allowed));
    if !is_allowed {
        return Ok(());
    }
    let expiry = options.expiry.unwrap_or(Expiry::Persist);
    let change = if let Expiry::At(at_ms) = expiry { Some(Change::for_time(ctx, at_ms)) } else { None };
    let (hash, seed) = ctx.make_hash_at(place, key)?;
    let mut commands = Vec::new();
    if change == Some(Change::Delete) {
        names.iter().for_each(|name| _ = hash.remove(name));
    } else {
        commands.push(owned(&[&[&b"HSET"[..], key], options.fields].concat()));
        hash.grow_for(seed, options.fields.iter().map(|arg| arg.len()).max().unwrap_or(0));
        for pair in options.fields.as_chunks::<2>().0 {
            let kept_ms = if expiry == Expiry::Keep { hash.expiry(pair[0]) } else { None };
            let at_ms = if let Expiry::At(at_ms) = expiry { Some(at_ms) } else { kept_ms };
            hash.set_with_expiry(seed, pair[0], pair[1], at_ms);
            commands.extend(kept_ms.map(|at_ms| Change::ExpireAt(at_ms).command(key, &pair[..1])));
        }
    }
    commands.extend(change.map(|change| change.command(key, &names)));
    let place = if place.is_found() { place } else { ctx.place_again(key) };
    ctx.keyspace.note_format_needs(place);
    ctx.delete_if_empty(place);
    ctx.effects.dirty += names.len() as u64;
    ctx.effects.propagate = Propagate::Rewritten(commands);
    Ok(())
}

/// Emits the event of the [`Change`] that was propagated.
fn change_events(events: &mut Events<'_, '_>) {
    let name = match events.propagated().and_then(<[_]>::first).map(Vec::as_slice) {
        Some(b"HDEL") => "hdel",
        Some(b"HPERSIST") => "hpersist",
        _ => "hexpire",
    };
    events.emit_and_del_if_empty(class::HASH, name, events.write.argv[1]);
}

fn hsetex_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    events.emit(class::HASH, "hset", argv[1]);
    // The propagated commands do not tell a new time from one that was kept.
    let options = Parser { argv, now_ms: 0, obeys: true }.options(true);
    if options.is_ok_and(|options| matches!(options.expiry, Some(Expiry::At(_)))) {
        change_events(events);
    }
}
