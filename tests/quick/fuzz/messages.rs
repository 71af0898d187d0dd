//! Tests and fuzzes the recognition of error texts. The corpus has the texts of each release, as `VARIANT|TEXT`.

#![allow(dead_code, reason = "the library uses more of the included modules")]

// Both are private to the library.
#[path = "../../../src/base/model/message.rs"]
mod message;
#[path = "../../../src/base/resp/redis_error.rs"]
mod redis_error;

use super::Verdict;
use message::Message;
use redis_error::RedisError;
use vedette::base::stdx::Rng;

const FIRST_RELEASE: &str = include_str!("corpus/messages/0395119.txt");
const LAST_RELEASE: &str = include_str!("corpus/messages/6960f0bb.txt");

fn rows(file: &str) -> impl Iterator<Item = (&str, &str)> {
    file.lines().map(|line| line.split_once('|').unwrap_or(("", line)))
}

pub(super) fn error_texts(input: &[u8], _: &mut Rng) -> Verdict {
    for (_, text) in rows(&String::from_utf8_lossy(input)) {
        std::hint::black_box(RedisError::of(text));
        if Message::parse(text).is_some_and(|message| Message::parse(&message.to_string()).is_none()) {
            return Err(format!("{text:?} is not recognized once it is formatted again"));
        }
    }
    Ok(())
}

#[test]
fn texts_of_every_release_are_recognized() {
    for (variant, text) in rows(FIRST_RELEASE).chain(rows(LAST_RELEASE)) {
        let message = format!("{:?}", Message::parse(text).expect(text));
        assert_eq!(message.split(' ').next(), Some(variant), "{text}");
    }
    assert_eq!(Message::parse("ERR syntax error"), None);
}

#[test]
fn texts_of_the_last_release_survive_a_round_trip() {
    for (_, text) in rows(LAST_RELEASE) {
        assert_eq!(Message::parse(text).unwrap().to_string(), text);
    }
}

#[test]
fn a_quoted_message_does_not_hide_the_outer_one() {
    let inner = Message::NoSuchReplica { address: "h:1", group: "m" };
    let outer = Message::FailoverAborted { reason: &inner.to_string() };
    assert_eq!(Message::parse(&outer.to_string()), Some(outer));
    assert!(inner.is_usage_error() && !outer.is_usage_error());
}

#[test]
fn redis_errors_are_matched_by_whole_words_in_any_case() {
    for (text, kind) in [
        ("BUSY Redis is busy running a script.", RedisError::Busy),
        ("BUSYKEY Target key name already exists.", RedisError::Other),
        ("ERR Unknown subcommand or wrong number of arguments", RedisError::UnknownSubcommand),
        ("ERR unknown command 'NOAUTH'", RedisError::UnknownCommand),
        ("ERR Rewriting config file: Permission denied", RedisError::RewriteFailed),
        ("LOADING", RedisError::Loading),
        ("ASé", RedisError::Other),
    ] {
        assert_eq!(RedisError::of(text), kind, "{text}");
    }
}
