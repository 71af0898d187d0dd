//! The comparisons with stock Redis, through the transparent proxy.

use super::compare::{self, Mode};
use super::generator::Generator;
use super::stock::Stock;
use super::{BATCH, CLEAR_ERRNO, is_sort, served, setting, show};
use crate::proxy::support::Proxy;
use crate::support::fleet::{CLUSTER, Cluster};
use crate::support::{Process, ReadSome};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::thread;
use vedette::base::resp::{Protocol, Reply, encode, reply};

const BATCHES_PER_SEED: usize = 15;

#[test]
fn replies_of_a_bundled_server_match_stock_redis() {
    let server = Process::vedette(&[]);
    let proxy = Proxy::start("group", &[mock_sentinel(server.port)], "");
    served::compare_with_stock(proxy.port, 2);
}

#[test]
fn replies_of_a_stock_server_are_unchanged() {
    let server = Stock::start();
    let proxy = Proxy::start("group", &[mock_sentinel(server.port())], "");
    served::compare_with_stock(proxy.port, 2);
}

#[test]
fn data_replies_of_a_cluster_match_one_stock_redis() {
    let fleet = Cluster::start("--shards 3 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "");
    let (mut ours, mut theirs) = (Stock::connect(proxy.port), Stock::start());
    let first = setting("VEDETTE_DIFFERENTIAL_FIRST", 1);
    for seed in first..first + setting("VEDETTE_DIFFERENTIAL_SEEDS", 2) {
        let protocol = if seed.is_multiple_of(2) { Protocol::Resp3 } else { Protocol::Resp2 };
        ours.reset(protocol);
        theirs.reset(protocol);
        let mut generator = Generator::mixed(seed);
        let compare_next = |_| {
            let batch: Vec<_> =
                (0..BATCH).map(|_| generator.next()).filter(|argv| is_comparable(argv)).collect();
            compare_batch(&batch, &mut ours, &mut theirs)
                .unwrap_or_else(|error| panic!("seed {seed}: {error}"))
        };
        let compared: usize = (0..BATCHES_PER_SEED).map(compare_next).sum();
        assert!(compared > BATCHES_PER_SEED * BATCH * 2 / 3, "only {compared} commands were compared");
    }
}

/// A page of SCAN ends with its shard. By default, consumers and lag follow newer rules than those of Redis 7.0.
fn is_comparable(argv: &[Vec<u8>]) -> bool {
    let is = |at: usize, word: &[u8]| argv.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(word));
    let shows_consumers = is(1, b"groups") || is(1, b"consumers") || (is(0, b"xinfo") && is(3, b"full"));
    compare::mode_of(argv) != Mode::RandomWrite
        && !(is(0, b"scan") || is(1, b"createconsumer") || shows_consumers)
}

/// Sends the batch to the cluster as one pipeline, and to stock Redis without what no cluster can run. Returns the
/// number of commands compared.
fn compare_batch(batch: &[Vec<Vec<u8>>], ours: &mut Stock, theirs: &mut Stock) -> Result<usize, String> {
    let mut requests = Vec::new();
    batch.iter().for_each(|argv| encode::command(&mut requests, argv));
    ours.send(&requests);
    let mut compared = 0;
    for argv in batch {
        let own = ours.receive();
        if is_limit_of_clusters(argv, &own) {
            continue;
        }
        if is_sort(argv) {
            theirs.ask(&CLEAR_ERRNO.iter().map(|&arg| arg.into()).collect::<Vec<_>>());
        }
        let other = theirs.ask(argv);
        compare::compare(compare::mode_of(argv), &own, &other).map_err(|difference| {
            let (own, other) = (own.escape_ascii(), other.escape_ascii());
            format!("{}\n  ours:  {own}\n  redis: {other}\n  {difference}", show(argv))
        })?;
        compared += 1;
    }
    Ok(compared)
}

fn is_limit_of_clusters(argv: &[Vec<u8>], reply: &[u8]) -> bool {
    let is_split = ["mget", "mset", "del", "unlink", "exists", "touch"]
        .iter()
        .any(|name| argv[0].eq_ignore_ascii_case(name.as_bytes()));
    let error = String::from_utf8_lossy(reply.strip_prefix(b"-").unwrap_or_default()).to_lowercase();
    !is_split && (error.starts_with("crossslot") || error.contains("in cluster mode"))
}

/// Names `master` and returns its own port. A real sentinel would show in the replies, and forbid REPLICAOF.
fn mock_sentinel(master: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || answer_queries(stream, master));
        }
    });
    port
}

fn answer_queries(mut stream: TcpStream, master: u16) -> std::io::Result<()> {
    let (mut input, mut chunk) = (Vec::new(), [0; 1024]);
    while let count @ 1.. = stream.read_some(&mut chunk)? {
        input.extend_from_slice(&chunk[..count]);
        while let Some((Reply::Array(argv), len)) = reply::parse(&input, 1 << 16).unwrap() {
            input.drain(..len);
            let mut out = Vec::new();
            match argv.get(1).and_then(Reply::as_str) {
                Some("MASTER") => encode::command(&mut out, &["config-epoch", "1"]),
                Some("GET-MASTER-ADDR-BY-NAME") => {
                    encode::command(&mut out, &["127.0.0.1", &master.to_string()])
                }
                _ => out.extend(b"-ERR unknown subcommand\r\n"),
            }
            stream.write_all(&out)?;
        }
    }
    Ok(())
}
