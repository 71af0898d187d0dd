//! Values take memory in proportion to their content, and release it.

use super::resident_memory::{MIB, info, repeat};
use crate::support::{Process, eventually};

#[test]
fn long_members_of_a_sorted_set_are_stored_once_per_key() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let before = info(&mut wire, "used_memory");
    repeat(&mut wire, 10_000, "redis.call('ZADD', 'jobs', i, i .. string.rep('x', 600))");
    assert_eq!(wire.line("COPY jobs copy").as_integer(), Some(1));
    assert_eq!(wire.line("ZRANGESTORE range jobs 0 -1").as_integer(), Some(10_000));
    let per_member = (info(&mut wire, "used_memory") - before) / 30_000;
    assert!((640..770).contains(&per_member), "{per_member}");
}

#[test]
fn tables_shrink_when_most_entries_are_removed() {
    for (add, remove) in [
        ("'SADD', 'k', i", "'SREM', 'k', i"),
        ("'HSET', 'k', i, i", "'HDEL', 'k', i"),
        ("'HSETEX', 'k', 'EX', 9000 + i, 'FIELDS', 1, i, i", "'HDEL', 'k', i"),
        ("'ZADD', 'k', i, i", "'ZPOPMIN', 'k'"),
    ] {
        let server = Process::vedette(&[]);
        let mut wire = server.connect();
        repeat(&mut wire, 20_010, &format!("redis.call({add})"));
        repeat(&mut wire, 20_000, &format!("redis.call({remove})"));
        let bytes = wire.line("MEMORY USAGE k").as_integer().unwrap();
        assert!(bytes < 6000, "{add}: {bytes}");
    }
}

#[test]
fn eviction_keeps_up_with_values_that_are_freed_lazily() {
    let server = Process::vedette(&["--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru"]);
    let mut wire = server.connect();
    repeat(&mut wire, 200, "redis.call('ZADD', 'source', i, i .. string.rep('x', 40))");
    repeat(&mut wire, 4000, "redis.call('ZRANGESTORE', i, 'source', 0, -1) redis.call('EXPIRE', i, 600)");
    let peak = info(&mut wire, "used_memory_peak");
    assert!(peak < 16 * MIB, "{peak}");
}

#[test]
fn a_short_stream_with_many_pending_entries_is_freed_lazily() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    assert!(wire.line("XGROUP CREATE s g 0 MKSTREAM").is_ok());
    repeat(
        &mut wire,
        200,
        "redis.call('XADD', 's', 'MAXLEN', 1, i, 'f', 'v') redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 's', '>')",
    );
    assert_eq!(wire.line("UNLINK s").as_integer(), Some(1));
    eventually("the stream is freed in the background", || info(&mut wire, "lazyfreed_objects") == 1);
}
