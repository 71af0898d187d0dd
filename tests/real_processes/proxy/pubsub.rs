//! Subscriptions and client tracking: first the server and the proxy's core without sockets, then real processes.

use super::support::{Proxy, crash_master, group, switch_over, sync_group};
use crate::support::bench::Bench;
use crate::support::fleet::{CLUSTER, Cluster, Data, info_field};
use crate::support::{DEADLINE, Process, Wire};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use vedette::base::model::Address;
use vedette::base::resp::{Batch, Limits, Parser, Reply, encode, reply};
use vedette::proxy::{Action, Client, CloseReason, Input, LinkId, Settings, Shared, Socket, Topology};
use vedette::server::persistence::aof::replay::Replay;

const NO_HISTORY: &str = "-NOHISTORY the messages since this position are not available";
const REDIRECTED: &str = "message __redis__:invalidate";

/// Its command table is too slow to build for each of thousands of clients.
static SHARED: LazyLock<Arc<Shared>> = LazyLock::new(|| Arc::new(Shared::new(Settings::default())));

/// All elements of a reply, separated by spaces.
fn text(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) | Reply::Push(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "nil".into(),
        Reply::Map(_) => "map".into(),
        other => other.as_str().or(other.error()).unwrap().into(),
    }
}

/// Here and in expected output, `|` separates lines or frames.
fn lines(requests: &str) -> Vec<u8> {
    (requests.replace('|', "\r\n") + "\r\n").into_bytes()
}

fn frames(mut bytes: &[u8]) -> String {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (frame, used) = reply::parse(bytes, 1 << 30).unwrap().unwrap();
        all.push(text(&frame));
        bytes = &bytes[used..];
    }
    all.join("|")
}

fn peer() -> SocketAddr {
    "127.0.0.1:7".parse().unwrap()
}

/// Runs requests as another client, which uses no proxy.
fn direct(bench: &mut Bench, requests: &[u8]) -> String {
    let (now, mut batch, mut out) = (bench.now, Batch::default(), Vec::new());
    let id = bench.server.open(now, peer(), peer(), Arc::default()).unwrap().0;
    batch.fill(&mut Parser::default(), requests, &Limits::AFTER_AUTH, 1024).unwrap();
    bench.server.execute_batch(now, id, &batch, requests, &|| now.mono, &mut out);
    bench.server.close(id);
    frames(&out)
}

fn publish_mebibyte(bench: &mut Bench) {
    let mut request = Vec::new();
    encode::command(&mut request, &["PUBLISH", "other", &"x".repeat(1 << 20)]);
    assert_eq!(direct(bench, &request), "0");
}

fn history_bytes(bench: &mut Bench) -> usize {
    let info = direct(bench, &lines("INFO stats"));
    info.lines().find_map(|line| line.strip_prefix("proxy_message_bytes:")?.parse().ok()).unwrap()
}

fn ask_on_new_link(bench: &mut Bench, requests: &str) -> String {
    bench.reconnect();
    bench.feed(&lines(&format!("VPROXY ATTACH 1 127.0.0.1:7|VPROXY ID {:032x}", 1)));
    let output = [bench.feed(&lines(requests)), bench.feed(b"")].concat();
    String::from_utf8(output).unwrap().trim_end().replace("\r\n", "|")
}

/// Returns the position and the ticket.
fn subscribe(bench: &mut Bench, requests: &str) -> (String, String) {
    let output = ask_on_new_link(bench, requests);
    let (position, ticket) = output.rsplit_once("@T ").unwrap().1.split_once(' ').unwrap();
    (position.into(), ticket.into())
}

fn promoted_after_fixture() -> Bench {
    let mut bench = Bench::new();
    bench.feed(&lines("REPLICAOF 127.0.0.1 9"));
    let generation = bench.tick().into_iter().find_map(|action| match action {
        vedette::server::Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let stream = include_bytes!("../../released/level-8/messages.resp");
    bench.server.link_stream(bench.now, generation.unwrap(), stream).unwrap();
    bench.feed(&lines("PUBLISH news only-on-this-replica|REPLICAOF NO ONE"));
    bench
}

#[test]
fn version_1_gives_the_same_positions_and_tickets_on_every_server() {
    let (mut first, mut second) = (promoted_after_fixture(), Bench::new());
    let log = include_bytes!("../../released/level-8/messages.aof");
    second.server.replay(&mut Replay::new(second.now), second.now, log).unwrap();
    let (position, ticket) = subscribe(&mut first, "SUBSCRIBE news");
    assert_eq!(
        [position.as_str(), ticket.as_str()],
        ["9-051e324689e5c097", "9-c4c99c2c666e18d430608402556b011a"]
    );
    direct(&mut first, &lines("PUBLISH news lost"));
    direct(&mut second, &lines("PUBLISH news kept"));
    let resubscribe = |position: &str| format!("VPROXY RESUBSCRIBE {ticket} {position} 0 1 0 news");
    assert!(ask_on_new_link(&mut second, &resubscribe(&position)).contains("|kept|"));
    let (diverged, _) = subscribe(&mut first, "SUBSCRIBE news");
    assert_eq!(ask_on_new_link(&mut second, &resubscribe(&diverged)), NO_HISTORY);
}

#[test]
fn ticket_covers_only_its_subscriptions_from_their_start() {
    let bench = &mut Bench::new();
    let (start, first) = subscribe(bench, "SUBSCRIBE a");
    direct(bench, &lines("PUBLISH b early|ACL SETUSER limited on >pw +@all &a"));
    let (later, second) = subscribe(bench, "SUBSCRIBE a c c|PSUBSCRIBE b*|SUBSCRIBE b a|UNSUBSCRIBE c");
    direct(bench, &lines("PUBLISH b late"));
    for arguments in [
        format!("{first} {start} 0 2 0 a b"),
        format!("{first} {start} 0 3 0 a b b"),
        format!("{first} {start} 0 0 1 a"),
        format!("{second} {start} 0 2 1 a b b*"),
        format!("{second} {later} 1 2 1 a b b*"),
    ] {
        assert_eq!(ask_on_new_link(bench, &format!("VPROXY RESUBSCRIBE {arguments}")), NO_HISTORY);
    }
    let valid = format!("VPROXY RESUBSCRIBE {second} {later} 0 2 1 a b b*");
    assert!(ask_on_new_link(bench, &format!("AUTH limited pw|{valid}")).starts_with("+OK|-NOPERM"));
    let replayed = ask_on_new_link(bench, &valid);
    assert_eq!(["early", "late"].map(|payload| replayed.matches(payload).count()), [0, 2]);
}

/// The proxy's core, whose link is the client of `bench`.
struct Core {
    bench: Bench,
    client: Client,
    link: Option<LinkId>,
    /// The link is cut after this many more bytes from the server.
    cut_after: Option<usize>,
    closed: Option<CloseReason>,
}

impl Core {
    fn new(mut bench: Bench, cut_after: Option<usize>) -> Core {
        bench.reconnect();
        let topology = Arc::new(Topology::group(Some(Address::new("127.0.0.1", 9)), 1));
        let seed = u128::from(bench.now.mono.as_micros()).to_le_bytes();
        let client = Client::new(SHARED.clone(), peer(), seed, topology, bench.now.mono);
        Core { bench, client, link: None, cut_after, closed: None }
    }

    fn handle(&mut self, input: Input<'_>) {
        self.client.handle(self.bench.now.mono, input);
    }

    fn take_output(&mut self, socket: Socket) -> Vec<u8> {
        let bytes = self.client.output(socket).to_vec();
        self.handle(Input::Written(socket, bytes.len()));
        bytes
    }

    fn cut(&mut self) {
        let link = self.link.take().unwrap();
        self.bench.reconnect();
        self.handle(Input::Closed(Socket::Link(link)));
    }

    /// Returns all that the client receives until the link is idle.
    fn ask(&mut self, requests: &str) -> String {
        self.handle(Input::Received(Socket::Client, &lines(requests)));
        for _ in 0..100 {
            self.bench.now.mono = self.bench.now.mono + Duration::from_millis(20);
            self.handle(Input::Timer);
            while let Some(action) = self.client.poll_action() {
                if let Action::Connect { link, .. } = action {
                    self.bench.reconnect();
                    self.link = Some(link);
                    self.handle(Input::Connected { link, is_loopback: true });
                } else if let Action::Close(reason) = action {
                    self.closed = Some(reason);
                }
            }
            let Some(link) = self.link.map(Socket::Link) else { continue };
            let sent = self.take_output(link);
            let received = self.bench.feed(&sent);
            if sent.is_empty() && received.is_empty() {
                break;
            }
            let count = received.len().min(self.cut_after.unwrap_or(usize::MAX));
            self.handle(Input::Received(link, &received[..count]));
            self.cut_after = self.cut_after.and_then(|left| left.checked_sub(received.len()));
            if count < received.len() {
                self.cut();
            }
        }
        frames(&self.take_output(Socket::Client))
    }
}

#[test]
fn link_cut_at_any_byte_changes_nothing_for_a_subscriber() {
    let mut bench = Bench::new();
    for (protocol, pong) in [(2, "pong "), (3, "PONG")] {
        for cut_after in 0.. {
            let mut core = Core::new(bench, Some(cut_after));
            core.ask(&format!("HELLO {protocol}"));
            let mut output = vec![core.ask("SUBSCRIBE a b|PSUBSCRIBE a* *|SSUBSCRIBE a")];
            direct(&mut core.bench, &lines("PUBLISH a 1|SPUBLISH a 2|MULTI|PUBLISH c 3|EXEC"));
            output.push(core.ask("PUNSUBSCRIBE|PING"));
            direct(&mut core.bench, &lines("PUBLISH c 4|PUBLISH b 5"));
            output.push(core.ask("UNSUBSCRIBE|SUNSUBSCRIBE a|GET a"));
            let expected = [
                "subscribe a 1|subscribe b 2|psubscribe a* 3|psubscribe * 4|ssubscribe a 1",
                &format!(
                    "message a 1|pmessage * a 1|pmessage a* a 1|smessage a 2|pmessage * c 3|\
                     punsubscribe * 3|punsubscribe a* 2|{pong}"
                ),
                "message b 5|unsubscribe a 1|unsubscribe b 0|sunsubscribe a 0|nil",
            ];
            assert_eq!(output, expected, "RESP{protocol}, cut after {cut_after} bytes: {:?}", core.closed);
            bench = core.bench;
            if core.cut_after.is_some() {
                break;
            }
        }
    }
}

#[test]
fn link_cut_at_any_byte_repeats_no_publish_and_leaves_no_stale_value() {
    let mut bench = Bench::new();
    for cut_after in 0.. {
        let mut core = Core::new(bench, Some(cut_after));
        direct(&mut core.bench, &lines("SET k old"));
        let mut output = core.ask(
            "HELLO 3|SUBSCRIBE a|CLIENT TRACKING ON OPTIN|PUBLISH a 1|MULTI|PUBLISH a 2|EXEC|\
             CLIENT CACHING YES|GET k|GET uncached|EVAL \"redis.call('publish','a',3)\" 0",
        );
        direct(&mut core.bench, &lines("MSET k new uncached 1"));
        output = format!("{output}|{}", core.ask("PING"));
        let context = format!("cut after {cut_after} bytes: {output} {:?}", core.closed);
        let messages: Vec<_> = output.split('|').filter_map(|it| it.strip_prefix("message a ")).collect();
        assert_eq!(messages, ["1", "2", "3"], "{context}");
        assert!(output.split_once("|old").expect(&context).1.contains("invalidate"), "{context}");
        assert!(!output.contains("uncached") && output.contains("PONG"), "{context}");
        bench = core.bench;
        if core.cut_after.is_some() {
            assert!(output.ends_with("invalidate k|PONG") && !output.contains("invalidate nil"), "{context}");
            break;
        }
    }
}

#[test]
fn history_is_bounded_keeps_up_with_idle_subscribers_and_ends_after_them() {
    let mut core = Core::new(Bench::new(), None);
    publish_mebibyte(&mut core.bench);
    assert_eq!(history_bytes(&mut core.bench), 0);
    core.ask("SUBSCRIBE quiet");
    for _ in 0..20 {
        core.bench.now.mono = core.bench.now.mono + Duration::from_secs(3600);
        publish_mebibyte(&mut core.bench);
        assert_eq!(core.ask(""), "");
    }
    core.cut();
    direct(&mut core.bench, &lines("PUBLISH quiet 1"));
    assert_eq!(core.ask(""), "message quiet 1");

    core.cut();
    (0..20).for_each(|_| publish_mebibyte(&mut core.bench));
    assert!((15 << 20..=16 << 20).contains(&history_bytes(&mut core.bench)));
    assert_eq!((core.ask("").as_str(), core.closed), ("", Some(CloseReason::MessagesLost)));
    core.bench.now.mono = core.bench.now.mono + Duration::from_secs(121);
    core.bench.tick();
    assert_eq!(history_bytes(&mut core.bench), 0);
}

#[track_caller]
fn expect(wire: &mut Wire, requests: &str, expected: &str) {
    wire.send_raw(&lines(requests));
    for frame in expected.split('|') {
        assert_eq!(text(&wire.next().expect(frame)), frame, "after {requests}");
    }
}

/// Skips invalidations of the whole cache, whose number depends on the order of the reconnects.
#[track_caller]
fn expect_after_flushes(wire: &mut Wire, requests: &str, expected: &str) {
    wire.send_raw(&lines(requests));
    let mut frames = std::iter::from_fn(|| wire.next()).map(|frame| text(&frame));
    assert_eq!(frames.find(|frame| !frame.ends_with("invalidate nil")).as_deref(), Some(expected));
}

/// One client of each kind of tracking. The target of the REDIRECT uses another proxy.
struct Caches {
    reader: Wire,
    broadcast: Wire,
    redirecting: Wire,
    target: Wire,
    target_id: String,
    writer: Wire,
}

impl Caches {
    fn new(proxy: &Proxy, other_proxy: &Proxy) -> Caches {
        let [mut reader, mut broadcast, mut redirecting, writer] = [(); 4].map(|()| proxy.connect());
        let mut target = other_proxy.connect();
        let target_id = text(&target.line("CLIENT ID"));
        expect(&mut target, "SUBSCRIBE __redis__:invalidate", "subscribe __redis__:invalidate 1");
        expect(&mut redirecting, &format!("CLIENT TRACKING ON REDIRECT {target_id}"), "OK");
        expect(&mut reader, "HELLO 3|CLIENT TRACKING ON OPTIN", "map|OK");
        let prefixes = "HELLO 3|CLIENT TRACKING ON BCAST PREFIX a|CLIENT TRACKING ON BCAST PREFIX b";
        expect(&mut broadcast, prefixes, "map|OK|OK");
        Caches { reader, broadcast, redirecting, target, target_id, writer }
    }

    fn expect_flush(&mut self) {
        expect(&mut self.reader, "", "invalidate nil");
        expect(&mut self.broadcast, "", "invalidate nil");
        expect(&mut self.target, "", &format!("{REDIRECTED} nil"));
    }

    /// In a cluster of two shards, the two keys start on different ones.
    fn expect_invalidations(&mut self) {
        expect_after_flushes(
            &mut self.target,
            "SUBSCRIBE __redis__:invalidate",
            "subscribe __redis__:invalidate 1",
        );
        expect(&mut self.redirecting, "CLIENT GETREDIR", &self.target_id);
        for key in ["a", "b"] {
            expect_after_flushes(&mut self.reader, "CLIENT CACHING YES", "OK");
            for client in [&mut self.reader, &mut self.broadcast, &mut self.redirecting] {
                expect_after_flushes(client, &format!("STRLEN {key}"), "0");
            }
            expect(&mut self.writer, &format!("SET {key} \"\""), "OK");
            expect_after_flushes(&mut self.reader, "", &format!("invalidate {key}"));
            expect_after_flushes(&mut self.broadcast, "", &format!("invalidate {key}"));
            expect_after_flushes(&mut self.target, "", &format!("{REDIRECTED} {key}"));
        }
    }
}

#[test]
fn group_delivers_each_message_once_and_keeps_caches_fresh() {
    let mut fleet = sync_group();
    let (proxy, other_proxy) = (Proxy::before(&fleet, ""), Proxy::before(&fleet, ""));
    let [mut subscriber, mut idle] = [(); 2].map(|()| other_proxy.connect());
    expect(&mut subscriber, "SUBSCRIBE news|PSUBSCRIBE n*", "subscribe news 1|psubscribe n* 2");
    expect(&mut idle, "HELLO 3|SSUBSCRIBE quiet", "map|ssubscribe quiet 1");
    let idle_id = text(&idle.line("CLIENT ID"));
    let mut caches = Caches::new(&proxy, &other_proxy);
    caches.expect_invalidations();

    let is_done = Arc::new(AtomicBool::new(false));
    let (mut publisher, should_stop) = (proxy.connect(), is_done.clone());
    let publishing = std::thread::spawn(move || {
        let mut count = 0;
        while !should_stop.load(Ordering::Relaxed) {
            let script = "redis.set_repl(redis.REPL_NONE) return redis.call('publish', 'news', ARGV[1])";
            let reply = match count % 2 {
                0 => publisher.line(&format!("PUBLISH news {count}")),
                _ => publisher.ask(&["EVAL", script, "0", &count.to_string()]),
            };
            assert!(reply.as_integer().is_some(), "{reply:?}");
            count += 1;
            std::thread::sleep(Duration::from_millis(10));
        }
        count
    });
    // After this, every successor has started later than the subscriptions.
    let master = fleet.master().unwrap();
    for index in 0..fleet.data.len() {
        if fleet.data[index].port != master {
            fleet.data[index].terminate();
            fleet.data[index].start();
            fleet.await_replicas(master);
        }
    }
    switch_over(&fleet);
    caches.expect_flush();
    caches.expect_invalidations();

    other_proxy.daemon.stop();
    crash_master(&mut fleet);
    let master = fleet.master().unwrap();
    expect(&mut Wire::connect(master), "SPUBLISH quiet direct", "0");
    other_proxy.daemon.resume();
    expect(&mut idle, "", "smessage quiet direct");
    caches.expect_flush();
    caches.expect_invalidations();

    is_done.store(true, Ordering::Relaxed);
    for number in 0..publishing.join().unwrap() {
        expect(&mut subscriber, "", &format!("message news {number}|pmessage n* news {number}"));
    }
    expect(&mut subscriber, "PING", "pong ");
    expect(&mut idle, "CLIENT ID", &idle_id);

    let replicas = || fleet.data.iter().filter(|server| server.port != master);
    replicas().for_each(|replica| replica.stop());
    let mut publisher = Wire::connect(master);
    publisher.send_raw(&lines("SPUBLISH quiet uncommitted"));
    assert!([&mut idle, &mut publisher].iter_mut().all(|it| it.is_silent_for(Duration::from_millis(50))));
    replicas().for_each(|replica| replica.resume());
    expect(&mut idle, "", "smessage quiet uncommitted");
    expect(&mut caches.writer, &format!("CLIENT KILL ID {idle_id}"), "1");
    assert!(idle.rest().is_empty());
}

#[test]
fn degraded_group_admits_subscribers_and_protects_them_once_it_recovers() {
    let fleet = sync_group();
    let (proxy, master) = (Proxy::before(&fleet, ""), fleet.master().unwrap());
    let replicas = || fleet.data.iter().filter(|server| server.port != master);
    let mut subscribers = Vec::new();
    // The group has a history only in the second round.
    for round in 0..2 {
        replicas().for_each(|replica| replica.stop());
        // The first write stays uncommitted, and the confirmations must not wait for it.
        fleet.wait("writes are refused", DEADLINE, || {
            Wire::once(master, &["SET", "k", "v"]).is_some_and(|it| text(&it).starts_with("NOREPLICAS"))
        });
        let mut subscriber = proxy.connect();
        expect(&mut subscriber, "SUBSCRIBE news|PSUBSCRIBE x*", "subscribe news 1|psubscribe x* 2");
        subscribers.push(subscriber);
        replicas().for_each(|replica| replica.resume());
        expect(&mut proxy.connect(), "SET k v", "OK");
        proxy.connect().line(&format!("PUBLISH news {round}"));
        subscribers.iter_mut().for_each(|it| expect(it, "", &format!("message news {round}")));
    }
    switch_over(&fleet);
    proxy.connect().line("PUBLISH news last");
    subscribers.iter_mut().for_each(|it| expect(it, "", "message news last"));
}

#[test]
fn master_that_restarts_and_keeps_its_role_keeps_its_subscribers() {
    let mut fleet = group("async").nodes(1).append_only().directive("appendfsync", "always").start();
    let (proxy, master) = (Proxy::before(&fleet, ""), fleet.data[0].port);
    let mut subscriber = proxy.connect();
    expect(&mut subscriber, "SUBSCRIBE news|SSUBSCRIBE news", "subscribe news 1|ssubscribe news 1");
    proxy.daemon.stop();
    Wire::connect(master).line("BGREWRITEAOF");
    fleet.wait("the rewrite ends", DEADLINE, || {
        info_field(master, "aof_rewrite_in_progress").as_deref() == Some("0")
    });
    // The replication stream, which holds the messages, starts with the first lease.
    fleet.wait("the master has a lease", DEADLINE, || {
        info_field(master, "vedette_group").is_some_and(|group| !group.is_empty())
            && info_field(master, "vedette_vouched").as_deref() == Some("yes")
    });
    for requests in ["PING", "PUBLISH news 1|EVAL \"redis.call('spublish','news',2)\" 0"] {
        fleet.wait("the master serves", DEADLINE, || {
            Wire::once(master, &["SET", "k", "v"]).is_some_and(|it| it.is_ok())
        });
        let mut publisher = Wire::connect(master);
        publisher.send_raw(&lines(&format!("{requests}|SET k v")));
        publisher.bytes_until(b"+OK\r\n");
        fleet.data[0].kill();
        fleet.data[0].start();
    }
    proxy.daemon.resume();
    expect(&mut subscriber, "PING", "message news 1|smessage news 2|pong ");
}

#[test]
fn history_that_starts_before_the_replication_stream_survives_a_restart() {
    let mut master = Process::vedette(&["--appendonly", "yes", "--repl-diskless-sync-delay", "0"]);
    let mut link = master.connect();
    link.send_raw(&lines(&format!("VPROXY ATTACH 1 {}|VPROXY ID {}|SUBSCRIBE news", peer(), "7".repeat(32))));
    assert_eq!(link.next().unwrap().error(), None);
    expect(&mut link, "", "subscribe news 1");
    let _replica = Process::vedette(&["--replicaof", &format!("127.0.0.1 {}", master.port)]);
    expect(&mut master.connect(), "WAIT 1 0|SET k v", "1|OK");
    master.kill();
    master.restart();
    expect(&mut master.connect(), "PUBLISH news 1", "0");
    assert_ne!(info_field(master.port, "proxy_message_bytes").unwrap(), "0");
}

#[test]
fn cluster_is_one_server_for_subscribers_and_caches() {
    let fleet = Cluster::start("--shards 2 --replicas 1 --sentinels 1");
    let [proxy, other_proxy] = [(); 2].map(|()| Proxy::start(CLUSTER, &fleet.sentinels, ""));
    let mut caches = Caches::new(&proxy, &other_proxy);
    for &port in &fleet.servers {
        expect(&mut Wire::connect(port), "CONFIG SET notify-keyspace-events E$", "OK");
    }
    let subscribe_and_check = |caches: &mut Caches| {
        let [mut sharded, mut all, mut publisher] = [(); 3].map(|()| proxy.connect());
        expect(&mut sharded, "SSUBSCRIBE a|PING", "ssubscribe a 1|pong ");
        assert!(text(&sharded.line("GET b")).starts_with("ERR Can't execute 'get'"));
        expect(&mut sharded, "SSUBSCRIBE a b", "ssubscribe a 1|ssubscribe b 2");
        // Matches all channels of this test, but not the sentinels' hello channel.
        expect(&mut all, "PSUBSCRIBE *e[vw]*", "psubscribe *e[vw]* 1");
        caches.expect_invalidations();
        let mut events = [(); 2].map(|()| text(&all.next().unwrap()));
        events.sort();
        assert_eq!(events, ["a", "b"].map(|key| format!("pmessage *e[vw]* __keyevent@0__:set {key}")));
        for channel in ["news", "__keyevent@0__:published"] {
            expect(&mut publisher, &format!("PUBLISH {channel} 1"), "1");
            expect(&mut all, "", &format!("pmessage *e[vw]* {channel} 1"));
        }
        for channel in ["a", "b"] {
            expect(&mut publisher, &format!("SPUBLISH {channel} 1"), "1");
            expect(&mut sharded, "", &format!("smessage {channel} 1"));
        }
        [sharded, all]
    };
    let subscribers = subscribe_and_check(&mut caches);
    fleet.fail_over(&["shard-2"]);
    caches.expect_flush();
    assert_eq!(subscribers.map(|mut wire| wire.rest()), [b""; 2], "both may have missed messages");
    let await_no_subscriber = || {
        fleet.eventually("the subscriptions have ended", || {
            let ask = |request| text(&proxy.connect().line(request));
            ask("PUBSUB NUMPAT") == "0" && ask("PUBSUB SHARDNUMSUB a b") == "a 0 b 0"
        });
    };
    await_no_subscriber();
    let [mut sharded, mut all] = subscribe_and_check(&mut caches);

    expect(&mut caches.reader, "CLIENT CACHING YES|STRLEN b", "OK|0");
    fleet.ok("move mycluster --slots 3300 --to shard-2");
    expect_after_flushes(&mut caches.reader, "", "invalidate b");
    assert_eq!(sharded.rest(), b"");
    expect(&mut all, "PUNSUBSCRIBE", "punsubscribe *e[vw]* 0");
    await_no_subscriber();
    let [mut sharded, mut all] = subscribe_and_check(&mut caches);
    expect(&mut sharded, "SUNSUBSCRIBE|STRLEN a", "sunsubscribe a 1|sunsubscribe b 0|0");
    expect(&mut all, "RESET|STRLEN a", "RESET|0");
}

#[test]
fn stock_servers_restore_tracking_and_close_subscribers_and_a_redirect() {
    let fleet = group("async").data(Data::Stock).start();
    let proxy = Proxy::before(&fleet, "");
    let mut caches = Caches::new(&proxy, &proxy);
    caches.expect_invalidations();
    let mut subscriber = proxy.connect();
    let confirmations = "unsubscribe nil 0|subscribe x 1|subscribe y 2|psubscribe x* 3";
    expect(&mut subscriber, "UNSUBSCRIBE|SUBSCRIBE x y|PSUBSCRIBE x*", confirmations);
    switch_over(&fleet);
    assert!(caches.target.rest().is_empty() && caches.redirecting.rest().is_empty());
    assert_eq!(subscriber.rest(), b"");
    fleet.wait("tracking is restored", DEADLINE, || {
        fleet.master().and_then(|port| info_field(port, "tracking_clients")).as_deref() == Some("2")
    });
    expect(&mut caches.writer, "SET a 1", "OK");
    expect(&mut caches.reader, "", "invalidate nil");
    expect_after_flushes(&mut caches.broadcast, "", "invalidate a");
}
