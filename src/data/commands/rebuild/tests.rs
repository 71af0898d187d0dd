//! Tests of slot copies that are replayed into a second keyspace.

use super::*;
use crate::base::model::cluster::key_slot;
use crate::base::resp::{Argv, Limits, Parser};
use crate::base::stdx::Rng;
use crate::base::stdx::time::Now;
use crate::data::commands::{CommandContext, Effects};
use crate::data::rdb::{RdbWriteOptions, RdbWriter};
use crate::data::store::{Keyspace, SliceSize, StreamId};
use proptest::prelude::*;
use std::any::Any;
use std::collections::BTreeMap;

const KINDS: [&str; 6] = ["string", "list", "set", "hash", "zset", "stream"];
const SCORES: [&str; 8] = ["-0", "0", "inf", "-inf", "5e-324", "1.7976931348623157e308", "0.1", "-1e17"];

/// Runs a command as a replica does, and returns whether it succeeded.
fn run(keyspace: &mut Keyspace, argv: &[&[u8]]) -> bool {
    let mut ctx = CommandContext {
        now: Now::at_millis(1_000_000),
        keyspace,
        db: 0,
        rng: &mut Rng::with_seed(1),
        effects: &mut Effects::default(),
        keep_expired: true,
        obeys: true,
        no_touch: false,
        string_bytes_max: usize::MAX,
        in_script: false,
    };
    let handler = crate::data::commands::find(argv[0]).unwrap().handler;
    handler(&mut ctx, argv, &mut Writer::new(&mut Vec::new(), Protocol::Resp2)).is_ok()
}

fn run_line(keyspace: &mut Keyspace, line: &str) -> bool {
    run(keyspace, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

/// A key's type and elements, and its expiry time.
type Description = (Vec<Vec<u8>>, Option<u64>);

/// Everything that a copy must preserve, independent of encodings.
fn describe(keyspace: &Keyspace) -> BTreeMap<Vec<u8>, Description> {
    let elements = |value: &Value| {
        let mut all = vec![value.type_name().as_bytes().to_vec()];
        match value {
            Value::Str(string) => all.push(string.to_vec()),
            Value::List(list) => all.extend(list.iter().map(|item| item.to_vec())),
            Value::Set(set) => all.extend(set.iter().map(|member| member.to_vec())),
            Value::Hash(hash) => {
                all.extend(hash.iter_with_expiry().map(|(field, value, at_ms)| {
                    [&field, format!(" {at_ms:?} ").as_bytes(), &value].concat()
                }))
            }
            Value::ZSet(zset) => {
                zset.visit(0..zset.len(), &mut |it| {
                    all.push([&it.score.to_le_bytes()[..], &it.member].concat())
                });
            }
            Value::Stream(stream) => {
                all.push(
                    format!("{:?} {} {:?}", stream.marks(), stream.first_id(), stream.consumer_groups())
                        .into(),
                );
                let entries = stream.range(StreamId::ZERO, StreamId::MAX);
                all.extend(entries.map(|it| format!("{} {:?}", it.id, Vec::from_iter(it.pairs())).into()));
            }
        }
        if matches!(value, Value::Set(_) | Value::Hash(_)) {
            all.sort();
        }
        all
    };
    let entries = keyspace.iter(0).filter(|entry| entry.key().starts_with(b"{t}"));
    entries.map(|entry| (entry.key().to_vec(), (elements(entry.value()), entry.expire_at_ms()))).collect()
}

/// Adds element `n`, which has about `bytes` bytes, to a key of this kind.
fn add(keyspace: &mut Keyspace, kind: &str, key: &str, n: usize, bytes: usize) {
    let element = format!("{}{n}", "x".repeat(bytes));
    let line = match kind {
        "string" => format!("APPEND {key} {element}"),
        "list" => format!("RPUSH {key} {element}"),
        "set" => format!("SADD {key} {element}"),
        "hash" if n.is_multiple_of(3) => format!("HSETEX {key} PXAT {} FIELDS 1 {n} {element}", 1 + n / 30),
        "hash" => format!("HSET {key} {n} {element}"),
        "zset" => {
            let score = SCORES.get(n % 16).map_or(format!("{:e}", 1.0 / n as f64), |&score| score.into());
            format!("ZADD {key} {score} {element}")
        }
        _ => format!("XADD {key} 0-* f {element} n {n}"),
    };
    assert!(run_line(keyspace, &line), "{kind}");
}

/// One random change. Some fail, for example because the key is missing.
fn change(keyspace: &mut Keyspace, rng: &mut Rng) {
    let kind = KINDS[rng.usize(..KINDS.len())];
    let (key, n) = (format!("{{t}}{kind}{}", rng.usize(..5)), rng.usize(..1500));
    let line = match (rng.usize(..12), kind) {
        (0, _) if n < 300 => format!("DEL {key}"),
        (1, _) if n < 300 => format!("RENAME {key} {{t}}renamed"),
        (2, _) => format!("PEXPIREAT {key} {}", 4_000_000_000_000 + n),
        (3..6, "list") => format!("LPOP {key}"),
        (3..6, "hash") => format!("HDEL {key} {n}"),
        (3..6, "zset") => format!("ZPOPMAX {key}"),
        (3, "stream") => format!("XDEL {key} 0-{n} 0-{}", n % 7),
        (4, "stream") => format!("XTRIM {key} MINID 0-{}", n / 4),
        (5, "stream") => format!("XGROUP CREATE {key} g{} 0", n % 2),
        (6..10, "stream") => format!("XREADGROUP GROUP g{} c{} COUNT {n} STREAMS {key} >", n % 2, n % 3),
        _ => return add(keyspace, kind, &key, n, n % 3),
    };
    run_line(keyspace, &line);
}

/// Copies the slot of `{t}` into an empty keyspace and compares the result with the source at the start.
/// Returns the size of the largest output of one step.
fn check_copy(source: &mut Keyspace, mut between_steps: impl FnMut(&mut Keyspace)) -> usize {
    let largest = check_sink(source, CommandSink::new(), &mut between_steps);
    largest.max(check_sink(source, CommandSink::for_aof(Vec::new()), between_steps))
}

fn check_sink(
    source: &mut Keyspace,
    sink: CommandSink,
    mut between_steps: impl FnMut(&mut Keyspace),
) -> usize {
    let forbidden: &[u8] = if sink.target == Target::Aof { b"RESTORE" } else { b"SELECT" };
    let (expected, mut target, mut largest) = (describe(source), Keyspace::with_slots(99), 0);
    source.begin_slot_copy(key_slot(b"{t}"), Box::new(sink));
    let take = |source: &mut Keyspace| {
        (source.slot_copy_sink().unwrap() as &mut dyn Any).downcast_mut::<CommandSink>().unwrap().take_bytes()
    };
    let mut is_complete = false;
    while !is_complete {
        between_steps(source);
        let early = take(source);
        is_complete = source.step_slot_copy(SliceSize::of_entries(2));
        let step = take(source);
        largest = largest.max(step.len());
        for mut rest in [&early[..], &step[..]] {
            let mut parser = Parser::default();
            while !rest.is_empty() {
                let (used, mut argv) = (parser.cut(rest, &Limits::TRUSTED).unwrap().unwrap(), Argv::new());
                parser.words(rest, &mut argv);
                assert_ne!(argv[0], forbidden);
                assert!(
                    argv[0] == b"SELECT" || run(&mut target, &argv),
                    "{}",
                    rest[..used.min(200)].escape_ascii()
                );
                rest = &rest[used..];
            }
        }
    }
    let sink = (source.end_slot_copy().unwrap() as Box<dyn Any>).downcast::<CommandSink>().unwrap();
    assert_eq!((sink.keys_written(), sink.allocated_bytes()), (expected.len() as u64, 0));
    let found = describe(&target);
    assert_eq!(target.total_len(), expected.len());
    for (key, value) in &expected {
        assert!(found.get(key) == Some(value), "{} differs", key.escape_ascii());
    }
    largest
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn copy_under_changes_rebuilds_all_types(seed in any::<u64>(), has_snapshot in any::<bool>()) {
        let (mut source, mut rng) = (Keyspace::with_slots(seed), Rng::with_seed(seed));
        for kind in KINDS {
            for (number, (count, bytes)) in [(3, 0), (200, 0), (1500, 50), (12, 9000)].into_iter().enumerate() {
                (0..count).for_each(|n| add(&mut source, kind, &format!("{{t}}{kind}{number}"), n, bytes));
            }
            add(&mut source, kind, &format!("{{other}}{kind}"), 1, 1);
        }
        (0..600).for_each(|_| change(&mut source, &mut rng));
        if has_snapshot {
            source.begin_snapshot(Box::new(RdbWriter::new(RdbWriteOptions::default(), None, 0)));
        }
        check_copy(&mut source, |source| {
            source.step_snapshot(SliceSize::of_entries(1));
            (0..4).for_each(|_| change(source, &mut rng));
        });
    }
}

#[test]
fn large_values_are_written_in_bounded_steps() {
    for kind in KINDS {
        let mut source = Keyspace::with_slots(1);
        (0..1100).for_each(|n| add(&mut source, kind, "{t}", n, 1000));
        assert!(run_line(&mut source, "PEXPIREAT {t} 4000000000000"));
        let largest = check_copy(&mut source, |_| ());
        assert!(largest < 3 * COMMAND_BYTES, "{kind}: {largest}");
    }
}

#[test]
fn streams_keep_pending_entries_that_no_longer_exist() {
    for count in [4, 3000] {
        for lines in [
            &["XTRIM {t} MAXLEN 0"][..],
            &["XTRIM {t} MAXLEN 2"],
            &["XNACK {t} a FAIL IDS 3 0-3 0-1 0-2", "XDEL {t} 0-1"],
            &["XACK {t} a 0-3", "XGROUP DESTROY {t} b", "XTRIM {t} MAXLEN 0 ACKED"],
            &["XDEL {t} 0-1 0-3 0-LAST"],
            &["XDEL {t} 0-LAST", "XSETID {t} 0-PREVIOUS"],
            &["XDEL {t} 0-LAST", "XSETID {t} 0-PREVIOUS", "XADD {t} 0-LAST again 1"],
            &["XTRIM {t} MAXLEN 0", "XGROUP DESTROY {t} a", "XGROUP DESTROY {t} b"],
        ] {
            let mut source = Keyspace::with_slots(1);
            (0..count).for_each(|n| add(&mut source, "stream", "{t}", n, 0));
            let groups = [
                "XGROUP CREATE {t} a 0",
                "XGROUP CREATE {t} b 0-1",
                "XGROUP CREATECONSUMER {t} a idle",
                "XREADGROUP GROUP a one STREAMS {t} >",
                "XREADGROUP GROUP b two COUNT 2 STREAMS {t} >",
                "XCLAIM {t} a three 0 0-2 TIME 5 RETRYCOUNT 7",
            ];
            for line in groups.iter().chain(lines) {
                let line =
                    line.replace("LAST", &count.to_string()).replace("PREVIOUS", &(count - 1).to_string());
                assert!(run_line(&mut source, &line), "{line}");
            }
            assert!(check_copy(&mut source, |_| ()) < 3 * COMMAND_BYTES);
        }
    }
}
