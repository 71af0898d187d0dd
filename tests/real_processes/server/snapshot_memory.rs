//! A snapshot whose reader has stopped holds little memory, and still has the data of its start.

use super::resident_memory::{MIB, info, repeat};
use crate::support::{Process, Wire, eventually};
use vedette::base::resp::Reply;

const KEYS: usize = 2000;
const STRINGS: &str = "redis.call('SET', i, string.rep('x', 20000), 'EXAT', 4000000000)";

struct StalledSync {
    server: Process,
    wire: Wire,
    reader: Wire,
    has_eof_mark: bool,
    expected: [Reply; 2],
    used_before: u64,
}

fn content(wire: &mut Wire) -> [Reply; 2] {
    let times = "local sum = 0 for _, key in ipairs(redis.call('KEYS', '*')) do sum = sum + redis.call('EXPIRETIME', key) end return sum";
    [wire.line("DEBUG DIGEST"), wire.ask(&["EVAL", times, "0"])]
}

impl StalledSync {
    fn start(fill: &str, has_eof_mark: bool) -> Self {
        // A timeout of the reader would free the memory too.
        let server =
            Process::vedette(&["--repl-diskless-sync-delay", "0", "--repl-timeout", "3600", "--save", ""]);
        let (mut wire, mut reader) = (server.connect(), server.connect());
        repeat(&mut wire, KEYS, fill);
        let (expected, used_before) = (content(&mut wire), info(&mut wire, "used_memory"));
        assert!(
            reader
                .line(if has_eof_mark { "REPLCONF rdb-only 1 capa eof" } else { "REPLCONF rdb-only 1" })
                .is_ok()
        );
        reader.send(&["SYNC"]);
        eventually("the transfer begins", || info(&mut wire, "total_net_repl_output_bytes") > 100_000);
        StalledSync { server, wire, reader, has_eof_mark, expected, used_before }
    }

    /// The data is 40 MB. Buffers and the parts that are being written take up to 13 MB, whatever its size.
    fn await_little_growth(&mut self, what: &str) {
        eventually(what, || info(&mut self.wire, "used_memory") < self.used_before + 20 * MIB);
    }

    fn has_temporary_file(&self) -> bool {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", self.server.pid())).unwrap();
        descriptors
            .flatten()
            .filter_map(|it| it.path().read_link().ok())
            .any(|path| path.to_string_lossy().contains("temp-sync"))
    }

    fn finish(mut self) {
        let received = self.reader.rest();
        let received = received.trim_ascii_start();
        let (header, body) = received.split_at(received.iter().position(|&byte| byte == b'\n').unwrap() + 1);
        assert!(self.has_eof_mark || header == format!("${}\r\n", body.len()).as_bytes());
        eventually("the temporary file is closed", || !self.has_temporary_file());
        let mut copy = Process::vedette(&[]);
        copy.kill();
        std::fs::write(copy.path("dump.rdb"), &body[..body.len() - if self.has_eof_mark { 40 } else { 0 }])
            .unwrap();
        copy.restart();
        let mut wire = copy.connect();
        eventually("the snapshot is loaded", || info(&mut wire, "loading") == 0);
        assert_eq!(content(&mut wire), self.expected);
    }
}

#[test]
fn renewing_every_ttl_copies_no_value() {
    let mut sync = StalledSync::start(STRINGS, true);
    repeat(&mut sync.wire, KEYS, "redis.call('EXPIRE', i, 9000) redis.call('PERSIST', i)");
    repeat(&mut sync.wire, 5, "redis.call('APPEND', i, 'y')");
    assert!(info(&mut sync.wire, "used_memory") < sync.used_before + 6 * MIB && !sync.has_temporary_file());
    sync.finish();
}

#[test]
fn old_values_of_every_type_go_to_a_temporary_file() {
    let element = "i .. string.rep('x', 20000)";
    for (fill, change) in [
        (STRINGS.to_owned(), "redis.call('SETRANGE', i, 0, 'y')".to_owned()),
        (
            format!("redis.call('HSET', i % 7, i, {element})"),
            format!("redis.call('HSET', i % 7, i, {element} .. 'y')"),
        ),
        (
            format!("redis.call('SADD', i % 7, {element})"),
            format!("redis.call('SMOVE', i % 7, 'new', {element})"),
        ),
        (
            format!("redis.call('ZADD', 'z', i, {element})"),
            format!("redis.call('ZPOPMIN', 'z') redis.call('ZADD', 'new', i, {element})"),
        ),
        (format!("redis.call('RPUSH', 'l', {element})"), "redis.call('RPOPLPUSH', 'l', 'l')".to_owned()),
        (
            format!("redis.call('XADD', 's', i, 'f', {element})"),
            format!("redis.call('XADD', 's', 'MAXLEN', {KEYS}, '*', 'f', {element})"),
        ),
    ] {
        let mut sync = StalledSync::start(&fill, true);
        repeat(&mut sync.wire, KEYS, &change);
        sync.await_little_growth(&change);
        sync.finish();
    }
}

#[test]
fn flushed_keys_do_not_count_against_new_ones_with_or_without_a_disk() {
    for has_disk in [true, false] {
        let mut sync = StalledSync::start(STRINGS, true);
        if !has_disk {
            std::fs::remove_dir_all(sync.server.dir()).unwrap();
        }
        assert!(sync.wire.line("CONFIG SET maxmemory 56mb").is_ok() && sync.wire.line("FLUSHDB").is_ok());
        repeat(&mut sync.wire, KEYS, STRINGS);
        if has_disk {
            sync.await_little_growth("the flushed keys are freed");
        }
        sync.finish();
    }
}

#[test]
fn a_reader_that_needs_the_length_is_served_from_a_file() {
    let mut sync = StalledSync::start(STRINGS, false);
    assert!(
        info(&mut sync.wire, "used_memory_peak") < sync.used_before + 12 * MIB && sync.has_temporary_file()
    );
    sync.finish();
}

#[test]
fn flushing_a_few_huge_values_evicts_nothing_from_another_database() {
    let mut sync = StalledSync::start(STRINGS, true);
    assert!(sync.wire.line("SELECT 1").is_ok());
    repeat(&mut sync.wire, 50_000, "redis.call('SET', i, i)");
    let huge = "redis.call('SETRANGE', 'huge' .. i, 1000000, 'x')";
    repeat(&mut sync.wire, 40, huge);
    let limit = info(&mut sync.wire, "used_memory") + 4 * MIB;
    assert!(sync.wire.line(&format!("CONFIG SET maxmemory {limit} maxmemory-policy allkeys-lru")).is_ok());
    assert!(sync.wire.line("FLUSHDB").is_ok());
    repeat(&mut sync.wire, 25, huge);
    assert!(sync.wire.line("SET last 1").is_ok());
    assert_eq!(info(&mut sync.wire, "evicted_keys"), 0);
    sync.finish();
}
