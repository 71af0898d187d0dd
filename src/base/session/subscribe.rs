//! SUBSCRIBE and related commands. Each channel gets its own confirmation.

use super::SessionError;
use super::{Class, Hub, Session, SessionCommand, SessionRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::time::Now;

type Done = Result<(), SessionError>;

/// Whether a subscribed RESP2 client, which cannot distinguish messages from replies, may run this command.
pub(crate) fn is_allowed_while_subscribed(command: &[u8]) -> bool {
    const ALLOWED: [&str; 9] = [
        "subscribe",
        "unsubscribe",
        "psubscribe",
        "punsubscribe",
        "ssubscribe",
        "sunsubscribe",
        "ping",
        "quit",
        "reset",
    ];
    ALLOWED.iter().any(|allowed| command.eq_ignore_ascii_case(allowed.as_bytes()))
}

/// The Redis error for a command that is not allowed while subscribed.
pub(crate) fn subscribe_mode_error(command: &str) -> String {
    format!(
        "ERR Can't execute '{command}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    )
}

fn subscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    for channel in &argv[1..] {
        hub.pubsub.subscribe(session, channel);
        confirm(session, "subscribe", Some(channel), out);
    }
    Ok(())
}

fn psubscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    for pattern in &argv[1..] {
        hub.pubsub.subscribe_pattern(session, pattern);
        confirm(session, "psubscribe", Some(pattern), out);
    }
    Ok(())
}

fn unsubscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let names = named_or_all(argv, &session.channels);
    for channel in &names {
        hub.pubsub.unsubscribe(session, channel);
        confirm(session, "unsubscribe", Some(channel), out);
    }
    if names.is_empty() {
        confirm(session, "unsubscribe", None, out);
    }
    Ok(())
}

fn punsubscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let names = named_or_all(argv, &session.patterns);
    for pattern in &names {
        hub.pubsub.unsubscribe_pattern(session, pattern);
        confirm(session, "punsubscribe", Some(pattern), out);
    }
    if names.is_empty() {
        confirm(session, "punsubscribe", None, out);
    }
    Ok(())
}

fn ssubscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    for channel in &argv[1..] {
        hub.pubsub.subscribe_shard(session, channel);
        confirm(session, "ssubscribe", Some(channel), out);
    }
    Ok(())
}

fn sunsubscribe(hub: &mut Hub, session: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let names = named_or_all(argv, &session.shard_channels);
    for channel in &names {
        hub.pubsub.unsubscribe_shard(session, channel);
        confirm(session, "sunsubscribe", Some(channel), out);
    }
    if names.is_empty() {
        confirm(session, "sunsubscribe", None, out);
    }
    Ok(())
}

fn spublish(hub: &mut Hub, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let bytes_max = hub.settings.output_bytes_max(Class::PubSub);
    out.integer(hub.pubsub.publish_shard(argv[1], argv[2], bytes_max) as i64);
    hub.pubsub.set_next_notice(Vec::new());
    Ok(())
}

impl Hub {
    /// Ends all subscriptions to the matching shard channels and sends `sunsubscribe` to their subscribers.
    pub(crate) fn unsubscribe_shard_channels(&mut self, matches: impl Fn(&[u8]) -> bool) {
        if !self.pubsub.shard_channels(None).any(&matches) {
            return;
        }
        let bytes_max = self.settings.output_bytes_max(Class::PubSub);
        for session in self.sessions.values_mut().filter_map(|session| session.as_deref_mut()) {
            let channels: Vec<_> =
                session.shard_channels.iter().filter(|name| matches(name)).cloned().collect();
            for channel in channels {
                self.pubsub.unsubscribe_shard(session, &channel);
                let mut bytes = Vec::new();
                let mut out = Writer::new(&mut bytes, session.protocol);
                confirm(session, "sunsubscribe", Some(&channel), &mut out);
                session.outbox.push(bytes.into(), bytes_max);
            }
        }
    }
}

fn named_or_all(argv: &[&[u8]], all: &std::collections::BTreeSet<Box<[u8]>>) -> Vec<Box<[u8]>> {
    if argv.len() > 1 {
        argv[1..].iter().map(|&name| name.into()).collect()
    } else {
        all.iter().cloned().collect()
    }
}

fn confirm(session: &mut Session, kind: &str, name: Option<&[u8]>, out: &mut Writer<'_>) {
    session.class = match session.class {
        Class::Replica => Class::Replica,
        _ if session.is_subscribed() => Class::PubSub,
        _ => Class::Normal,
    };
    out.push(3);
    out.bulk(kind.as_bytes());
    match name {
        Some(name) => out.bulk(name),
        None => out.null(),
    }
    // Shard channels are counted separately.
    let count = match kind {
        "ssubscribe" | "sunsubscribe" => session.shard_channels.len(),
        _ => session.channels.len() + session.patterns.len(),
    };
    out.integer(count as i64);
}

fn publish(hub: &mut Hub, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let bytes_max = hub.settings.output_bytes_max(Class::PubSub);
    out.integer(hub.pubsub.publish(argv[1], argv[2], bytes_max) as i64);
    hub.pubsub.set_next_notice(Vec::new());
    Ok(())
}

fn pubsub(hub: &mut Hub, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"channels" if argv.len() <= 3 => {
            let names: Vec<_> = hub.pubsub.channels(argv.get(2).copied()).collect();
            out.array(names.len());
            names.iter().for_each(|name| out.bulk(name));
        }
        b"numsub" => {
            out.array((argv.len() - 2) * 2);
            for channel in &argv[2..] {
                out.bulk(channel);
                out.integer(hub.pubsub.listeners(channel) as i64);
            }
        }
        b"numpat" if argv.len() == 2 => out.integer(hub.pubsub.pattern_count() as i64),
        b"shardchannels" if argv.len() <= 3 => {
            let names: Vec<_> = hub.pubsub.shard_channels(argv.get(2).copied()).collect();
            out.array(names.len());
            names.iter().for_each(|name| out.bulk(name));
        }
        b"shardnumsub" => {
            out.array((argv.len() - 2) * 2);
            for channel in &argv[2..] {
                out.bulk(channel);
                out.integer(hub.pubsub.shard_listeners(channel) as i64);
            }
        }
        b"help" => help::write(out, "pubsub", SUBCOMMANDS),
        b"channels" | b"shardchannels" => return Err(super::client::wrong_subcommand("pubsub", argv)),
        _ => return Err(super::client::unknown_subcommand("pubsub", argv)),
    }
    Ok(())
}

#[rustfmt::skip]
pub(super) const SUBCOMMANDS: &[Command] = &[
    Command::new("pubsub|channels", AtLeast(2), PUBSUB | LOADING | STALE,
        "Lists the channels that have subscribers.")
        .docs(DocGroup::PubSub, "2.8.0", "O(N)").args("[pattern:pattern]"),
    Command::new("pubsub|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::PubSub, "6.2.0", "O(1)"),
    Command::new("pubsub|numpat", Exactly(2), PUBSUB | LOADING | STALE,
        "Counts the patterns that have subscribers.")
        .docs(DocGroup::PubSub, "2.8.0", "O(1)"),
    Command::new("pubsub|numsub", AtLeast(2), PUBSUB | LOADING | STALE,
        "Counts the subscribers of each channel, without pattern subscribers.")
        .docs(DocGroup::PubSub, "2.8.0", "O(N)").args("[channel...]"),
    Command::new("pubsub|shardchannels", AtLeast(2), PUBSUB | LOADING | STALE,
        "Lists the shard channels that have subscribers.")
        .docs(DocGroup::PubSub, "7.0.0", "O(N)").args("[pattern:pattern]"),
    Command::new("pubsub|shardnumsub", AtLeast(2), PUBSUB | LOADING | STALE,
        "Counts the subscribers of each shard channel.")
        .docs(DocGroup::PubSub, "7.0.0", "O(N)").args("[shardchannel...]"),
];

#[rustfmt::skip]
pub(crate) const ROWS: &[SessionRow] = &[
    Command::new("subscribe", AtLeast(2), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Listens for messages published to channels.")
        .channels(acl::Channels::All)
        .docs(DocGroup::PubSub, "2.0.0", "O(N)").args("channel...")
        .run(subscribe),
    Command::new("unsubscribe", AtLeast(1), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Stops listening to channels.")
        .docs(DocGroup::PubSub, "2.0.0", "O(N)").args("[channel...]")
        .run(unsubscribe),
    Command::new("psubscribe", AtLeast(2), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Listens to channels that match patterns.")
        .channels(acl::Channels::Patterns)
        .docs(DocGroup::PubSub, "2.0.0", "O(N)").args("pattern(pattern:pattern)...")
        .run(psubscribe),
    Command::new("punsubscribe", AtLeast(1), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Stops listening to patterns.")
        .docs(DocGroup::PubSub, "2.0.0", "O(N+M)").args("[pattern:pattern...]")
        .run(punsubscribe),
    Command::new("publish", Exactly(3), PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE,
        "Posts a message to a channel.")
        .channels(acl::Channels::First)
        .docs(DocGroup::PubSub, "2.0.0", "O(N+M)").args("channel message")
        .run(publish),
    Command::new("pubsub", AtLeast(2), PUBSUB | LOADING | STALE, "Inspects the state of the pub/sub system.")
        .docs(DocGroup::PubSub, "2.8.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(pubsub),
];

pub(crate) const COMMANDS: &[SessionCommand] = &SessionCommand::from_rows::<{ ROWS.len() }>(ROWS);

/// Sharded pub/sub commands, which data servers have and sentinels do not.
#[rustfmt::skip]
pub(crate) const SHARDED_ROWS: &[SessionRow] = &[
    Command::new("ssubscribe", AtLeast(2), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Listens for messages published to channels of a shard.")
        .keys(&[KeySpec::all_from(1, NOT_KEY)]).channels(acl::Channels::All)
        .docs(DocGroup::PubSub, "7.0.0", "O(N)").args("shardchannel...")
        .run(ssubscribe),
    Command::new("sunsubscribe", AtLeast(1), PUBSUB | NO_SCRIPT | LOADING | STALE,
        "Stops listening to channels of a shard.")
        .keys(&[KeySpec::all_from(1, NOT_KEY)])
        .docs(DocGroup::PubSub, "7.0.0", "O(N)").args("[shardchannel...]")
        .run(sunsubscribe),
    Command::new("spublish", Exactly(3), PUBSUB | LOADING | STALE | FAST | MAY_REPLICATE,
        "Posts a message to a channel of a shard.")
        .keys(&[KeySpec::at(1, NOT_KEY)]).channels(acl::Channels::First)
        .docs(DocGroup::PubSub, "7.0.0", "O(N)").args("shardchannel message")
        .run(spublish),
];
