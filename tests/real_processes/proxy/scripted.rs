//! The proxy's core against a scripted server, for limits and timeouts that real servers rarely reach.

mod notifications;

use std::sync::Arc;
use vedette::base::model::Address;
use vedette::base::model::cluster::SlotSet;
use vedette::base::stdx::sha1;
use vedette::base::stdx::time::{Duration, Instant};
use vedette::proxy::{
    Action, Client, CloseReason, Counter, Input, LinkId, Settings, Shard, Shared, Socket, Topology,
};

const ATTACHED: &str = "+OK id=1 address=trusted login=0 bulk-max=536870912 extensions=1 events=0\r\n";

struct Script {
    client: Client,
    now: Instant,
    link: Option<LinkId>,
    closed: Option<CloseReason>,
}

fn master() -> Option<Address> {
    Some(Address::new("127.0.0.1", 1))
}

fn small_buffers() -> Arc<Shared> {
    Arc::new(Shared::new(Settings {
        client_bytes_max: 1000,
        total_bytes_max: 100_000,
        ..Settings::default()
    }))
}

impl Script {
    fn new(shared: &Arc<Shared>, peer: &str, topology: Topology) -> Self {
        let client =
            Client::new(shared.clone(), peer.parse().unwrap(), [7; 16], Arc::new(topology), Instant::ZERO);
        Script { client, now: Instant::ZERO, link: None, closed: None }
    }

    fn group() -> Self {
        Script::new(&small_buffers(), "127.0.0.1:9", Topology::group(master(), 1))
    }

    /// The keys that the tests use are on the home shard. The other shard stays healthy.
    fn cluster() -> Self {
        let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
        let shards = vec![shard("home", SlotSet::range(1, 16383)), shard("other", SlotSet::range(0, 0))];
        Script::new(&small_buffers(), "127.0.0.1:9", Topology::cluster(shards))
    }

    fn attached(shared: &Arc<Shared>) -> Self {
        let mut script = Script::new(shared, "127.0.0.1:9", Topology::group(master(), 1));
        script.accept(&[ATTACHED]);
        script
    }

    fn handle(&mut self, input: Input<'_>) {
        self.client.handle(self.now, input);
        while let Some(action) = self.client.poll_action() {
            match action {
                Action::Connect { link, .. } => self.link = Some(link),
                Action::Disconnect(_) => self.link = None,
                Action::Close(reason) => self.closed = Some(reason),
                Action::RefreshTopology => {}
            }
        }
    }

    fn sleep(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(at) = self.client.deadline().filter(|&at| at <= end) {
            assert!(at > self.now, "a deadline in the past would spin the shell");
            self.now = at;
            self.handle(Input::Timer);
        }
        self.now = end;
    }

    fn server(&self) -> Socket {
        Socket::Link(self.link.unwrap())
    }

    fn take(&mut self, socket: Socket) -> String {
        let mut text = String::new();
        while let output @ [_, ..] = self.client.output(socket) {
            text += str::from_utf8(output).unwrap();
            self.handle(Input::Written(socket, output.len()));
        }
        text
    }

    fn request(&mut self, text: &str) {
        self.handle(Input::Received(Socket::Client, text.as_bytes()));
    }

    /// Returns what the proxy sends to the server next.
    fn reply(&mut self, text: &str) -> String {
        let server = self.server();
        self.take(server);
        self.handle(Input::Received(server, text.as_bytes()));
        self.take(server)
    }

    fn accept(&mut self, replies: &[&str]) -> String {
        self.sleep(1);
        self.handle(Input::Connected { link: self.link.unwrap(), is_loopback: true });
        replies.iter().fold(String::new(), |_, reply| self.reply(reply))
    }

    fn accept_plain(&mut self) -> String {
        self.accept(&["-ERR unknown command 'VPROXY'\r\n", "+PONG\r\n"])
    }

    fn cut(&mut self) {
        self.handle(Input::Closed(self.server()));
    }
}

#[test]
fn transaction_that_timed_out_in_part_never_runs() {
    let mut script = Script::cluster();
    script.request("MULTI\nINCR a\n");
    script.sleep(11);
    assert!(script.take(Socket::Client).starts_with("+OK\r\n-MASTERDOWN "));
    script.request("INCR {a}b\nEXEC\n");
    assert_eq!(script.accept(&[ATTACHED, "+OK sync\r\n"]), "MULTI\n");
    let sent = script.reply("+OK\r\n");
    assert!(sent.starts_with("*1\r\n$4\r\nECHO\r\n") && sent.ends_with("INCR {a}b\nEXEC\n"), "{sent}");
    script.reply("-ERR arity\r\n+QUEUED\r\n-EXECABORT\r\n");
    assert_eq!((&*script.take(Socket::Client), script.closed), ("+QUEUED\r\n-EXECABORT\r\n", None));
}

#[test]
fn nothing_runs_after_a_setting_that_timed_out() {
    let mut script = Script::cluster();
    script.request("AUTH reader secret\nFLUSHDB\n");
    script.sleep(11);
    assert_eq!(script.take(Socket::Client).matches("-MASTERDOWN ").count(), 1);
    assert_eq!(script.closed, Some(CloseReason::StateLost));
}

#[test]
fn a_client_that_no_master_can_serve_is_closed_without_an_error() {
    let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
    let shards = vec![shard("a", SlotSet::range(8192, 16383)), shard("b", SlotSet::range(0, 8191))];
    let cluster = Topology::cluster(shards).with_down_masters(|_| true);
    for topology in [Topology::unknown(), Topology::group(None, 0), Topology::group(master(), 1), cluster] {
        for request in ["AUTH a b\nFLUSHDB\n", "BLPOP a 1\n", "MULTI\nINCR a\nEXEC\n", "SUBSCRIBE a\n"] {
            let shared = small_buffers();
            let mut script = Script::new(&shared, "127.0.0.1:9", topology.clone());
            script.request(request);
            script.sleep(9);
            assert_eq!(script.closed, None, "{topology:?}: {request}");
            script.sleep(2);
            let end = (script.take(Socket::Client), script.closed, shared.count(Counter::WaitTimeouts));
            assert_eq!(end, (String::new(), Some(CloseReason::StateLost), 1), "{topology:?}: {request}");
        }
    }
}

#[test]
fn a_first_write_outlasts_a_pause_of_a_healthy_master() {
    for is_down in [false, true] {
        let mut script = Script::attached(&small_buffers());
        script.request("INCR a\n");
        let topology = Topology::group(master(), 1).with_down_masters(|_| is_down);
        script.handle(Input::Topology(Arc::new(topology)));
        script.sleep(60);
        assert_eq!(script.closed, is_down.then_some(CloseReason::StateLost));
        if !is_down {
            assert_eq!(script.reply("+OK sync\r\n"), "INCR a\n");
        }
    }
}

#[test]
fn write_in_doubt_gets_no_error_reply() {
    let mut script = Script::attached(&small_buffers());
    script.request("INCR a\n");
    assert_eq!(script.reply("+OK sync\r\n"), "INCR a\n");
    script.cut();
    script.accept(&[ATTACHED, "@R READONLY\r\n"]);
    script.sleep(10);
    assert_eq!((&*script.take(Socket::Client), script.closed), ("", Some(CloseReason::OutcomeUnknown)));
}

#[test]
fn request_that_masters_leave_unanswered_is_not_repeated_forever() {
    for (request, masters) in [("KEYS *\n", 2), ("EVAL x 0\n", 2), ("INCR a\n", 5)] {
        let mut script = Script::attached(&small_buffers());
        script.request("INCR a\n");
        script.reply("+OK sync\r\n");
        script.reply("@W\r\n:1\r\n");
        script.request(request);
        // Further breaks under the same master do not count.
        for epoch in (1..=masters).flat_map(|epoch| [epoch; 2]).chain([masters + 1]) {
            script.cut();
            script.handle(Input::Topology(Arc::new(Topology::group(master(), epoch))));
            let sent = script.accept(&[ATTACHED, "+RESUMED 1 sync\r\n"]);
            assert_eq!(sent.contains(request), epoch <= masters, "{sent}");
        }
        assert_eq!(script.closed, Some(CloseReason::RepeatLimit));
    }
}

#[test]
fn wait_applies_to_a_slow_request_only_while_its_master_is_down() {
    for (request, closed) in [("GET a\n", CloseReason::StateLost), ("INCR a\n", CloseReason::OutcomeUnknown)]
    {
        let mut script = Script::group();
        script.accept_plain();
        script.request(request);
        script.sleep(60);
        script.handle(Input::Topology(Arc::new(Topology::group(master(), 1).with_down_masters(|_| true))));
        script.sleep(9);
        assert_eq!((&*script.take(Socket::Client), script.closed), ("", None));
        script.sleep(1);
        assert_eq!((&*script.take(Socket::Client), script.closed), ("", Some(closed)));
    }
}

#[test]
fn write_of_a_client_that_gave_up_does_not_reach_the_next_master() {
    for has_session in [false, true] {
        let mut script = Script::attached(&small_buffers());
        script.request("INCR a\n");
        if has_session {
            assert_eq!(script.reply("+OK sync\r\n"), "INCR a\n");
        }
        script.sleep(5);
        script.handle(Input::ClientEof);
        assert_eq!(script.closed, None);
        script.handle(Input::Topology(Arc::new(Topology::group(Some(Address::new("127.0.0.1", 2)), 2))));
        assert_eq!(script.closed, Some(CloseReason::ClientLeft));
    }
}

#[test]
fn changed_password_closes_the_client_before_the_end_of_wait() {
    let mut script = Script::attached(&small_buffers());
    script.request("AUTH app old\n");
    script.reply("+OK\r\n");
    script.cut();
    script.request("PING\n");
    for _ in 0..6 {
        assert_eq!(script.closed, None);
        script.accept(&[ATTACHED, "-WRONGPASS invalid\r\n"]);
    }
    assert_eq!(script.closed, Some(CloseReason::LoginRefused));
}

#[test]
fn scans_start_again_on_a_new_stock_master() {
    let mut script = Script::group();
    script.request("HSCAN h 5\nSCAN 7 COUNT 3\n");
    assert_eq!(script.accept_plain(), "HSCAN h 5\nSCAN 7 COUNT 3\n");
    script.cut();
    script.handle(Input::Topology(Arc::new(Topology::group(master(), 2))));
    let sent = script.accept_plain();
    let words = Vec::from_iter(sent.lines().filter(|line| !line.starts_with(['*', '$'])));
    assert_eq!(words.join(" "), "HSCAN h 0 SCAN 0 COUNT 3");
    script.request("SCAN 9\n");
    assert_eq!(script.take(script.server()), "SCAN 9\n");
}

#[test]
fn transaction_moves_to_its_first_key_only_after_it_was_restored() {
    let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
    let (low, high) = (shard("low", SlotSet::range(0, 8191)), shard("high", SlotSet::range(8192, 16383)));
    let topology = Topology::cluster(vec![high.clone(), low.clone()]);
    let mut script = Script::new(&small_buffers(), "127.0.0.1:9", topology);
    script.request("MULTI\n");
    script.accept(&[ATTACHED, "+OK\r\n"]);
    let owner = script.link;
    // The new home shard gets the MULTI, and the key is on the old one.
    script.handle(Input::Topology(Arc::new(Topology::cluster(vec![low, high]))));
    let home = std::mem::replace(&mut script.link, owner);
    script.request("INCR a\n");
    assert!(!script.reply("+OK\r\n").contains("INCR"), "it would run outside the transaction");
    script.link = home;
    script.accept(&[ATTACHED, "+OK\r\n"]);
    script.link = owner;
    assert!(script.reply("+OK sync\r\n").ends_with("MULTI\n"));
    assert!(script.reply("+OK\r\n").ends_with("INCR a\n"));
}

#[test]
fn interrupted_read_is_repeated_unless_it_was_streamed() {
    let mut script = Script::attached(&small_buffers());
    script.request("GET a\n");
    script.reply(&format!("$30000\r\n{}", "x".repeat(10_000)));
    script.cut();
    assert_eq!(script.take(Socket::Client), "");
    assert!(script.accept(&[ATTACHED]).ends_with("GET a\n"));
    script.reply(&format!("$30000\r\n{}", "x".repeat(20_000)));
    assert!(!script.client.wants_read(script.server()));
    assert_eq!(script.take(Socket::Client).len(), 20_008);
    script.cut();
    assert_eq!(script.closed, Some(CloseReason::ReplyLost));
}

#[test]
fn one_request_may_exceed_the_budget_and_small_clients_go_on() {
    let shared = small_buffers();
    let [mut first, mut second, mut small] = [(); 3].map(|()| Script::attached(&shared));
    let start = format!("*2\r\n$4\r\nECHO\r\n$900000\r\n{}", "x".repeat(200_000));
    first.request(&start);
    second.request(&start);
    assert_eq!([&first, &second, &small].map(|it| it.client.wants_read(Socket::Client)), [true, false, true]);
    small.request("PING\n");
    small.reply("+PONG\r\n");
    assert_eq!(small.take(Socket::Client), "+PONG\r\n");
    drop(first);
    second.sleep(1);
    assert!(second.client.wants_read(Socket::Client));
    drop(second);
    assert_eq!(shared.buffered_bytes(), 0);
}

#[test]
fn client_that_never_reads_is_bounded_and_then_closed() {
    let mut script = Script::attached(&small_buffers());
    script.request("GET a\n");
    script.reply(&format!("+{}\r\n", "x".repeat(2000)));
    for _ in 0..10 {
        assert!(script.client.wants_read(Socket::Client));
        script.request(&"PING\n".repeat(1000));
    }
    assert!(!script.client.wants_read(Socket::Client));
    assert_eq!(script.take(script.server()), "");
    script.sleep(31);
    assert_eq!(script.closed, Some(CloseReason::BufferLimit));
}

#[test]
fn request_of_a_client_that_gave_up_is_dropped() {
    for (seconds, closed) in [(0, None), (1, Some(CloseReason::ClientLeft))] {
        let mut script = Script::group();
        script.request("SET a 1\n");
        script.sleep(seconds);
        script.handle(Input::ClientEof);
        assert_eq!(script.closed, closed);
    }
}

#[test]
fn silent_client_must_log_in() {
    let mut script = Script::group();
    script.accept(&[&ATTACHED.replace("login=0", "login=1")]);
    script.sleep(11);
    assert_eq!(script.closed, Some(CloseReason::Killed));
}

#[test]
fn plain_link_does_not_bypass_protected_mode() {
    let mut script = Script::new(&small_buffers(), "192.0.2.1:9", Topology::group(master(), 1));
    script.request("GET a\n");
    assert_eq!(script.accept_plain(), "");
    assert!(script.take(Socket::Client).starts_with("-DENIED "));
}

#[test]
fn plain_link_keeps_the_order_after_a_refusal_and_then_attaches() {
    let mut script = Script::group();
    script.request("SET a 1\nGET a\n");
    script.accept_plain();
    script.reply("-READONLY replica\r\n$-1\r\n");
    assert_eq!(script.accept(&[ATTACHED, "+OK sync\r\n"]), "SET a 1\nGET a\n");
    assert_eq!(script.take(Socket::Client), "");
}

#[test]
fn refused_write_returns_to_a_plain_server_only_if_that_is_a_master() {
    let mut script = Script::group();
    script.request("INCR a\n");
    script.accept_plain();
    script.reply("-READONLY replica\r\n");
    for (role, sent) in [("$7\r\nreplica", ""), ("$6\r\nmaster", "INCR a\n")] {
        assert!(script.accept_plain().ends_with("HELLO\r\n"));
        assert_eq!(script.reply(&format!("*2\r\n$4\r\nrole\r\n{role}\r\n")), sent);
    }
}

#[test]
fn wait_does_not_confirm_writes_of_a_lost_plain_link() {
    for write in ["SET a 1", "JSON.SET a $ 1", "MULTI\nSET a 1\nJSON.SET b $ 1\nEXEC"] {
        let mut script = Script::group();
        script.request(&format!("{write}\nWAIT 1 0\n"));
        script.accept_plain();
        for _ in write.lines() {
            script.reply("+OK\r\n");
        }
        script.cut();
        assert_eq!(
            (&*script.accept_plain(), script.closed),
            ("", Some(CloseReason::OutcomeUnknown)),
            "{write}"
        );
    }
}

#[test]
fn refused_request_stays_outside_a_later_transaction() {
    let shard = Shard { name: "one".into(), master: master(), epoch: 1, slots: SlotSet::all() };
    let mut script = Script::new(&small_buffers(), "127.0.0.1:9", Topology::cluster(vec![shard]));
    script.request("INCR a\nMULTI\nINCR b\n");
    script.accept_plain();
    script.reply("-MOVED 15495 127.0.0.1:2\r\n+OK\r\n+QUEUED\r\n");
    script.request("EXEC\n");
    script.accept_plain();
    assert_eq!(script.reply("*2\r\n$4\r\nrole\r\n$6\r\nmaster\r\n"), "INCR a\nMULTI\n");
}

#[test]
fn idle_session_follows_a_new_master_later_than_a_busy_one() {
    for is_busy in [false, true] {
        let mut script = Script::attached(&small_buffers());
        script.request("INCR a\n");
        script.reply("+OK sync\r\n");
        script.reply("@W\r\n:1\r\n");
        script.handle(Input::Topology(Arc::new(Topology::group(Some(Address::new("127.0.0.1", 2)), 2))));
        assert_eq!(script.link, None);
        if is_busy {
            script.request("PING\n")
        } else {
            script.sleep(3)
        }
        assert!(script.link.is_some());
    }
}

#[test]
fn clients_that_do_not_read_are_closed_only_when_others_need_their_memory() {
    let shared = small_buffers();
    let stop_reading = || {
        let mut script = Script::attached(&shared);
        script.request("GET large\r\n");
        script.reply(&format!("$60000\r\n{}\r\n", "v".repeat(60_000)));
        script
    };
    let mut first = stop_reading();
    first.sleep(60);
    assert_eq!(first.closed, None);
    let mut second = stop_reading();
    first.sleep(1);
    assert_eq!(first.closed, Some(CloseReason::BufferLimit));
    drop(first);
    second.sleep(60);
    assert_eq!(second.closed, None);
}

#[test]
fn a_busy_client_that_closes_during_an_outage_leaves_no_write_behind() {
    for end in [Input::ClientEof, Input::Closed(Socket::Client)] {
        let mut script = Script::attached(&small_buffers());
        script.cut();
        script.request("SET key old\r\n");
        script.sleep(1);
        script.request("PING\r\n");
        script.handle(end);
        assert_eq!(script.closed, Some(CloseReason::ClientLeft));
    }
}

#[test]
fn a_degraded_master_gets_one_write_at_a_time() {
    let mut script = Script::attached(&small_buffers());
    script.request("INCR a\r\nINCR b\r\n");
    assert!(script.reply("+OK sync\r\n").ends_with("INCR b\r\n"));
    script.reply("@R NOREPLICAS Not enough good replicas to write.\r\n");
    script.sleep(1);
    assert_eq!(script.take(script.server()), "INCR a\r\n");
    assert_eq!(script.reply("@W\r\n:1\r\n"), "INCR b\r\n");
}

#[test]
fn a_long_pipeline_outlasts_an_outage_unless_its_client_waited_before_closing() {
    for (seconds, expected) in [(0, None), (1, Some(CloseReason::ClientLeft))] {
        let mut script = Script::attached(&small_buffers());
        script.cut();
        script.request(&"INCR n\r\n".repeat(500));
        script.now = script.now + Duration::from_millis(50);
        script.handle(Input::Timer);
        assert!(script.client.wants_read(Socket::Client));
        script.request("INCR n\r\n");
        script.sleep(seconds);
        script.handle(Input::ClientEof);
        assert_eq!(script.closed, expected);
    }
}

#[test]
fn a_refused_label_is_skipped_and_a_refused_setting_closes_the_client_early() {
    let reconnecting = || {
        let mut script = Script::attached(&small_buffers());
        script.request("CLIENT SETINFO LIB-NAME lib\nSELECT 1\n");
        script.reply("+OK\r\n");
        script.reply("+OK\r\n");
        script.cut();
        script.request("GET a\n");
        script
    };
    for error in ["-NOPERM no\r\n", "-ERR unknown subcommand\r\n"] {
        assert_eq!(reconnecting().accept(&[ATTACHED, "+OK\r\n", error]), "GET a\n");
    }
    let mut script = reconnecting();
    for _ in 0..6 {
        assert_eq!(script.closed, None);
        assert_eq!(script.accept(&[ATTACHED, "-NOPERM no\r\n"]), "");
    }
    assert_eq!(script.closed, Some(CloseReason::StateLost));
}

#[test]
fn a_scan_that_changes_proxies_starts_again_only_on_a_new_stock_master() {
    let mut cursor = "0".to_owned();
    // The last page but one is too large for the proxy to hold.
    for (epoch, command, sent, next, bytes) in [
        (1, "SCAN", "0", 2_000_000_005, 1),
        (1, "SCAN", "2000000005", 7, 1),
        (2, "SCAN", "0", 7, 1),
        (2, "HSCAN h", "7", 3, 50_000),
        (3, "HSCAN h", "0", 0, 1),
    ] {
        let mut script = Script::new(&small_buffers(), "127.0.0.1:9", Topology::group(master(), epoch));
        script.request(&format!("{command} {cursor}\n"));
        assert_eq!(script.accept_plain().split_whitespace().last(), Some(sent), "{epoch} {command}");
        let page = format!("*1\r\n${bytes}\r\n{}", "e".repeat(bytes));
        script.reply(&format!("*2\r\n${}\r\n{next}\r\n{page}", i64::to_string(&next).len()));
        let mut reply = script.take(Socket::Client);
        script.reply("\r\n");
        reply += &script.take(Socket::Client);
        cursor = reply.lines().nth(2).unwrap().to_owned();
        assert_eq!(reply, format!("*2\r\n${}\r\n{cursor}\r\n{page}\r\n", cursor.len()));
        assert_eq!(cursor.parse::<i32>().is_ok(), next < 1 << 24, "{cursor}");
    }
    assert_eq!(cursor, "0");
}

#[test]
fn all_scans_in_flight_start_again_on_a_new_stock_master() {
    let mut script = Script::group();
    script.request("SCAN 5\nSCAN 7\n");
    assert_eq!(script.accept_plain(), "SCAN 5\nSCAN 7\n");
    script.handle(Input::Topology(Arc::new(Topology::group(Some(Address::new("127.0.0.1", 2)), 2))));
    assert_eq!(script.accept_plain(), "*2\r\n$4\r\nSCAN\r\n$1\r\n0\r\n".repeat(2));
}

#[test]
fn a_subscription_is_confirmed_only_when_the_new_home_shard_has_it() {
    let shard = |name: &str, slots| Shard { name: name.to_owned(), master: master(), epoch: 1, slots };
    let [low, high] = [shard("low", SlotSet::range(0, 8191)), shard("high", SlotSet::range(8192, 16383))];
    let (request, confirmation) =
        ("*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\nc\r\n", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    let topology = Topology::cluster(vec![low.clone(), high.clone()]);
    let mut script = Script::new(&small_buffers(), "127.0.0.1:9", topology);
    script.request(request);
    assert_eq!(script.accept_plain(), request);
    let old_home = script.link;
    script.handle(Input::Topology(Arc::new(Topology::cluster(vec![high, low]))));
    let new_home = std::mem::replace(&mut script.link, old_home);
    script.reply(confirmation);
    assert_eq!(script.take(Socket::Client), "", "messages now come from the new home shard");
    script.link = new_home;
    assert_eq!(script.accept_plain(), request);
    script.reply(confirmation);
    assert_eq!((&*script.take(Socket::Client), script.closed), (confirmation, None));
}

#[test]
fn a_script_is_restored_only_on_a_shard_that_may_lack_it() {
    let (shared, call) = (small_buffers(), format!("EVALSHA_RO {} 0\n", sha1::hex(b"source")));
    let send = |shard: &str, request: &str, replies: &str| {
        let shard = Shard { name: shard.into(), master: master(), epoch: 1, slots: SlotSet::all() };
        let mut script = Script::new(&shared, "127.0.0.1:9", Topology::cluster(vec![shard]));
        script.accept(&[ATTACHED]);
        script.request(request);
        let sent = script.take(script.server());
        script.reply(replies);
        sent
    };
    send("one", "EVAL_RO source 0\n", ":1\r\n");
    assert_eq!(send("one", &call, ":1\r\n"), call);
    send("one", &format!("SCRIPT EXISTS {}\n", sha1::hex(b"source")), "*1\r\n:0\r\n");
    assert!(send("one", &call, "+digest\r\n:1\r\n").contains("LOAD"));
    assert!(send("two", &call, "+digest\r\n:1\r\n").contains("LOAD"));
    assert_eq!(send("two", &call, "-NOSCRIPT\r\n"), call);
    assert!(send("two", &call, "@R NOREPLICAS\r\n").contains("LOAD"));
    assert!(send("two", &call, ":1\r\n").starts_with("*3\r\n$7\r\nEVAL_RO\r\n"));
}

#[test]
fn a_degraded_master_serves_functions_that_only_read_and_stays_degraded() {
    let shared = small_buffers();
    let [mut old, mut new] = [(); 2].map(|()| Script::attached(&shared));
    old.request("FCALL read 0\n");
    old.reply("+OK sync\r\n");
    for (request, reply) in [("FCALL read 0\n", ":7\r\n"), ("FCALL write 0\n", "-ERR using *_ro command\r\n")]
    {
        new.request(request);
        assert!(new.reply("@R NOREPLICAS\r\n").contains("FCALL_RO"));
        assert_eq!(new.reply(reply).contains("OPEN"), request.contains("write"));
    }
    assert_eq!(new.take(Socket::Client), ":7\r\n");
    for _ in 0..10 {
        new.reply("@R NOREPLICAS\r\n");
        new.sleep(1);
    }
    new.reply("@R NOREPLICAS\r\n");
    assert!(new.take(Socket::Client).starts_with("-MASTERDOWN "));
    old.sleep(10);
    old.reply(":1\r\n");
    old.request("INCR a\n");
    old.reply("@R NOREPLICAS\r\n");
    assert!(old.take(Socket::Client).starts_with(":1\r\n-MASTERDOWN "));
}

#[test]
fn a_refused_script_is_tried_alone_as_a_read_after_the_wait() {
    let (refusal, rejection) =
        ("@R NOREPLICAS\r\n", "-ERR Write commands are not allowed from read-only scripts\r\n");
    for (replies, expected) in [
        (vec![":7\r\n"], ":7\r\n"),
        (vec![rejection, refusal], "-MASTERDOWN "),
        (vec![refusal], "-MASTERDOWN "),
    ] {
        let mut script = Script::attached(&small_buffers());
        script.request("EVAL x 0\nGET a\n");
        script.reply("+OK sync\r\n");
        for _ in 0..10 {
            script.reply(refusal);
            script.sleep(1);
        }
        assert!(script.reply(refusal).ends_with("EVAL_RO\r\n$1\r\nx\r\n$1\r\n0\r\n"));
        let sent = replies.iter().fold(String::new(), |_, reply| script.reply(reply));
        assert!(sent.ends_with("GET a\n"), "{sent}");
        assert!(script.take(Socket::Client).starts_with(expected), "{replies:?}");
    }
}

#[test]
fn scripts_are_loaded_without_a_session_on_a_master_that_refuses_one() {
    for request in ["SCRIPT LOAD x\n", "SCRIPT FLUSH\n"] {
        let mut script = Script::attached(&small_buffers());
        script.request(request);
        assert!(script.reply("@R NOREPLICAS\r\n").ends_with(request));
        script.reply("+done\r\n");
        assert_eq!(script.take(Socket::Client), "+done\r\n");
    }
}

#[test]
fn a_failing_shard_does_not_delay_requests_that_do_not_need_it() {
    let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
    let topology =
        Topology::cluster(vec![shard("a", SlotSet::range(8192, 16383)), shard("b", SlotSet::range(0, 8191))]);
    let mut script = Script::new(&small_buffers(), "127.0.0.1:9", topology.clone());
    let links = ["INCR a\n", "INCR b\n"].map(|request| {
        script.request(request);
        script.accept(&[ATTACHED, "+OK sync\r\n", "@W\r\n:1\r\n"]);
        script.link
    });
    script.take(Socket::Client);
    for (request, replies, expected) in [
        ("WAIT 1 0\n", [":2\r\n", ":1\r\n"], ":1\r\n"),
        ("INCR a\n", ["@W\r\n:2\r\n", ""], ":2\r\n"),
        ("WAIT 1 0\n", [":2\r\n", ""], ":1\r\n"),
        ("INCR a\n", ["@W\r\n:3\r\n", ""], ":3\r\n"),
        ("WAIT 2 0\n", [":2\r\n", ":2\r\n"], ":2\r\n"),
        ("SCRIPT LOAD x\n", ["+digest\r\n", "@R NOREPLICAS\r\n"], "+digest\r\n"),
        ("SCRIPT LOAD x\n", ["@R NOREPLICAS\r\n"; 2], ""),
        ("", ["+digest\r\n", ""], "+digest\r\n"),
        ("PUBSUB NUMPAT\n", [":3\r\n", ""], ""),
    ] {
        script.request(request);
        for (link, reply) in links.into_iter().zip(replies) {
            script.link = link;
            script.reply(reply);
        }
        assert_eq!((&*script.take(Socket::Client), script.closed), (expected, None), "{request}");
    }
    script.handle(Input::Topology(Arc::new(topology.with_down_masters(|shard| shard.name == "b"))));
    assert_eq!(script.take(Socket::Client), ":3\r\n");
}

#[test]
fn script_kill_asks_a_down_shard_only_if_no_other_is_busy() {
    let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
    let topology =
        Topology::cluster(vec![shard("a", SlotSet::range(8192, 16383)), shard("b", SlotSet::range(0, 8191))]);
    for is_reachable in [true, false] {
        let topology = topology.clone().with_down_masters(|shard| shard.name == "b");
        let mut script = Script::new(&small_buffers(), "127.0.0.1:9", topology);
        script.accept(&[ATTACHED]);
        let healthy = script.server();
        script.request("SCRIPT KILL\n");
        script.handle(Input::Received(healthy, b"+OK\r\n"));
        assert_eq!(script.take(Socket::Client), "+OK\r\n");
        script.request("SCRIPT KILL\n");
        for _ in 0..2 {
            script.handle(Input::Received(healthy, b"-NOTBUSY\r\n"));
        }
        if is_reachable {
            script.accept(&[ATTACHED, "+OK\r\n"]);
        }
        script.sleep(11);
        let reply = script.take(Socket::Client);
        assert!(reply.starts_with(if is_reachable { "+OK" } else { "-MASTERDOWN" }), "{reply}");
        assert_eq!(script.closed, None);
    }
}

#[test]
fn unrecorded_message_is_repeated_only_after_a_refusal() {
    let refusal = "@N\r\n@R NOREPLICAS\r\n";
    for is_refused_again in [false, true] {
        let mut script = Script::attached(&small_buffers());
        script.request("PUBLISH news 1\n");
        script.reply("+OK sync\r\n");
        assert!(script.reply(refusal).contains("UNRECORDED\r\n$1\r\n1\r\nPUBLISH news 1\n"));
        if is_refused_again {
            assert!(!script.reply(refusal).contains("PUBLISH"), "the next attempt follows a pause");
            script.sleep(1);
            assert_eq!(script.take(script.server()), "PUBLISH news 1\n");
        }
        script.cut();
        assert_eq!(script.closed, (!is_refused_again).then_some(CloseReason::OutcomeUnknown));
    }
}

#[test]
fn subscriber_survives_its_link_only_after_the_deferred_ticket() {
    for (notice, closed) in [("", Some(CloseReason::MessagesLost)), ("@D 1-a 1-b\r\n", None)] {
        let mut script = Script::attached(&small_buffers());
        let confirmation = "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n";
        script.request(if notice.is_empty() { "SUBSCRIBE a\n" } else { "SUBSCRIBE a\nSUBSCRIBE b\n" });
        script.reply(&format!("{confirmation}@T\r\n"));
        script.reply(notice);
        assert_eq!(script.take(Socket::Client), confirmation, "the notice answers no request");
        script.cut();
        if closed.is_none() {
            assert!(script.accept(&[ATTACHED]).contains("RESUBSCRIBE\r\n$3\r\n1-b\r\n$3\r\n1-a\r\n"));
        }
        assert_eq!(script.closed, closed);
    }
}

#[test]
fn a_split_write_that_misses_a_shard_is_answered() {
    let shard = |name: &str, master, slots| Shard { name: name.into(), master, epoch: 1, slots };
    let shards =
        vec![shard("a", master(), SlotSet::range(8192, 16383)), shard("b", None, SlotSet::range(0, 8191))];
    let mut script = Script::new(&small_buffers(), "127.0.0.1:9", Topology::cluster(shards));
    script.request("INCR a\n");
    script.accept(&[ATTACHED, "+OK sync\r\n", "@W\r\n:1\r\n"]);
    script.take(Socket::Client);
    for (request, reply, error) in [
        ("DEL a b\n", "@W\r\n:1\r\n", "-PARTIAL "),
        ("DEL a b\n", ":0\r\n", "-MASTERDOWN "),
        ("CLIENT KILL USER app\n", ":1\r\n", "-PARTIAL "),
    ] {
        script.request(request);
        script.reply(reply);
        script.sleep(11);
        assert_eq!(script.closed, None);
        assert!(script.take(Socket::Client).starts_with(error), "{request}");
    }
}

#[test]
fn a_refused_script_runs_again_only_when_a_plain_master_accepts_writes() {
    let refusal = "-NOREPLICAS Not enough good replicas to write.";
    let mut script = Script::group();
    script.request("EVAL x 0\n");
    script.accept_plain();
    script.reply(&format!("{refusal} script: 1f, on @user_script:1.\r\n"));
    script.accept_plain();
    let check = script.reply("*2\r\n$4\r\nrole\r\n$6\r\nmaster\r\n");
    assert!(check.contains("#!lua"), "{check}");
    script.reply(&format!("{refusal}\r\n"));
    script.sleep(1);
    assert_eq!(script.take(script.server()), check);
    assert_eq!(script.reply("$-1\r\n"), "EVAL x 0\n");
}

#[test]
fn a_read_that_breaks_every_plain_link_closes_its_client() {
    let mut script = Script::group();
    script.request("GET large\n");
    for _ in 0..9 {
        assert_eq!((&*script.accept_plain(), script.closed), ("GET large\n", None));
        script.cut();
    }
    assert_eq!(script.closed, Some(CloseReason::RepeatLimit));
}

#[test]
fn scan_of_a_cluster_is_refused_on_a_plain_link() {
    let mut script = Script::cluster();
    script.request("SCAN 0\n");
    assert!(!script.accept_plain().contains("SCAN"));
    script.reply("-ERR arity\r\n");
    assert!(script.take(Socket::Client).starts_with("-ERR SCAN of a cluster "));
}
