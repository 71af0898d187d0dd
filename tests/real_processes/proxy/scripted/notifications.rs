//! When the core sends maintenance notifications, byte for byte.

use super::{ATTACHED, Script, master, small_buffers};
use std::sync::Arc;
use vedette::base::model::cluster::SlotSet;
use vedette::base::stdx::time::Duration;
use vedette::proxy::{CloseReason, Input, Shard, Socket, Topology};

const ON: &str = "CLIENT MAINT_NOTIFICATIONS ON\n";
const HELLO_REPLY: &str = "%1\r\n+proto\r\n:3\r\n";

fn failing_over(number: u32, ttl_s: u32) -> String {
    format!(">4\r\n$12\r\nFAILING_OVER\r\n:{number}\r\n:{ttl_s}\r\n$5\r\n[\"1\"]\r\n")
}

fn failed_over(number: u32) -> String {
    format!(">3\r\n$11\r\nFAILED_OVER\r\n:{number}\r\n$5\r\n[\"1\"]\r\n")
}

fn moving(number: u32) -> String {
    format!(">4\r\n$6\r\nMOVING\r\n:{number}\r\n:0\r\n_\r\n")
}

impl Script {
    fn resp3() -> Self {
        let mut script = Script::attached(&small_buffers());
        script.exchange("HELLO 3\n", HELLO_REPLY);
        script
    }

    fn notified() -> Self {
        let mut script = Script::resp3();
        script.request(ON);
        assert_eq!((&*script.take(Socket::Client), &*script.take(script.server())), ("+OK\r\n", ""));
        script
    }

    /// Returns what the client gets.
    fn exchange(&mut self, request: &str, reply: &str) -> String {
        self.request(request);
        self.reply(reply);
        self.take(Socket::Client)
    }

    fn output_after(&mut self, seconds: u64) -> String {
        self.sleep(seconds);
        self.take(Socket::Client)
    }

    fn close_port(&mut self, seconds: u64) {
        self.handle(Input::PortClosed { exit_at: self.now + Duration::from_secs(seconds) });
    }
}

#[test]
fn a_silent_master_is_announced_and_the_end_precedes_the_reply() {
    let mut script = Script::notified();
    assert_eq!(script.exchange("GET a\n", ":1\r\n"), ":1\r\n");
    assert_eq!(script.output_after(60), "");
    script.request("GET a\nGET b\n");
    assert_eq!(script.take(Socket::Client), "");
    assert_eq!(script.output_after(1), failing_over(1, 10));
    script.reply(":1\r\n:2\r\n");
    assert_eq!(script.take(Socket::Client), failed_over(2) + ":1\r\n:2\r\n");
    assert_eq!(script.output_after(60), "");
}

#[test]
fn a_known_outage_is_announced_at_once_but_not_to_an_idle_client() {
    let down = || Input::Topology(Arc::new(Topology::group(master(), 1).with_down_masters(|_| true)));
    let mut script = Script::notified();
    script.handle(down());
    assert_eq!(script.output_after(1), "");
    script.request("GET a\n");
    assert_eq!(script.take(Socket::Client), failing_over(1, 10));

    let faults: [fn(&mut Script); 2] = [Script::cut, |script| drop(script.reply("@R LOADING wait\r\n"))];
    for fault in faults {
        let mut script = Script::notified();
        script.request("GET a\n");
        fault(&mut script);
        assert_eq!(script.take(Socket::Client), failing_over(1, 10));
    }
}

#[test]
fn a_pause_is_renewed_until_the_wait_has_passed() {
    let mut script = Script::notified();
    script.request("KEYS *\n");
    assert_eq!(script.output_after(7), failing_over(1, 10));
    assert_eq!(script.output_after(3), failed_over(2) + &failing_over(3, 3));
    assert_eq!(script.output_after(1), failed_over(4));
    assert_eq!(script.output_after(60), "");
    script.reply("*0\r\n");
    assert_eq!(script.take(Socket::Client), "*0\r\n");
}

#[test]
fn a_pause_ends_before_the_close_and_before_the_process() {
    let mut script = Script::notified();
    script.request("GET a\n");
    script.cut();
    assert!(script.output_after(11).ends_with(&failed_over(4)));
    assert_eq!(script.closed, Some(CloseReason::StateLost));

    let mut script = Script::notified();
    script.request("GET a\n");
    script.cut();
    script.close_port(2);
    assert_eq!(script.output_after(1), failing_over(1, 10));
    assert!(script.output_after(1).starts_with(&failed_over(2)));
}

#[test]
fn only_a_client_that_still_wants_notifications_gets_them() {
    let off = "CLIENT MAINT_NOTIFICATIONS OFF\n";
    let (hello_2, hello_3) = (("HELLO 2\n", "*0\r\n"), ("HELLO 3\n", HELLO_REPLY));
    for (exchanges, is_notified) in [
        (&[][..], false),
        (&[(ON, "")], true),
        (&[(ON, ""), (off, "")], false),
        (&[(ON, ""), hello_2], false),
        (&[(ON, ""), hello_2, hello_3], true),
        (&[(ON, ""), hello_2, (off, "+OK\r\n"), hello_3], false),
        (&[(ON, ""), ("RESET\n", "+RESET\r\n"), hello_3], false),
        (&[hello_2, (ON, "-ERR needs RESP3\r\n"), hello_3], false),
        (&[("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type other\n", "")], false),
    ] {
        let mut script = Script::resp3();
        for (request, reply) in exchanges {
            assert!(script.exchange(request, reply).ends_with(reply), "{exchanges:?}");
        }
        script.close_port(10);
        script.request("GET a\n");
        let expected = if is_notified { moving(1) + &failing_over(2, 10) } else { String::new() };
        assert_eq!(script.take(Socket::Client) + &script.output_after(1), expected, "{exchanges:?}");
    }
}

#[test]
fn a_pause_ends_in_resp3_although_its_request_leaves_that_protocol() {
    for (request, reply) in [("HELLO 2\n", "*0\r\n"), ("RESET\n", "+RESET\r\n")] {
        let mut script = Script::notified();
        script.request(&format!("{request}GET a\n"));
        assert_eq!(script.output_after(1), failing_over(1, 10));
        script.reply(reply);
        assert_eq!(script.output_after(5), failed_over(2) + reply);
    }
}

#[test]
fn no_notification_interrupts_a_streamed_reply() {
    let mut script = Script::notified();
    script.request("GET a\nGET b\n");
    assert_eq!(script.output_after(1), failing_over(1, 10));
    let start = format!("$20001\r\n{}", "v".repeat(20_000));
    script.reply(&start);
    assert_eq!(script.take(Socket::Client), failed_over(2) + &start);
    script.close_port(60);
    assert_eq!(script.output_after(9), "");
    script.reply("v\r\n");
    assert_eq!(script.take(Socket::Client), "v\r\n".to_owned() + &moving(3));
    assert_eq!(script.output_after(1), failing_over(4, 10));
}

#[test]
fn a_blocking_command_is_late_only_after_its_own_timeout() {
    for request in ["XREAD BLOCK 0 STREAMS s 0\n", "WAIT 1 0\n"] {
        let mut script = Script::notified();
        script.request(request);
        script.close_port(100);
        assert_eq!(script.output_after(60), "", "{request}");
    }
    let mut script = Script::notified();
    script.request("XREAD BLOCK 5000 STREAMS s 0\n");
    assert_eq!(script.output_after(5), "");
    assert_eq!(script.output_after(1), failing_over(1, 10));
}

#[test]
fn a_client_that_has_shown_a_long_timeout_keeps_it() {
    for (earlier, is_announced) in [
        ("XREAD STREAMS s 0\n", true),
        ("XREAD BLOCK 1000 STREAMS s 0\n", true),
        ("XREAD BLOCK 405000 STREAMS s 0\n", false),
        ("XREAD BLOCK 0 STREAMS s 0\n", false),
    ] {
        let mut script = Script::notified();
        assert_eq!(script.exchange(earlier, "_\r\n"), "_\r\n");
        script.request("GET a\n");
        assert_eq!(script.output_after(1) == failing_over(1, 10), is_announced, "{earlier}");
    }
}

#[test]
fn a_late_subscription_and_a_late_command_of_a_transaction_are_announced() {
    let mut script = Script::notified();
    script.request("SUBSCRIBE news\n");
    assert_eq!(script.output_after(1), failing_over(1, 10));

    let mut script = Script::notified();
    script.exchange("MULTI\n", "+OK\r\n");
    assert_eq!(script.output_after(60), "");
    script.request("XREAD BLOCK 0 STREAMS s 0\n");
    assert_eq!(script.output_after(1), failing_over(1, 10));
    script.reply("+QUEUED\r\n");
    assert_eq!(script.take(Socket::Client), failed_over(2) + "+QUEUED\r\n");
}

#[test]
fn overlapping_pauses_of_two_shards_do_not_nest() {
    let shard = |name: &str, slots| Shard { name: name.into(), master: master(), epoch: 1, slots };
    // The key `a` is on the home shard, and `b` on the other.
    let shards = vec![shard("home", SlotSet::range(8192, 16383)), shard("other", SlotSet::range(0, 8191))];
    for (requests, between, last) in [
        (
            "GET a\nGET b\n",
            failed_over(2) + "*1\r\n:1\r\n" + &failing_over(3, 10),
            failed_over(4) + "*1\r\n:2\r\n",
        ),
        ("MGET a b\n", String::new(), failed_over(2) + "*2\r\n:1\r\n:2\r\n"),
    ] {
        let mut script = Script::new(&small_buffers(), "127.0.0.1:9", Topology::cluster(shards.clone()));
        script.accept(&[ATTACHED]);
        script.exchange("HELLO 3\n", HELLO_REPLY);
        script.exchange(ON, "");
        let home = script.link;
        script.request(requests);
        script.accept(&[ATTACHED, HELLO_REPLY]);
        assert_eq!(script.take(Socket::Client), failing_over(1, 10));
        let other = std::mem::replace(&mut script.link, home);
        script.reply("*1\r\n:1\r\n");
        assert_eq!(script.take(Socket::Client) + &script.output_after(1), between, "{requests}");
        script.link = other;
        script.reply("*1\r\n:2\r\n");
        assert_eq!(script.output_after(60), last, "{requests}");
    }
}

#[test]
fn moving_precedes_one_reply_of_a_client_that_needs_no_address() {
    for (kind, is_moved) in [("none", true), ("internal-ip", false), ("external-fqdn", false)] {
        let mut script = Script::resp3();
        script.exchange(&format!("CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type {kind}\n"), "");
        script.close_port(10);
        assert_eq!(script.output_after(1), "");
        let push = if is_moved { moving(1) } else { String::new() };
        assert_eq!(script.exchange("GET a\n", ":1\r\n"), push + ":1\r\n");
        assert_eq!(script.exchange("GET a\n", ":1\r\n"), ":1\r\n");
        script.sleep(1);
        script.handle(Input::Drain);
        assert_eq!(script.closed, Some(CloseReason::Drained));
    }
}

#[test]
fn moving_waits_for_the_end_of_a_transaction() {
    let mut script = Script::notified();
    script.close_port(10);
    for request in ["WATCH a\n", "GET a\n", "MULTI\n", "GET a\n"] {
        assert_eq!(script.exchange(request, "+OK\r\n"), "+OK\r\n", "{request}");
    }
    assert_eq!(script.exchange("EXEC\n", "*0\r\n"), moving(1) + "*0\r\n");
}
