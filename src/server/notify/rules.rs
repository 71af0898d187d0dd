//! Derives the keyspace events of a write command, in the order Redis 7.0 emits them, from the request, the
//! propagated commands and which keys still exist.

use crate::commands::effects::Note;
use crate::commands::{Effects, Propagate};
use crate::config::server::notify::{Classes, GENERIC, HASH, LIST, SET, STREAM, STRING, ZSET};
use crate::stdx::number::parse_i64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// 0 if the key changed but Redis has no event for the change.
    pub class: Classes,
    pub name: &'static str,
    pub db: usize,
    pub key: &'a [u8],
}

impl Event<'_> {
    /// Consumer groups and a stream's last ID are not entries, so Redis does not signal WATCH or client-side
    /// caching for them.
    pub fn changes_value(&self) -> bool {
        self.name != "xsetid" && !self.name.starts_with("xgroup-")
    }
}

/// A command that changed something.
pub struct ExecutedWrite<'a> {
    /// Lowercase name from the command table.
    pub name: &'static str,
    pub db: usize,
    pub argv: &'a [&'a [u8]],
    pub effects: &'a Effects,
}

/// Commands that emit one event for their first key, plus `del` if they leave it empty.
const ONE_KEY: &[(&str, Classes, &str)] = &[
    ("append", STRING, "append"),
    ("bitfield", STRING, "setbit"),
    ("decr", STRING, "incrby"),
    ("decrby", STRING, "incrby"),
    ("geoadd", ZSET, "zadd"),
    ("getset", STRING, "set"),
    ("hdel", HASH, "hdel"),
    ("hincrby", HASH, "hincrby"),
    ("hincrbyfloat", HASH, "hincrbyfloat"),
    ("hmset", HASH, "hset"),
    ("hset", HASH, "hset"),
    ("hsetnx", HASH, "hset"),
    ("incr", STRING, "incrby"),
    ("incrby", STRING, "incrby"),
    ("incrbyfloat", STRING, "incrbyfloat"),
    ("linsert", LIST, "linsert"),
    ("lpop", LIST, "lpop"),
    ("lpush", LIST, "lpush"),
    ("lpushx", LIST, "lpush"),
    ("lrem", LIST, "lrem"),
    ("lset", LIST, "lset"),
    ("ltrim", LIST, "ltrim"),
    ("persist", GENERIC, "persist"),
    ("pfadd", STRING, "pfadd"),
    ("pfmerge", STRING, "pfadd"),
    ("rpop", LIST, "rpop"),
    ("rpush", LIST, "rpush"),
    ("rpushx", LIST, "rpush"),
    ("sadd", SET, "sadd"),
    ("setbit", STRING, "setbit"),
    ("setnx", STRING, "set"),
    ("setrange", STRING, "setrange"),
    ("spop", SET, "spop"),
    ("srem", SET, "srem"),
    ("xdel", STREAM, "xdel"),
    ("xsetid", STREAM, "xsetid"),
    ("xtrim", STREAM, "xtrim"),
    ("zincrby", ZSET, "zincr"),
    ("zpopmax", ZSET, "zpopmax"),
    ("zpopmin", ZSET, "zpopmin"),
    ("zrem", ZSET, "zrem"),
    ("zremrangebylex", ZSET, "zremrangebylex"),
    ("zremrangebyrank", ZSET, "zremrangebyrank"),
    ("zremrangebyscore", ZSET, "zremrangebyscore"),
];

/// Commands that store a result in the key at the given argument index. The event is emitted only if that key
/// exists afterwards.
const RESULTS: &[(&str, usize, Classes, &str)] = &[
    ("bitop", 2, STRING, "set"),
    ("geosearchstore", 1, ZSET, "geosearchstore"),
    ("restore", 1, GENERIC, "restore"),
    ("sdiffstore", 1, SET, "sdiffstore"),
    ("sinterstore", 1, SET, "sinterstore"),
    ("sunionstore", 1, SET, "sunionstore"),
    ("zdiffstore", 1, ZSET, "zdiffstore"),
    ("zinterstore", 1, ZSET, "zinterstore"),
    ("zrangestore", 1, ZSET, "zrangestore"),
    ("zunionstore", 1, ZSET, "zunionstore"),
];

const XGROUP: &[(&str, &str)] = &[
    ("create", "xgroup-create"),
    ("createconsumer", "xgroup-createconsumer"),
    ("delconsumer", "xgroup-delconsumer"),
    ("destroy", "xgroup-destroy"),
    ("setid", "xgroup-setid"),
];

fn is(arg: &[u8], name: &str) -> bool {
    arg.eq_ignore_ascii_case(name.as_bytes())
}

impl<'a> ExecutedWrite<'a> {
    /// Emits the command's events and returns whether it has a rule. Keys noted as created or deleted are
    /// reported by the caller.
    pub fn events(&self, exists: &dyn Fn(usize, &[u8]) -> bool, emit: &mut dyn FnMut(Event<'a>)) -> bool {
        let (argv, db) = (self.argv, self.db);
        let Some(&first) = argv.get(1) else { return false };
        let mut emit_event = |class, name, key: &'a [u8]| emit(Event { class, name, db, key });
        if let Some((_, class, event)) = ONE_KEY.iter().find(|(name, ..)| *name == self.name) {
            emit_event(*class, event, first);
            if !exists(db, first) {
                emit_event(GENERIC, "del", first);
            }
            return true;
        }
        if let Some((_, at, class, event)) = RESULTS.iter().find(|(name, ..)| *name == self.name) {
            if exists(db, argv[*at]) {
                emit_event(*class, event, argv[*at]);
            }
            return true;
        }
        match self.name {
            "set" | "setex" | "psetex" => {
                emit_event(STRING, "set", first);
                let timed = |arg: &&[u8]| ["ex", "px", "exat", "pxat"].iter().any(|name| is(arg, name));
                if self.name != "set" || argv[3..].iter().any(timed) {
                    emit_event(GENERIC, "expire", first);
                }
            }
            "mset" | "msetnx" => argv[1..].iter().step_by(2).for_each(|key| emit_event(STRING, "set", key)),
            "getdel" => emit_event(GENERIC, "del", first),
            "expire" | "pexpire" | "expireat" | "pexpireat" | "getex" => {
                let event = match self.effects.propagate {
                    Propagate::Rewritten(ref rewritten) if is(&rewritten[0][0], "del") => "del",
                    Propagate::Rewritten(ref rewritten) if is(&rewritten[0][0], "persist") => "persist",
                    _ => "expire",
                };
                emit_event(GENERIC, event, first);
            }
            // Each deleted key is already in the effect notes.
            "del" | "unlink" => {}
            // PFCOUNT updates the cached cardinality, for which Redis has no event.
            "pfcount" => argv[1..].iter().for_each(|key| emit_event(0, "", key)),
            "zadd" => {
                let option =
                    |arg: &&&[u8]| ["nx", "xx", "gt", "lt", "ch", "incr"].iter().any(|name| is(arg, name));
                let increments = argv[2..].iter().take_while(option).any(|arg| is(arg, "incr"));
                emit_event(ZSET, if increments { "zincr" } else { "zadd" }, first);
            }
            "xadd" => {
                emit_event(STREAM, "xadd", first);
                if self.effects.notes.iter().any(|note| matches!(note, Note::Trimmed(_))) {
                    emit_event(STREAM, "xtrim", first);
                }
            }
            "lmove" | "rpoplpush" if argv.len() > 2 => {
                let side = |at: usize, default| argv.get(at).map_or(default, |arg| is(arg, "left"));
                let (from_left, to_left) = (side(3, false), side(4, true));
                emit_event(LIST, if to_left { "lpush" } else { "rpush" }, argv[2]);
                emit_event(LIST, if from_left { "lpop" } else { "rpop" }, first);
                if !exists(db, first) {
                    emit_event(GENERIC, "del", first);
                }
            }
            "lmpop" | "zmpop" => return self.multi_pop_events(exists, emit),
            "smove" if argv.len() > 2 => {
                emit_event(SET, "srem", first);
                if !exists(db, first) {
                    emit_event(GENERIC, "del", first);
                }
                if self.effects.dirty > 1 {
                    emit_event(SET, "sadd", argv[2]);
                }
            }
            "rename" | "renamenx" if argv.len() > 2 => {
                emit_event(GENERIC, "rename_from", first);
                emit_event(GENERIC, "rename_to", argv[2]);
            }
            "move" | "copy" => return self.move_or_copy_events(emit),
            "sort" | "georadius" | "georadiusbymember" => {
                if let Some(target) = crate::server::pipeline::key_spec::stored(self.name, argv)
                    && exists(db, argv[target])
                {
                    let (class, event) =
                        if self.name == "sort" { (LIST, "sortstore") } else { (ZSET, "georadiusstore") };
                    emit_event(class, event, argv[target]);
                }
            }
            "xgroup" if argv.len() > 2 => {
                if let Some((_, event)) = XGROUP.iter().find(|(name, _)| is(first, name)) {
                    emit_event(STREAM, event, argv[2]);
                }
            }
            // Changes to a group do not modify the key. Only the creation of a consumer emits an event.
            "xreadgroup" | "xclaim" | "xautoclaim" => self.new_consumer_events(emit),
            "xack" => {}
            _ => return false,
        }
        true
    }

    /// LMPOP and ZMPOP: the propagated command names the key that was popped.
    fn multi_pop_events(
        &self,
        exists: &dyn Fn(usize, &[u8]) -> bool,
        emit: &mut dyn FnMut(Event<'a>),
    ) -> bool {
        let Propagate::Rewritten(rewritten) = &self.effects.propagate else { return false };
        let Some([command, key, ..]) = rewritten.first().map(Vec::as_slice) else { return false };
        let rule = ONE_KEY.iter().find(|(name, ..)| is(command, name));
        let Some((_, class, event)) = rule else { return false };
        emit(Event { class: *class, name: event, db: self.db, key });
        if !exists(self.db, key) {
            emit(Event { class: GENERIC, name: "del", db: self.db, key });
        }
        true
    }

    fn move_or_copy_events(&self, emit: &mut dyn FnMut(Event<'a>)) -> bool {
        let [_, key, target, ..] = *self.argv else { return false };
        let number = |arg: &[u8]| parse_i64(arg).and_then(|db| usize::try_from(db).ok());
        if self.name == "move" {
            let Some(db) = number(target) else { return false };
            emit(Event { class: GENERIC, name: "move_from", db: self.db, key });
            emit(Event { class: GENERIC, name: "move_to", db, key });
        } else {
            let named = self.argv[3..].iter().position(|arg| is(arg, "db"));
            let db = named.and_then(|at| self.argv.get(at + 4)).and_then(|arg| number(arg));
            emit(Event { class: GENERIC, name: "copy_to", db: db.unwrap_or(self.db), key: target });
        }
        true
    }

    fn new_consumer_events(&self, emit: &mut dyn FnMut(Event<'a>)) {
        for note in &self.effects.notes {
            if let Note::Met(key) = note {
                emit(Event { class: STREAM, name: "xgroup-createconsumer", db: self.db, key });
            }
        }
    }
}
