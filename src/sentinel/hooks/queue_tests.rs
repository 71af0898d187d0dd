//! Tests of job ownership, retries and emitted events.

use super::*;
use crate::base::model::event::EventKind;
use crate::sentinel::hooks::job::{Purpose, Script};

const TIMERS: ScriptTimers =
    ScriptTimers { script_max_runtime: Duration::from_secs(60), script_retry_delay: Duration::from_secs(30) };

struct Harness {
    queue: HookQueue,
    now: Instant,
    ran: Vec<(u64, JobId)>,
    done: Done,
    emitted: Vec<String>,
}

impl Harness {
    fn new() -> Self {
        let (hook_jobs, now) = (HookQueue::default(), Instant::from_millis(1000));
        Harness { queue: hook_jobs, now, ran: Vec::new(), done: Done::default(), emitted: Vec::new() }
    }

    fn feed(&mut self, input: Input) {
        let mut actions = Vec::new();
        self.queue.handle(self.now, TIMERS, input, &mut actions);
        for action in actions {
            match action {
                Action::Run { job, event, .. } => self.ran.push((event.id, job)),
                Action::Progress(done) => self.done = done,
                Action::Emit { kind, payload } => self.emitted.push(format!("{} {payload}", kind.name())),
            }
        }
    }

    fn event(&mut self, id: u64, scripts: usize) {
        let event = Event {
            id,
            at_ms: 0,
            kind: EventKind::ODown,
            group: "m".into(),
            epoch: 1,
            instance: None,
            payload: "master m 127.0.0.1 6379".into(),
            details: Vec::new(),
        };
        let hook_job = |script| HookJob::Script { script, argv: vec!["/bin/told".into()] };
        let hook_jobs = [Script::Notification, Script::ClientReconfig].map(hook_job);
        self.feed(Input::Event { event, hook_jobs: hook_jobs[..scripts].to_vec() });
    }

    fn own(&mut self, up_to: u64) {
        self.feed(Input::Own { done: done(up_to, &[]) });
    }

    fn end(&mut self, index: usize, ending: Ending) {
        let (_, job) = self.ran[index];
        self.feed(Input::Started { job, pid: 7 });
        self.feed(Input::Ended { job, ending });
    }

    fn events_run(&self) -> Vec<u64> {
        self.ran.iter().map(|(event, _)| *event).collect()
    }
}

fn done(up_to: u64, left: &[(u64, Purpose)]) -> Done {
    Done { up_to, left: left.iter().copied().collect() }
}

#[test]
fn only_owner_runs_jobs_and_resumes_from_progress() {
    let mut harness = Harness::new();
    for id in 1..=4 {
        harness.event(id, 1);
    }
    assert_eq!((harness.events_run(), harness.done.up_to), (vec![], 0));
    harness.own(2);
    let both = [(3, Purpose::Notification), (4, Purpose::Notification)];
    assert_eq!((harness.events_run(), &harness.done), (vec![3, 4], &done(4, &both)));
    harness.end(1, Ending::Exit(0));
    assert_eq!(harness.done, done(4, &both[..1]), "the third event's script still runs");
    harness.end(0, Ending::Exit(0));
    assert_eq!(harness.done, done(4, &[]));
    harness.event(5, 0);
    assert_eq!(harness.done, done(5, &[]), "an event without jobs is complete");
    harness.event(6, 1);
    harness.feed(Input::Disown);
    harness.event(7, 1);
    // The next leader reruns this job and reports its result.
    harness.end(2, Ending::Exit(1));
    assert_eq!((harness.events_run().len(), harness.done.up_to), (3, 6));
    assert!(harness.emitted.is_empty());
}

/// If a failing notification blocked the progress record, the next leader would rerun later scripts and point
/// clients at old masters.
#[test]
fn retried_script_does_not_cause_other_jobs_to_rerun() {
    let mut first = Harness::new();
    first.own(0);
    first.event(1, 2);
    first.end(0, Ending::Exit(1));
    first.end(1, Ending::Exit(0));
    for id in 2..=4 {
        first.event(id, 2);
        first.end(first.ran.len() - 2, Ending::Exit(0));
        first.end(first.ran.len() - 1, Ending::Exit(0));
    }
    assert_eq!(first.done, done(4, &[(1, Purpose::Notification)]));

    let mut next = Harness::new();
    for id in 1..=4 {
        next.event(id, 2);
    }
    assert_eq!(next.queue.of_others(&first.done).count(), 1);
    next.feed(Input::Own { done: first.done });
    assert_eq!(next.events_run(), [1]);
    next.end(0, Ending::Exit(0));
    assert_eq!(next.done, done(4, &[]));
}

#[test]
fn exit_1_and_signals_retry_with_backoff_and_exit_2_is_final() {
    let mut harness = Harness::new();
    harness.own(0);
    harness.event(1, 1);
    let mut delay = TIMERS.script_retry_delay;
    for turn in 0..10 {
        harness.end(turn, if turn % 2 == 0 { Ending::Exit(1) } else { Ending::Signal(15) });
        assert_eq!(harness.queue.next_wakeup(), Some(harness.now + delay));
        harness.now = harness.now + delay;
        harness.feed(Input::Tick);
        delay *= 2;
    }
    assert_eq!(harness.ran.len(), 11);
    harness.end(10, Ending::Exit(1));
    assert_eq!(harness.emitted, ["-script-error /bin/told 0 1"]);
    assert_eq!(harness.done, done(1, &[]));

    harness.event(2, 1);
    harness.end(11, Ending::Exit(2));
    assert_eq!(harness.emitted[1..], ["-script-error /bin/told 0 2"]);
    harness.event(3, 1);
    harness.end(12, Ending::TimedOut);
    assert_eq!(harness.emitted[2..], ["-script-timeout /bin/told 7"]);
    assert_eq!(harness.queue.jobs().next().map(|job| job.retries), Some(1), "a timeout is tried again");
}

#[test]
fn queue_length_and_parallelism_are_bounded() {
    let mut harness = Harness::new();
    harness.own(0);
    for id in 1..=QUEUE_MAX as u64 + 5 {
        harness.event(id, 1);
    }
    assert_eq!(harness.ran.len(), PARALLEL_MAX);
    assert_eq!(harness.queue.jobs().count(), QUEUE_MAX);
    assert_eq!(harness.emitted.len(), 5);
    harness.end(0, Ending::Exit(0));
    assert_eq!(harness.ran.len(), PARALLEL_MAX + 1, "the next one has its turn");
}

#[test]
fn follower_lists_pending_jobs_of_the_fleet() {
    let mut harness = Harness::new();
    harness.event(1, 1);
    harness.event(2, 2);
    let pending = |harness: &Harness, up_to| {
        let committed = done(up_to, &[]);
        harness.queue.of_others(&committed).map(|(event, _)| event.id).collect::<Vec<_>>()
    };
    assert_eq!(pending(&harness, 0), [1, 2, 2]);
    assert_eq!(pending(&harness, 1), [2, 2], "the fleet agreed that the first is done");
    assert!(pending(&harness, 2).is_empty());
    harness.own(1);
    assert!(pending(&harness, 1).is_empty(), "the owner lists its own jobs instead");
    assert_eq!(harness.queue.jobs().count(), 2);
}
