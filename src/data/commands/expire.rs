//! Key expiry commands.

use super::args::{int, is, owned};
use super::notify::{Events, Notify, class};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;

#[derive(Default)]
struct Conditions {
    if_none: bool,
    if_some: bool,
    if_greater: bool,
    if_less: bool,
}

impl Conditions {
    fn parse(args: &[&[u8]]) -> Result<Conditions, CommandError> {
        let mut c = Conditions::default();
        for arg in args {
            match arg.to_ascii_lowercase().as_slice() {
                b"nx" => c.if_none = true,
                b"xx" => c.if_some = true,
                b"gt" => c.if_greater = true,
                b"lt" => c.if_less = true,
                _ => {
                    let arg = String::from_utf8_lossy(arg);
                    return Err(CommandError::Text(format!("ERR Unsupported option {arg}")));
                }
            }
        }
        if c.if_none && (c.if_some || c.if_greater || c.if_less) {
            return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
        }
        if c.if_greater && c.if_less {
            return Err("ERR GT and LT options at the same time are not compatible".into());
        }
        Ok(c)
    }

    /// A key without an expiry is treated as having an infinite TTL.
    fn allow(&self, current_ms: Option<u64>, at_ms: i64) -> bool {
        let current = current_ms.map_or(i64::MAX, |ms| ms as i64);
        !(self.if_none && current_ms.is_some()
            || self.if_some && current_ms.is_none()
            || self.if_greater && (current_ms.is_none() || at_ms <= current)
            || self.if_less && current_ms.is_some() && at_ms >= current)
    }
}

fn expire_generic(
    ctx: &mut CommandContext<'_>,
    argv: &[&[u8]],
    reply: &mut Writer<'_>,
    seconds: bool,
    absolute: bool,
) -> CommandResult {
    let conditions = Conditions::parse(&argv[3..])?;
    let name = String::from_utf8_lossy(argv[0]).to_ascii_lowercase();
    let invalid = || CommandError::Text(format!("ERR invalid expire time in '{name}' command"));
    let value = int(argv[2])?;
    let value = if seconds { value.checked_mul(1000).ok_or_else(invalid)? } else { value };
    let base = if absolute { 0 } else { ctx.now_ms() as i64 };
    let at_ms = value.checked_add(base).ok_or_else(invalid)?;
    let place = ctx.place(argv[1]);
    let Some(entry) = ctx.keyspace.at(place) else {
        reply.integer(0);
        return Ok(());
    };
    if !conditions.allow(entry.expire_at_ms(), at_ms) {
        reply.integer(0);
        return Ok(());
    }
    // A replica waits for the master's DEL.
    if at_ms <= ctx.now_ms() as i64 && !ctx.keep_expired {
        ctx.keyspace.remove_at(place);
        ctx.effects.rewrite(owned(&[b"DEL", argv[1]]));
    } else {
        ctx.keyspace.set_expire(place, Some(at_ms.max(0) as u64));
        ctx.effects.rewrite(owned(&[b"PEXPIREAT", argv[1], at_ms.to_string().as_bytes()]));
    }
    ctx.effects.dirty += 1;
    reply.integer(1);
    Ok(())
}

fn expire(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    expire_generic(ctx, argv, reply, true, false)
}

fn pexpire(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    expire_generic(ctx, argv, reply, false, false)
}

fn expireat(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    expire_generic(ctx, argv, reply, true, true)
}

fn pexpireat(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    expire_generic(ctx, argv, reply, false, true)
}

/// Replies -2 for a missing key, -1 for a key without an expiry, and otherwise `show` applied to the expiry
/// time.
fn time_of(ctx: &mut CommandContext<'_>, key: &[u8], reply: &mut Writer<'_>, show: impl Fn(u64) -> u64) {
    let place = ctx.peek(key);
    ctx.count_read(key, place.is_some());
    let answer = match place.and_then(|place| ctx.keyspace.at(place)) {
        None => -2,
        Some(entry) => entry.expire_at_ms().map_or(-1, |at_ms| show(at_ms) as i64),
    };
    reply.integer(answer);
}

fn ttl(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let now_ms = ctx.now_ms();
    time_of(ctx, argv[1], reply, |at_ms| (at_ms.saturating_sub(now_ms).saturating_add(500)) / 1000);
    Ok(())
}

fn pttl(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let now_ms = ctx.now_ms();
    time_of(ctx, argv[1], reply, |at_ms| at_ms.saturating_sub(now_ms));
    Ok(())
}

fn expiretime(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    time_of(ctx, argv[1], reply, |at_ms| at_ms.saturating_add(500) / 1000);
    Ok(())
}

fn pexpiretime(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    time_of(ctx, argv[1], reply, |at_ms| at_ms);
    Ok(())
}

fn persist(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let place = ctx.place(argv[1]);
    let changed = ctx.keyspace.set_expire(place, None);
    ctx.effects.dirty += u64::from(changed);
    reply.integer(i64::from(changed));
    Ok(())
}

/// A time in the past deletes the key, and GETEX can also remove the expiry time.
pub(super) fn expire_events(events: &mut Events<'_, '_>) {
    let name = match events.propagated() {
        Some([command, ..]) if is(command, "del") => "del",
        Some([command, ..]) if is(command, "persist") => "persist",
        _ => "expire",
    };
    events.emit(class::GENERIC, name, events.write.argv[1]);
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("expire", AtLeast(3), WRITE | FAST, "Sets a key's time to live.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key seconds:int [condition@7.0.0(NX|XX|GT|LT)]")
        .history(&[("7.0.0", "`NX`, `XX`, `GT`, `LT`.")])
        .data(expire).notify(Notify::Custom(expire_events)),
    Command::new("pexpire", AtLeast(3), WRITE | FAST, "Sets a key's time to live in milliseconds.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Generic, "2.6.0", "O(1)")
        .args("key:key milliseconds:int [condition@7.0.0(NX|XX|GT|LT)]")
        .history(&[("7.0.0", "`NX`, `XX`, `GT`, `LT`.")])
        .data(pexpire).notify(Notify::Custom(expire_events)),
    Command::new("expireat", AtLeast(3), WRITE | FAST, "Sets a key's expiry as a Unix time.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Generic, "1.2.0", "O(1)")
        .args("key:key unix-time-seconds:unix-time [condition@7.0.0(NX|XX|GT|LT)]")
        .history(&[("7.0.0", "`NX`, `XX`, `GT`, `LT`.")])
        .data(expireat).notify(Notify::Custom(expire_events)),
    Command::new("pexpireat", AtLeast(3), WRITE | FAST,
        "Sets a key's expiry as a Unix time in milliseconds.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Generic, "2.6.0", "O(1)")
        .args("key:key unix-time-milliseconds:unix-time [condition@7.0.0(NX|XX|GT|LT)]")
        .history(&[("7.0.0", "`NX`, `XX`, `GT`, `LT`.")])
        .data(pexpireat).notify(Notify::Custom(expire_events)),
    Command::new("ttl", Exactly(2), READONLY | FAST, "Returns a key's time to live in seconds.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Generic, "1.0.0", "O(1)").args("key:key").tips("nondeterministic_output")
        .history(&[("2.8.0", "-2 where there is no key.")])
        .data(ttl),
    Command::new("pttl", Exactly(2), READONLY | FAST, "Returns a key's time to live in milliseconds.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Generic, "2.6.0", "O(1)").args("key:key").tips("nondeterministic_output")
        .history(&[("2.8.0", "-2 where there is no key.")])
        .data(pttl),
    Command::new("expiretime", Exactly(2), READONLY | FAST, "Returns a key's expiry as a Unix time.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Generic, "7.0.0", "O(1)").args("key:key")
        .data(expiretime),
    Command::new("pexpiretime", Exactly(2), READONLY | FAST,
        "Returns a key's expiry as a Unix time in milliseconds.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Generic, "7.0.0", "O(1)").args("key:key")
        .data(pexpiretime),
    Command::new("persist", Exactly(2), WRITE | FAST, "Removes a key's expiry.")
        .acl(acl::KEYSPACE).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Generic, "2.2.0", "O(1)").args("key:key")
        .data(persist).notify(Notify::Key(class::GENERIC, "persist")),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_treat_no_expiry_as_infinite() {
        let greater = Conditions::parse(&[b"GT"]).unwrap_or_default();
        assert!(!greater.allow(None, 5) && greater.allow(Some(4), 5) && !greater.allow(Some(5), 5));
        let less = Conditions::parse(&[b"lt"]).unwrap_or_default();
        assert!(less.allow(None, 5) && !less.allow(Some(4), 5));
        assert!(Conditions::parse(&[b"NX", b"GT"]).is_err());
    }
}
