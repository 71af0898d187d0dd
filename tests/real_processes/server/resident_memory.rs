//! Resident memory follows the data: defragmentation, and snapshots of large strings.

use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

pub(super) const MIB: u64 = 1 << 20;

/// Runs the Lua statements for each `i` from 1 to `count`, in one script for each 100.
#[track_caller]
pub(super) fn repeat(wire: &mut Wire, count: usize, statements: &str) {
    let script = format!("for i = ARGV[1], ARGV[2] do {statements} end");
    for first in (1..=count).step_by(100) {
        let reply = wire.ask(&["EVAL", &script, "0", &first.to_string(), &count.min(first + 99).to_string()]);
        assert_eq!(reply.error(), None, "{statements}");
    }
}

pub(super) fn info(wire: &mut Wire, name: &str) -> u64 {
    let reply = wire.line("INFO");
    let value = reply.as_str().unwrap().lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

/// A memory size from the kernel's status of the process, in bytes.
pub(super) fn status(wire: &mut Wire, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", info(wire, "process_id"))).unwrap();
    status.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

/// Fills 60 MB with strings, between which 3 MB of keys and elements of every type are scattered.
const FILL: &str = "
    for i = 1, 800 do
        local word = i .. string.rep('x', 3800)
        local commands = {
            {'SET', i, word}, {'SET', word, 1}, {'HSET', 'hash', i, word}, {'SADD', 'set', word},
            {'ZADD', 'zset', i, word}, {'RPUSH', i, word}, {'XADD', 'stream', i, 'f', word},
            {'HSETEX', 'hash', 'EX', 9999, 'FIELDS', 1, i, word},
        }
        redis.call(unpack(commands[i % 8 + 1]))
        for j = 1, 18 do redis.call('SETRANGE', i .. ':' .. j, 3800, 'x') end
    end";
const DELETE: &str = "for i = 1, 800 do for j = 1, 18 do redis.call('DEL', i .. ':' .. j) end end";

#[test]
fn activedefrag_and_memory_purge_release_sparse_pages() {
    let master = Process::vedette(&["--repl-diskless-sync-delay", "0"]);
    let replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
    let mut wire = master.connect();
    let idle = status(&mut wire, "RssAnon:");
    let fragmented =
        |wire: &mut Wire| status(wire, "RssAnon:").saturating_sub(idle + info(wire, "used_memory"));
    for script in ["redis.call('SET', 'synced', 1)", FILL, DELETE] {
        assert!(!matches!(wire.ask(&["EVAL", script, "0"]), Reply::Error(_)));
        eventually("the replica has the writes", || wire.line("WAIT 1 100") == Reply::Integer(1));
    }
    let digest = wire.line("DEBUG DIGEST");
    let enable = "CONFIG SET activedefrag yes active-defrag-ignore-bytes 1mb";
    for (mut wire, command) in [(wire, "MEMORY PURGE"), (replica.connect(), enable)] {
        assert!(fragmented(&mut wire) > 30 * MIB && info(&mut wire, "active_defrag_hits") == 0);
        assert!(wire.line(command).is_ok());
        eventually(command, || fragmented(&mut wire) < 10 * MIB);
        assert!(
            info(&mut wire, "active_defrag_hits") > 500 && info(&mut wire, "active_defrag_key_hits") > 150
        );
        assert_eq!(wire.line("DEBUG DIGEST"), digest);
    }
}

#[test]
fn aof_rewrite_does_not_copy_a_large_string_that_changes() {
    for preamble in ["yes", "no"] {
        let mut server = Process::vedette(&[
            "--appendonly",
            "yes",
            "--aof-use-rdb-preamble",
            preamble,
            "--rdbcompression",
            "no",
        ]);
        let mut wire = server.connect();
        let await_rewrite =
            |wire: &mut Wire| eventually("the rewrite ends", || info(wire, "aof_rewrite_in_progress") == 0);
        await_rewrite(&mut wire);
        for line in [
            "SETRANGE medium 100000 m",
            "SELECT 1",
            "SETRANGE large 32000000 a",
            "APPEND large b",
            "EXPIRE large 9999",
        ] {
            assert!(!matches!(wire.line(line), Reply::Error(_)));
        }
        std::fs::write(format!("/proc/{}/clear_refs", info(&mut wire, "process_id")), "5").unwrap();
        let before = status(&mut wire, "VmHWM:");
        // A base that included APPEND or INCRBY would apply it twice. The field spans two blocks.
        wire.send_raw(b"BGREWRITEAOF\r\nAPPEND large c\r\nBITFIELD large INCRBY u16 32760 257\r\n");
        wire.send_raw(b"SETBIT large 200000000 1\r\nSETRANGE large 31999999 z\r\n");
        (0..5).for_each(|_| assert!(!matches!(wire.next().unwrap(), Reply::Error(_))));
        await_rewrite(&mut wire);
        let extra = status(&mut wire, "VmHWM:").saturating_sub(before);
        assert!(extra < 16 * MIB, "{extra} bytes with aof-use-rdb-preamble {preamble}");
        let reads = ["SELECT 0", "DIGEST medium", "SELECT 1", "DIGEST large", "PEXPIRETIME large"];
        let expected = reads.map(|line| wire.line(line));
        server.kill();
        server.restart();
        let mut wire = server.connect();
        eventually("the file is loaded", || info(&mut wire, "loading") == 0);
        assert_eq!(reads.map(|line| wire.line(line)), expected);
    }
}
