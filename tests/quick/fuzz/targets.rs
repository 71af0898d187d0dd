//! The fuzz targets and the properties they check.

use super::archive_commands::archive_command;
use super::attached_links::attached_link;
use super::certificates::certificate;
use super::cluster_commands::cluster_command;
use super::long_text::client_list;
use super::messages::error_texts;
use super::proxy::{proxy_reply, proxy_report, proxy_request};
use super::restore::restore_message;
use super::server_stats::server_stats;
use super::shared_state::shared_message;
use super::state_records::{completion_record, read_record, state_record};
use super::unit_files::unit_file;
use super::user_lists::user_list;
use super::verify::verify_message;
use super::{Target, Verdict, corpus};
use crate::support::bench::{Bench, now};
use crc_fast::CrcAlgorithm;
use vedette::base::config::sentinel_conf::{self, Fleet};
use vedette::base::config::server::ServerConfig;
use vedette::base::resp::{Batch, Limits, Parser};
use vedette::base::session::acl::Acl;
use vedette::base::stdx::{Rng, cursor, glob};
use vedette::data::rdb;
use vedette::data::store::Keyspace;
use vedette::sentinel::PeerMessage;
use vedette::sentinel::consensus::codec;
use vedette::sentinel::fleet::peer::codec as peer_codec;
use vedette::server::io::disk::aof::manifest::Manifest;
use vedette::server::persistence::aof::replay::Replay;
use vedette::server::replication::handshake::{Handshake, HandshakeOptions, Outcome};
use vedette::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};
use vedette::server::{Action, Input, Server};

const MIB: u64 = 1 << 20;

/// Checks that the error is not empty and contains one of `place`, if any are given.
fn check_error(error: &impl ToString, place: &[&str]) -> Verdict {
    let text = error.to_string();
    let named = place.is_empty() || place.iter().any(|place| text.contains(place));
    if !text.is_empty() && named {
        Ok(())
    } else {
        Err(format!("an error that does not say where: {text:?}"))
    }
}

fn check_equal<T: PartialEq + std::fmt::Debug>(what: &str, one: T, other: T) -> Verdict {
    if one == other { Ok(()) } else { Err(format!("{what}: {one:?} and {other:?}")) }
}

/// Parses the pieces and returns the requests and any protocol error.
fn parse_pieces(pieces: &[&[u8]], limits: &Limits) -> (Vec<Vec<Vec<u8>>>, Option<String>) {
    let (mut parser, mut batch) = (Parser::default(), Batch::default());
    let (mut requests, mut buffer) = (Vec::new(), Vec::new());
    for piece in pieces {
        buffer.extend_from_slice(piece);
        let end = batch.fill(&mut parser, &buffer, limits, usize::MAX);
        for index in 0..batch.len() {
            requests.push(batch.argv(index, &buffer).iter().map(|word| word.to_vec()).collect());
        }
        if let Err(error) = end {
            return (requests, Some(error.to_string()));
        }
        buffer.drain(..batch.bytes_of(batch.len()));
    }
    (requests, None)
}

fn requests(input: &[u8], rng: &mut Rng) -> Verdict {
    for limits in [&Limits::BEFORE_AUTH, &Limits::AFTER_AUTH] {
        let whole = parse_pieces(&[input], limits);
        for at in 0..input.len() {
            let (front, back) = input.split_at(at);
            check_equal(&format!("split at {at}"), &parse_pieces(&[front, back], limits), &whole)?;
        }
        check_equal("byte by byte", parse_pieces(&input.chunks(1).collect::<Vec<_>>(), limits), whole)?;
    }
    let whole = Bench::new().feed(input);
    let (front, back) = input.split_at(rng.usize(..=input.len()));
    let mut bench = Bench::new();
    let mut split = bench.feed(front);
    split.extend(bench.feed(back));
    check_equal("answers", whole.escape_ascii().to_string(), split.escape_ascii().to_string())
}

/// Usually corrects the checksum, so that the code after the checksum test is reached.
fn with_checksum(input: &[u8], rng: &mut Rng) -> Vec<u8> {
    let mut bytes = input.to_vec();
    if let Some(body) = bytes.len().checked_sub(8)
        && rng.u8(..8) > 0
    {
        let sum = crc_fast::checksum(CrcAlgorithm::Crc64Redis, &bytes[..body]);
        bytes[body..].copy_from_slice(&sum.to_le_bytes());
    }
    bytes
}

fn snapshot(input: &[u8], rng: &mut Rng) -> Verdict {
    let bytes = with_checksum(input, rng);
    match rdb::load(&bytes[..], 7, None) {
        Ok(loaded) => {
            let mut server = Server::new(ServerConfig::default(), 7, now());
            server.load(now(), loaded);
            Ok(())
        }
        Err(error) => check_error(&error, &[]),
    }
}

/// Reads and writes that exercise a value of any type.
const WALK: &[&str] = &[
    "TYPE k",
    "OBJECT ENCODING k",
    "MEMORY USAGE k SAMPLES 0",
    "DEBUG OBJECT k",
    "DUMP k",
    "STRLEN k",
    "GETRANGE k 0 -1",
    "BITCOUNT k",
    "PFCOUNT k",
    "LRANGE k 0 -1",
    "LINSERT k BEFORE a b",
    "LREM k 0 a",
    "SMEMBERS k",
    "SADD k 1 a",
    "SREM k 1",
    "HGETALL k",
    "HSET k a b",
    "HDEL k a",
    "ZRANGE k 0 -1 WITHSCORES",
    "ZADD k 1.5 a",
    "ZRANK k a",
    "ZRANGEBYLEX k - +",
    "ZREM k a",
    "XRANGE k - +",
    "XREVRANGE k + - COUNT 2",
    "XINFO STREAM k FULL COUNT 0",
    "XINFO GROUPS k",
    "XADD k * a b",
    "XGROUP CREATE k other 0",
    "XREADGROUP GROUP g c COUNT 5 STREAMS k >",
    "XPENDING k g",
    "XAUTOCLAIM k g c 0 0",
    "XTRIM k MAXLEN 1",
    "SORT k ALPHA",
    "COPY k other REPLACE",
    "GETDEL k",
    "LPOP k 100",
    "SPOP k 100",
    "ZPOPMIN k 100",
    "DEL k",
];

fn restore(input: &[u8], rng: &mut Rng) -> Verdict {
    let payload = with_checksum(input, rng);
    let keyspace = Keyspace::new(7);
    match rdb::restore(&payload, keyspace.seed()) {
        Err(error) => check_error(&error, &[])?,
        Ok(value) => {
            let dumped = rdb::dump(&value);
            if let Err(error) = rdb::restore(&dumped, keyspace.seed()) {
                return Err(format!("the dumped value cannot be restored: {error}"));
            }
        }
    }
    let mut bench = Bench::new();
    bench.ask(&[b"RESTORE", b"k", b"0", &payload]);
    for line in WALK {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        if bench.ask(&args).is_empty() {
            return Err(format!("no answer to {line}"));
        }
    }
    let functions = bench.ask(&[b"FUNCTION", b"RESTORE", &payload]);
    if functions.is_empty() { Err("no answer to FUNCTION RESTORE".into()) } else { Ok(()) }
}

fn replayed(input: &[u8], step: usize) -> (String, u64, usize) {
    let mut server = Server::new(ServerConfig::default(), 7, now());
    let mut replay = Replay::new(now());
    server.replay_begins();
    replay.begin_file(0);
    for piece in input.chunks(step) {
        if let Err(fault) = server.replay(&mut replay, now(), piece) {
            return (fault.to_string(), replay.commands, 0);
        }
    }
    let end = replay.end_file();
    (String::new(), replay.commands, usize::try_from(end.valid_bytes).unwrap())
}

fn log(input: &[u8], rng: &mut Rng) -> Verdict {
    let whole = replayed(input, input.len().max(1));
    let step = 1 + rng.usize(..64);
    check_equal(&format!("pieces of {step}"), &replayed(input, step), &whole)?;
    if whole.0.is_empty() { Ok(()) } else { check_error(&whole.0, &["at byte"]) }
}

fn manifest(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    match Manifest::parse(&text) {
        Ok(manifest) => check_equal("read back", Manifest::parse(&manifest.text()), Ok(manifest)),
        Err(error) => check_error(&error, &["line ", "no file"]),
    }
}

fn next_line<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let all: &'a [u8] = rest;
    let end = all.iter().position(|byte| *byte == b'\n')?;
    *rest = &all[end + 1..];
    Some(all[..end].strip_suffix(b"\r").unwrap_or(&all[..end]))
}

/// Feeds a master's output to a replica: handshake replies, RDB snapshot and replication stream.
fn feed_replica(input: &[u8], rng: &mut Rng) -> Result<Bench, String> {
    let mut bench = Bench::new();
    bench.ask(&[b"REPLICAOF", b"127.0.0.1", b"9"]);
    let followed = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let generation = followed.ok_or("REPLICAOF is not followed")?;
    let terms = bench.server.link_terms(generation).ok_or("no terms")?;
    let mut handshake = Handshake::new(terms, HandshakeOptions::default());
    let mut rest = input;
    let mut outcome = handshake.start();
    while let Outcome::Send(_) = outcome {
        let Some(answer) = next_line(&mut rest) else { return Ok(bench) };
        outcome = handshake.answer(answer);
    }
    let stream = match outcome {
        Outcome::Failed(fault) => return check_error(&fault, &[]).map(|()| bench),
        Outcome::Continue { replid } => {
            let _ = bench.server.link_continue(bench.now, generation, replid);
            rest.to_vec()
        }
        Outcome::Full { replid, offset } => {
            let Some(form) = next_line(&mut rest).and_then(SnapshotFraming::parse) else { return Ok(bench) };
            let mut arrival = SnapshotReceiver::new(form);
            let (mut rdb, mut stream, mut ended) = (Vec::new(), Vec::new(), false);
            for chunk in rest.chunks(1 + rng.usize(..512)) {
                if ended {
                    stream.extend_from_slice(chunk);
                    continue;
                }
                let took = arrival.take(chunk);
                rdb.extend(took.rdb);
                ended = took.rest.is_some();
                stream.extend(took.rest.unwrap_or_default());
            }
            match rdb::load(&with_checksum(&rdb, rng)[..], 7, None) {
                Err(error) => return check_error(&error, &[]).map(|()| bench),
                Ok(loaded) => {
                    let db = loaded.position.map_or(0, |position| position.stream_db);
                    let _ =
                        bench.server.link_install(bench.now, generation, loaded.keyspace, db, replid, offset);
                }
            }
            stream
        }
        Outcome::Send(_) | Outcome::Listed => return Ok(bench),
    };
    let mut waiting = Vec::new();
    for chunk in stream.chunks(1 + rng.usize(..256)) {
        waiting.extend_from_slice(chunk);
        match bench.server.link_stream(bench.now, generation, &waiting) {
            Ok(applied) => drop(waiting.drain(..applied.consumed)),
            Err(fault) => return check_error(&fault, &[]).map(|()| bench),
        }
        bench.tick();
    }
    Ok(bench)
}

fn master(input: &[u8], rng: &mut Rng) -> Verdict {
    feed_replica(input, rng).map(drop)
}

/// Feeds a replica's requests to a master.
fn replica(input: &[u8], _: &mut Rng) -> Verdict {
    let mut bench = Bench::new();
    bench.ask(&[b"SET", b"key", b"value"]);
    bench.feed(input);
    for _ in 0..3 {
        for action in bench.tick() {
            if let Action::SnapshotPart { .. } = action {
                let mut more = Vec::new();
                bench.server.handle(bench.now, Input::SnapshotPartWritten, &mut more);
            }
        }
        bench.feed(b"");
    }
    Ok(())
}

fn scripts(input: &[u8], _: &mut Rng) -> Verdict {
    // A script that never ends blocks its server, so each request gets a new one.
    let requests: [&[&[u8]]; 3] = [
        &[b"EVAL", input, b"1", b"key", b"argument"],
        &[b"FUNCTION", b"LOAD", b"REPLACE", input],
        &[b"SCRIPT", b"LOAD", input],
    ];
    for head in requests {
        let mut bench = Bench::new();
        let reply = bench.ask(head);
        if reply.is_empty() && !bench.closed {
            return Err("no answer".into());
        }
        bench.tick();
        bench.ask(&[b"FCALL", b"f", b"0"]);
        bench.ask(&[b"FUNCTION", b"LIST"]);
        bench.ask(&[b"FUNCTION", b"DUMP"]);
    }
    Ok(())
}

fn acl(input: &[u8], _: &mut Rng) -> Verdict {
    let mut acl = Acl::default();
    let text = String::from_utf8_lossy(input);
    let args: Vec<Vec<u8>> = input.split(|byte| byte.is_ascii_whitespace()).map(<[u8]>::to_vec).collect();
    if let Err(error) = acl.set_user("someone", &args) {
        check_error(&error, &[])?;
    }
    match acl.load(&text, "users.acl") {
        Err(error) => check_error(&error, &["users.acl"]),
        Ok(()) => {
            let written = acl.text();
            let mut again = Acl::default();
            again
                .load(&written, "again")
                .map_err(|error| format!("the saved ACL file cannot be loaded: {error}"))?;
            check_equal("read back", again.text(), written)
        }
    }
}

fn pattern(input: &[u8], _: &mut Rng) -> Verdict {
    let (pattern, text) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let text = text.strip_prefix(b"\n").unwrap_or(text);
    let matched = glob::matches(pattern, text);
    if glob::matches(&[b"*", pattern].concat(), text) || !matched {
        return Ok(());
    }
    Err("a leading * made a matching pattern fail".into())
}

fn sentinel_conf(input: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(input);
    if let Err(errors) = sentinel_conf::import(&text, &Fleet::default()) {
        errors.iter().try_for_each(|error| check_error(error, &[]))?;
    }
    match sentinel_conf::read(&text, &Fleet::default(), None) {
        Err(errors) => errors.iter().try_for_each(|error| check_error(error, &[])),
        Ok(_) => Ok(()),
    }
}

fn sentinel_yaml(input: &[u8], _: &mut Rng) -> Verdict {
    match vedette::base::config::sentinel::parse(&String::from_utf8_lossy(input)) {
        Err(errors) if errors.is_empty() => Err("rejected without an error message".into()),
        Err(errors) => errors.iter().try_for_each(|error| check_error(error, &[])),
        Ok(_) => Ok(()),
    }
}

fn cli_yaml(input: &[u8], _: &mut Rng) -> Verdict {
    match vedette::base::config::cli::CliConfig::parse(&String::from_utf8_lossy(input)) {
        Err(errors) if errors.is_empty() => Err("rejected without an error message".into()),
        Err(errors) => errors.iter().try_for_each(|error| check_error(error, &[])),
        Ok(config) if config.sentinels.is_empty() => Err("accepted without a sentinel".into()),
        Ok(_) => Ok(()),
    }
}

fn template(input: &[u8], _: &mut Rng) -> Verdict {
    let mut config = vedette::base::config::webhook::WebhookConfig::new("ops", "http://127.0.0.1/");
    (config.format, config.template) = ("template".into(), Some(String::from_utf8_lossy(input).into_owned()));
    match vedette::monitoring::alerts::Target::new(&config, &vedette::monitoring::alerts::Files::default()) {
        Err(error) => check_error(&error, &["webhook 'ops': template: "]),
        Ok(_) => Ok(()),
    }
}

fn webhook_error(input: &[u8], _: &mut Rng) -> Verdict {
    let secrets = ["/hook/s3cr3tT0ken".to_owned(), "abc".to_owned()];
    let reason = vedette::monitoring::alerts::error_body::reason(input, &secrets).unwrap_or_default();
    let printable = reason.bytes().all(|b| b == b' ' || b.is_ascii_graphic());
    let safe = printable && reason.len() <= 180 && !reason.contains("s3cr3tT0ken") && !reason.contains("abc");
    if safe { Ok(()) } else { Err(format!("unfit for a log: {reason:?}")) }
}

fn server_conf(input: &[u8], _: &mut Rng) -> Verdict {
    match ServerConfig::default().apply_text(&String::from_utf8_lossy(input), "redis.conf") {
        Err(error) => check_error(&error, &["redis.conf line "]),
        Ok(()) => Ok(()),
    }
}

fn peers(input: &[u8], _: &mut Rng) -> Verdict {
    let mut reader = cursor::Reader::new(input);
    let _ = codec::read_entry(&mut reader).is_ok() && codec::read_snapshot(&mut reader).is_ok();
    codec::describe(input);
    match peer_codec::decode(input) {
        Err(error) => check_error(&error, &[]),
        Ok(message) => {
            if let PeerMessage::Raft(bytes) = &message {
                codec::describe(bytes);
            }
            let again =
                peer_codec::decode(&peer_codec::encode(&message)).map_err(|error| error.to_string())?;
            check_equal("read back", format!("{again:?}"), format!("{message:?}"))
        }
    }
}

/// Fuzzes the decoders that check a version marker first.
fn versioned(input: &[u8], _: &mut Rng) -> Verdict {
    use vedette::sentinel::fleet::bootstrap::Statement;
    use vedette::sentinel::ledger::Ledger;
    use vedette::sentinel::ledger::decision::Entry;
    match Ledger::decode(input) {
        Ok(ledger) => check_equal("read back", Ledger::decode(&ledger.encode()), Ok(ledger))?,
        Err(error) => check_error(&error, &["is damaged", "upgrade Vedette"])?,
    }
    if let Err(error) = Entry::decode(input) {
        check_error(&error, &["log entry"])?;
    }
    match Statement::decode(input) {
        Ok(statement) => check_equal("read back", Statement::decode(&statement.encode()), Ok(statement)),
        Err(error) => check_error(&error, &["statement"]),
    }
}

fn join_message(input: &[u8], _: &mut Rng) -> Verdict {
    use vedette::sentinel::fleet::membership::{JoinReply, JoinRequest};
    if let Some(request) = JoinRequest::decode(input) {
        check_equal("read back", JoinRequest::decode(&request.encode()), Some(request))?;
    }
    match JoinReply::decode(input) {
        Some(reply) => check_equal("read back", JoinReply::decode(&reply.encode()), Some(reply)),
        None => Ok(()),
    }
}

macro_rules! targets {
    ($($name:ident: $judge:ident, $mutations:literal, $mib:literal;)*) => { $(
        #[test]
        fn $name() {
            let name = stringify!($name);
            Target { name, mutations: $mutations, memory_max: $mib * MIB, judge: $judge }.run();
        }
    )* };
}

// Columns: corpus name, check function, mutations per file, memory limit in MiB. The limit does not scale
// with the input, because corpus files are a few KB and a server takes 1 to 2 MB.
targets! {
    resp_requests: requests, 40, 16;
    proxy_requests: proxy_request, 60, 32;
    proxy_replies: proxy_reply, 200, 8;
    rdb_snapshots: snapshot, 100, 32;
    restore_payloads: restore, 25, 32;
    append_only_files: log, 60, 32;
    versioned_records: versioned, 300, 8;
    join_messages: join_message, 500, 4;
    certificates: certificate, 1500, 4;
    client_lists: client_list, 1000, 4;
    user_lists: user_list, 300, 4;
    messages: error_texts, 200, 4;
    server_infos: server_stats, 1000, 4;
    restore_messages: restore_message, 100, 16;
    shared_messages: shared_message, 300, 8;
    proxy_reports: proxy_report, 300, 4;
    attached_links: attached_link, 60, 16;
    state_records: state_record, 30, 16;
    completion_records: completion_record, 30, 16;
    read_records: read_record, 30, 16;
    verify_messages: verify_message, 100, 16;
    manifests: manifest, 1500, 4;
    hostile_masters: master, 60, 32;
    hostile_replicas: replica, 60, 32;
    script_sources: scripts, 20, 32;
    acl_rules: acl, 500, 4;
    archive_commands: archive_command, 500, 4;
    cluster_commands: cluster_command, 500, 4;
    globs: pattern, 2000, 4;
    sentinel_confs: sentinel_conf, 300, 8;
    cli_yamls: cli_yaml, 150, 8;
    sentinel_yamls: sentinel_yaml, 150, 8;
    templates: template, 300, 100;
    webhook_errors: webhook_error, 500, 4;
    server_confs: server_conf, 300, 8;
    peer_frames: peers, 1500, 16;
    unit_files: unit_file, 300, 4;
}

/// Mutations of invalid corpus files would only exercise the first validity check.
#[test]
fn corpus_files_are_valid_inputs() {
    for (name, bytes) in corpus("rdb_snapshots") {
        assert!(rdb::load(&bytes[..], 7, None).is_ok(), "{name}");
    }
    for (name, bytes) in corpus("restore_payloads") {
        let known =
            rdb::restore(&bytes, Keyspace::new(7).seed()).is_ok() || rdb::restore_functions(&bytes).is_ok();
        assert!(known, "{name}");
    }
    for (name, bytes) in corpus("append_only_files") {
        let (fault, commands, valid_bytes) = replayed(&bytes, 64);
        assert_eq!((fault.as_str(), commands > 1, valid_bytes), ("", true, bytes.len()), "{name}");
    }
    let mut reached = 0;
    for (_, bytes) in corpus("hostile_masters") {
        let mut bench = feed_replica(&bytes, &mut Rng::with_seed(1)).unwrap();
        let list = bench.ask(&[b"LRANGE", b"l", b"0", b"-1"]);
        reached += usize::from(list.windows(3).any(|word| word == b"\nx\r"));
    }
    assert!(reached >= 3, "full, marked and partial: {reached}");
    let framed = corpus("peer_frames").iter().filter(|(_, bytes)| peer_codec::decode(bytes).is_ok()).count();
    assert!(framed >= 8, "{framed}");
    for (name, bytes) in corpus("acl_rules").iter().filter(|(name, _)| name == "file") {
        assert_eq!(Acl::default().load(&String::from_utf8_lossy(bytes), "f"), Ok(()), "{name}");
    }
}
