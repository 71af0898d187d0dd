//! Read records: the replies of reads before a write reach a successor without being replicated.

use super::server::{
    Link, ask, ask_on_new_link, await_field, await_replica, follow, open, pair, promote, promoted_after,
    resume,
};
use crate::support::Process;
use crate::support::bench::Bench;
use crate::support::fleet::info_field;

const FIXTURE: &[u8] = include_bytes!("../../released/level-10/reads.resp");
const DELAY: &str = "VPROXY DELAY 160";
/// What one pipeline may add to the replication stream: less than any value that it reads.
const STREAM_BYTES_MAX: u64 = 900;

fn open_link(port: u16, token: u32) -> Link {
    let mut link = Link::attach(port);
    link.send(DELAY).send(&open(token)).expect("+OK async");
    link
}

fn offset(server: &Process) -> u64 {
    info_field(server.port, "master_repl_offset").unwrap().parse().unwrap()
}

fn bulk(text: &str) -> String {
    format!("${}|{text}", text.len())
}

/// Each pipeline has a session, and ends with a write. No reply is confirmed, so a resume must repeat them all.
#[test]
fn successors_have_the_replies_of_reads_whose_keys_have_changed() {
    let (mut master, replica) = pair(&["--appendonly", "yes", "--appendfsync", "always"]);
    let (value, page) = ("v".repeat(1000), "p".repeat(50_000));
    let (v, p) = (bulk(&value), bulk(&page));
    let set = format!("SET a {value}|SET b {value}|HSET h f {value}|RPUSH l {value}|SET page {page}");
    let queued = |count| format!("+OK{}", "|+QUEUED".repeat(count));
    let delete = "EVAL \"return redis.call('del','a')\" 0";
    let cases = [
        ("GET a|INCR n|GET b|INCR n".to_owned(), format!("{v}|@W|:1|{v}|@W|:2")),
        ("GET a|DEL a|GET b|APPEND b x".into(), format!("{v}|@W|:1|{v}|@W|:1001")),
        (
            "MGET a none|HGETALL h|LRANGE l 0 -1|FLUSHDB".into(),
            format!("*2|{v}|$-1|*2|$1|f|{v}|*1|{v}|@W|+OK"),
        ),
        (
            "GET a|GET b|MGET a|MGET a b|MGET b a|DEL a b".into(),
            format!("{v}|{v}|*1|{v}|*2|{v}|{v}|*2|{v}|{v}|@W|:2"),
        ),
        ("GET a|SWAPDB 0 1".into(), format!("{v}|@W|+OK")),
        ("GET a|SELECT 2|DEL a|INCR n".into(), format!("{v}|+OK|:0|@W|:1")),
        (format!("GET a|{delete}"), format!("{v}|@W|:1")),
        ("MULTI|GET page|EXPIRE page 999|EXEC".into(), format!("{}|@W|*2|{p}|:1", queued(2))),
        ("GET b|MULTI|GET a|DEL a b|HGET h f|EXEC".into(), format!("{v}|{}|@W|*3|{v}|:2|{v}", queued(3))),
        ("MULTI|RENAME a c|GET c|DEL c|EXEC".into(), format!("{}|@W|*3|+OK|{v}|:1", queued(3))),
    ];
    let mut direct = Link::plain(master.port);
    direct.send(delete).expect(":0");
    for (token, (requests, replies)) in (0..).zip(&cases) {
        direct.send("FLUSHALL").send(&set).expect("+OK|+OK|+OK|:1|:1|+OK");
        let (mut link, before) = (open_link(master.port, token), offset(&master));
        link.send(requests).expect(replies);
        let bytes = offset(&master) - before;
        assert!(bytes <= STREAM_BYTES_MAX, "{requests} replicated {bytes} bytes");
    }
    direct.send("FLUSHALL").expect("+OK");
    await_replica(&master);
    let synced = Process::vedette(&[]);
    follow(&synced, &master);
    promote(&synced);
    promote(&replica);
    let expect_replies = |port, attempt| {
        for (token, (requests, replies)) in (0..).zip(&cases) {
            let resumed = format!("+RESUMED {} async", requests.split('|').count());
            Link::attach(port).send(&resume(token, attempt, 0, 0)).expect(&resumed).expect(replies);
        }
    };
    [master.port, replica.port, synced.port].into_iter().for_each(|port| expect_replies(port, 1));
    master.kill();
    master.restart();
    expect_replies(master.port, 2);
    Link::plain(master.port).send("BGREWRITEAOF").expect("+Background append only file rewriting started");
    await_field(master.port, "aof_rewrite_in_progress", "0");
    master.kill();
    master.restart();
    expect_replies(master.port, 3);
}

#[test]
fn rdb_files_and_exports_lack_a_value_that_was_read_and_deleted() {
    let (master, replica) = pair(&["--rdbcompression", "no"]);
    let (secret, public) = ("secret".repeat(100), "public".repeat(100));
    Link::plain(master.port).send(&format!("MSET a {secret} b {public}")).expect("+OK");
    let mut link = open_link(master.port, 1);
    link.send("GET a|DEL a|WAIT 1 0").expect(&format!("{}|@W|:1|:1", bulk(&secret)));
    let check = |snapshot: &[u8], name: &str| {
        let has = |value: &str| memchr::memmem::find(snapshot, value.as_bytes()).is_some();
        assert_eq!((has(&public), has(&secret)), (true, false), "{name}");
    };
    for server in [&master, &replica] {
        let held: usize = info_field(server.port, "proxy_reply_bytes").unwrap().parse().unwrap();
        assert!(held > secret.len(), "the server has no reply to leave out");
        Link::plain(server.port).send("SAVE").expect("+OK");
        check(&std::fs::read(server.path("dump.rdb")).unwrap(), "SAVE");
        // The archiver and backups, and a stock replica.
        for options in ["rdb-only 1", "capa psync2"] {
            let mut reader = Link::plain(server.port);
            check(&reader.send(&format!("REPLCONF {options}")).expect("+OK").full_sync(), options);
        }
    }
}

#[test]
fn replicas_free_the_replies_of_confirmed_reads() {
    let (master, replica) = pair(&[]);
    let (mut link, value) = (open_link(master.port, 1), "v".repeat(2000));
    link.send(&format!("SET a {value}")).expect("@W|+OK");
    link.send("GET a|INCR n|WAIT 1 0").expect(&format!("{}|@W|:1|:1", bulk(&value)));
    assert!(info_field(replica.port, "proxy_reply_bytes").unwrap().parse::<usize>().unwrap() > value.len());
    link.send("VPROXY ACK 4");
    await_field(replica.port, "proxy_reply_bytes", "0");
    await_field(master.port, "proxy_reply_bytes", "0");
}

#[test]
fn write_waits_where_no_read_record_can_give_a_reply() {
    let value = "v".repeat(1000);
    let v = bulk(&value);
    let bench = &mut Bench::new();
    ask(bench, &format!("SET a {value}|SADD s {value}|SETRANGE page 70000 x"));
    let mut tokens = 0..;
    let mut start =
        |bench: &mut Bench| ask_on_new_link(bench, &format!("{DELAY}|{}", open(tokens.next().unwrap())));
    for requests in ["SINTER s s|INCR n", "GET page|INCR n", "GET a|BLPOP jobs 0"] {
        start(bench);
        assert!(ask(bench, requests).ends_with("|@A"), "{requests}");
    }
    // Another client may change the key between two batches, also after a write without effects.
    for (requests, replies) in [("GET a", v.clone()), ("GET a|DEL none", format!("{v}|:0"))] {
        start(bench);
        assert_eq!([ask(bench, requests), ask(bench, "INCR n")], [replies, "@A".into()]);
    }
    start(bench);
    ask(bench, "GETRANGE a 0 99");
    assert_eq!(ask(bench, "INCR later"), "@W|:1", "a short reply delays the write of a later batch");
    start(bench);
    let replies = ask(bench, &format!("{}INCR n", "EXISTS a|".repeat(100)));
    assert!(replies.ends_with("|:1|@W|:1"), "short replies delay a write: {replies}");
}

#[test]
fn one_ack_lets_all_delayed_batches_run() {
    let value = "v".repeat(1000);
    let v = bulk(&value);
    let bench = &mut Bench::new();
    ask(bench, &format!("SET a {value}"));
    ask_on_new_link(bench, &format!("{DELAY}|{}", open(1)));
    let replies = ["GET a", "INCR n", "GET a", "INCR n"].map(|request| ask(bench, request));
    assert_eq!(replies, [v.as_str(), "@A", "", ""]);
    assert_eq!(ask(bench, "VPROXY ACK 1"), format!("@W|:1|{v}|@W|:2"));
}

#[test]
fn script_waits_for_earlier_scripts_only_once_it_has_written() {
    let value = "v".repeat(1000);
    let v = bulk(&value);
    let script = "EVAL \"if ARGV[1] then redis.call('incr','n') end return redis.call('get','a')\" 0";
    let bench = &mut Bench::new();
    ask(bench, &format!("SET a {value}"));
    ask_on_new_link(bench, &format!("{DELAY}|{}", open(1)));
    let replies = format!("{v}|{v}|@W|{v}");
    assert_eq!(ask(bench, &format!("{script}|{script}|{script} write")), replies);
    assert_eq!(ask_on_new_link(bench, &resume(1, 1, 0, 0)), format!("+RESUMED 3 async|{replies}"));
    ask_on_new_link(bench, &format!("{DELAY}|{}", open(2)));
    assert_eq!(ask(bench, &format!("{script}|{script}")), format!("{v}|@A"));
}

/// In session 2, the replica's value has another length than the master's. Session 3 has a command of the kind `S`.
#[test]
fn version_1_is_read() {
    let bench = &mut promoted_after(FIXTURE);
    assert_eq!(
        ask_on_new_link(bench, &resume(1, 1, 0, 0)),
        "+RESUMED 7 async|$5|first|%1|$1|f|$1|v|$6|stored|+OK|+QUEUED|+QUEUED|@W|*2|$5|first|:1"
    );
    assert_eq!(ask_on_new_link(bench, &resume(2, 1, 0, 0)), "+RESUMED 2 async|@L|@W|:1");
    assert_eq!(ask_on_new_link(bench, &resume(3, 1, 0, 0)), "+RESUMED 3 async|$3|one|$5|three|@W|:2");
}
