//! Commands that work on keys of any type: existence, deletion, renaming, copying and moving.

use super::args::{db, db_at, int, int32, is};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Entry, Value};

const SAME_OBJECT: &str = "ERR source and destination objects are the same";

fn del(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let deleted = argv[1..].iter().filter(|key| ctx.delete(key)).count();
    ctx.effects.dirty += deleted as u64;
    reply.integer(deleted as i64);
    Ok(())
}

fn unlink(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let deleted = argv[1..].iter().filter(|key| ctx.unlink(key)).count();
    ctx.effects.dirty += deleted as u64;
    reply.integer(deleted as i64);
    Ok(())
}

fn exists(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let mut found = 0;
    for key in &argv[1..] {
        // EXISTS does not count as an access, so the idle time is not reset.
        let is_there = ctx.peek(key).is_some();
        ctx.count_read(key, is_there);
        found += i64::from(is_there);
    }
    reply.integer(found);
    Ok(())
}

fn touch(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let found = argv[1..].iter().filter(|key| ctx.read(key).is_some()).count();
    reply.integer(found as i64);
    Ok(())
}

fn type_of(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.peek(argv[1]);
    ctx.count_read(argv[1], place.is_some());
    let name = match place {
        Some(place) => ctx.value_at(place).map_or("none", Value::type_name),
        None => "none",
    };
    reply.simple(name);
    Ok(())
}

/// Maximum number of keys that RANDOMKEY scans after random sampling found only expired keys.
const SEARCHED_MAX: usize = 10_000;

fn randomkey(ctx: &mut CommandContext<'_>, _argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let mut expired = None;
    for _ in 0..100 {
        let Some(entry) = ctx.keyspace.random(ctx.db, ctx.rng) else { break };
        let key = entry.key().to_vec();
        if ctx.peek(&key).is_some() {
            reply.bulk(&key);
            return Ok(());
        }
        expired = ctx.keep_expired.then_some(key);
    }
    // Almost all keys have expired, so take any live one. The scan is bounded to keep large databases
    // responsive.
    let now_ms = ctx.now_ms();
    let live = ctx.keyspace.iter_visible(ctx.db).take(SEARCHED_MAX).find(|entry| !entry.is_expired(now_ms));
    // As in Redis, a replica returns an expired key that its master has not deleted yet rather than nil.
    match live.map(|entry| entry.key()).or(expired.as_deref()) {
        Some(key) => reply.bulk(key),
        None => reply.null(),
    }
    Ok(())
}

fn rename_to(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    only_if_absent: bool,
) -> Result<bool, CommandError> {
    let (from, to) = (argv[1], argv[2]);
    if !ctx.exists(from) {
        return Err(CommandError::NoSuchKey);
    }
    if from == to {
        return Ok(!only_if_absent);
    }
    if only_if_absent && ctx.exists(to) {
        return Ok(false);
    }
    let place = ctx.place_again(from);
    let access = ctx.keyspace.at(place).map(Entry::access);
    if let Some((value, expire_at_ms)) = ctx.keyspace.remove_at(place) {
        let replaces = ctx.exists(to);
        ctx.store(to, value, expire_at_ms);
        ctx.keyspace.keep_access(ctx.db, to, access);
        // Redis deletes the destination and creates it again, which emits a `new` event.
        if replaces {
            ctx.note_new(ctx.db, to);
        }
        ctx.effects.dirty += 1;
    }
    Ok(true)
}

fn rename(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    rename_to(ctx, argv, false)?;
    reply.ok();
    Ok(())
}

fn renamenx(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let renamed = rename_to(ctx, argv, true)?;
    reply.integer(i64::from(renamed));
    Ok(())
}

fn copy(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let (mut to_db, mut replace) = (ctx.db, false);
    let mut at = 3;
    while at < argv.len() {
        if is(argv[at], "replace") {
            replace = true;
        } else if is(argv[at], "db") && at + 1 < argv.len() {
            to_db = db(argv[at + 1], ctx.keyspace)?;
            at += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    if to_db == ctx.db && argv[1] == argv[2] {
        return Err(SAME_OBJECT.into());
    }
    let place = ctx.source(argv[1]);
    let Some(source) = ctx.keyspace.at(place) else {
        reply.integer(0);
        return Ok(());
    };
    let (value, expire_at_ms) = (source.value().clone(), source.expire_at_ms());
    let target = ctx.place_in(to_db, argv[2]);
    if target.is_found() && !replace {
        reply.integer(0);
        return Ok(());
    }
    ctx.note_new(to_db, argv[2]);
    if let Some(old) = ctx.keyspace.insert(to_db, argv[2], value, expire_at_ms) {
        ctx.keyspace.replaced(old);
    }
    ctx.effects.dirty += 1;
    reply.integer(1);
    Ok(())
}

fn move_key(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let to_db = db(argv[2], ctx.keyspace)?;
    if to_db == ctx.db {
        return Err(SAME_OBJECT.into());
    }
    let moved = ctx.exists(argv[1]) && !ctx.place_in(to_db, argv[1]).is_found();
    if moved {
        let place = ctx.place_again(argv[1]);
        let access = ctx.keyspace.at(place).map(Entry::access);
        if let Some((value, expire_at_ms)) = ctx.keyspace.remove_at(place) {
            ctx.keyspace.insert(to_db, argv[1], value, expire_at_ms);
            ctx.keyspace.keep_access(to_db, argv[1], access);
            ctx.note_new(to_db, argv[1]);
            ctx.effects.dirty += 1;
        }
    }
    reply.integer(i64::from(moved));
    Ok(())
}

fn dbsize(ctx: &mut CommandContext<'_>, _argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    reply.integer(ctx.keyspace.visible_len(ctx.db) as i64);
    Ok(())
}

fn swapdb(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let first = int32(argv[1]).map_err(|_| CommandError::from("ERR invalid first DB index"))?;
    let second = int32(argv[2]).map_err(|_| CommandError::from("ERR invalid second DB index"))?;
    let (first, second) = (db_at(first, ctx.keyspace)?, db_at(second, ctx.keyspace)?);
    ctx.keyspace.swap_dbs(first, second);
    ctx.effects.dirty += 1;
    ctx.effects.replaced.extend([first, second]);
    reply.ok();
    Ok(())
}

fn rename_events(events: &mut Events<'_, '_>) {
    events.emit(class::GENERIC, "rename_from", events.write.argv[1]);
    events.emit(class::GENERIC, "rename_to", events.write.argv[2]);
}

fn move_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    events.emit(class::GENERIC, "move_from", argv[1]);
    events.emit_in(destination_db(events, argv.get(2)), class::GENERIC, "move_to", argv[1]);
}

fn copy_events(events: &mut Events<'_, '_>) {
    let argv = events.write.argv;
    let db = argv[3..].iter().skip_while(|arg| !is(arg, "db")).nth(1);
    events.emit_in(destination_db(events, db), class::GENERIC, "copy_to", argv[2]);
}

fn destination_db(events: &Events<'_, '_>, arg: Option<&&[u8]>) -> usize {
    arg.and_then(|arg| usize::try_from(int(arg).ok()?).ok()).unwrap_or(events.write.db)
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("del", AtLeast(2), WRITE, "Deletes keys.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::all_from(1, RM | DELETE)])
        .docs(DocGroup::Generic, "1.0.0", "O(N)").args("key:key...")
        .tips("request_policy:multi_shard response_policy:agg_sum")
        .data(del).notify(Notify::NotesOnly),
    Command::new("unlink", AtLeast(2), WRITE | FAST, "Deletes keys.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::all_from(1, RM | DELETE)])
        .docs(DocGroup::Generic, "4.0.0", "O(1)").args("key:key...")
        .tips("request_policy:multi_shard response_policy:agg_sum")
        .data(unlink).notify(Notify::NotesOnly),
    Command::new("exists", AtLeast(2), READONLY | FAST, "Counts how many of the keys exist.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::all_from(1, RO)])
        .docs(DocGroup::Generic, "1.0.0", "O(N)").args("key:key...")
        .tips("request_policy:multi_shard response_policy:agg_sum").history(&[("3.0.3", "Several `key`.")])
        .data(exists),
    Command::new("touch", AtLeast(2), READONLY | FAST, "Updates the last access time of keys.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::all_from(1, RO)])
        .docs(DocGroup::Generic, "3.2.1", "O(N)").args("key:key...")
        .tips("request_policy:multi_shard response_policy:agg_sum")
        .data(touch),
    Command::new("type", Exactly(2), READONLY | FAST, "Returns the type of a key.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key")
        .data(type_of),
    Command::new("randomkey", Exactly(1), READONLY, "Returns a random key.")
        .acl(acl::KEYSPACE)
        .docs(DocGroup::Generic, "1.0.0", "O(1)").tips("request_policy:all_shards nondeterministic_output")
        .data(randomkey),
    Command::new("rename", Exactly(3), WRITE, "Renames a key.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, OW | UPDATE)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key newkey:key1")
        .data(rename).notify(Notify::Custom(rename_events)),
    Command::new("renamenx", Exactly(3), WRITE | FAST, "Renames a key if the new name does not exist.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, OW | INSERT)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key newkey:key1")
        .history(&[("3.2.0", "Both names may be the same.")])
        .data(renamenx).notify(Notify::Custom(rename_events)),
    Command::new("copy", AtLeast(3), WRITE | DENYOOM, "Copies a key.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS), KeySpec::at(2, OW | UPDATE)])
        .docs(DocGroup::Generic, "6.2.0", "O(N)")
        .args("source:key destination:key1 [DB=destination-db:int] [REPLACE]")
        .data(copy).notify(Notify::Custom(copy_events)),
    Command::new("move", Exactly(3), WRITE | FAST, "Moves a key to another database.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key db:int")
        .data(move_key).notify(Notify::Custom(move_events)),
    Command::new("dbsize", Exactly(1), READONLY | FAST, "Returns the number of keys.")
        .acl(acl::KEYSPACE)
        .docs(DocGroup::Server, "1.0.0", "O(1)").tips("request_policy:all_shards response_policy:agg_sum")
        .data(dbsize),
    Command::new("swapdb", Exactly(3), WRITE | FAST, "Swaps two databases.")
        .acl(acl::KEYSPACE | acl::DANGEROUS)
        .docs(DocGroup::Server, "4.0.0", "O(N)").args("index1:int index2:int")
        .data(swapdb),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::Protocol;
    use crate::base::stdx::Rng;
    use crate::base::stdx::time::Now;
    use crate::data::commands::Effects;
    use crate::data::store::Keyspace;

    #[test]
    fn randomkey_returns_expired_key_only_as_last_resort() {
        let (mut rng, mut effects) = (Rng::with_seed(1), Effects::default());
        for (keep_expired, lives, want) in
            [(true, true, "$4\r\nlive\r\n"), (false, true, "$4\r\nlive\r\n"), (true, false, "$3\r\nold\r\n")]
        {
            let mut keyspace = Keyspace::new(1);
            let value = || Value::Str(crate::data::store::Str::new(b"1"));
            for n in 0..if lives { 500 } else { 0 } {
                keyspace.insert(0, format!("expired:{n}").as_bytes(), value(), Some(1));
            }
            match lives {
                true => {
                    keyspace.insert(0, b"live", value(), Some(Now::at_millis(2_000_000).wall.as_millis()))
                }
                false => keyspace.insert(0, b"old", value(), Some(1)),
            };
            for _ in 0..100 {
                let mut reply = Vec::new();
                let mut ctx = CommandContext {
                    now: Now::at_millis(1_000_000),
                    keyspace: &mut keyspace,
                    db: 0,
                    rng: &mut rng,
                    effects: &mut effects,
                    keep_expired,
                    obeys: false,
                    no_touch: false,
                    string_bytes_max: usize::MAX,
                    in_script: false,
                };
                randomkey(&mut ctx, &[b"RANDOMKEY"], &mut Writer::new(&mut reply, Protocol::Resp2)).unwrap();
                assert_eq!(String::from_utf8(reply).unwrap(), want);
            }
        }
    }
}
