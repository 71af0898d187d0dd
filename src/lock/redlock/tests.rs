//! Tests of the lock's state machine.

use super::*;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_secs(3600);

struct Harness {
    lock: Lock,
    now: Instant,
    requests_sent: Vec<(usize, u64, Request)>,
    emitted: Vec<Action>,
}

impl Harness {
    fn of(wait: Wait) -> Harness {
        let plan = Plan { wait, ..Plan::new(3, TTL).unwrap() };
        let (lock, actions) = Lock::acquire(plan, "t", 7, Instant::from_millis(0));
        let mut harness =
            Harness { lock, now: Instant::ZERO, requests_sent: Vec::new(), emitted: Vec::new() };
        harness.take(actions);
        harness
    }

    /// A lock held on all 3 servers since time 0, with fencing token 1.
    fn held() -> Harness {
        let mut harness = Harness::of(Wait::No);
        harness.answer([&granted(), &granted(), &granted()]);
        harness.answer([&Answer::Fence(0), &Answer::Fence(0), &Answer::Fence(0)]);
        harness.answer([&Answer::Renewed, &Answer::Renewed, &Answer::Renewed]);
        assert!(matches!(harness.emitted.pop(), Some(Action::Acquired(_))));
        harness
    }

    fn take(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Ask { server, id, request, .. } => self.requests_sent.push((server, id, request)),
                other => self.emitted.push(other),
            }
        }
    }

    /// Replies to all outstanding requests.
    fn answer(&mut self, answers: [&Answer; 3]) {
        for (server, id, _) in std::mem::take(&mut self.requests_sent) {
            let input = Input::Answered { server, id, answer: answers[server].clone() };
            let actions = self.lock.handle(self.now, input);
            self.take(actions);
        }
    }

    fn at(&mut self, ms: u64) {
        self.until(Instant::from_millis(ms));
    }

    fn until(&mut self, end: Instant) {
        while let Some(wake) = self.lock.next_wake().filter(|wake| *wake <= end) {
            self.now = self.now.max(wake);
            let actions = self.lock.handle(self.now, Input::Tick);
            self.take(actions);
            assert!(self.lock.next_wake() != Some(wake), "the wakeup time did not advance");
        }
        self.now = end;
    }

    fn requests(&self) -> Vec<&Request> {
        self.requests_sent.iter().map(|(_, _, request)| request).collect()
    }
}

fn granted() -> Answer {
    Answer::Granted { uptime: HOUR }
}

fn taken(by: &str) -> Answer {
    Answer::Taken { holder: by.into() }
}

#[test]
fn majority_grants_with_highest_fence_plus_one() {
    let mut harness = Harness::of(Wait::No);
    harness.answer([&granted(), &Answer::Failed("down".into()), &granted()]);
    assert_eq!(harness.requests(), [&Request::ReadFence; 2]);
    harness.answer([&Answer::Fence(3), &Answer::Failed("down".into()), &Answer::Fence(9)]);
    assert_eq!(harness.requests(), [&Request::Renew { ttl: TTL, fence: 10 }; 2]);
    harness.answer([&Answer::Renewed, &Answer::Failed("down".into()), &Answer::Renewed]);
    let valid_until = Instant::from_millis(10_000 - 102);
    let grant = Grant { token: "t".into(), fence: 10, valid_until };
    assert_eq!(harness.emitted, [Action::Acquired(grant)]);
    assert_eq!(harness.lock.troubles(), [(1, "down")]);
}

#[test]
fn minority_grant_is_released_on_all_servers() {
    let mut harness = Harness::of(Wait::No);
    harness.requests_sent.remove(2);
    harness.answer([&granted(), &Answer::Failed("down".into()), &granted()]);
    harness.at(1000);
    assert_eq!(harness.requests(), [&Request::Release; 3]);
    harness.answer([&Answer::Released, &Answer::NotOurs, &Answer::NotOurs]);
    assert_eq!(harness.emitted, [Action::Refused(Refusal::Unreachable)]);
    assert!(harness.lock.is_over());
    let troubles: Vec<usize> = harness.lock.troubles().iter().map(|trouble| trouble.0).collect();
    assert_eq!(troubles, [1, 2]);
}

#[test]
fn majority_holder_is_a_conflict_and_split_vote_is_retried() {
    let mut harness = Harness::of(Wait::No);
    harness.answer([&granted(), &taken("x"), &taken("x")]);
    harness.answer([&Answer::Released, &Answer::NotOurs, &Answer::NotOurs]);
    assert_eq!(harness.emitted, [Action::Refused(Refusal::Conflict)]);
    let mut harness = Harness::of(Wait::No);
    harness.answer([&granted(), &taken("x"), &taken("y")]);
    harness.answer([&Answer::Released, &Answer::NotOurs, &Answer::NotOurs]);
    assert_eq!((&harness.emitted[..], harness.lock.token().as_str()), (&[][..], "t"));
    harness.at(300);
    assert!(matches!(harness.requests()[..], [Request::Acquire { .. }, ..]));
    assert_eq!(harness.lock.token(), "t.2", "each attempt has its own token");
}

/// With one of three servers down, a held lock must be reported as a conflict, not as a missing majority.
#[test]
fn early_taken_reply_is_a_conflict() {
    for first in [Answer::Failed("down".into()), taken("x")] {
        let mut harness = Harness::of(Wait::No);
        for (server, answer) in [(0, first), (1, taken("x"))] {
            let id = harness.requests_sent[server].1;
            let actions = harness.lock.handle(harness.now, Input::Answered { server, id, answer });
            harness.take(actions);
        }
        harness.requests_sent.drain(..3);
        assert_eq!(harness.requests(), [&Request::Release; 3], "a majority is no longer possible");
        harness.answer([&Answer::NotOurs, &Answer::NotOurs, &Answer::NotOurs]);
        assert_eq!(harness.emitted, [Action::Refused(Refusal::Conflict)]);
    }
    let mut harness = Harness::of(Wait::No);
    harness.answer([&Answer::Failed("down".into()), &Answer::Failed("down".into()), &taken("x")]);
    harness.answer([&Answer::NotOurs, &Answer::NotOurs, &Answer::NotOurs]);
    assert_eq!(harness.emitted, [Action::Refused(Refusal::Unreachable)]);
}

#[test]
fn waiting_ends_at_its_deadline() {
    let mut harness = Harness::of(Wait::For(Duration::from_secs(2)));
    let x = taken("x");
    let mut attempts = 0;
    while harness.emitted.is_empty() {
        while !harness.requests_sent.is_empty() {
            let tries =
                harness.requests().into_iter().filter(|asked| matches!(asked, Request::Acquire { .. }));
            attempts += tries.count() / 3;
            harness.answer([&x, &x, &x]);
        }
        if let Some(wake) = harness.lock.next_wake() {
            harness.until(wake);
        }
    }
    assert_eq!(harness.emitted, [Action::Refused(Refusal::Conflict)]);
    let ended = harness.now.as_millis();
    assert!((2000..2100).contains(&ended) && attempts > 8, "{ended} {attempts}");
}

#[test]
fn recently_restarted_server_does_not_count() {
    let young = Answer::Granted { uptime: Duration::from_secs(3) };
    let mut harness = Harness::of(Wait::No);
    harness.answer([&young, &granted(), &young]);
    assert_eq!(harness.requests(), [&Request::Release; 3]);
    assert!(
        !harness.lock.troubles()[0].1.contains("3 s"),
        "a text that changes over time would be logged repeatedly"
    );
    assert!(harness.lock.troubles()[0].1.contains("uptime reaches 12 s"), "{:?}", harness.lock.troubles());
}

#[test]
fn late_replies_do_not_grant_the_lock() {
    let mut harness = Harness::of(Wait::No);
    harness.answer([&granted(), &granted(), &granted()]);
    // Simulates a process pause that outlasts the keys' TTL.
    harness.now = Instant::from_millis(60_000);
    harness.answer([&Answer::Fence(0), &Answer::Fence(0), &Answer::Fence(0)]);
    assert_eq!(harness.requests(), [&Request::Release; 3]);
}

#[test]
fn lock_is_renewed_every_third_of_the_ttl() {
    let mut harness = Harness::held();
    harness.at(3400);
    assert_eq!(harness.requests(), [&Request::Renew { ttl: TTL, fence: 1 }; 3]);
    harness.answer([&Answer::Renewed, &Answer::Renewed, &Answer::Failed("down".into())]);
    let Some(Action::Renewed(grant)) = harness.emitted.last() else { panic!("{:?}", harness.emitted) };
    assert_eq!(grant.valid_until.as_millis(), 3333 + 9898);
    assert_eq!(harness.lock.next_wake().unwrap().as_millis(), 6666);
}

#[test]
fn expiring_is_emitted_before_the_lock_is_lost() {
    let mut harness = Harness::held();
    harness.at(8000);
    assert_eq!(harness.emitted, []);
    harness.at(9000);
    assert_eq!(harness.emitted, [Action::Expiring]);
    harness.at(9898);
    assert_eq!(harness.emitted, [Action::Expiring, Action::Lost(Loss::Expired)]);
    assert!(harness.lock.held(Instant::from_millis(9898)).is_none());
}

#[test]
fn loss_is_reported_first_after_a_pause() {
    let mut harness = Harness::held();
    harness.at(3400);
    harness.now = Instant::from_millis(20_000);
    harness.answer([&Answer::Renewed, &Answer::Renewed, &Answer::Renewed]);
    assert_eq!(harness.emitted[0], Action::Lost(Loss::Expired));
    assert!(!harness.emitted.iter().any(|action| matches!(action, Action::Renewed(_))));
}

#[test]
fn missing_key_is_restored_unless_a_majority_lost_it() {
    let mut harness = Harness::held();
    harness.at(3400);
    harness.answer([&Answer::Renewed, &Answer::NotOurs, &Answer::Renewed]);
    assert_eq!(harness.requests(), [&Request::Acquire { ttl: TTL }]);
    assert!(matches!(harness.emitted[..], [Action::Renewed(_)]));
    harness.answer([&granted(), &granted(), &granted()]);
    harness.at(6700);
    harness.answer([&Answer::NotOurs, &Answer::NotOurs, &Answer::Renewed]);
    assert_eq!(harness.emitted[1], Action::Lost(Loss::Taken));
}

#[test]
fn release_deletes_the_key_on_all_servers() {
    let mut harness = Harness::held();
    let actions = harness.lock.handle(Instant::from_millis(5), Input::GiveBack);
    harness.take(actions);
    harness.at(6);
    assert_eq!(harness.requests(), [&Request::Release; 3]);
    harness.answer([&Answer::Released, &Answer::Released, &Answer::Released]);
    assert_eq!(harness.emitted, [Action::Released]);
    assert_eq!(harness.lock.next_wake(), None);
}
