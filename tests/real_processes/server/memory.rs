//! `maxmemory`, eviction and memory reporting on real processes.

use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

fn field(wire: &mut Wire, section: &str, name: &str) -> u64 {
    info_number(&wire.line(&format!("INFO {section}")), name)
}

fn info_number(info: &Reply, name: &str) -> u64 {
    let text = info.as_str().unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.and_then(|value| value.trim().parse().ok()).unwrap_or_else(|| panic!("{name} in {text}"))
}

fn number(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(value) => *value,
        other => panic!("{other:?} is not an integer"),
    }
}

/// Sets `maxmemory` to `bytes` above current usage.
fn allow_more(wire: &mut Wire, bytes: u64) -> u64 {
    let max = field(wire, "memory", "used_memory") + bytes;
    assert!(wire.line(&format!("CONFIG SET maxmemory {max}")).is_ok());
    max
}

/// From its first value and its number of arguments, the request seems to have 100 MB.
#[test]
fn earlier_large_request_does_not_enlarge_the_input_buffer_of_a_small_one() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    assert_eq!(wire.ask(&["EXISTS", &"k".repeat(12 << 20)]), Reply::Integer(0));
    allow_more(&mut wire, 4 << 20);
    let body = "v".repeat(50_000);
    let request = [vec!["HSET", "page", "body", &body], ["tag", "x"].repeat(2000)].concat();
    assert_eq!(wire.ask(&request), Reply::Integer(2));
}

#[test]
fn evictions_keep_used_memory_at_maxmemory_and_reach_the_replica() {
    let master = Process::vedette(&["--maxmemory-policy", "allkeys-lru"]);
    let replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
    let (mut wire, mut other) = (master.connect(), replica.connect());
    eventually("the replica is in sync", || {
        other.line("INFO replication").as_str().is_some_and(|text| text.contains("master_link_status:up"))
    });
    let max = allow_more(&mut wire, 4 << 20);
    let value = "v".repeat(400);
    for n in 0..20_000 {
        let reply = wire.ask(&["SET", &format!("key:{n}"), &value]);
        assert!(reply.is_ok(), "{reply:?}");
    }
    // The output buffer of a slow replica does not count toward `maxmemory`.
    let info = wire.line("INFO memory");
    let used = info_number(&info, "used_memory") - info_number(&info, "mem_not_counted_for_evict");
    assert!(used < max + (1 << 20), "{used} of {max}");
    // At the limit, any allocation makes the next tick evict more keys, so the counts below would keep changing.
    assert!(wire.line("CONFIG SET maxmemory 0").is_ok());
    let size = number(&wire.line("DBSIZE"));
    assert_eq!(size as u64 + field(&mut wire, "stats", "evicted_keys"), 20_000);
    assert!((3_000..15_000).contains(&size), "four megabytes hold {size} keys of about 500 bytes");
    assert_eq!(number(&wire.line("EXISTS key:19999")), 1, "the newest stays");
    eventually("the replica has deleted the evicted keys", || number(&other.line("DBSIZE")) == size);
    assert_eq!(field(&mut other, "stats", "evicted_keys"), 0);
    // Lowering the limit evicts keys without any client request.
    assert!(wire.line(&format!("CONFIG SET maxmemory {}", max - (2 << 20))).is_ok());
    eventually("fewer keys are left", || number(&other.line("DBSIZE")) < size * 3 / 4);
}

/// Buffers for replicas, snapshots and script effects must not count as data, or a full cache would evict
/// most of its keys.
#[test]
fn replication_and_persistence_buffers_cause_no_eviction() {
    const KEYS: u32 = 60_000;
    let master = Process::vedette(&["--maxmemory-policy", "allkeys-lru"]);
    let (mut wire, mut writer) = (master.connect(), master.connect());
    let fill = "for n = ARGV[1] * 20000, ARGV[1] * 20000 + 19999 do redis.call('SET', 'key:' .. n, ('x'):rep(300)) end";
    for part in 0..KEYS / 20_000 {
        wire.ask(&["EVAL", fill, "0", &part.to_string()]);
    }
    allow_more(&mut wire, 2 << 20);
    let (mut next, value) = (0, "y".repeat(300));
    let mut overwrite = || {
        for _ in 0..500 {
            next = (next + 7919) % KEYS;
            assert!(writer.ask(&["SET", &format!("key:{next}"), &value]).is_ok());
        }
    };
    let replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
    let mut other = replica.connect();
    eventually("the replica is in sync", || {
        overwrite();
        other.line("INFO replication").as_str().is_some_and(|text| text.contains("master_link_status:up"))
    });
    assert!(wire.line("CONFIG SET appendonly yes").is_ok());
    for _ in 0..5 {
        wire.line("BGSAVE");
        eventually("it is saved", || {
            overwrite();
            field(&mut wire, "persistence", "rdb_bgsave_in_progress") == 0
        });
    }
    wire.ask(&["EVAL", "for n = 1, 30000 do redis.call('SET', 'key:1', ('z'):rep(1000)) end", "0"]);
    overwrite();
    eventually("the replica has all of it", || number(&wire.line("WAIT 1 100")) == 1);
    // A few keys may be evicted for the memory of the connections themselves.
    let left = number(&wire.line("DBSIZE"));
    assert!(left > i64::from(KEYS) * 97 / 100, "{left} of {KEYS} are left");
}

#[test]
fn without_eviction_commands_that_need_memory_are_refused_inside_multi_too() {
    const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
    let server = Process::vedette(&["--redis-compatibility", "7.0"]);
    let mut wire = server.connect();
    assert!(wire.line("SET a 1").is_ok());
    assert!(wire.line("MULTI").is_ok());
    assert_eq!(wire.line("SET b 2").as_str(), Some("QUEUED"));
    let mut operator = server.connect();
    assert!(operator.line("CONFIG SET maxmemory 1").is_ok());
    assert_eq!(wire.line("GET a").error(), Some(OOM), "queuing a command needs memory too");
    let aborted = wire.line("EXEC");
    assert_eq!(aborted.error(), Some(format!("EXECABORT Transaction discarded because of: {OOM}").as_str()));
    assert_eq!(wire.line("SET c 3").error(), Some(OOM));
    assert_eq!(wire.line("GET a").as_str(), Some("1"));
    assert_eq!(number(&wire.line("DEL a")), 1);
    // No key has a TTL, so none can be evicted.
    assert!(operator.line("CONFIG SET maxmemory-policy volatile-lru").is_ok());
    assert_eq!(wire.line("SET c 3").error(), Some(OOM));
    assert!(operator.line("CONFIG SET maxmemory 0").is_ok());
    assert!(wire.line("SET c 3").is_ok());
}

#[test]
fn full_server_runs_transactions_and_subcommands_that_need_no_memory() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    for line in ["SET a 1", "XGROUP CREATE s g 0 MKSTREAM", "CONFIG SET maxmemory 1", "XGROUP SETID s g 0"] {
        assert!(wire.line(line).is_ok(), "{line}");
    }
    for (last, runs) in [
        (&["SET", "b", "1"][..], false),
        (&["XGROUP", "CREATE", "s", "h", "0"], false),
        (&["EVAL", "#!lua\nreturn 1", "0"], false),
        (&["FUNCTION", "LOAD", "#!lua name=l"], false),
        (&["XGROUP", "DESTROY", "s", "g"], true),
        (&["EVAL", "#!lua flags=allow-oom\nreturn 1", "0"], true),
    ] {
        assert!(wire.line("MULTI").is_ok());
        assert_eq!(wire.line("DEL a").as_str(), Some("QUEUED"));
        wire.ask(last);
        assert_eq!(wire.line("EXEC").as_array().is_some(), runs, "{last:?}");
        assert_eq!(number(&wire.line("EXISTS a")) == 0, runs, "{last:?}");
    }
}

#[test]
fn volatile_policy_evicts_only_keys_with_ttl_soonest_first() {
    let server = Process::vedette(&["--maxmemory-policy", "volatile-ttl"]);
    let mut wire = server.connect();
    let value = "v".repeat(1000);
    for n in 0..500 {
        assert!(wire.ask(&["SET", &format!("stays:{n}"), &value]).is_ok());
    }
    let bytes = 3 << 20;
    allow_more(&mut wire, bytes);
    for n in 0..4000 {
        let (key, ttl) = (format!("goes:{n}"), (10_000 + n).to_string());
        assert!(wire.ask(&["SET", &key, &value, "EX", &ttl]).is_ok(), "{n}");
    }
    let kept = |wire: &mut Wire, range: std::ops::Range<u32>, name: &str| {
        range.filter(|n| number(&wire.line(&format!("EXISTS {name}:{n}"))) == 1).count()
    };
    assert_eq!(kept(&mut wire, 0..500, "stays"), 500);
    let (early, late) = (kept(&mut wire, 0..2000, "goes"), kept(&mut wire, 2000..4000, "goes"));
    assert!(late >= 1980 && early < 1600, "{early} of the earlier and {late} of the later half");
}

/// Reads a few keys often and others once while writing new ones. Returns how many hot keys survive.
fn surviving_hot_keys(start: fn(&[&str]) -> Process, policy: &str) -> usize {
    let server = start(&["--maxmemory-policy", policy]);
    let mut wire = server.connect();
    let value = "v".repeat(200);
    for n in 0..200 {
        assert!(wire.ask(&["SET", &format!("often:{n}"), &value]).is_ok());
    }
    allow_more(&mut wire, 2 << 20);
    for round in 0..40 {
        for n in 0..200 {
            wire.ask(&["GET", &format!("often:{n}")]);
        }
        for n in 0..400 {
            assert!(wire.ask(&["SET", &format!("once:{round}:{n}"), &value]).is_ok());
        }
    }
    assert!(field(&mut wire, "stats", "evicted_keys") > 1000);
    (0..200).filter(|n| number(&wire.line(&format!("EXISTS often:{n}"))) == 1).count()
}

#[test]
fn hot_keys_survive_as_well_as_in_redis() {
    // Use LFU, because the 1-second LRU clock cannot distinguish the keys on either server.
    let policy = "allkeys-lfu";
    let (ours, theirs) =
        (surviving_hot_keys(Process::vedette, policy), surviving_hot_keys(Process::redis, policy));
    assert!(ours >= 180 && ours + 15 >= theirs, "{ours} of 200, Redis {theirs}");
}

#[test]
fn idletime_and_freq_follow_eviction_policy() {
    // Otherwise the counter decays when a new minute begins.
    let server = Process::vedette(&["--lfu-decay-time", "0"]);
    let mut wire = server.connect();
    // Retry, because the 1-second LRU clock may tick between the two commands.
    eventually("the idle time is 0", || {
        assert!(wire.line("SET a 1").is_ok());
        number(&wire.line("OBJECT IDLETIME a")) == 0
    });
    assert!(
        wire.line("OBJECT FREQ a").error().is_some_and(|text| text.contains("LFU maxmemory policy is not"))
    );
    assert!(wire.line("CONFIG SET maxmemory-policy allkeys-lfu").is_ok());
    assert!(wire.line("SET b 1").is_ok());
    assert_eq!(number(&wire.line(&format!("EXISTS{}", " b".repeat(300)))), 300);
    assert_eq!(number(&wire.line("OBJECT FREQ b")), 5, "EXISTS does not count as an access");
    for _ in 0..300 {
        wire.line("GET b");
    }
    assert!(number(&wire.line("OBJECT FREQ b")) > 6);
    assert!(
        wire.line("OBJECT IDLETIME b")
            .error()
            .is_some_and(|text| text.contains("LFU maxmemory policy is sel"))
    );
}

/// Without access statistics, a cache would evict hot keys as readily as cold ones after a restart or
/// failover.
#[test]
fn access_stats_survive_restart_and_replicate() {
    let mut server = Process::vedette(&["--maxmemory-policy", "allkeys-lfu"]);
    let mut wire = server.connect();
    assert!(wire.line("MSET often 1 rare 1").is_ok());
    (0..2000).for_each(|_| drop(wire.line("GET often")));
    let known = number(&wire.line("OBJECT FREQ often"));
    assert!(known > 10, "{known}");
    let of = |process: &Process| {
        let mut wire = process.connect();
        ["often", "rare"].map(|key| number(&wire.line(&format!("OBJECT FREQ {key}"))))
    };
    let is_preserved =
        |counts: [i64; 2]| (known - 2..=known).contains(&counts[0]) && (3..=5).contains(&counts[1]);
    let replica = Process::vedette(&["--maxmemory-policy", "allkeys-lfu"]);
    let master = format!("REPLICAOF 127.0.0.1 {}", server.port);
    assert!(replica.connect().line(&master).is_ok());
    eventually("the replica has both", || number(&replica.connect().line("DBSIZE")) == 2);
    assert!(is_preserved(of(&replica)), "{:?}", of(&replica));
    assert!(wire.line("SAVE").is_ok());
    server.kill();
    server.restart();
    assert!(is_preserved(of(&server)), "{:?}", of(&server));
    let mut server = Process::vedette(&[]);
    let mut wire = server.connect();
    assert!(wire.line("SET key 1").is_ok() && wire.line("SAVE").is_ok());
    server.kill();
    server.restart();
    let idle_s = number(&server.connect().line("OBJECT IDLETIME key"));
    assert!(idle_s < 300, "{idle_s}");
}

#[test]
fn no_touch_client_does_not_update_access_counts() {
    // Otherwise the counter decays when a new minute begins.
    let server = Process::vedette(&["--maxmemory-policy", "allkeys-lfu", "--lfu-decay-time", "0"]);
    let mut wire = server.connect();
    assert!(wire.line("SET key 1").is_ok() && wire.line("CLIENT NO-TOUCH ON").is_ok());
    (0..300).for_each(|_| drop(wire.line("GET key")));
    assert_eq!(number(&wire.line("OBJECT FREQ key")), 5);
    // TOUCH still updates the key in this mode.
    (0..300).for_each(|_| drop(wire.line("TOUCH key")));
    assert!(number(&wire.line("OBJECT FREQ key")) > 6);
}

#[test]
fn large_values_are_freed_in_background() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let before = field(&mut wire, "memory", "used_memory");
    let member = "m".repeat(100);
    for part in 0..100 {
        let names: Vec<String> = (0..200).map(|n| format!("{member}{part}:{n}")).collect();
        let mut args = vec!["SADD", "large"];
        args.extend(names.iter().map(String::as_str));
        assert_eq!(number(&wire.ask(&args)), 200);
    }
    let usage = number(&wire.line("MEMORY USAGE large SAMPLES 0")) as u64;
    let grown = field(&mut wire, "memory", "used_memory") - before;
    assert!(
        usage > grown / 2 && usage < grown * 2,
        "MEMORY USAGE reports {usage}, but memory grew by {grown}"
    );
    assert_eq!(number(&wire.line("UNLINK large")), 1);
    eventually("the memory is free", || {
        field(&mut wire, "memory", "used_memory") < before + grown / 4
            && field(&mut wire, "memory", "lazyfreed_objects") == 1
            && field(&mut wire, "memory", "lazyfree_pending_objects") == 0
    });
    for command in ["FLUSHALL", "FLUSHALL ASYNC", "FLUSHDB SYNC"] {
        assert!(wire.line("MSET a 1 b 2").is_ok());
        assert!(wire.line(command).is_ok());
        assert_eq!(number(&wire.line("DBSIZE")), 0);
    }
    eventually("what was flushed is freed", || field(&mut wire, "memory", "lazyfreed_objects") == 7);
}

/// The order of CONFIG GET is unspecified.
fn sort_pairs(line: &str, reply: &mut Reply) {
    if let Reply::Array(items) = reply
        && line.starts_with("CONFIG GET")
    {
        items.sort_by_key(|item| format!("{item:?}"));
    }
}

#[test]
fn memory_commands_match_redis() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    let (mut ours, mut theirs) = (ours.connect(), theirs.connect());
    for line in [
        "SET a 1",
        "MEMORY USAGE nothing",
        "MEMORY USAGE a SAMPLES -1",
        "MEMORY USAGE a SAMPLES",
        "MEMORY USAGE a SAMPLES x",
        "MEMORY USAGE a FOO 1",
        "MEMORY USAGE",
        "MEMORY PURGE",
        "MEMORY STATS 1",
        "MEMORY NONSENSE",
        "OBJECT FREQ a",
        "CONFIG SET maxmemory-samples 0",
        "CONFIG SET maxmemory-policy none",
        "CONFIG SET maxmemory-eviction-tenacity 101",
        "CONFIG SET hash-max-ziplist-entries -1",
        "CONFIG SET hash-max-ziplist-entries 9999999999999",
        "CONFIG GET hash-max-*-entries",
        "CONFIG SET stream-node-max-bytes 5mb",
        "CONFIG GET stream-node-max-bytes",
    ] {
        let (mut a, mut b) = (ours.line(line), theirs.line(line));
        sort_pairs(line, &mut a);
        sort_pairs(line, &mut b);
        assert_eq!(a, b, "{line}");
    }
    let names = |wire: &mut Wire| -> Vec<String> {
        match wire.line("MEMORY STATS") {
            Reply::Array(items) => {
                items.iter().step_by(2).filter_map(|item| item.as_str().map(str::to_owned)).collect()
            }
            other => panic!("{other:?}"),
        }
    };
    let known = names(&mut theirs);
    assert!(names(&mut ours).iter().all(|name| known.contains(name)), "{known:?}");
    assert!(ours.line("MEMORY DOCTOR").as_str().is_some());
    assert!(ours.line("MEMORY MALLOC-STATS").as_str().is_some_and(|text| text.contains("mimalloc")));
}

#[test]
fn encodings_change_at_the_limits_that_are_set_as_in_redis() {
    let (ours, theirs) = (Process::vedette(&[]), Process::redis(&[]));
    let (mut ours, mut theirs) = (ours.connect(), theirs.connect());
    let long = "x".repeat(20);
    let lines = [
        "CONFIG SET hash-max-ziplist-entries 3 hash-max-listpack-value 10",
        "HSET h a 1 b 2 c 3",
        "OBJECT ENCODING h",
        "HSET h d 4",
        "OBJECT ENCODING h",
        "HDEL h a b",
        "OBJECT ENCODING h",
        "HSET h2 a LONG",
        "OBJECT ENCODING h2",
        // A write that stores nothing does not convert the hash, and a lowered limit applies from its next
        // write.
        "HSET h3 a 1 b 2",
        "HSETNX h3 a LONG",
        "OBJECT ENCODING h3",
        "CONFIG SET hash-max-listpack-entries 1",
        "HSET h3 a 3",
        "OBJECT ENCODING h3",
        "ZADD old 1 LONG 2 b 3 c",
        "CONFIG SET zset-max-listpack-entries 2 zset-max-ziplist-value 10",
        // For a sorted set, a lowered limit applies only when a new member is added.
        "ZADD old 4 LONG",
        "OBJECT ENCODING old",
        "ZADD z 1 a 2.5 b",
        "OBJECT ENCODING z",
        "ZADD z 3 c",
        "OBJECT ENCODING z",
        "ZADD z2 -0 LONG",
        "ZADD z2 CH 0 LONG",
        "ZSCORE z2 LONG",
        "OBJECT ENCODING z2",
        "CONFIG SET zset-max-listpack-entries 128",
        "ZUNIONSTORE z3 1 z",
        "OBJECT ENCODING z3",
        "ZRANGE z3 0 -1 WITHSCORES",
        "CONFIG SET set-max-intset-entries 2",
        "SADD s 1 70000",
        "OBJECT ENCODING s",
        "SADD s 5000000000",
        "OBJECT ENCODING s",
        "SINTERSTORE s2 s",
        "OBJECT ENCODING s2",
        "CONFIG SET list-max-listpack-size 2",
        "RPUSH l 1 2 3 4 5 LONG",
        "LPUSH l 0",
        "OBJECT ENCODING l",
        "LRANGE l 0 -1",
        "CONFIG SET hll-sparse-max-bytes 30",
        "PFADD p a b c d e f g h",
        "PFDEBUG ENCODING p",
        "PFCOUNT p",
        "CONFIG SET stream-node-max-entries 2",
        "XADD x 1-1 f v",
        "XADD x 1-2 f v",
        "XADD x 1-3 f v",
        "XADD x 1-4 f v",
        "XADD x MAXLEN ~ 2 1-5 f v",
        "XLEN x",
        "CONFIG SET stream-node-max-bytes 1",
        "XADD x MAXLEN ~ 1 1-6 f v",
        "XLEN x",
        "CONFIG GET [hz]*max-listpack*",
    ];
    for line in lines {
        let line = line.replace("LONG", &long);
        let (mut a, mut b) = (ours.line(&line), theirs.line(&line));
        sort_pairs(&line, &mut a);
        sort_pairs(&line, &mut b);
        assert_eq!(a, b, "{line}");
    }
}

#[test]
fn flushed_memory_is_returned_to_os() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let resident = |wire: &mut Wire| field(wire, "memory", "used_memory_rss");
    let at_rest = resident(&mut wire);
    // Use another connection that then stays idle, so that no request wakes its thread.
    let mut writer = server.connect();
    for slice in 0..4 {
        let script = "for n = 1, 15000 do redis.call('SET', KEYS[1] .. n, ARGV[1]) end";
        writer.ask(&["EVAL", script, "1", &format!("key:{slice}:"), &"v".repeat(500)]);
    }
    assert_eq!(number(&wire.line("DBSIZE")), 60_000);
    let mut full = 0;
    eventually("RSS reflects the 30 MB of data", || {
        full = resident(&mut wire);
        full > at_rest + (24 << 20)
    });
    assert!(wire.line("FLUSHALL").is_ok());
    eventually("most of the memory is returned to the OS", || {
        resident(&mut wire) < at_rest + (full - at_rest) / 3
    });
}

/// Otherwise a later request would pay the latency of releasing the memory.
#[test]
fn freed_memory_is_returned_to_os_while_idle() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    let path = format!("/proc/{}/status", field(&mut wire, "server", "process_id"));
    let resident_bytes = || {
        let status = std::fs::read_to_string(&path).unwrap();
        let kib = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1).unwrap();
        kib.parse::<u64>().unwrap() * 1024
    };
    let value = "v".repeat(1_000_000);
    (0..100).for_each(|key| assert!(wire.ask(&["SET", &key.to_string(), &value]).is_ok()));
    let full = resident_bytes();
    // Too small a part for the engine to ask for a purge.
    assert_eq!(number(&wire.line("DEL 0 1 2 3 4 5 6 7")), 8);
    eventually("most of the memory is returned to the OS", || resident_bytes() < full - 4_000_000);
}

/// Counting several in-flight copies of the value would evict the whole data set.
#[test]
fn large_value_evicts_only_the_space_it_needs() {
    const VALUE_BYTES: usize = 40 << 20;
    let server = Process::vedette(&["--maxmemory-policy", "allkeys-lru"]);
    let (mut wire, mut slow) = (server.connect(), server.connect());
    assert!(wire.line("DEBUG POPULATE 20000 key 500").is_ok());
    allow_more(&mut wire, VALUE_BYTES as u64 * 3 / 2);
    slow.send_raw(format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${VALUE_BYTES}\r\n").as_bytes());
    slow.send_raw(&vec![b'v'; VALUE_BYTES - 10]);
    eventually("it is read", || field(&mut wire, "memory", "used_memory") > VALUE_BYTES as u64);
    for _ in 0..10 {
        assert!(wire.line("SET x 1").is_ok());
    }
    assert_eq!(field(&mut wire, "stats", "evicted_keys"), 0);
    let clients = wire.line("CLIENT LIST");
    let holds = |line: &str| {
        let qbuf = line.split(" qbuf=").nth(1)?.split(' ').next()?;
        qbuf.parse::<usize>().ok()
    };
    let most = clients.as_str().unwrap().lines().filter_map(holds).max();
    assert!(most.is_some_and(|most| (VALUE_BYTES..VALUE_BYTES * 5 / 4).contains(&most)), "{most:?}");
    slow.send_raw(&[b'v'; 10]);
    slow.send_raw(b"\r\n");
    assert!(slow.next().is_some_and(|reply| reply.is_ok()));
}

#[test]
fn list_compress_depth_saves_memory_also_after_a_restart() {
    let mut server = Process::vedette(&["--list-compress-depth", "1"]);
    let items: Vec<String> = (0..2000).map(|n| format!("job {n:0200}")).collect();
    let request: Vec<&str> = ["RPUSH", "jobs"].into_iter().chain(items.iter().map(String::as_str)).collect();
    server.connect().ask(&request);
    let check = |mut wire: Wire| {
        assert!(number(&wire.line("MEMORY USAGE jobs")) < 60_000);
        let Reply::Array(stored) = wire.line("LRANGE jobs 0 -1") else { panic!("not an array") };
        assert!(stored.iter().filter_map(Reply::as_str).eq(items.iter().map(String::as_str)));
    };
    check(server.connect());
    assert!(server.connect().line("SAVE").is_ok());
    server.kill();
    server.restart();
    eventually("the list is loaded", || server.connect().line("LLEN jobs") == Reply::Integer(2000));
    check(server.connect());
}
