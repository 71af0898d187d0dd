//! Slot moves between real servers. Shard 0 is always the source and shard 1 the target.

use super::mock_sentinel::{MockCluster, await_blocked, key_in_slot, moved, report};
use crate::modern::streams;
use crate::replication::offset;
use crate::support::scan::{self, Scan};
use crate::support::{Process, Wire, eventually};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use vedette::base::model::cluster::{ExportPhase, ExportReport, SlotSet};
use vedette::base::resp::{Reply, encode};
use vedette::base::stdx::Rng;

const MOVING_SLOTS: u16 = 20;
/// An expiry time that no test reaches.
const LATER_MS: u64 = 4_000_000_000_000;

pub(super) fn moving() -> SlotSet {
    SlotSet::range(0, MOVING_SLOTS - 1)
}

/// One hash tag for each moving slot.
pub(super) fn tags() -> &'static [String] {
    static TAGS: std::sync::OnceLock<Vec<String>> = std::sync::OnceLock::new();
    TAGS.get_or_init(|| moving().iter().map(key_in_slot).collect())
}

pub(super) fn start(replicas: usize, directives: &[&str]) -> MockCluster {
    MockCluster::start_with(2, replicas, &[&["--enable-debug-command", "yes"], directives].concat())
}

#[track_caller]
pub(super) fn run(server: &Process, line: &str) -> Reply {
    let reply = server.connect().line(line);
    assert_eq!(reply.error(), None, "{line}");
    reply
}

/// Pipelines commands whose arguments are separated by spaces.
pub(super) fn run_all(server: &Process, lines: &[String]) {
    let mut wire = server.connect();
    for lines in lines.chunks(500) {
        let mut bytes = Vec::new();
        lines.iter().for_each(|line| encode::command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
        wire.send_raw(&bytes);
        lines.iter().for_each(|line| assert_eq!(wire.next().unwrap().error(), None, "{line}"));
    }
}

/// Writes strings that are spread evenly over the moving slots.
pub(super) fn fill(cluster: &MockCluster, keys: usize, value_bytes: usize) {
    let line = |n: usize| format!("SET {}key{n} {}", tags()[n % tags().len()], "v".repeat(value_bytes));
    run_all(cluster.master(0), &(0..keys).map(line).collect::<Vec<_>>());
}

pub(super) fn hold(cluster: &MockCluster, point: &str) {
    run(cluster.master(0), &format!("DEBUG CLUSTER-HOLD-MOVE {point}"));
}

/// The source gets the map first, so its handshake may have to wait for the target's map.
pub(super) fn begin(cluster: &mut MockCluster) {
    cluster.add_attempt(moving(), 0, 1, cluster.shards[1].len() - 1);
    cluster.publish();
}

pub(super) fn abort(cluster: &mut MockCluster) {
    cluster.map.moves.clear();
    cluster.publish();
}

#[track_caller]
pub(super) fn await_phase(cluster: &MockCluster, phase: ExportPhase) -> ExportReport {
    let export = || report(cluster.master(0)).export.expect("the source reports its export");
    let outcomes = [ExportPhase::Sealed, ExportPhase::Failed, ExportPhase::Refused];
    eventually(&format!("the export is {phase:?}"), || {
        let export = export();
        assert!(export.phase == phase || !outcomes.contains(&export.phase), "expected {phase:?}: {export:?}");
        export.phase == phase
    });
    export()
}

#[track_caller]
pub(super) fn await_error(cluster: &MockCluster, phase: ExportPhase, text: &str) {
    let error = await_phase(cluster, phase).error.unwrap();
    assert!(error.contains(text), "{error}");
}

#[track_caller]
pub(super) fn commit(cluster: &mut MockCluster) {
    await_phase(cluster, ExportPhase::Sealed);
    cluster.assign_slots(&moving(), 1);
    cluster.publish();
}

/// Includes hidden keys.
pub(super) fn stored_keys(server: &Process) -> i64 {
    let stats = run(server, "MEMORY STATS");
    let mut fields =
        stats.as_array().unwrap().iter().skip_while(|field| field.as_str() != Some("keys.count"));
    fields.nth(1).unwrap().as_integer().unwrap()
}

#[track_caller]
pub(super) fn await_stored_keys(servers: &[Process], keys: i64) {
    for server in servers {
        eventually(&format!("the server stores {keys} keys"), || stored_keys(server) == keys);
    }
}

pub(super) fn info_field(server: &Process, name: &str) -> u64 {
    let info = run(server, "INFO");
    let value = info.as_str().unwrap().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no {name}")).parse().unwrap()
}

/// Small values of every type in each moving slot, and large ones in a few.
fn initial_data() -> Vec<String> {
    let mut lines = Vec::new();
    for (index, tag) in tags().iter().enumerate() {
        let elements = if index % 8 == 3 { 30 } else { 1 };
        for round in 0..elements {
            let words = |word: &dyn Fn(usize) -> String| {
                (round * 100..round * 100 + 100).map(word).collect::<Vec<_>>().join(" ")
            };
            lines.push(format!("RPUSH {tag}list {}", words(&|n| format!("item{n}"))));
            lines.push(format!("SADD {tag}set {}", words(&|n| format!("member{n}"))));
            lines.push(format!("HSET {tag}hash {}", words(&|n| format!("field{n} {n}"))));
            let (names, at_ms) = (words(&|n| format!("field{}", n / 2 * 2)), LATER_MS + round as u64);
            lines.push(format!("HPEXPIREAT {tag}hash {at_ms} FIELDS 100 {names}"));
            lines.push(format!("ZADD {tag}zset {}", words(&|n| format!("{n}.5 member{n}"))));
            lines.extend((1..=20).map(|n| format!("XADD {tag}stream {round}-{n} f {}", "x".repeat(200))));
        }
        lines.push(format!("XGROUP CREATE {tag}stream readers 0"));
        lines.push(format!("XREADGROUP GROUP readers ada COUNT 3 STREAMS {tag}stream >"));
        lines.push(format!("SETRANGE {tag}text {} end", if index == 5 { 1_200_000 } else { 10 }));
        lines.push(format!("PFADD {tag}hll a b c"));
        lines
            .extend(["text", "hash", "zset", "stream"].map(|key| format!("PEXPIREAT {tag}{key} {LATER_MS}")));
        lines.extend((0..50).map(|n| format!("SET {tag}key{n} {n}")));
    }
    lines
}

/// A deterministic write, so that it has the same result on a standalone server.
fn random_write(rng: &mut Rng, n: usize) -> String {
    let (tag, key) = (&tags()[rng.usize(..tags().len())], rng.usize(..60));
    match rng.u8(..17) {
        0 => format!("INCR {tag}key{key}"),
        1 => format!("DEL {tag}key{key}"),
        2 => format!("RPUSH {tag}list new{n}"),
        3 => format!("LMOVE {tag}list {tag}other LEFT RIGHT"),
        4 => format!("HINCRBY {tag}hash field{key} 1"),
        5 => format!("ZINCRBY {tag}zset 1 member{key}"),
        6 => format!("ZPOPMIN {tag}zset"),
        7 => format!("APPEND {tag}text {n}"),
        8 => format!("XADD {tag}stream 1000-{n} f v"),
        9 => format!("XREADGROUP GROUP readers bob COUNT 1 STREAMS {tag}stream >"),
        10 => format!("SUNIONSTORE {tag}union {tag}set"),
        11 => format!("COPY {tag}key{key} {tag}copy REPLACE"),
        12 => format!("PEXPIREAT {tag}hash {}", LATER_MS + n as u64),
        13 => format!("SORT {tag}set ALPHA LIMIT {key} 3 STORE {tag}sorted"),
        14 => format!("HSETEX {tag}hash PXAT {} FIELDS 1 field{key} {n}", LATER_MS + n as u64),
        15 => format!("HGETEX {tag}hash PERSIST FIELDS 1 field{key}"),
        _ => format!("PFADD {tag}hll {n}"),
    }
}

/// The digest leaves out expiry times and consumer groups.
fn contents(server: &Process) -> Vec<Reply> {
    let mut wire = server.connect();
    let lines = tags().iter().flat_map(|tag| {
        let expiry = ["text", "hash", "zset", "stream", "list"].map(|key| format!("PEXPIRETIME {tag}{key}"));
        let fields = format!("HPEXPIRETIME {tag}hash FIELDS 4 field0 field1 field98 field2998");
        expiry.into_iter().chain([fields, format!("XPENDING {tag}stream readers")])
    });
    lines.chain(["DEBUG DIGEST".to_owned()]).map(|line| wire.line(&line)).collect()
}

#[test]
fn streams_move_with_records_and_released_entries() {
    let mut cluster = start(0, &["--redis-compatibility", "latest"]);
    // A small stream moves as one payload, a large one as commands.
    let filled = [12, 200].map(|entries| {
        let key = format!("{}stream{entries}", tags()[0]);
        let ids = streams::fill(cluster.master(0), &key, entries);
        (streams::describe(cluster.master(0), &key, &[]), key, ids)
    });
    begin(&mut cluster);
    commit(&mut cluster);
    for (before, key, ids) in filled {
        assert_eq!(streams::describe(cluster.master(1), &key, &[]), before);
        streams::assert_behaves_as_filled(cluster.master(1), &key, &ids);
    }
}

#[test]
fn all_types_move_under_writes_and_snapshots() {
    let mut cluster = start(1, &[]);
    let reference = Process::vedette(&["--enable-debug-command", "yes"]);
    let data = initial_data();
    [cluster.master(0), &reference].into_iter().for_each(|server| run_all(server, &data));
    let (is_done, writes) = (AtomicBool::new(false), AtomicUsize::new(0));
    let (mut wire, target) = (cluster.master(0).connect(), cluster.master(1).connect());
    let mut target = Some(target);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut rng, mut expected) = (Rng::with_seed(1), reference.connect());
            // The limit ends the thread if the test fails.
            while !is_done.load(Ordering::Relaxed) && writes.load(Ordering::Relaxed) < 500_000 {
                let line = random_write(&mut rng, writes.fetch_add(1, Ordering::Relaxed));
                let mut reply = wire.line(&line);
                if reply.error().is_some_and(|error| error.starts_with("MOVED")) {
                    wire = target.take().expect("only the source redirects");
                    reply = wire.line(&line);
                }
                assert_eq!(reply, expected.line(&line), "{line}");
            }
        });
        let await_writes = || {
            let before = writes.load(Ordering::Relaxed);
            eventually("the writer makes progress", || writes.load(Ordering::Relaxed) > before + 100);
        };
        hold(&cluster, "copying");
        cluster.add_attempt(moving(), 0, 1, 1);
        cluster.map.moves[0].rate = 8 << 20;
        cluster.publish();
        await_phase(&cluster, ExportPhase::Copying);
        await_writes();
        (0..2).for_each(|shard| drop(run(cluster.master(shard), "BGSAVE")));
        hold(&cluster, "streaming");
        await_phase(&cluster, ExportPhase::Streaming);
        await_writes();
        hold(&cluster, "off");
        commit(&mut cluster);
        await_writes();
        is_done.store(true, Ordering::Relaxed);
    });
    let expected = contents(&reference);
    assert_eq!(contents(cluster.master(1)), expected);
    eventually("the replica has the same data", || {
        Some(&run(cluster.replica(1, 0), "DEBUG DIGEST")) == expected.last()
    });
    await_stored_keys(&cluster.shards[0], 0);
    for shard in 0..2 {
        eventually("the snapshot is written", || info_field(cluster.master(shard), "rdb_saves") == 1);
    }
    assert_eq!(info_field(cluster.master(0), "cluster_exports_committed"), 1);
    assert_eq!(info_field(cluster.master(1), "cluster_imports_committed"), 1);
    let sent = info_field(cluster.master(0), "cluster_move_bytes_sent");
    assert_eq!(info_field(cluster.master(1), "cluster_move_bytes_received"), sent);
}

#[test]
fn imported_keys_stay_hidden_and_do_not_expire() {
    let mut cluster = start(1, &["--notify-keyspace-events", "KEA"]);
    fill(&cluster, 100, 10);
    let (revived, expired) = (format!("{}revived", tags()[0]), format!("{}expired", tags()[1]));
    let mut events = cluster.master(1).connect();
    events.line("PSUBSCRIBE __key*");
    run(cluster.master(0), "DEBUG SET-ACTIVE-EXPIRE 0");
    run(cluster.master(0), &format!("SET {expired} 1 PX 1"));
    hold(&cluster, "streaming");
    begin(&mut cluster);
    await_stored_keys(&cluster.shards[1], 101);
    for server in &cluster.shards[1] {
        assert_eq!(run(server, "DBSIZE"), Reply::Integer(0));
        assert_eq!(run(server, "KEYS *"), Reply::Array(Vec::new()));
        assert_eq!(run(server, "RANDOMKEY"), Reply::Null);
    }

    // The paused target applies both commands only after the expiry time.
    run(cluster.master(1), "CLIENT PAUSE 60000 WRITE");
    let script = "redis.call('SET', KEYS[1], 1, 'PX', 1) redis.call('PERSIST', KEYS[1])";
    assert_eq!(cluster.master(0).connect().ask(&["EVAL", script, "1", &revived]), Reply::Null);
    assert!(events.is_silent_for(Duration::from_millis(150)));
    assert_eq!(stored_keys(cluster.master(1)), 101, "the import waits for the end of the pause");
    run(cluster.master(1), "CLIENT UNPAUSE");
    await_stored_keys(&cluster.shards[1], 102);
    run(cluster.master(0), "DEBUG SET-ACTIVE-EXPIRE 1");
    await_stored_keys(&cluster.shards[1], 101);

    hold(&cluster, "off");
    commit(&mut cluster);
    assert_eq!(run(cluster.master(1), &format!("TTL {revived}")), Reply::Integer(-1));
    cluster.shards[1].iter().for_each(|server| assert_eq!(run(server, "DBSIZE"), Reply::Integer(101)));
}

#[test]
fn second_attempt_succeeds_after_an_abort_in_every_phase() {
    let mut cluster = start(1, &[]);
    fill(&cluster, 2000, 10);
    let phases = [
        ("connecting", ExportPhase::Connecting),
        ("copying", ExportPhase::Copying),
        ("streaming", ExportPhase::Streaming),
        ("frozen", ExportPhase::Frozen),
        ("sealed", ExportPhase::Frozen),
        ("off", ExportPhase::Sealed),
    ];
    for (index, (point, phase)) in phases.into_iter().enumerate() {
        hold(&cluster, point);
        begin(&mut cluster);
        await_phase(&cluster, phase);
        if phase != ExportPhase::Connecting {
            eventually("the target has keys", || stored_keys(cluster.replica(1, 0)) > 0);
        }
        abort(&mut cluster);
        assert_eq!(report(cluster.master(0)).export, None);
        await_stored_keys(&cluster.shards[1], 0);
        assert_eq!(run(cluster.master(0), &format!("DEL {0}key{index}", tags()[index])), Reply::Integer(1));
    }
    let digest = run(cluster.master(0), "DEBUG DIGEST");
    begin(&mut cluster);
    commit(&mut cluster);
    assert_eq!(run(cluster.master(1), "DEBUG DIGEST"), digest);
    assert_eq!(info_field(cluster.master(0), "cluster_exports_aborted"), 6);
}

#[test]
fn commands_wait_on_both_sides_until_the_commit() {
    let mut cluster = start(0, &[]);
    let key = &tags()[0];
    run(cluster.master(0), &format!("SET {key} 1"));
    let mut sentinel = cluster.master(0).connect();
    let map = String::from_utf8(cluster.map.encode()).unwrap();
    assert!(sentinel.ask(&["VEDETTE", "MAP", "shard-0", &map]).is_ok());
    begin(&mut cluster);
    assert_eq!(sentinel.next(), Some(Reply::Push(vec![Reply::Bulk(b"vedette-move-changed".to_vec())])));
    let export = await_phase(&cluster, ExportPhase::Sealed);
    assert_eq!((export.keys_sent, export.keys_total), (1, 1));

    let mut clients = [(0, "GET"), (0, "INCR"), (1, "INCR")].map(|(shard, name)| {
        let mut wire = cluster.master(shard).connect();
        wire.send(&[name, key]).unwrap();
        wire
    });
    await_blocked(cluster.master(0), 2);
    await_blocked(cluster.master(1), 1);
    run(cluster.master(0), &format!("SET {} 1", cluster.key(0, 100)));
    commit(&mut cluster);
    let redirect = moved(key, cluster.master(1));
    assert_eq!(
        clients.each_mut().map(|wire| wire.next().unwrap()),
        [redirect.clone(), redirect, Reply::Integer(2)]
    );
}

/// Checks that a write to a moving slot waits on the source, and runs there after the abort.
#[track_caller]
fn assert_frozen_until_abort(cluster: &mut MockCluster) {
    let mut client = cluster.master(0).connect();
    client.send(&["SET", &tags()[0], "1"]).unwrap();
    await_blocked(cluster.master(0), 1);
    abort(cluster);
    assert!(client.next().unwrap().is_ok());
}

#[test]
fn source_stays_frozen_when_the_replicas_of_the_target_do_not_acknowledge() {
    let mut cluster = start(1, &[]);
    fill(&cluster, 20, 10);
    hold(&cluster, "frozen");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Frozen);
    cluster.shards[1][1].kill();
    hold(&cluster, "off");
    await_error(&cluster, ExportPhase::Failed, "waiting for acknowledgements from its replicas");
    assert_frozen_until_abort(&mut cluster);
}

#[test]
fn append_only_files_restore_both_sides() {
    let mut cluster = start(0, &["--appendonly", "yes", "--appendfsync", "no"]);
    fill(&cluster, 200, 10);
    let digest = run(cluster.master(0), "DEBUG DIGEST");
    let restart = |cluster: &mut MockCluster, shard: usize| {
        cluster.shards[shard][0].kill();
        cluster.shards[shard][0].restart();
        cluster.map.shards[shard].epoch += 1;
        cluster.assign_roles(shard);
        cluster.publish();
    };

    // The restarted source cannot know that it was sealed.
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Sealed);
    restart(&mut cluster, 0);
    await_error(&cluster, ExportPhase::Failed, "restart");
    assert_frozen_until_abort(&mut cluster);
    run(cluster.master(0), &format!("DEL {}", tags()[0]));

    begin(&mut cluster);
    commit(&mut cluster);
    // The source deletes its keys only after the target has stored the map.
    await_stored_keys(&cluster.shards[0], 0);
    // The reply to a write waits for the earlier records of the file.
    let own_key = cluster.key(0, 0);
    run(cluster.master(0), &format!("SET {own_key} 1"));
    (0..2).for_each(|shard| restart(&mut cluster, shard));
    assert_eq!(stored_keys(cluster.master(0)), 1);
    assert_eq!(run(cluster.master(1), "DEBUG DIGEST"), digest);
}

#[test]
fn failover_of_the_target_deletes_the_partial_import() {
    let mut cluster = start(1, &[]);
    fill(&cluster, 200, 10);
    hold(&cluster, "streaming");
    begin(&mut cluster);
    await_stored_keys(&cluster.shards[1], 200);
    cluster.fail_over(1, 0);
    await_stored_keys(&cluster.shards[1], 0);
    hold(&cluster, "off");
    begin(&mut cluster);
    commit(&mut cluster);
    await_stored_keys(&cluster.shards[1], 200);
}

#[test]
fn scans_continue_on_the_target_of_a_move() {
    let mut cluster = start(1, &[]);
    let (mut source, prefix) =
        (cluster.master(0).connect(), format!("{{{}}}", tags()[0].trim_matches(['{', '}'])));
    scan::fill(&mut source, &prefix);
    let mut scans = scan::COMMANDS.map(|command| Scan::new(command, &prefix));
    scans.iter_mut().for_each(|scan| scan.step(&mut source));
    begin(&mut cluster);
    commit(&mut cluster);
    for scan in scans {
        scan.finish(&mut [cluster.master(1).connect()]);
    }
}

#[test]
fn scripts_functions_and_script_effects_move() {
    let mut cluster = start(1, &[]);
    let library = |name: &str, result: u32| {
        format!(
            "#!lua name={name}\nredis.register_function{{function_name='{name}', flags={{'no-writes'}}, callback=function() return {result} end}}"
        )
    };
    let load = |server: &Process, name: &str, result: u32| {
        let reply = server.connect().ask(&["FUNCTION", "LOAD", "REPLACE", &library(name, result)]);
        assert_eq!(reply.as_str(), Some(name), "{reply:?}");
    };
    let mut source = cluster.master(0).connect();
    load(cluster.master(0), "early", 1);
    load(cluster.master(0), "shared", 2);
    load(cluster.master(1), "shared", 0);
    source.line("EVAL return 0");
    let early = source.ask(&["SCRIPT", "LOAD", "return 3"]);
    begin(&mut cluster);
    await_error(&cluster, ExportPhase::Refused, "library 'shared' has different code");
    abort(&mut cluster);

    load(cluster.master(1), "shared", 2);
    hold(&cluster, "streaming");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Streaming);
    load(cluster.master(0), "late", 4);
    let late = source.ask(&["SCRIPT", "LOAD", "return 5"]);
    let script = "redis.call('SET', ARGV[1], 1) redis.call('SET', ARGV[3], 1) \
                  redis.set_repl(redis.REPL_NONE) redis.call('SET', ARGV[2], 1)";
    let staying = cluster.key(0, 100);
    assert_eq!(source.ask(&["EVAL", script, "0", &tags()[0], &tags()[1], &staying]), Reply::Null);
    hold(&cluster, "off");
    commit(&mut cluster);

    await_stored_keys(&cluster.shards[1], 2);
    for server in &cluster.shards[1] {
        let results = ["early", "shared", "late"].map(|name| run(server, &format!("FCALL_RO {name} 0")));
        assert_eq!(results, [1, 2, 4].map(Reply::Integer));
        let results = [&early, &late].map(|sha| run(server, &format!("EVALSHA {} 0", sha.as_str().unwrap())));
        assert_eq!(results, [3, 5].map(Reply::Integer));
    }
    // Scripts from EVAL move too, and only they can be evicted afterwards.
    let mut target = cluster.master(1).connect();
    let digests = ["return", script].map(|text| vedette::base::stdx::sha1::hex(text.as_bytes()));
    let exists = ["SCRIPT", "EXISTS", &digests[0], &digests[1]];
    assert_eq!(target.ask(&exists).as_array().unwrap(), [1, 1].map(Reply::Integer));
    for number in 0..500 {
        target.line(&format!("EVAL return({number}) 0"));
    }
    assert_eq!(target.ask(&exists).as_array().unwrap(), [0, 0].map(Reply::Integer));
    let results =
        [early, late].map(|sha| run(cluster.master(1), &format!("EVALSHA {} 0", sha.as_str().unwrap())));
    assert_eq!(results, [3, 5].map(Reply::Integer));
}

#[test]
fn move_that_begins_during_a_busy_script_applies_each_effect_once() {
    let mut cluster = start(0, &["--busy-reply-threshold", "10"]);
    let script = "redis.call('INCR', KEYS[1]) \
                  while not string.find(redis.call('INFO', 'vedette'), 'keys_sent') do for _ = 1, 1e5 do end end \
                  return redis.call('INCR', KEYS[1])";
    let mut client = cluster.master(0).connect();
    client.send(&["EVAL", script, "1", &tags()[0]]).unwrap();
    eventually("the script is busy", || cluster.master(0).connect().line("PING").error().is_some());
    begin(&mut cluster);
    assert_eq!(client.next(), Some(Reply::Integer(2)));
    commit(&mut cluster);
    assert_eq!(run(cluster.master(1), &format!("GET {}", tags()[0])).as_str(), Some("2"));
}

#[test]
fn source_needs_only_the_replconf_and_psync_permissions() {
    let mut cluster = start(0, &["--masteruser", "mover", "--masterauth", "secret"]);
    fill(&cluster, 20, 10);
    run(cluster.master(1), "ACL SETUSER mover on >secret +ping +replconf");
    begin(&mut cluster);
    await_error(&cluster, ExportPhase::Failed, "NOPERM");
    abort(&mut cluster);
    run(cluster.master(1), "ACL SETUSER mover -ping +psync");
    begin(&mut cluster);
    commit(&mut cluster);
    assert_eq!(run(cluster.master(1), "DBSIZE"), Reply::Integer(20));
}

#[test]
fn flushes_and_unpropagated_writes_fail_the_attempt() {
    let mut cluster = start(0, &[]);
    let populate = format!("DEBUG POPULATE 1 {}", tags()[0]);
    let cases = [
        (0, "FLUSHALL", "the source was flushed"),
        (1, "FLUSHDB", "the target was flushed"),
        (0, "DEBUG RELOAD", "the source ran DEBUG RELOAD"),
        (1, "DEBUG RELOAD", "the target ran DEBUG RELOAD"),
        (0, &populate, "slot 0 has 2 keys on the source, but 1 on the target"),
    ];
    for (shard, command, reason) in cases {
        fill(&cluster, 20, 10);
        hold(&cluster, "streaming");
        begin(&mut cluster);
        await_stored_keys(&cluster.shards[1], 20);
        run(cluster.master(shard), command);
        hold(&cluster, "off");
        await_error(&cluster, ExportPhase::Failed, reason);
        await_stored_keys(&cluster.shards[1], 0);
        abort(&mut cluster);
    }
}

#[test]
fn writers_wait_while_the_target_is_far_behind() {
    let mut cluster = start(1, &["--client-output-buffer-limit", "replica 8mb 0 0"]);
    hold(&cluster, "streaming");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Streaming);
    run(cluster.master(1), "CLIENT PAUSE 60000 WRITE");
    let mut writer = cluster.master(0).connect();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let value = "v".repeat(512 * 1024);
            (0..100).for_each(|_| assert!(writer.ask(&["SET", &tags()[0], &value]).is_ok()));
        });
        await_blocked(cluster.master(0), 1);
        assert!(info_field(cluster.master(0), "cluster_move_buffer_bytes") < 40 << 20);
        run(cluster.master(1), "CLIENT UNPAUSE");
    });
    hold(&cluster, "off");
    commit(&mut cluster);
    assert!(offset(cluster.replica(1, 0)) > 50 << 20);
    let syncs = ["sync_full", "sync_partial_ok"].map(|name| info_field(cluster.master(1), name));
    assert_eq!(syncs.iter().sum::<u64>(), 1, "the replica's output buffer never overflowed");
}

#[test]
fn target_accepts_only_a_listed_attempt_and_only_once() {
    let mut cluster = start(0, &[]);
    hold(&cluster, "connecting");
    let attempt = cluster.add_attempt(moving(), 0, 1, 0);
    let handshake = format!("REPLCONF vedette-import {} {attempt} 0 0", cluster.map.id);
    let mut wire = cluster.master(1).connect();
    let assert_error = |wire: &mut Wire, line: &str, text: &str| {
        let reply = wire.line(line);
        assert!(reply.error().is_some_and(|error| error.contains(text)), "{line}: {reply:?}");
    };
    assert_error(&mut wire, &handshake, "TRYAGAIN");
    cluster.publish();
    assert_error(&mut wire, "REPLCONF vedette-import-data x", "no slot import");
    assert_error(&mut wire, &handshake.replace("cccc", "dddd"), "another cluster");
    assert_error(&mut cluster.master(0).connect(), &handshake, "does not list");
    assert!(wire.line(&handshake).is_ok());
    assert_error(&mut cluster.master(1).connect(), &handshake, "already accepted");

    let own_key = cluster.key(1, 0);
    let reply = wire.ask(&["REPLCONF", "vedette-import-data", &format!("SET {own_key} 1\r\n")]);
    assert!(reply.error().is_some_and(|error| error.contains("not in the moving slots")), "{reply:?}");
    assert_eq!(stored_keys(cluster.master(1)), 0);
}

#[test]
fn frozen_slots_are_neither_expired_nor_evicted() {
    let mut cluster = start(0, &["--maxmemory-policy", "allkeys-random"]);
    let (tag, other) = (&tags()[0], key_in_slot(MOVING_SLOTS));
    run_all(
        cluster.master(0),
        &[
            "DEBUG SET-ACTIVE-EXPIRE 0".to_owned(),
            format!("HSETEX {tag}hash PX 1 FIELDS 1 f v"),
            format!("SET {tag}due v PX 1"),
            format!("SET {tag}kept v"),
            format!("SET {other} v PX 1"),
        ],
    );
    hold(&cluster, "frozen");
    begin(&mut cluster);
    await_phase(&cluster, ExportPhase::Frozen);
    run(cluster.master(0), "DEBUG SET-ACTIVE-EXPIRE 1");
    eventually("other slots expire", || info_field(cluster.master(0), "expired_keys") > 0);
    for line in ["KEYS *", "CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"] {
        run(cluster.master(0), line);
    }
    assert_eq!(stored_keys(cluster.master(0)), 3);
    abort(&mut cluster);
    await_stored_keys(&cluster.shards[0], 1);
}

#[test]
fn a_hash_tag_in_the_pattern_limits_a_scan_to_its_slot() {
    let cluster = start(0, &[]);
    fill(&cluster, 20_000, 1);
    let (mut cursor, mut calls, mut keys) = ("0".to_owned(), 0, 0);
    while calls == 0 || cursor != "0" {
        let reply = run(cluster.master(0), &format!("SCAN {cursor} MATCH {}* COUNT 100", tags()[7]));
        let [next, page] = reply.as_array().unwrap() else { panic!("{reply:?}") };
        (cursor, calls, keys) =
            (next.as_str().unwrap().to_owned(), calls + 1, keys + page.as_array().unwrap().len());
    }
    assert!(keys == 1000 && calls <= 11, "{keys} keys in {calls} calls");
    assert_eq!(run(cluster.master(0), &format!("KEYS {}*", tags()[7])).as_array().unwrap().len(), 1000);
}
