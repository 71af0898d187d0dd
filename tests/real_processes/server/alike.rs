//! Introspection commands must return the same fields, directives and texts as redis-server.

use crate::support::{Process, Wire};
use std::collections::BTreeSet;

const OPEN: &[&str] = &["--enable-debug-command", "yes"];

fn both() -> [Process; 2] {
    [Process::vedette(OPEN), Process::redis(OPEN)]
}

fn fields(server: &Process) -> BTreeSet<String> {
    let text = server.connect().line("INFO everything");
    let lines = text.as_str().unwrap_or_default().lines();
    let names = lines.filter_map(|line| line.split_once(':')).map(|(name, _)| name.to_owned());
    names.filter(|name| !name.contains("_client") && !name.contains("stat_")).collect()
}

/// Redis fields that do not apply here, with reasons.
const OMITTED_FIELDS: &[(&str, &str)] = &[
    ("client_recent_max_input_buffer", "buffers are not sampled"),
    ("client_recent_max_output_buffer", "buffers are not sampled"),
    ("io_threaded_reads_processed", "system calls are not counted"),
    ("io_threaded_writes_processed", "system calls are not counted"),
    ("total_reads_processed", "system calls are not counted"),
    ("total_writes_processed", "system calls are not counted"),
];

#[test]
fn info_fields_match_redis() {
    let [ours, theirs] = both();
    let reasons: BTreeSet<&str> = OMITTED_FIELDS.iter().map(|(name, _)| *name).collect();
    let (own, other) = (fields(&ours), fields(&theirs));
    let lacking: Vec<&String> =
        other.difference(&own).filter(|name| !reasons.contains(name.as_str())).collect();
    // Redis reports some fields only during a save or with the AOF enabled.
    assert!(lacking.is_empty(), "INFO fields of redis-server that Vedette lacks: {lacking:?}");
    let report: Vec<&&str> = reasons.iter().filter(|name| own.contains(**name)).collect();
    assert!(report.is_empty(), "listed as omitted but present: {report:?}");
    let text = ours.connect().line("INFO server");
    let text = text.as_str().unwrap_or_default().to_owned();
    assert!(text.contains("\nos:Linux ") && text.contains("/vedette\r\n"), "{text}");
}

#[test]
fn every_directive_of_redis_is_known_by_name() {
    let [ours, theirs] = both();
    let names = |server: &Process| -> BTreeSet<String> {
        let reply = server.connect().line("CONFIG GET *");
        let args = reply.as_array().unwrap_or_default().iter().step_by(2);
        args.filter_map(|word| word.as_str().map(str::to_owned)).collect()
    };
    let (own, other) = (names(&ours), names(&theirs));
    let lacking: Vec<&String> = other.difference(&own).collect();
    assert!(lacking.is_empty(), "{lacking:?}");
    // Replies to these commands must match.
    for line in [
        // If numkeys is not a canonical integer, Redis lists the destination key last.
        "COMMAND GETKEYS ZDIFFSTORE to 02 a b",
        "COMMAND GETKEYS ZUNIONSTORE to 2 a b",
        "CONFIG SET maxmemory-clients 5%",
        "CONFIG GET maxmemory-clients",
        "CONFIG SET hash-max-listpack-value 1kb",
        "CONFIG GET hash-max-ziplist-value",
        "CONFIG SET replica-announce-ip 192.0.2.1 replica-announce-port 7",
        "CONFIG GET replica-announce-ip",
        "CONFIG GET replica-announce-port",
        "CONFIG SET dir /tmp",
        "CONFIG SET dbfilename x",
        "CONFIG SET databases 3",
        "CONFIG SET slowlog-max-len 5000000000",
        "CONFIG GET slowlog-max-len",
        "CONFIG SET acllog-max-len 5000000000",
        "CONFIG SET nosuch 1",
        "CONFIG SET maxmemory",
        "CONFIG SET maxmemory 1 maxmemory 2",
        "CONFIG GET",
        "CONFIG RESETSTAT now",
    ] {
        assert_eq!(ours.connect().line(line), theirs.connect().line(line), "{line}");
    }
}

#[test]
fn buffer_limit_errors_match_redis() {
    let [mut own, mut other] = both().map(|server| (server.connect(), server));
    for limit in ["x", "nobody 1 1 1", "normal 1x 0 0", "replica 1mb 2x 0", "pubsub 1 1 1s"] {
        let args = ["CONFIG", "SET", "client-output-buffer-limit", limit];
        assert_eq!(own.0.ask(&args), other.0.ask(&args), "{limit}");
    }
}

/// The subcommands that a HELP reply describes: the first word of each line that is not indented.
fn subcommands_in_help(wire: &mut Wire, name: &str) -> BTreeSet<String> {
    let reply = wire.line(&format!("{name} HELP"));
    let lines = reply.as_array().unwrap_or_default().iter().skip(1);
    let args = lines.filter_map(|line| line.as_str()?.split(' ').next());
    args.filter(|word| word.starts_with(|c: char| c.is_ascii_uppercase())).map(str::to_owned).collect()
}

#[test]
fn help_lists_the_supported_subcommands() {
    let [ours, theirs] = both();
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    let same = "ACL COMMAND CONFIG FUNCTION LATENCY MEMORY OBJECT PUBSUB SLOWLOG XGROUP XINFO";
    let different = [
        ("CLIENT", "CAPA MAINT_NOTIFICATIONS NO-TOUCH SETINFO"),
        ("MODULE", "LOAD LOADEX UNLOAD"),
        ("SCRIPT", "DEBUG SHOW"),
    ];
    for (name, expected) in same.split(' ').map(|name| (name, "")).chain(different) {
        let (own, other) = (subcommands_in_help(&mut own, name), subcommands_in_help(&mut other, name));
        let difference: Vec<&str> = own.symmetric_difference(&other).map(String::as_str).collect();
        assert!(own.contains("HELP"), "{name}");
        assert_eq!(difference.join(" "), expected, "{name}");
    }
    let mut debug = subcommands_in_help(&mut own, "DEBUG");
    assert!(debug.remove("CLUSTER-HOLD-MOVE"), "{debug:?}");
    assert!(
        debug.contains("RELOAD") && debug.is_subset(&subcommands_in_help(&mut other, "DEBUG")),
        "{debug:?}"
    );
}

#[test]
fn all_redis_commands_exist_and_reject_bad_args_alike() {
    let [ours, theirs] = both();
    let names = |server: &Process| -> BTreeSet<String> {
        let reply = server.connect().line("COMMAND LIST");
        let names = reply.as_array().unwrap_or_default().iter();
        names.filter_map(|name| name.as_str().map(str::to_owned)).collect()
    };
    let (own, other) = (names(&ours), names(&theirs));
    assert!(other.len() > 350 && other.is_subset(&own), "{:?}", other.difference(&own));
    // Vedette's own command and those newer than Redis 7.0.
    let added = "client|capa client|no-touch client|setinfo cluster|myshardid cluster|slot-stats commandlog \
        commandlog|get commandlog|help commandlog|len commandlog|reset delex delifeq digest durability hexpire hexpireat \
        hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl increx msetex \
        script|show trimslots vedette waitaof xackdel xcfgset xdelex xidmprecord xnack";
    let more: Vec<&str> = own.difference(&other).map(String::as_str).collect();
    assert_eq!(more.join(" "), added);
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    for line in [
        "ACL CAT a b",
        "ACL GENPASS 1 2",
        "ACL LOG 1 2",
        "CLIENT UNBLOCK 1 ERROR more",
        "PUBSUB CHANNELS a b",
        "PUBSUB SHARDCHANNELS a b",
        "EXEC now",
        "MULTI",
        "EXEC now",
        "EXEC",
        "MULTI",
        "REPLICAOF NO ONE",
        "CONFIG REWRITE",
        "BGSAVE",
        "EXEC",
    ] {
        assert_eq!(own.line(line), other.line(line), "{line}");
    }
}

#[test]
fn stale_replica_refusals_match_redis() {
    let stale = ["--replica-serve-stale-data", "no"];
    let (ours, theirs) = (Process::vedette(&stale), Process::redis(&stale));
    let (mut own, mut other) = (ours.connect(), theirs.connect());
    for line in [
        "REPLICAOF 127.0.0.1 1",
        "PING",
        "GET a",
        "SET a 1",
        "ECHO x",
        "SELECT 1",
        "SCRIPT LOAD return",
        "SCRIPT EXISTS x",
        "XINFO STREAM x",
        "MULTI",
        "PING",
        "EXEC",
    ] {
        assert_eq!(own.line(line), other.line(line), "{line}");
    }
    assert!(subcommands_in_help(&mut own, "XINFO").contains("STREAM"), "HELP needs no data");
    // `allow-stale` lets the script run, but not read stale data.
    for call in ["'get', 'a'", "'echo', 'x'"] {
        let script = format!("#!lua flags=allow-stale,no-writes\nreturn redis.call({call})");
        let eval = ["EVAL", &script, "0"];
        assert_eq!(own.ask(&eval), other.ask(&eval), "{call}");
    }
    assert!(own.line("PING").error().is_some_and(|text| text.starts_with("MASTERDOWN ")));
}

#[test]
fn debug_supports_client_test_suites() {
    let [ours, theirs] = both();
    let replies = |server: &Process| {
        let mut wire = server.connect();
        let mut replies = Vec::new();
        let data = [
            "SET number 12345",
            "SET text hello",
            "PEXPIREAT text 99999999999999",
            "RPUSH list a b 3 -70000 a",
            "SADD ints 1 2 3",
            "SADD words x y z",
            "HSET hash f v g 12",
            "ZADD zset 1.5 a -inf b 0.1 c 1e20 d",
            "XADD stream 1-1 field value number 12",
            "XADD stream 2-0 another field",
            "XDEL stream 1-1",
            "SELECT 3",
            "SET elsewhere 1",
            "SELECT 0",
        ];
        let asked = [
            "DEBUG DIGEST",
            "DEBUG DIGEST-VALUE number text list ints words hash zset stream none",
            "DEBUG RELOAD",
            "DEBUG DIGEST",
            "DEBUG POPULATE 3 number 10",
            "DEBUG POPULATE 2",
            "MGET number:0 number:2 key:1",
            "MULTI",
            "DEBUG DIGEST",
            "EXEC",
            "DEBUG POPULATE x",
            "DEBUG POPULATE -1",
            "DEBUG ERROR boom",
            "DEBUG ERROR",
            "DEBUG LOG text",
            "DEBUG NOSUCH",
            "DEBUG OBJECT none",
        ];
        let kinds = "string integer double bignum null array set map attrib push verbatim true false nosuch";
        let kinds: Vec<String> = kinds.split(' ').map(|kind| format!("DEBUG PROTOCOL {kind}")).collect();
        let lines = data.iter().chain(&asked).map(|line| (*line).to_owned());
        for line in lines.chain(kinds.iter().cloned()).chain(["HELLO 3".to_owned()]) {
            replies.push(format!("{line}: {:?}", wire.line(&line)));
        }
        replies.retain(|line| !line.starts_with("HELLO"));
        // An attribute comes before its reply.
        for line in kinds.iter().filter(|line| !line.ends_with("attrib")) {
            replies.push(format!("{line}: {:?}", wire.line(line)));
        }
        replies
    };
    let (own, other) = (replies(&ours), replies(&theirs));
    for (own, other) in own.iter().zip(&other) {
        assert_eq!(own, other);
    }
    let object = ours.connect().line("DEBUG OBJECT list");
    let object = object.as_str().unwrap_or_default().to_owned();
    assert!(object.contains(" encoding:quicklist serializedlength:") && object.contains(" lru:"), "{object}");
}

#[test]
fn flushed_and_deleted_data_give_their_memory_back() {
    let server = Process::vedette(&["--enable-debug-command", "yes", "--lazyfree-lazy-user-flush", "no"]);
    let mut wire = server.connect();
    let status = std::path::PathBuf::from(format!("/proc/{}/status", server.pid()));
    let resident_mib = || {
        let text = std::fs::read_to_string(&status).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    };
    let before = resident_mib();
    for clear in ["FLUSHALL", "FLUSHALL ASYNC", "one by one"] {
        assert!(wire.line("DEBUG POPULATE 150000 key 200").is_ok());
        let full = resident_mib();
        assert!(full > before + 20, "{before} MiB, then {full} MiB");
        if clear == "one by one" {
            let script = "for i = 0, 149999 do redis.call('DEL', 'key:' .. i) end";
            assert!(wire.ask(&["EVAL", script, "0"]).error().is_none());
        } else {
            assert!(wire.line(clear).is_ok());
        }
        // Pages that are still partly in use stay resident.
        let goal = before + (full - before) / 4;
        let report = || format!("{clear}: {before} MiB, then {full}, now {}", resident_mib());
        crate::support::eventually_with_logs("the memory is returned to the OS", report, || {
            resident_mib() <= goal
        });
    }
}
