//! Runs seeded clients directly and through the proxy, and compares their replies, the final data and the bytes
//! replicated. `VEDETTE_COMPARISON_SEEDS` sets the number of seeds for each state of a fleet.

use super::support::{Proxy, group, switch_over, sync_group};
use crate::support::fleet::{CLUSTER, Cluster, Data, Fleet, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Wire, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use vedette::base::resp::{Reply, encode};
use vedette::base::stdx::Rng;

/// One hash tag on each of three shards.
const TAGS: [&str; 3] = ["b", "c", "a"];
const SIZES: [usize; 4] = [10, 100, 2_000, 100_000];
const RECORD_BYTES_MAX: u64 = 300;
/// Hellos and heartbeats, and the records that open and end a session.
const IDLE_BYTES_PER_SECOND: u64 = 2_000;
const SESSION_BYTES: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Style {
    Pipelined,
    SlowReader,
    /// Sends writes, and closes without reading.
    EarlyClose,
    ConnectionPerRequest,
}

/// One command or transaction for the keys of `TAGS[tag]`. `#` stands for the client's prefix, and `; ` separates
/// requests.
struct Step {
    tag: usize,
    requests: String,
    is_write: bool,
}

fn draw(rng: &mut Rng, tags: usize, style: Style, can_write: bool) -> Vec<Step> {
    let step = |_| {
        let (tag, size, number) = (rng.usize(..tags), SIZES[rng.usize(..SIZES.len())], rng.u8(..));
        let fixed = format!("{{{}}}fixed{size}", TAGS[tag]);
        let is_write = style == Style::EarlyClose || rng.u8(..3) == 0;
        let requests = match (is_write, rng.u8(..if can_write { 7 } else { 5 })) {
            (false, 0) => "LRANGE #list 0 -1".to_owned(),
            (false, 1) => format!("MULTI; GET #count; GET {fixed}; EXEC"),
            (false, 2) => format!("WATCH #count; GET {fixed}; UNWATCH"),
            (false, 3) => format!("EVAL return(redis.call('GET',KEYS[1])) 1 {fixed}"),
            (false, _) => format!("GET {fixed}"),
            (true, 0) => "INCR #count".to_owned(),
            (true, 1) => format!("RPUSH #list {number}"),
            (true, 2) => "LPOP #list".to_owned(),
            (true, 3) => format!("CLIENT SETNAME c{number}; APPEND #text {number}"),
            (true, 4) if !can_write => "DEL #count; DEL #list".to_owned(),
            (true, 4) => format!("MULTI; INCR #count; RPUSH #list {number}; EXEC"),
            (true, 5) if style != Style::EarlyClose => {
                format!("WATCH #count; GET {fixed}; MULTI; INCR #count; EXEC")
            }
            (true, _) => "EVAL return(redis.call('INCR',KEYS[1])) 1 #count".to_owned(),
        };
        Step { tag, requests, is_write }
    };
    (0..60).map(step).collect()
}

fn connect(port: u16) -> Wire {
    Wire::with_timeout(port, DEADLINE).unwrap()
}

/// The proxy reports a refused write as MASTERDOWN, with the server's error as its cause.
fn normalize(reply: Reply) -> Reply {
    if reply.error().is_some_and(|text| text.contains("NOREPLICAS")) {
        Reply::Error("NOREPLICAS".into())
    } else {
        reply
    }
}

/// Returns the replies of each step. `ports` has the port for each tag.
fn run(steps: &[Step], ports: &[u16], prefix: &str, style: Style) -> Vec<Vec<Reply>> {
    let mut replies = vec![Vec::new(); steps.len()];
    for &port in BTreeSet::from_iter(ports) {
        let own = Vec::from_iter(steps.iter().enumerate().filter(|(_, step)| ports[step.tag] == port));
        for batch in own.chunks(if style == Style::ConnectionPerRequest { 1 } else { steps.len() }) {
            let (mut wire, mut bytes) = (connect(port), Vec::new());
            for (_, step) in batch {
                let requests = step.requests.replace('#', &format!("{{{}}}{prefix}", TAGS[step.tag]));
                requests
                    .split("; ")
                    .for_each(|it| encode::command(&mut bytes, &Vec::from_iter(it.split(' '))));
            }
            wire.send_raw(&bytes);
            if style == Style::SlowReader {
                std::thread::sleep(Duration::from_millis(150));
            }
            for (index, step) in batch.iter().filter(|_| style != Style::EarlyClose) {
                let next = |_| normalize(wire.next().expect("the connection stays open"));
                replies[*index] = step.requests.split("; ").map(next).collect();
            }
        }
    }
    replies
}

fn replicated_bytes(masters: &[u16]) -> u64 {
    let offset = |&port: &u16| info_field(port, "master_repl_offset").unwrap().parse::<u64>().unwrap();
    BTreeSet::from_iter(masters).into_iter().map(offset).sum()
}

fn final_data(masters: &[u16], prefix: &str) -> Vec<[Reply; 2]> {
    let read = |(&port, tag): (&u16, &str)| {
        let requests = ["MGET #count #text", "LRANGE #list 0 -1"];
        requests.map(|request| connect(port).line(&request.replace('#', &format!("{{{tag}}}{prefix}"))))
    };
    masters.iter().zip(TAGS).map(read).collect()
}

fn store_fixed_values(wire: &mut Wire) {
    for (tag, size) in TAGS.iter().flat_map(|tag| SIZES.map(|size| (tag, size))) {
        assert!(wire.ask(&["SET", &format!("{{{tag}}}fixed{size}"), &"v".repeat(size)]).is_ok());
    }
}

/// `masters` has the master for each tag that the clients may use. `state` keeps the keys of two calls apart.
fn compare(proxy: &Proxy, masters: &[u16], state: &str, can_write: bool) {
    let seeds = std::env::var("VEDETTE_COMPARISON_SEEDS").map_or(8, |text| text.parse().unwrap());
    let styles = [Style::Pipelined, Style::SlowReader, Style::EarlyClose, Style::ConnectionPerRequest];
    for (seed, style) in (0..seeds).zip(styles.into_iter().cycle()) {
        let context = format!("{state}, seed {seed}, {style:?}");
        let mut steps = draw(&mut Rng::with_seed(seed), masters.len(), style, can_write);
        steps.extend((0..masters.len()).map(|tag| Step {
            tag,
            requests: "SET #done 1".into(),
            is_write: true,
        }));
        let started = Instant::now();
        let sides = [("d", masters.to_vec()), ("p", vec![proxy.port; masters.len()])];
        let [direct, proxied] = sides.map(|(side, ports)| {
            let (prefix, before) = (format!("{side}{state}{seed}"), replicated_bytes(masters));
            let replies = run(&steps, &ports, &prefix, style);
            for (&port, tag) in masters.iter().zip(TAGS).filter(|_| can_write) {
                eventually(&format!("{context}: the last write of {prefix} has run"), || {
                    connect(port).line(&format!("EXISTS {{{tag}}}{prefix}done")).as_integer() == Some(1)
                });
            }
            (replies, final_data(masters, &prefix), replicated_bytes(masters) - before)
        });
        for (step, (expected, actual)) in steps.iter().zip(direct.0.iter().zip(&proxied.0)) {
            assert!(expected == actual, "{context}: `{}` got {:.300}", step.requests, format!("{actual:?}"));
        }
        assert_eq!(proxied.1, direct.1, "{context}");
        let writes = steps.iter().filter(|step| step.is_write).count() as u64;
        let sessions = if style == Style::ConnectionPerRequest { writes } else { 3 };
        let idle_bytes = (started.elapsed().as_secs() + 1) * IDLE_BYTES_PER_SECOND;
        let allowed = direct.2 + writes * RECORD_BYTES_MAX + sessions * SESSION_BYTES + idle_bytes;
        assert!(proxied.2 <= allowed, "{context}: {} bytes replicated, {} directly", proxied.2, direct.2);
    }
}

#[test]
fn synchronous_group_when_healthy_and_degraded() {
    // A degraded master whose lease has lapsed closes a direct client instead of refusing its write. This lease outlasts
    // the stalls of a busy machine. A longer one would delay the failover.
    let extra = format!("    durability: sync\n{PATIENT_RAFT}lease-milliseconds: 5000\n");
    let mut fleet = group("sync").nodes(2).extra(extra).start();
    let old = fleet.master().unwrap();
    fleet.wait("writes are synchronous", DEADLINE, || {
        info_field(old, "vedette_durability").unwrap() == "sync"
    });
    let proxy = Proxy::before(&fleet, "");
    let mut pooled = proxy.connect();
    store_fixed_values(&mut pooled);
    compare(&proxy, &[old; 3], "healthy", true);

    let index = fleet.index_of(old);
    fleet.data[index].kill();
    let (new, _) = fleet.await_switch(old, DEADLINE);
    fleet.wait("writes are refused", DEADLINE, || {
        Wire::once(new, &["DEL", "probe"]).map(normalize) == Some(Reply::Error("NOREPLICAS".into()))
    });
    assert_eq!(pooled.line("STRLEN {a}fixed100").as_integer(), Some(100));
    compare(&Proxy::before(&fleet, "--wait 4"), &[new; 3], "degraded", false);
    fleet.data[index].start();
    assert_eq!(pooled.line("INCR later").as_integer(), Some(1));
}

#[test]
fn stock_group_when_healthy_and_degraded() {
    let fleet = group("async").nodes(2).data(Data::Stock).start();
    let (proxy, master) = (Proxy::before(&fleet, "--wait 4"), fleet.master().unwrap());
    store_fixed_values(&mut proxy.connect());
    compare(&proxy, &[master; 3], "healthy", true);
    fleet.sentinels[0].stop();
    assert!(connect(master).line("CONFIG SET min-replicas-to-write 5").is_ok());
    compare(&proxy, &[master; 3], "degraded", false);
}

#[test]
fn cluster_when_healthy_and_with_a_dead_shard() {
    let fleet = Cluster::start("--shards 3 --replicas 1 --sentinels 1");
    let proxy = Proxy::start(CLUSTER, &fleet.sentinels, "--wait 4");
    let shards = Vec::from_iter(fleet.layout().into_iter().map(|(name, _)| name));
    let masters = Vec::from_iter(shards.iter().map(|shard| fleet.master(shard)));
    store_fixed_values(&mut proxy.connect());
    compare(&proxy, &masters, "healthy", true);

    let ports =
        fleet.servers.iter().filter(|&&port| info_field(port, "vedette_group").as_ref() == Some(&shards[2]));
    let pids = Vec::from_iter(ports.map(|&port| info_field(port, "process_id").unwrap().parse().unwrap()));
    let signal =
        |signal| pids.iter().for_each(|&pid| kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap());
    signal(Signal::STOP);
    eventually("INFO names the missing shard", || {
        proxy.connect().line("INFO").as_str().is_some_and(|text| text.contains("proxy_missing_shards:1"))
    });
    assert_eq!(proxy.connect().line("SCRIPT LOAD return(1)").error(), None);
    assert!(proxy.connect().line("DBSIZE").error().unwrap().starts_with("MASTERDOWN"));
    compare(&proxy, &masters[..2], "dead", true);
    signal(Signal::CONT);
}

#[test]
fn a_slow_reader_gets_every_popped_job_across_a_change_of_master() {
    let mut fleet = sync_group();
    let proxy = Proxy::before(&fleet, "");
    let changes: [fn(&mut Fleet); 2] = [|fleet| switch_over(fleet), super::support::crash_master];
    for (change, (jobs, bytes)) in changes.into_iter().zip([(300, 100_000), (15, 2_000_000)]) {
        let (mut producer, mut worker) = (proxy.connect(), proxy.connect());
        let job = |number: i64| format!("{number}{}", "j".repeat(bytes));
        for number in 0..jobs {
            assert_eq!(producer.ask(&["RPUSH", "jobs", &job(number)]).as_integer(), Some(number + 1));
        }
        worker.send_raw("LPOP jobs\r\n".repeat(jobs as usize).as_bytes());
        let mut left = jobs;
        eventually("the unread replies have stopped the pops", || {
            std::thread::sleep(Duration::from_millis(500));
            let before = std::mem::replace(&mut left, producer.line("LLEN jobs").as_integer().unwrap());
            left == before && left < jobs
        });
        change(&mut fleet);
        // The proxy leaves a replaced master after 2 s.
        std::thread::sleep(Duration::from_millis(2500));
        for number in 0..jobs {
            assert!(worker.next().expect("the connection stays open").as_str() == Some(&job(number)));
        }
    }
}
