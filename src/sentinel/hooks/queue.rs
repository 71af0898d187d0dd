//! The queue of script and hook jobs: a pure state machine that follows the rules of Redis Sentinel. Every
//! sentinel receives every event, but only the leader runs jobs, resuming from the committed progress.
//!
//! Each job runs at least once, and a sentinel never runs the same job twice concurrently. A new leader
//! reruns only the jobs that were running, awaiting a retry, or had ended in the last second when the old
//! leader died. A script that keeps failing does not block the progress record of other jobs.

use super::job::HookJob;
use crate::base::model::event::{Event, EventKind};
use crate::base::stdx::time::{Duration, Instant};
pub(crate) use crate::sentinel::ledger::Done;
use std::collections::VecDeque;

/// Maximum number of queued and running jobs. Beyond it, the oldest queued job is dropped.
const QUEUE_MAX: usize = 256;
const PARALLEL_MAX: usize = 16;
const RETRIES_MAX: u32 = 10;
/// Number of events with jobs that are retained in case this sentinel becomes leader.
const KEPT_MAX: usize = crate::sentinel::ledger::EVENTS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct JobId(pub u64);

#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub id: JobId,
    pub event: Event,
    pub hook_job: HookJob,
    pub retries: u32,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Waiting {
        until: Instant,
    },
    /// `pid` is 0 until it is known, and for HTTP hooks.
    Running {
        since: Instant,
        pid: u32,
    },
}

impl Done {
    fn covers(&self, event: &Event, hook_job: &HookJob) -> bool {
        event.id <= self.up_to && !self.left.contains(&(event.id, hook_job.purpose()))
    }
}

/// How a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Exit(i32),
    Signal(i32),
    /// Killed after exceeding its time limit.
    TimedOut,
}

#[derive(Debug)]
pub(crate) enum Input {
    /// A committed event and the jobs that it triggers. Events arrive in ID order.
    Event {
        event: Event,
        hook_jobs: Vec<HookJob>,
    },
    /// This sentinel now runs the jobs, skipping those in `done`.
    Own {
        done: Done,
    },
    Disown,
    Started {
        job: JobId,
        pid: u32,
    },
    Ended {
        job: JobId,
        ending: Ending,
    },
    Tick,
}

#[derive(Debug)]
pub(crate) enum Action {
    Run {
        job: JobId,
        event: Box<Event>,
        hook_job: Box<HookJob>,
        limit: Duration,
    },
    /// Progress to commit, so that the next leader skips these jobs.
    Progress(Done),
    /// Emit an event about a job.
    Emit {
        kind: EventKind,
        payload: String,
    },
}

/// Timers that SENTINEL DEBUG can change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScriptTimers {
    pub script_max_runtime: Duration,
    pub script_retry_delay: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct HookQueue {
    is_owner: bool,
    kept: VecDeque<(Event, Vec<HookJob>)>,
    queue: VecDeque<Job>,
    newest: u64,
    next_id: u64,
    reported: Option<Done>,
}

impl HookQueue {
    pub(crate) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.queue.iter()
    }

    /// The jobs that another sentinel still has to run according to `done`, as this sentinel would run them.
    /// Empty while this sentinel runs the jobs.
    pub(crate) fn of_others<'a>(&'a self, done: &'a Done) -> impl Iterator<Item = (&'a Event, &'a HookJob)> {
        self.due(done).filter(move |_| !self.is_owner).take(QUEUE_MAX)
    }

    fn due<'a>(&'a self, done: &'a Done) -> impl Iterator<Item = (&'a Event, &'a HookJob)> {
        let each = self.kept.iter().flat_map(|(event, hook_jobs)| hook_jobs.iter().map(move |e| (event, e)));
        each.filter(move |(event, hook_job)| !done.covers(event, hook_job))
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        let running = self.queue.iter().filter(|job| job.running()).count();
        let waiting = self.queue.iter().filter_map(|job| match job.state {
            State::Waiting { until } => Some(until),
            State::Running { .. } => None,
        });
        waiting.min().filter(|_| running < PARALLEL_MAX)
    }

    pub(crate) fn handle(
        &mut self,
        now: Instant,
        timers: ScriptTimers,
        input: Input,
        actions: &mut Vec<Action>,
    ) {
        match input {
            Input::Event { event, hook_jobs } => self.event(now, event, hook_jobs, actions),
            Input::Own { done } => {
                self.is_owner = true;
                self.reported = None;
                // Skip jobs that are still running from an earlier term as leader.
                let known = |event: &Event, hook_job: &HookJob| {
                    let same =
                        |job: &Job| job.event.id == event.id && job.hook_job.purpose() == hook_job.purpose();
                    self.queue.iter().any(same)
                };
                let due: Vec<(Event, HookJob)> = self
                    .due(&done)
                    .filter(|(event, hook_job)| !known(event, hook_job))
                    .map(|(event, hook_job)| (event.clone(), hook_job.clone()))
                    .collect();
                for (event, hook_job) in due {
                    self.enqueue(now, &event, hook_job, actions);
                }
            }
            Input::Disown => {
                self.is_owner = false;
                // Running jobs may finish. The next leader decides whether to rerun them.
                self.queue.retain(Job::running);
            }
            Input::Started { job, pid } => {
                if let Some(State::Running { pid: known, .. }) =
                    self.queue.iter_mut().find(|known| known.id == job).map(|job| &mut job.state)
                {
                    *known = pid;
                }
            }
            Input::Ended { job, ending } => self.ended(now, timers, job, ending, actions),
            Input::Tick => {}
        }
        self.start(now, timers, actions);
        self.report(actions);
    }

    fn event(&mut self, now: Instant, event: Event, hook_jobs: Vec<HookJob>, actions: &mut Vec<Action>) {
        self.newest = self.newest.max(event.id);
        if hook_jobs.is_empty() {
            return;
        }
        if self.is_owner {
            for hook_job in &hook_jobs {
                self.enqueue(now, &event, hook_job.clone(), actions);
            }
        }
        self.kept.push_back((event, hook_jobs));
        while self.kept.len() > KEPT_MAX {
            self.kept.pop_front();
        }
    }

    fn enqueue(&mut self, now: Instant, event: &Event, hook_job: HookJob, actions: &mut Vec<Action>) {
        self.next_id += 1;
        let id = JobId(self.next_id);
        let state = State::Waiting { until: now };
        self.queue.push_back(Job { id, event: event.clone(), hook_job, retries: 0, state });
        if self.queue.len() > QUEUE_MAX
            && let Some(at) = self.queue.iter().position(|job| !job.running())
            && let Some(dropped) = self.queue.remove(at)
        {
            let payload = format!("{} 0 0", dropped.hook_job.name());
            actions.push(Action::Emit { kind: EventKind::ScriptError, payload });
        }
    }

    fn start(&mut self, now: Instant, timers: ScriptTimers, actions: &mut Vec<Action>) {
        let mut running = self.queue.iter().filter(|job| job.running()).count();
        for job in &mut self.queue {
            let State::Waiting { until } = job.state else { continue };
            if running >= PARALLEL_MAX || !self.is_owner {
                return;
            }
            if until > now {
                continue;
            }
            running += 1;
            job.state = State::Running { since: now, pid: 0 };
            let limit = match &job.hook_job {
                HookJob::Script { .. } => timers.script_max_runtime,
                HookJob::Hook { hook, .. } => hook.deadline(),
            };
            let (event, hook_job) = (Box::new(job.event.clone()), Box::new(job.hook_job.clone()));
            actions.push(Action::Run { job: job.id, event, hook_job, limit });
        }
    }

    /// Exit status 1 and signals are retried with exponential backoff. Any other status is final.
    fn ended(
        &mut self,
        now: Instant,
        timers: ScriptTimers,
        id: JobId,
        ending: Ending,
        actions: &mut Vec<Action>,
    ) {
        let Some(at) = self.queue.iter().position(|job| job.id == id) else { return };
        if !self.is_owner {
            // The current leader reruns the job and reports its result.
            self.queue.remove(at);
            return;
        }
        let job = &mut self.queue[at];
        let (signal, exit) = match ending {
            Ending::Exit(status) => (0, status),
            Ending::Signal(signal) => (signal, 0),
            Ending::TimedOut => (9, 0),
        };
        if ending == Ending::TimedOut {
            let pid = match job.state {
                State::Running { pid, .. } => pid,
                State::Waiting { .. } => 0,
            };
            let payload = format!("{} {pid}", job.hook_job.name());
            actions.push(Action::Emit { kind: EventKind::ScriptTimeout, payload });
        }
        let again = (signal != 0 || exit == 1) && job.retries < RETRIES_MAX;
        if again {
            let delay = timers.script_retry_delay * 2u32.saturating_pow(job.retries);
            job.retries += 1;
            job.state = State::Waiting { until: now + delay };
            return;
        }
        if signal != 0 || exit != 0 {
            let payload = format!("{} {signal} {exit}", job.hook_job.name());
            actions.push(Action::Emit { kind: EventKind::ScriptError, payload });
        }
        self.queue.remove(at);
    }

    fn report(&mut self, actions: &mut Vec<Action>) {
        if !self.is_owner {
            return;
        }
        let left = self.queue.iter().map(|job| (job.event.id, job.hook_job.purpose())).collect();
        let done = Done { up_to: self.newest, left };
        if self.reported.as_ref() != Some(&done) {
            self.reported = Some(done.clone());
            actions.push(Action::Progress(done));
        }
    }
}

impl Job {
    pub(crate) fn running(&self) -> bool {
        matches!(self.state, State::Running { .. })
    }
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
