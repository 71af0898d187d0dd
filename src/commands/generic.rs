//! Commands that work on keys of any type: existence, deletion, renaming, copying and moving.

use super::args::{db, db_at, int32, is};
use super::{CommandError, DataCommand, Done, Unit, row};
use crate::resp::Writer;
use crate::resp::spec::{Arity, DENYOOM, FAST, KEY_1, KEY_1_2, KEYS_ALL, NO_KEYS, READONLY, WRITE};
use crate::store::{Entry, Value};

const SAME_OBJECT: &str = "ERR source and destination objects are the same";

fn del(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let deleted = argv[1..].iter().filter(|key| unit.delete(key)).count();
    unit.effects.dirty += deleted as u64;
    reply.integer(deleted as i64);
    Ok(())
}

fn unlink(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let deleted = argv[1..].iter().filter(|key| unit.unlink(key)).count();
    unit.effects.dirty += deleted as u64;
    reply.integer(deleted as i64);
    Ok(())
}

fn exists(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let mut found = 0;
    for key in &argv[1..] {
        // EXISTS does not count as an access, so the idle time is not reset.
        let is_there = unit.peek(key).is_some();
        unit.count_read(key, is_there);
        found += i64::from(is_there);
    }
    reply.integer(found);
    Ok(())
}

fn touch(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let found = argv[1..].iter().filter(|key| unit.read(key).is_some()).count();
    reply.integer(found as i64);
    Ok(())
}

fn type_of(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let place = unit.peek(argv[1]);
    unit.count_read(argv[1], place.is_some());
    let name = match place {
        Some(place) => unit.value_at(place).map_or("none", Value::type_name),
        None => "none",
    };
    reply.simple(name);
    Ok(())
}

/// Maximum number of keys that RANDOMKEY scans after random sampling found only expired keys.
const SEARCHED_MAX: usize = 10_000;

fn randomkey(unit: &mut Unit<'_>, _argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let mut expired = None;
    for _ in 0..100 {
        let Some(entry) = unit.keyspace.random(unit.db, unit.rng) else { break };
        let key = entry.key().to_vec();
        if unit.peek(&key).is_some() {
            reply.bulk(&key);
            return Ok(());
        }
        expired = Some(key).filter(|_| unit.keep_expired);
    }
    // Almost all keys have expired, so take any live one. The scan is bounded to keep large databases
    // responsive.
    let now_ms = unit.now_ms();
    let live = unit.keyspace.iter(unit.db).take(SEARCHED_MAX).find(|entry| !entry.is_expired(now_ms));
    // As in Redis, a replica returns an expired key that its master has not deleted yet rather than nil.
    match live.map(|entry| entry.key()).or(expired.as_deref()) {
        Some(key) => reply.bulk(key),
        None => reply.null(),
    }
    Ok(())
}

fn rename_to(unit: &mut Unit<'_>, argv: &[&[u8]], only_if_absent: bool) -> Result<bool, CommandError> {
    let (from, to) = (argv[1], argv[2]);
    if !unit.exists(from) {
        return Err(CommandError::NoSuchKey);
    }
    if from == to {
        return Ok(!only_if_absent);
    }
    if only_if_absent && unit.exists(to) {
        return Ok(false);
    }
    let place = unit.place_again(from);
    let access = unit.keyspace.at(place).map(Entry::access);
    if let Some((value, expire_at_ms)) = unit.keyspace.remove_at(place) {
        let replaces = unit.exists(to);
        unit.store(to, value, expire_at_ms);
        unit.keyspace.keep_access(unit.db, to, access);
        // Redis deletes the destination and creates it again, which emits a `new` event.
        if replaces {
            unit.note_new(unit.db, to);
        }
        unit.effects.dirty += 1;
    }
    Ok(true)
}

fn rename(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    rename_to(unit, argv, false)?;
    reply.ok();
    Ok(())
}

fn renamenx(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let renamed = rename_to(unit, argv, true)?;
    reply.integer(i64::from(renamed));
    Ok(())
}

fn copy(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let (mut to_db, mut replace) = (unit.db, false);
    let mut at = 3;
    while at < argv.len() {
        if is(argv[at], "replace") {
            replace = true;
        } else if is(argv[at], "db") && at + 1 < argv.len() {
            to_db = db(argv[at + 1], unit.keyspace)?;
            at += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        at += 1;
    }
    if to_db == unit.db && argv[1] == argv[2] {
        return Err(SAME_OBJECT.into());
    }
    let place = unit.source(argv[1]);
    let Some(source) = unit.keyspace.at(place) else {
        reply.integer(0);
        return Ok(());
    };
    let (value, expire_at_ms) = (source.value().clone(), source.expire_at_ms());
    let target = unit.place_in(to_db, argv[2]);
    if target.is_found() && !replace {
        reply.integer(0);
        return Ok(());
    }
    unit.note_new(to_db, argv[2]);
    unit.keyspace.insert(to_db, argv[2], value, expire_at_ms);
    unit.effects.dirty += 1;
    reply.integer(1);
    Ok(())
}

fn move_key(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let to_db = db(argv[2], unit.keyspace)?;
    if to_db == unit.db {
        return Err(SAME_OBJECT.into());
    }
    let moved = unit.exists(argv[1]) && !unit.place_in(to_db, argv[1]).is_found();
    if moved {
        let place = unit.place_again(argv[1]);
        let access = unit.keyspace.at(place).map(Entry::access);
        if let Some((value, expire_at_ms)) = unit.keyspace.remove_at(place) {
            unit.keyspace.insert(to_db, argv[1], value, expire_at_ms);
            unit.keyspace.keep_access(to_db, argv[1], access);
            unit.note_new(to_db, argv[1]);
            unit.effects.dirty += 1;
        }
    }
    reply.integer(i64::from(moved));
    Ok(())
}

fn dbsize(unit: &mut Unit<'_>, _argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    reply.integer(unit.keyspace.len(unit.db) as i64);
    Ok(())
}

fn swapdb(unit: &mut Unit<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> Done {
    let first = int32(argv[1]).map_err(|_| CommandError::from("ERR invalid first DB index"))?;
    let second = int32(argv[2]).map_err(|_| CommandError::from("ERR invalid second DB index"))?;
    let (first, second) = (db_at(first, unit.keyspace)?, db_at(second, unit.keyspace)?);
    unit.keyspace.swap_dbs(first, second);
    unit.effects.dirty += 1;
    unit.effects.replaced.extend([first, second]);
    reply.ok();
    Ok(())
}

const K: &str = "@keyspace";

pub(super) const COMMANDS: &[DataCommand] = &[
    row("del", Arity::AtLeast(2), WRITE, KEYS_ALL, K, "Deletes keys", del),
    row("unlink", Arity::AtLeast(2), WRITE | FAST, KEYS_ALL, K, "Deletes keys", unlink),
    row("exists", Arity::AtLeast(2), READONLY | FAST, KEYS_ALL, K, "Counts how many of the keys exist", exists),
    row("touch", Arity::AtLeast(2), READONLY | FAST, KEYS_ALL, K, "Updates the last access time of keys", touch),
    row("type", Arity::Exactly(2), READONLY | FAST, KEY_1, K, "Returns the type of a key", type_of),
    row("randomkey", Arity::Exactly(1), READONLY, NO_KEYS, K, "Returns a random key", randomkey),
    row("rename", Arity::Exactly(3), WRITE, KEY_1_2, K, "Renames a key", rename),
    row("renamenx", Arity::Exactly(3), WRITE | FAST, KEY_1_2, K, "Renames a key if the new name does not exist", renamenx),
    row("copy", Arity::AtLeast(3), WRITE | DENYOOM, KEY_1_2, K, "Copies a key", copy),
    row("move", Arity::Exactly(3), WRITE | FAST, KEY_1, K, "Moves a key to another database", move_key),
    row("dbsize", Arity::Exactly(1), READONLY | FAST, NO_KEYS, K, "Returns the number of keys", dbsize),
    row("swapdb", Arity::Exactly(3), WRITE | FAST, NO_KEYS, K, "Swaps two databases", swapdb),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Effects;
    use crate::resp::Protocol;
    use crate::stdx::Rng;
    use crate::stdx::time::Now;
    use crate::store::Keyspace;

    #[test]
    fn randomkey_gives_an_expired_key_only_where_nothing_else_is_left() {
        let (mut rng, mut effects) = (Rng::with_seed(1), Effects::default());
        for (keep_expired, lives, want) in
            [(true, true, "$4\r\nlive\r\n"), (false, true, "$4\r\nlive\r\n"), (true, false, "$3\r\nold\r\n")]
        {
            let mut keyspace = Keyspace::new(1);
            let value = || Value::Str(crate::store::Str::new(b"1"));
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
                let mut unit = Unit {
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
                randomkey(&mut unit, &[b"RANDOMKEY"], &mut Writer::new(&mut reply, Protocol::Resp2)).unwrap();
                assert_eq!(String::from_utf8(reply).unwrap(), want);
            }
        }
    }
}
