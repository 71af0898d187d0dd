//! The checksums that a replica computes at a marker in its stream.

use crate::support::bench::Bench;
use std::collections::BTreeMap;
use vedette::base::model::ReplId;
use vedette::base::resp::encode;
use vedette::data::store::Keyspace;
use vedette::server::Action;

const MARKER: &str = "PING vedette-verify:1:7:1000";

struct Replica {
    bench: Bench,
    generation: u64,
}

impl Replica {
    fn new(seed: u64) -> Self {
        let mut bench = Bench::new();
        // The snapshot after the full sync would never end.
        bench.feed(b"CONFIG SET save \"\"\r\n");
        bench.feed(b"REPLICAOF 127.0.0.1 9\r\n");
        let followed = bench.tick().into_iter().find_map(|action| match action {
            Action::Follow { generation } => Some(generation),
            _ => None,
        });
        let mut replica = Replica { bench, generation: followed.unwrap() };
        replica.full_sync(seed);
        replica
    }

    fn full_sync(&mut self, seed: u64) {
        let replid = ReplId::parse(&"a".repeat(40)).unwrap();
        self.bench
            .server
            .link_install(self.bench.now, self.generation, Keyspace::new(seed), 0, replid, 0)
            .unwrap();
    }

    fn apply(&mut self, commands: &str) -> &mut Self {
        let mut bytes = Vec::new();
        commands.split("; ").for_each(|line| encode::command(&mut bytes, &Vec::from_iter(line.split(' '))));
        let applied = self.bench.server.link_stream(self.bench.now, self.generation, &bytes).unwrap();
        assert_eq!(applied.consumed, bytes.len());
        self
    }

    fn ask(&mut self, line: &str) -> String {
        String::from_utf8(self.bench.feed(format!("{line}\r\n").as_bytes())).unwrap()
    }

    /// Returns a hash of the result, and the number of slices that the scan still took.
    fn finish(&mut self) -> (String, usize) {
        let mut slices = 0;
        while self.ask("VEDETTE VERIFY STATUS 7").starts_with("*2\r\n:0") {
            self.bench.tick();
            slices += 1;
            assert!(slices < 1000);
        }
        let result = self.bench.feed(b"VEDETTE VERIFY RESULT 7\r\n");
        assert!(result.starts_with(b"*4"), "{}", result.escape_ascii());
        (vedette::base::stdx::sha1::hex(&result), slices)
    }

    fn checksum(&mut self) -> String {
        self.apply(MARKER).finish().0
    }
}

fn numbered(command: &str, count: usize) -> String {
    Vec::from_iter((1..=count).map(|n| command.replace('#', &n.to_string()))).join("; ")
}

#[test]
fn every_kind_of_difference_changes_the_checksum() {
    let mut seen = BTreeMap::new();
    for commands in [
        "PING",
        "SET k ",
        "SET k a",
        "SET k b",
        "SET j a",
        "SELECT 1; SET k a",
        "SET k a; SET j b",
        "SET k b; SET j a",
        "SET k a PXAT 4102444800000",
        "SET k a PXAT 4102444800001",
        "SETRANGE k 200000 a",
        "SETRANGE k 200000 b",
        "PFADD k a",
        "PFADD k b",
        "RPUSH k a",
        "RPUSH k a b",
        "RPUSH k b a",
        "RPUSH k ab",
        "SADD k a",
        "SADD k a b",
        "HSET k a b",
        "HSET k b a",
        "HSET k a c",
        "HSET k a b; HPEXPIREAT k 4102444800000 FIELDS 1 a",
        "ZADD k 0 a",
        "ZADD k 1e-300 a",
        "ZADD k 0 b",
        "XADD k 1 a b",
        "XADD k 2 a b",
        "XADD k 1 a c",
        "XADD k 1 c b",
        "XADD k 1 a b; XSETID k 2",
        "XADD k 1 a b; XGROUP CREATE k g 0",
        "XADD k 1 a b; XGROUP CREATE k g 1",
        "XADD k 1 a b; XGROUP CREATE k g 1; XCLAIM k g c 0 1 FORCE",
        "XADD k 1 a b; XGROUP CREATE k g 1; XCLAIM k g d 0 1 FORCE",
        "FUNCTION LOAD #!lua\tname=lib\nredis.register_function('f',function()end)",
    ] {
        assert_eq!(seen.insert(Replica::new(1).apply(commands).checksum(), commands), None, "{commands}");
    }
}

#[test]
fn encodings_seeds_cached_counts_and_expired_keys_do_not_matter() {
    let checksums = [1, 5000].map(|limit| {
        let mut replica = Replica::new(limit);
        for name in [
            "hash-max-listpack-entries",
            "zset-max-listpack-entries",
            "set-max-intset-entries",
            "list-max-listpack-size",
            "stream-node-max-entries",
            "hll-sparse-max-bytes",
        ] {
            assert_eq!(replica.ask(&format!("CONFIG SET {name} {limit}")), "+OK\r\n");
        }
        replica.apply(&numbered("HSET h # v; ZADD z # m#; SADD s #; RPUSH l #; XADD x # f #", 1100));
        replica.apply("ZADD z -0 zero; XDEL x 5; PFADD p a b c; HPEXPIREAT h 4102444800000 FIELDS 1 7");
        if limit == 1 {
            replica.apply("PFCOUNT p; SET expired 1 PXAT 999");
        }
        (replica.checksum(), replica.ask("OBJECT ENCODING s"))
    });
    assert_eq!(checksums[0].0, checksums[1].0);
    assert_ne!(checksums[0].1, checksums[1].1);
}

#[test]
fn large_values_take_many_slices_and_writes_after_the_marker_do_not_count() {
    let pending = numbered("XADD k # f v; XCLAIM k g c 0 # FORCE", 3000);
    for (data, write) in [
        ("SETRANGE k 2000000 a".to_owned(), "SETRANGE k 1999999 b"),
        (numbered("SADD k m#", 5000), "SREM k m1 m2500 m5000"),
        (format!("XGROUP CREATE k g 0 MKSTREAM; {pending}"), "XACK k g 1 3000"),
        (numbered("SET k# v", 2000), "DEL k1 k2 k3; SET new v; SWAPDB 0 1; SELECT 1; FLUSHDB"),
    ] {
        let mut replica = Replica::new(1);
        let (expected, slices) = replica.apply(&data).apply(MARKER).finish();
        assert!(slices > 1, "{write}");
        replica.apply(MARKER).bench.tick();
        assert_eq!(replica.apply(write).finish().0, expected, "{write}");
        assert_ne!(replica.checksum(), expected, "{write}");
    }
}

#[test]
fn a_scan_that_was_disturbed_or_abandoned_has_no_result() {
    let mut replica = Replica::new(1);
    replica.apply("SET k v").apply(MARKER).full_sync(2);
    assert!(replica.ask("VEDETTE VERIFY RESULT 7").starts_with("-TRYAGAIN a full sync"));
    replica.checksum();
    (0..160).for_each(|_| drop(replica.bench.tick()));
    assert!(replica.ask("VEDETTE VERIFY RESULT 7").starts_with("-TRYAGAIN this server has no scan"));
    assert_eq!(replica.apply(MARKER).ask("BGSAVE"), "+Background saving started\r\n");
    assert!(replica.ask("VEDETTE VERIFY RESULT 7").starts_with("-TRYAGAIN a snapshot interrupted"));
    assert!(replica.apply(MARKER).ask("VEDETTE VERIFY RESULT 7").starts_with("-TRYAGAIN a snapshot is"));
}
