//! The master of a synchronous group crashes while the replies to pipelines of every command wait for its replicas.

use super::case::{Connection, Names};
use super::samples::{self, Sample};
use crate::proxy::support::{Proxy, sync_group};
use crate::support::fleet::info_field;
use crate::support::{DEADLINE, eventually};
use std::time::Duration;
use vedette::base::stdx::Rng;

/// Too large for a completion record, so that the replicas must repeat its read.
const PAGE_BYTES: usize = 300;
const RANDOM_PIPELINES: usize = 100;

/// Each sample follows a read and a write.
fn pipeline(samples: &[&Sample]) -> String {
    let parts = samples.iter().map(|sample| format!("GET $page; INCR $views; {}; ", sample.requests));
    String::from_iter(parts) + "GET $page; INCR $views"
}

#[test]
fn no_connection_closes_and_no_write_runs_twice() {
    let mut fleet = sync_group();
    let (master, proxy) = (fleet.master().unwrap(), Proxy::before(&fleet, ""));
    samples::load_scripts(master);
    // The other sections disturb their neighbours.
    let section = samples::read().swap_remove(1);
    let all = Vec::from_iter(section.iter().filter(|sample| sample.requests != "QUIT"));
    let mut rng = Rng::with_seed(1);
    let drawn = (0..RANDOM_PIPELINES).map(|_| Vec::from_iter((0..4).map(|_| all[rng.usize(..all.len())])));
    let cases = all.iter().map(|sample| vec![*sample]).chain(drawn).enumerate().map(|(number, samples)| {
        let (names, requests) = (Names { tag: "t", id: format!("case{number:04}") }, pipeline(&samples));
        let mut connection = Connection::open(proxy.port);
        let page = names.encode(&format!("SET $page {}", "p".repeat(PAGE_BYTES)));
        connection.send(&[page, names.encode_setup(&requests)].concat());
        connection.receive();
        (connection, names.encode(&requests), requests, samples.len() as i64 + 1)
    });
    let mut cases = Vec::from_iter(cases);

    let offset = || info_field(master, "master_repl_offset").unwrap().parse::<usize>().unwrap();
    let before = offset();
    fleet.data.iter().filter(|server| server.port != master).for_each(|replica| replica.stop());
    cases.iter_mut().for_each(|(connection, bytes, ..)| connection.send(bytes));
    eventually("the master has run a write of each pipeline", || {
        let last = offset();
        std::thread::sleep(Duration::from_millis(100));
        last > before + 100 * cases.len() && offset() < last + 1000
    });
    fleet.data.iter_mut().filter(|server| server.port == master).for_each(|server| server.kill());
    fleet.data.iter().filter(|server| server.port != master).for_each(|replica| replica.resume());
    fleet.await_switch(master, DEADLINE);

    let failures = cases.iter_mut().filter_map(|(connection, _, requests, writes)| {
        let (replies, is_closed) = connection.finish();
        let views = replies.last().and_then(|reply| reply.as_integer());
        (is_closed || views != Some(*writes))
            .then(|| format!("closed: {is_closed}, views: {views:?}: {requests}"))
    });
    let failures = Vec::from_iter(failures);
    assert!(failures.is_empty(), "{} of {} failed:\n{}", failures.len(), cases.len(), failures.join("\n"));
}
