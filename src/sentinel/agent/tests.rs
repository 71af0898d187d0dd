//! Tests of a stock server's write lease, in virtual time.

use super::*;

fn down(peer: Peer) -> Input {
    let why = LinkProblem { text: "nothing listens there".into(), refuses: false, hangs_up: false };
    Input::Down { peer, why }
}

struct Harness {
    agent: Agent,
    now: u64,
    /// Each sentinel's reply. `None` is no reply; a negative epoch is an error reply.
    sentinel_replies: Vec<Option<(&'static str, i64)>>,
    down_after_ms: i64,
    role: &'static str,
    reachable: bool,
    /// Time until which the server pauses writes.
    paused_until: u64,
    logged: Vec<String>,
}

impl Harness {
    fn new() -> Self {
        let plan = Plan {
            group: "m".into(),
            announced: Address::new("10.0.0.1", 6379),
            server: Address::new("127.0.0.1", 6379),
            sentinels: (1..=3).map(|n| Address::new(format!("10.0.0.{n}"), 26379)).collect(),
            lease: Duration::from_millis(1000),
        };
        Harness {
            agent: Agent::new(plan, Instant::from_millis(1000)),
            now: 1000,
            sentinel_replies: vec![Some(("master", 5)); 3],
            down_after_ms: 5000,
            role: "master",
            reachable: true,
            paused_until: 0,
            logged: Vec::new(),
        }
    }

    fn handle(&mut self, input: Input) {
        let mut actions = Vec::new();
        self.agent.handle(Instant::from_millis(self.now), input, &mut actions);
        for action in actions {
            match action {
                Action::Dial { peer, .. } => {
                    let there = match peer {
                        Peer::Server => self.reachable,
                        Peer::Sentinel(index) => self.sentinel_replies[index].is_some(),
                    };
                    self.handle(if there { Input::Up(peer) } else { down(peer) });
                }
                Action::Hangup(peer) => self.handle(down(peer)),
                Action::Log { text, .. } => self.logged.push(text),
                Action::Send { peer, id, argv } => {
                    let words: Vec<String> =
                        argv.into_iter().map(|word| String::from_utf8(word).unwrap()).collect();
                    if let Some(reply) = self.reply(peer, &words) {
                        self.handle(Input::Replied { peer, id, reply });
                    }
                }
            }
        }
    }

    fn reply(&mut self, peer: Peer, words: &[String]) -> Option<Reply> {
        let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
        match peer {
            Peer::Sentinel(index) => {
                assert_eq!(words, ["SENTINEL", "VOUCH", "m", "10.0.0.1", "6379"]);
                let (word, epoch) = self.sentinel_replies[index]?;
                if epoch < 0 {
                    return Some(Reply::Error(word.into()));
                }
                Some(Reply::Array(vec![
                    text(word),
                    Reply::Integer(epoch),
                    Reply::Integer(self.down_after_ms),
                ]))
            }
            Peer::Server if !self.reachable => None,
            Peer::Server => match words[0].as_str() {
                "ROLE" => Some(Reply::Array(vec![text(self.role)])),
                _ => {
                    self.paused_until = match words[1].as_str() {
                        "PAUSE" => self.now + words[2].parse::<u64>().unwrap(),
                        _ => 0,
                    };
                    Some(Reply::Simple("OK".into()))
                }
            },
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1;
            if self.agent.next_wakeup() <= Instant::from_millis(self.now) {
                self.handle(Input::Tick);
            }
        }
    }

    fn accepts_writes(&self) -> bool {
        self.now >= self.paused_until && self.role == "master"
    }
}

#[test]
fn one_sentinel_keeps_the_lease_alive() {
    let mut harness = Harness::new();
    harness.run(5000);
    assert!(harness.accepts_writes() && !harness.agent.fenced);
    harness.sentinel_replies = vec![None, Some(("master", 5)), None];
    harness.run(5000);
    assert!(harness.accepts_writes() && harness.logged.is_empty(), "{:?}", harness.logged);
}

#[test]
fn writes_pause_on_lease_expiry_and_resume_on_renewal() {
    let mut harness = Harness::new();
    harness.run(3000);
    harness.sentinel_replies = vec![None; 3];
    harness.run(1001);
    assert!(!harness.accepts_writes(), "a lease counts from when it was asked for");
    harness.run(120_000);
    assert!(!harness.accepts_writes(), "the fence is renewed");
    harness.sentinel_replies = vec![None, None, Some(("master", 5))];
    harness.run(1000);
    assert!(harness.accepts_writes(), "{:?}", harness.logged);
}

#[test]
fn a_resumed_machine_fences_before_anything_else() {
    let mut harness = Harness::new();
    harness.run(3000);
    harness.now += 60_000;
    harness.sentinel_replies = vec![None; 3];
    harness.handle(Input::Tick);
    assert!(!harness.accepts_writes());
}

#[test]
fn newer_epoch_revokes_lease_and_older_epoch_is_ignored() {
    let mut harness = Harness::new();
    harness.run(3000);
    harness.sentinel_replies = vec![Some(("master", 5)), Some(("master", 5)), Some(("other", 6))];
    harness.run(1500);
    assert!(!harness.accepts_writes(), "{:?}", harness.logged);
    // After demotion clients get READONLY instead of blocking.
    harness.role = "slave";
    harness.run(1000);
    assert_eq!(harness.paused_until, 0);
    harness.role = "master";
    harness.sentinel_replies = vec![Some(("undecided", 7)); 3];
    harness.run(2000);
    assert!(!harness.accepts_writes(), "promoted, but not committed yet");
    harness.sentinel_replies = vec![Some(("master", 7)); 3];
    harness.run(1000);
    assert!(harness.accepts_writes());
}

/// A replica that has just become master, while the sentinels answer with `verdict`.
fn promoted(verdict: Option<&'static str>, restarts: bool) -> Harness {
    let mut harness = Harness::new();
    (harness.role, harness.sentinel_replies) = ("slave", vec![Some(("other", 5)); 3]);
    harness.run(3000);
    harness.logged.clear();
    (harness.role, harness.sentinel_replies) = ("master", vec![verdict.map(|it| (it, 5)); 3]);
    if restarts {
        harness.handle(down(Peer::Server));
    }
    harness.run(300);
    harness
}

#[test]
fn a_new_master_is_not_paused_while_its_promotion_is_committed() {
    let mut harness = promoted(Some("undecided"), false);
    harness.sentinel_replies = vec![Some(("master", 6)); 3];
    harness.run(3000);
    assert!(harness.accepts_writes() && harness.logged.is_empty(), "{:?}", harness.logged);
}

#[test]
fn a_master_that_the_sentinels_did_not_promote_is_fenced() {
    assert!(!promoted(Some("other"), false).accepts_writes());
    assert!(!promoted(None, true).accepts_writes(), "it has restarted as master");
    let mut isolated = promoted(None, false);
    isolated.run(500);
    assert!(!isolated.accepts_writes());
}

#[test]
fn a_server_that_restarts_while_it_is_fenced_is_fenced_again() {
    let mut harness = Harness::new();
    harness.run(2000);
    harness.sentinel_replies = vec![None; 3];
    harness.run(2000);
    harness.reachable = false;
    harness.handle(down(Peer::Server));
    harness.paused_until = 0;
    harness.run(1000);
    harness.reachable = true;
    harness.run(1000);
    assert!(!harness.accepts_writes());
}

#[test]
fn inherited_fence_is_lifted_on_first_lease() {
    let mut harness = Harness::new();
    harness.paused_until = 50_000;
    harness.run(1000);
    assert!(harness.accepts_writes());
}

#[test]
fn a_start_during_a_failover_lifts_no_pause() {
    let mut harness = Harness::new();
    harness.paused_until = 50_000;
    harness.sentinel_replies = vec![Some(("undecided", 5)); 3];
    harness.run(500);
    assert!(!harness.accepts_writes());
    harness.role = "slave";
    harness.run(400);
    assert_eq!(harness.paused_until, 0);
}

#[test]
fn a_rebuilt_fleet_grants_leases_with_a_lower_epoch() {
    let mut harness = Harness::new();
    harness.run(2000);
    harness.sentinel_replies = vec![None; 3];
    harness.run(2000);
    harness.sentinel_replies = vec![Some(("master", 2)), Some(("master", 2)), None];
    harness.run(2000);
    assert!(harness.accepts_writes(), "{:?}", harness.logged);

    harness.sentinel_replies[0] = Some(("other", 3));
    harness.run(2000);
    harness.sentinel_replies[0] = None;
    harness.run(2000);
    assert!(!harness.accepts_writes(), "a sentinel that is behind is still ignored");
}

#[test]
fn a_lease_capped_by_down_after_is_renewed_in_time() {
    let mut harness = Harness::new();
    harness.down_after_ms = 300;
    harness.run(5000);
    assert!(harness.logged.is_empty(), "{:?}", harness.logged);
}

const NO_GROUP: Option<(&str, i64)> = Some(("ERR No such master with that name", -1));
const NO_QUORUM: Option<(&str, i64)> = Some(("NOQUORUM This sentinel has lost contact", -1));

#[test]
fn misconfigured_agent_warns_and_does_not_fence() {
    let mut harness = Harness::new();
    harness.sentinel_replies = vec![NO_GROUP, NO_GROUP, None];
    harness.run(90_000);
    assert_eq!(harness.paused_until, 0, "{:?}", harness.logged);
    let count_logged =
        |harness: &Harness, words: &str| harness.logged.iter().filter(|text| text.contains(words)).count();
    assert_eq!(
        count_logged(&harness, "refuses: ERR No such master"),
        2,
        "once for each: {:?}",
        harness.logged
    );
    assert_eq!(count_logged(&harness, "NOT GUARDED"), 2, "and again after a minute: {:?}", harness.logged);
    // A restart of the sentinels changes nothing.
    harness.sentinel_replies = vec![None; 3];
    harness.run(10_000);
    assert_eq!(harness.paused_until, 0, "{:?}", harness.logged);
    // The group is added to the sentinels.
    harness.sentinel_replies = vec![Some(("master", 1)); 3];
    harness.run(2000);
    assert_eq!(count_logged(&harness, "is guarded now"), 1);
    harness.sentinel_replies = vec![NO_GROUP; 3];
    harness.run(2000);
    assert!(
        !harness.accepts_writes(),
        "after its first lease, a server is fenced even if the sentinels reject the agent"
    );
}

/// A missing `tls-sentinels` setting must not get a healthy master fenced.
#[test]
fn sentinels_that_close_every_connection_refuse() {
    let mut harness = Harness::new();
    harness.sentinel_replies = vec![None; 3];
    let why = LinkProblem { text: "it closed the connection".into(), refuses: false, hangs_up: true };
    for round in 0..40 {
        for index in 0..3 {
            harness.handle(Input::Down { peer: Peer::Sentinel(index), why: why.clone() });
        }
        harness.run(100);
        assert_eq!(harness.paused_until, 0, "round {round}: {:?}", harness.logged);
    }
    assert!(harness.logged.iter().any(|text| text.contains("NOT GUARDED")), "{:?}", harness.logged);
}

#[test]
fn lost_quorum_is_not_a_misconfiguration() {
    for says in [vec![NO_QUORUM; 3], vec![NO_GROUP, NO_QUORUM, None], vec![None; 3]] {
        let mut harness = Harness::new();
        harness.sentinel_replies = says;
        harness.run(2000);
        assert!(!harness.accepts_writes());
        let message = harness.logged.iter().find(|text| text.contains("its writes are paused")).unwrap();
        assert!(message.contains("10.0.0.3:26379: "), "with the reasons: {message}");
        let words = harness.agent.shutdown_message(Instant::from_millis(harness.now)).unwrap();
        assert!(words.contains("60 s") && words.contains("CLIENT UNPAUSE"), "{words}");
    }
}

#[test]
fn no_fence_is_logged_for_unreachable_server() {
    let mut harness = Harness::new();
    (harness.reachable, harness.sentinel_replies) = (false, vec![None; 3]);
    harness.run(5000);
    assert_eq!(harness.logged, ["the server at 127.0.0.1:6379 cannot be reached: nothing listens there"]);
    assert_eq!(harness.agent.shutdown_message(Instant::from_millis(harness.now)), None);
}

#[test]
fn agent_of_replica_sleeps_between_polls() {
    let mut harness = Harness::new();
    (harness.role, harness.sentinel_replies) = ("slave", vec![Some(("other", 5)); 3]);
    harness.run(5000);
    assert!(harness.agent.next_wakeup() > Instant::from_millis(harness.now));
}

#[test]
fn the_agent_of_a_replica_warns_if_no_sentinel_has_ever_answered() {
    for (reply, warnings) in [(None, 1), (Some(("other", 5)), 0)] {
        let mut harness = Harness::new();
        (harness.role, harness.sentinel_replies) = ("slave", vec![None, None, reply]);
        harness.run(5000);
        harness.sentinel_replies = vec![None; 3];
        harness.run(5000);
        assert_eq!(harness.logged.iter().filter(|text| text.contains("NOT GUARDED")).count(), warnings);
    }
}
