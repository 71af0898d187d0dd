//! Released entries, idempotence records and claims on real servers: in replicas, files and blocked reads.

use crate::support::{Peer, Process, Wire, eventually};
use vedette::base::resp::Reply;

const LATEST: [&str; 2] = ["--redis-compatibility", "latest"];

fn start(directives: &[&str]) -> Process {
    Process::vedette(&[&LATEST, directives].concat())
}

#[track_caller]
fn run(wire: &mut Wire, line: &str) -> Reply {
    let reply = wire.line(line);
    assert_eq!(reply.error(), None, "{line}");
    reply
}

/// The strings and numbers of a reply, in order.
fn words(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Array(items) => items.iter().flat_map(words).collect(),
        Reply::Bulk(bytes) => vec![bytes.escape_ascii().to_string()],
        Reply::Integer(number) => vec![number.to_string()],
        other => vec![format!("{other:?}")],
    }
}

/// XINFO STREAM FULL without what may differ between copies: consumer times, node layout and `ignored`.
pub fn describe(server: &Process, key: &str, ignored: &[&str]) -> Vec<String> {
    let mut all = words(&server.connect().line(&format!("XINFO STREAM {key} FULL COUNT 0")));
    let local = ["seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"];
    for at in 1..all.len() {
        if local.iter().chain(ignored).any(|name| *name == all[at - 1]) {
            all[at].clear();
        }
    }
    all
}

fn field(server: &Process, key: &str, name: &str) -> Option<String> {
    describe(server, key, &[]).into_iter().skip_while(|word| word != name).nth(1)
}

/// Gives `key` released entries, one of them deleted, settings, and records, one of them for a deleted entry.
/// Returns the replies to the messages of [`resend`].
pub fn fill(server: &Process, key: &str, entries: usize) -> Vec<Reply> {
    let mut wire = server.connect();
    let value = "v".repeat(1000);
    (1..=entries).for_each(|n| _ = run(&mut wire, &format!("XADD {key} {n} f {value}")));
    for line in [
        "XCFGSET KEY IDMP-DURATION 5000 IDMP-MAXSIZE 7",
        "XGROUP CREATE KEY g 0",
        "XGROUP CREATE KEY other 0",
        "XREADGROUP GROUP g a COUNT 9 STREAMS KEY >",
        "XREADGROUP GROUP other b COUNT 9 NOACK STREAMS KEY >",
        "XNACK KEY g FAIL IDS 3 7 3 8",
        "XNACK KEY g FATAL IDS 1 5",
        "XTRIM KEY MINID 2 DELREF",
        "XACKDEL KEY g ACKED IDS 1 4",
        "XDELEX KEY IDS 1 8",
        "XACK KEY g 9",
        "XTRIM KEY MINID 10 ACKED",
    ] {
        run(&mut wire, &line.replace("KEY", key));
    }
    let ids = resend(server, key);
    run(&mut wire, &format!("XDEL {key} {}", words(&ids[0])[0]));
    assert_eq!(resend(server, key), ids);
    ids
}

fn resend(server: &Process, key: &str) -> Vec<Reply> {
    let mut wire = server.connect();
    let options = ["IDMP p one", "IDMP p two", "IDMPAUTO q"];
    options.iter().map(|option| run(&mut wire, &format!("XADD {key} {option} * a 1 b 2"))).collect()
}

/// Checks what XINFO does not show: the records themselves, and the order of release.
pub fn assert_behaves_as_filled(server: &Process, key: &str, ids: &[Reply]) {
    assert_eq!(resend(server, key), ids);
    let line = format!("XREADGROUP GROUP g c COUNT 3 CLAIM 3600000 STREAMS {key} >");
    let claimed = words(&run(&mut server.connect(), &line));
    assert_eq!(Vec::from_iter(claimed.iter().filter(|word| word.ends_with("-0"))), ["7-0", "3-0", "5-0"]);
}

fn follow(replica: &Process, master: &Process) {
    run(&mut master.connect(), "CONFIG SET repl-diskless-sync-delay 0");
    run(&mut replica.connect(), &format!("REPLICAOF 127.0.0.1 {}", master.port));
    await_info(replica, "master_link_status:up");
}

fn await_info(server: &Process, text: &str) {
    eventually(text, || words(&server.connect().line("INFO")).concat().contains(text));
}

fn await_equal(replica: &Process, master: &Process, key: &str) {
    eventually("the replica has the stream", || describe(replica, key, &[]) == describe(master, key, &[]));
}

/// One stream arrives in the snapshot and one as commands.
fn assert_replicates(master: &Process, replica: &Process) {
    let copied = fill(master, "copied", 12);
    follow(replica, master);
    let streamed = fill(master, "streamed", 12);
    await_equal(replica, master, "copied");
    await_equal(replica, master, "streamed");
    run(&mut replica.connect(), "REPLICAOF NO ONE");
    assert_behaves_as_filled(replica, "copied", &copied);
    assert_behaves_as_filled(replica, "streamed", &streamed);
}

#[test]
fn promoted_replica_has_records_and_released_entries() {
    assert_replicates(&start(&[]), &start(&["--stream-idmp-duration", "1"]));
}

#[test]
fn replicates_from_and_to_redis_8() {
    let Some(master) = Process::peer(Peer::Redis8, &[]) else { return };
    assert_replicates(&master, &start(&[]));
    assert_replicates(&start(&[]), &Process::peer(Peer::Redis8, &[]).unwrap());
}

#[test]
fn redis_7_follows_deletions_that_respect_groups() {
    let (master, replica) = (Process::vedette(&[]), Process::redis(&[]));
    follow(&replica, &master);
    let mut wire = master.connect();
    (1..=9).for_each(|n| _ = run(&mut wire, &format!("XADD s {n} f v")));
    for line in [
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g a STREAMS s >",
        "XREADGROUP GROUP g b COUNT 2 CLAIM 0 STREAMS s >",
        "XADD s DELREF MAXLEN 9 10 f v",
        "XACKDEL s g IDS 1 3",
        "XDELEX s DELREF IDS 1 4",
        "XACK s g 2 6 8",
        "XTRIM s MAXLEN 0 ACKED",
    ] {
        run(&mut wire, line);
    }
    assert_eq!(field(&master, "s", "length").unwrap(), "4");
    await_equal(&replica, &master, "s");
}

#[test]
fn trimming_between_pending_entries_leaves_no_deleted_id_on_a_replica() {
    let (master, replica) = (start(&[]), start(&[]));
    follow(&replica, &master);
    let mut wire = master.connect();
    (1..=3).for_each(|n| _ = run(&mut wire, &format!("XADD s {n} f v")));
    for line in
        ["XGROUP CREATE s g 0", "XREADGROUP GROUP g a STREAMS s >", "XACK s g 2", "XTRIM s MAXLEN 0 ACKED"]
    {
        run(&mut wire, line);
    }
    await_equal(&replica, &master, "s");
    assert_eq!(field(&replica, "s", "max-deleted-entry-id").unwrap(), "0-0");
}

#[test]
fn restart_keeps_records_and_released_entries() {
    let log = ["--appendonly", "yes", "--appendfsync", "always", "--aof-use-rdb-preamble", "no"];
    // As in Redis, a base of commands does not keep the number of duplicates.
    let cases: [(&[&str], &str, &[&str]); 3] =
        [(&[], "SAVE", &[]), (&log, "PING", &[]), (&log, "BGREWRITEAOF", &["iids-duplicates"])];
    for (directives, command, ignored) in cases {
        let mut server = start(directives);
        let ids = fill(&server, "s", 12);
        let before = describe(&server, "s", ignored);
        await_info(&server, "aof_rewrite_in_progress:0");
        run(&mut server.connect(), command);
        await_info(&server, "aof_rewrite_in_progress:0");
        server.kill();
        server.restart();
        assert_eq!(describe(&server, "s", ignored), before, "{command}");
        assert_behaves_as_filled(&server, "s", &ids);
    }
}

#[test]
fn records_expire_on_master_and_replica() {
    let (master, replica) = (start(&["--stream-idmp-duration", "1"]), start(&[]));
    follow(&replica, &master);
    let first = resend(&master, "s");
    run(&mut master.connect(), "RENAME s t");
    for server in [&master, &replica] {
        eventually("the records expire", || {
            field(server, "t", "pids-tracked").is_some_and(|count| count == "0")
        });
    }
    assert!(resend(&master, "t").iter().all(|id| !first.contains(id)));
}

#[test]
fn blocked_reads_are_served_by_a_release_by_time_and_by_the_newest_entry() {
    let server = start(&[]);
    let (mut writer, mut reader) = (server.connect(), server.connect());
    let mut serve = |read: &str, writes: &[&str]| {
        reader.send(&Vec::from_iter(read.split(' '))).unwrap();
        if !writes.is_empty() {
            await_info(&server, "blocked_clients:1");
        }
        writes.iter().for_each(|line| _ = run(&mut writer, line));
        reader.next().unwrap()
    };
    let newest = serve("XREAD BLOCK 0 STREAMS s +", &["MULTI", "XADD s 1 f a", "XADD s 2 f b", "EXEC"]);
    assert_eq!(words(&newest), ["s", "2-0", "f", "b"]);
    serve("XGROUP CREATE s g 0", &[]);
    serve("XREADGROUP GROUP g a STREAMS s >", &[]);
    let released =
        serve("XREADGROUP GROUP g b BLOCK 0 CLAIM 3600000 STREAMS s >", &["XNACK s g FAIL IDS 1 2"]);
    assert_eq!(words(&released)[1], "2-0");
    serve("XCLAIM s g a 0 1 2", &[]);
    assert_eq!(words(&serve("XREADGROUP GROUP g b BLOCK 0 COUNT 1 CLAIM 150 STREAMS s >", &[]))[1], "1-0");
    let deleted = serve("XREADGROUP GROUP g b BLOCK 0 STREAMS s >", &["DEL s"]);
    assert_eq!(
        deleted.error(),
        Some("NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option")
    );
}

#[test]
fn the_default_mode_has_the_current_rules_for_consumers_and_lag() {
    for (mode, consumers, lag) in [("default", 1, 0), ("7.0", 0, 1)] {
        let server = Process::vedette(&["--redis-compatibility", mode]);
        let mut wire = server.connect();
        for line in [
            "XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 0",
            "XADD s 1 f v",
            "XDEL s 1",
            "XREADGROUP GROUP g c STREAMS s >",
        ] {
            assert_eq!(wire.line(line).error(), None, "{line}");
        }
        let reply = wire.line("XINFO GROUPS s");
        let group = reply.as_array().unwrap()[0].as_array().unwrap();
        assert_eq!([&group[3], &group[11]], [&Reply::Integer(consumers), &Reply::Integer(lag)], "{mode}");
    }
}
