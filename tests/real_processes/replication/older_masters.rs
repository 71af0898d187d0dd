//! Replication from a master older than Redis 7, which propagates scripts verbatim.

use crate::support::bench::Bench;
use vedette::base::model::ReplId;
use vedette::base::resp::encode;
use vedette::data::store::Keyspace;
use vedette::server::Action;

/// Returns a socketless replica that has loaded an empty snapshot, and its link generation.
fn replica() -> (Bench, u64) {
    let mut bench = Bench::new();
    bench.ask(&[b"REPLICAOF", b"127.0.0.1", b"9"]);
    let followed = bench.tick().into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let generation = followed.expect("it follows");
    let replid = ReplId::parse("0123456789abcdef0123456789abcdef01234567").expect("a replication id");
    let installed = bench.server.link_install(bench.now, generation, Keyspace::new(1), 0, replid, 0);
    installed.expect("an empty snapshot is installed");
    (bench, generation)
}

fn stream(bench: &mut Bench, generation: u64, lines: &[&[&[u8]]]) {
    let mut bytes = Vec::new();
    lines.iter().for_each(|args| encode::command(&mut bytes, args));
    let applied = bench.server.link_stream(bench.now, generation, &bytes).expect("the stream is applied");
    assert_eq!(applied.consumed, bytes.len());
}

#[test]
fn replicated_scripts_run_on_read_only_replica() {
    let (mut bench, generation) = replica();
    let push: &[u8] = b"redis.call('RPUSH', KEYS[1], ARGV[1], redis.call('GET', 'other') or 'none') return 1";
    let refused = bench.ask(&[b"EVAL", push, b"1", b"list", b"x"]);
    assert!(refused.starts_with(b"-READONLY"), "{}", refused.escape_ascii());
    let digest = vedette::base::stdx::sha1::hex(push);
    stream(
        &mut bench,
        generation,
        &[
            &[b"SELECT", b"0"],
            &[b"EVAL", push, b"1", b"list", b"a"],
            &[b"SET", b"other", b"b"],
            // By digest, cached by the previous EVAL, and in a transaction.
            &[b"EVALSHA", digest.as_bytes(), b"1", b"list", b"c"],
            &[b"MULTI"],
            &[b"EVAL", push, b"1", b"list", b"d"],
            &[b"EXEC"],
            // A script that fails keeps its earlier writes.
            &[b"EVAL", b"redis.call('SET', 'half', '1') error('no')", b"0"],
            &[b"SCRIPT", b"FLUSH"],
            &[b"SET", b"after", b"1"],
        ],
    );
    let held = bench.ask(&[b"LRANGE", b"list", b"0", b"-1"]);
    assert_eq!(
        held.escape_ascii().to_string(),
        r"*6\r\n$1\r\na\r\n$4\r\nnone\r\n$1\r\nc\r\n$1\r\nb\r\n$1\r\nd\r\n$1\r\nb\r\n"
    );
    assert_eq!(bench.ask(&[b"EXISTS", b"half", b"after"]), b":2\r\n");
}

/// Redis 6.2 propagates relative TTLs, so the stream must be applied with the current clock or the keys
/// expire immediately.
#[test]
fn relative_ttls_use_current_time() {
    let (mut bench, generation) = replica();
    stream(
        &mut bench,
        generation,
        &[
            &[b"SELECT", b"0"],
            &[b"SETEX", b"a", b"500", b"v"],
            &[b"SET", b"b", b"v", b"EX", b"500"],
            &[b"SET", b"c", b"v"],
            &[b"EXPIRE", b"c", b"500"],
            // Already expired, but only the master may delete it.
            &[b"SET", b"d", b"v", b"PXAT", b"1000"],
            &[b"APPEND", b"d", b"w"],
            &[b"XADD", b"s", b"1-1", b"f", b"v"],
            &[b"XGROUP", b"CREATE", b"s", b"g", b"0"],
            &[b"XGROUP", b"CREATECONSUMER", b"s", b"g", b"worker"],
        ],
    );
    for key in [b"a", b"b", b"c"] {
        assert_eq!(bench.ask(&[b"TTL", key]), b":500\r\n", "{}", key.escape_ascii());
    }
    assert_eq!(bench.ask(&[b"GET", b"d"]), b"$-1\r\n");
    assert_eq!(bench.ask(&[b"DBSIZE"]), b":5\r\n");
    let consumers = bench.ask(&[b"XINFO", b"CONSUMERS", b"s", b"g"]).escape_ascii().to_string();
    assert!(consumers.contains(r"idle\r\n:0"), "{consumers}");
}
