//! The lock: acquired in three rounds, renewed every third of its TTL, then released.
//!
//! 1. `Acquire` on all servers. Those that grant it are the *electors* for the remaining rounds.
//! 2. `ReadFence` on the electors, answered only while they hold our token. The fence is the maximum over a
//!    majority, plus one.
//! 3. `Renew` on the electors with that fence, applied only while they hold our token. A majority of these
//!    completes the acquisition.
//!
//! Fences are ordered without relying on clocks. Holders A and B share an elector s where A raised and B
//! read, and an elector t where B raised and A read. If A's token was on s first, B read A's fence and has a
//! greater one; likewise for B on t. Otherwise B's token left s before A's arrived, and A's left t before B's
//! arrived. A read t after all its electors had granted, so after B read s; by symmetry B read s after A read
//! t, a contradiction. So one fence is greater, and if A finished before B began, it is B's.

use super::round::{Round, Vote};
use super::validity::{counts_from, old_enough, valid_until};
use super::{Action, Answer, Grant, Input, Loss, Plan, Refusal, Request, Wait};
use crate::base::stdx::Rng;
use crate::base::stdx::tally::{Verdict, majority};
use crate::base::stdx::time::Instant;
use std::time::Duration;

/// Attempts after a split vote before a non-waiting acquisition reports a conflict.
const SPLIT_ATTEMPTS: u32 = 8;

#[derive(Clone, Debug)]
enum Phase {
    /// Waiting for the next attempt.
    Waiting {
        until: Instant,
    },
    Setting {
        /// Once a majority has granted, the deadline for the remaining servers.
        settled_at: Option<Instant>,
        /// The competing token on each server.
        holders: Vec<Option<Vec<u8>>>,
    },
    Reading {
        electors: Vec<bool>,
        greatest: u64,
    },
    Raising {
        fence: u64,
    },
    Held(Holding),
    /// Releasing the tokens. `then` is emitted afterwards.
    Returning {
        then: Action,
    },
    Over,
}

#[derive(Clone, Debug)]
struct Holding {
    grant: Grant,
    renew_at: Instant,
    renewing: bool,
    /// Whether `Expiring` has been emitted.
    expiring: bool,
}

#[derive(Debug)]
pub struct Lock {
    plan: Plan,
    secret: String,
    attempt: u32,
    rng: Rng,
    give_up_at: Option<Instant>,
    phase: Phase,
    round: Round,
    next_id: u64,
    errors: Vec<Option<String>>,
}

impl Lock {
    /// Starts the first attempt. Tokens are derived from `secret`, so it must be random and long (160 bits).
    /// `seed` is used only for retry jitter.
    pub fn acquire(plan: Plan, secret: &str, seed: u64, now: Instant) -> (Lock, Vec<Action>) {
        let give_up_at = match plan.wait {
            Wait::No => Some(now),
            Wait::For(wait) => Some(now + wait),
            Wait::Forever => None,
        };
        let servers = plan.servers;
        let mut lock = Lock {
            plan,
            secret: secret.to_owned(),
            attempt: 0,
            rng: Rng::with_seed(seed),
            give_up_at,
            phase: Phase::Over,
            round: Round { id: 0, started: now, deadline: now, votes: vec![Vote::NotAsked; servers] },
            next_id: 1,
            errors: vec![None; servers],
        };
        let mut actions = Vec::new();
        lock.begin(now, &mut actions);
        (lock, actions)
    }

    /// The value stored in the key. It differs per attempt, so a late reply or command cannot affect the next
    /// attempt.
    pub fn token(&self) -> String {
        match self.attempt {
            0 | 1 => self.secret.clone(),
            attempt => format!("{}.{attempt}", self.secret),
        }
    }

    /// The current grant, if the lock is held and has not expired.
    pub fn held(&self, now: Instant) -> Option<&Grant> {
        match &self.phase {
            Phase::Held(holding) if now < holding.grant.valid_until => Some(&holding.grant),
            _ => None,
        }
    }

    /// The last error of each server that did not count toward the majority, with the server's index.
    pub fn troubles(&self) -> Vec<(usize, &str)> {
        let errors = self.errors.iter().enumerate();
        errors.filter_map(|(server, error)| Some((server, error.as_deref()?))).collect()
    }

    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over)
    }

    /// When a `Tick` is due.
    pub fn next_wake(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Waiting { until } => Some(*until),
            Phase::Setting { settled_at: Some(at), .. } => Some(self.round.deadline.min(*at)),
            Phase::Setting { .. }
            | Phase::Reading { .. }
            | Phase::Raising { .. }
            | Phase::Returning { .. } => Some(self.round.deadline),
            Phase::Held(holding) => {
                let step = if holding.renewing { self.round.deadline } else { holding.renew_at };
                let end = holding.grant.valid_until;
                let end = if holding.expiring { end } else { end.earlier_by(self.plan.stop_margin) };
                Some(step.min(end))
            }
            Phase::Over => None,
        }
    }

    pub fn handle(&mut self, now: Instant, input: Input) -> Vec<Action> {
        let mut actions = Vec::new();
        // Check expiry first, so that a reply after a process pause cannot revive an expired lock.
        self.expire(now, &mut actions);
        match input {
            Input::Tick => {}
            Input::Answered { server, id, answer } => {
                if id == self.round.id && server < self.plan.servers {
                    self.on_reply(server, answer, &mut actions);
                }
            }
            Input::GiveBack => match self.phase {
                Phase::Over | Phase::Returning { .. } => {}
                Phase::Held(_) => self.release(now, Action::Released, &mut actions),
                _ => self.release(now, Action::Refused(Refusal::GivenBack), &mut actions),
            },
        }
        self.proceed(now, &mut actions);
        actions
    }

    fn begin(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.attempt = self.attempt.saturating_add(1);
        self.phase = Phase::Setting { settled_at: None, holders: vec![None; self.plan.servers] };
        let request = Request::Acquire { ttl: self.plan.ttl };
        self.ask(now, &vec![true; self.plan.servers], &request, actions);
    }

    fn ask(&mut self, now: Instant, targets: &[bool], request: &Request, actions: &mut Vec<Action>) {
        let times = (now, now + self.plan.patience);
        self.round = Round::ask(self.next_id, targets, times, (&self.token(), request), actions);
        self.next_id += 1;
    }

    fn expire(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let margin = self.plan.stop_margin;
        let Phase::Held(holding) = &mut self.phase else { return };
        if now >= holding.grant.valid_until {
            self.lose(now, Loss::Expired, actions);
        } else if !holding.expiring && now >= holding.grant.valid_until.earlier_by(margin) {
            holding.expiring = true;
            actions.push(Action::Expiring);
        }
    }

    fn lose(&mut self, now: Instant, loss: Loss, actions: &mut Vec<Action>) {
        actions.push(Action::Lost(loss));
        self.release(now, Action::Released, actions);
    }

    /// Deletes the token on all servers, including those that did not reply.
    fn release(&mut self, now: Instant, then: Action, actions: &mut Vec<Action>) {
        self.ask(now, &vec![true; self.plan.servers], &Request::Release, actions);
        self.phase = Phase::Returning { then };
    }

    fn on_reply(&mut self, server: usize, answer: Answer, actions: &mut Vec<Action>) {
        if self.round.votes[server] != Vote::Silent {
            return;
        }
        if matches!(self.phase, Phase::Waiting { .. } | Phase::Returning { .. } | Phase::Over) {
            // A rollback's result must not overwrite the error that caused it.
            self.round.votes[server] = Vote::Yes;
            return;
        }
        let guard = self.plan.restart_guard;
        let mut error = None;
        let vote = match (&mut self.phase, answer) {
            (Phase::Setting { .. }, Answer::Granted { uptime }) if old_enough(uptime, guard) => Vote::Yes,
            (Phase::Setting { .. }, Answer::Granted { .. }) => {
                // The text is constant because a waiting caller logs each distinct error once.
                error = Some(format!(
                    "it restarted recently and may have lost a lock: it counts once its uptime reaches {} s",
                    counts_from(guard).as_secs()
                ));
                Vote::No
            }
            (Phase::Setting { holders, .. }, Answer::Taken { holder }) => {
                holders[server] = Some(holder);
                Vote::No
            }
            (Phase::Reading { greatest, .. }, Answer::Fence(fence)) => {
                *greatest = (*greatest).max(fence);
                Vote::Yes
            }
            (Phase::Raising { .. } | Phase::Held(_), Answer::Renewed) => Vote::Yes,
            (Phase::Held(_), Answer::NotOurs) => {
                // The server restarted or missed the grant. Reacquiring helps from the next round on; this
                // round cannot count it, because another client may have held the key meanwhile.
                error = Some("the key is missing or held by another client".to_owned());
                let (id, token) = (self.next_id, self.token());
                let request = Request::Acquire { ttl: self.plan.ttl };
                self.next_id += 1;
                actions.push(Action::Ask { server, id, token, request });
                Vote::Gone
            }
            (_, Answer::Failed(why)) => {
                error = Some(why);
                Vote::No
            }
            (_, _) => Vote::No,
        };
        self.round.votes[server] = vote;
        self.errors[server] = error;
    }

    /// Advances the state machine based on the current round and time.
    fn proceed(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let verdict = self.round.verdict(now);
        match &mut self.phase {
            Phase::Waiting { until } => {
                if now >= *until {
                    self.begin(now, actions);
                }
            }
            Phase::Setting { settled_at, .. } => match verdict {
                Verdict::Impossible => self.fail(now, actions),
                Verdict::Pending => {}
                Verdict::Reached => {
                    let settled = *settled_at.get_or_insert(now + self.plan.patience / 4);
                    if self.round.silent() == 0 || now >= settled.min(self.round.deadline) {
                        self.read_fence(now, actions);
                    }
                }
            },
            Phase::Reading { electors, greatest } => match verdict {
                Verdict::Impossible => self.fail(now, actions),
                Verdict::Pending => {}
                Verdict::Reached => {
                    let (electors, fence) = (electors.clone(), greatest.saturating_add(1));
                    self.phase = Phase::Raising { fence };
                    let request = Request::Renew { ttl: self.plan.ttl, fence };
                    self.ask(now, &electors, &request, actions);
                }
            },
            Phase::Raising { fence } => match verdict {
                Verdict::Impossible => self.fail(now, actions),
                Verdict::Pending => {}
                Verdict::Reached => {
                    let fence = *fence;
                    self.hold(now, fence, actions);
                }
            },
            Phase::Held(_) => self.renew(now, verdict, actions),
            Phase::Returning { then } => {
                if self.round.silent() == 0 || now >= self.round.deadline {
                    actions.push(then.clone());
                    self.phase = Phase::Over;
                }
            }
            Phase::Over => {}
        }
    }

    fn read_fence(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if now >= valid_until(self.round.started, self.plan.ttl) {
            return self.fail(now, actions);
        }
        let electors = self.round.yes();
        self.ask(now, &electors, &Request::ReadFence, actions);
        self.phase = Phase::Reading { electors, greatest: 0 };
    }

    fn hold(&mut self, now: Instant, fence: u64, actions: &mut Vec<Action>) {
        let valid_until = valid_until(self.round.started, self.plan.ttl);
        if now >= valid_until.earlier_by(self.plan.stop_margin) {
            return self.fail(now, actions);
        }
        let grant = Grant { token: self.token(), fence, valid_until };
        actions.push(Action::Acquired(grant.clone()));
        let renew_at = self.round.started + self.plan.ttl / 3;
        self.phase = Phase::Held(Holding { grant, renew_at, renewing: false, expiring: false });
    }

    fn renew(&mut self, now: Instant, verdict: Verdict, actions: &mut Vec<Action>) {
        let (ttl, servers, patience) = (self.plan.ttl, self.plan.servers, self.plan.patience);
        let (started, gone) = (self.round.started, self.round.count(Vote::Gone));
        let Phase::Held(holding) = &mut self.phase else { return };
        if holding.renewing {
            match verdict {
                Verdict::Pending => {}
                Verdict::Reached => {
                    holding.renewing = false;
                    holding.grant.valid_until = valid_until(started, ttl);
                    holding.renew_at = started + ttl / 3;
                    actions.push(Action::Renewed(holding.grant.clone()));
                }
                Verdict::Impossible => {
                    holding.renewing = false;
                    holding.renew_at = now + patience / 2;
                    if gone > servers - majority(servers) {
                        self.lose(now, Loss::Taken, actions);
                    }
                }
            }
        } else if now >= holding.renew_at {
            holding.renewing = true;
            let request = Request::Renew { ttl, fence: holding.grant.fence };
            self.ask(now, &vec![true; servers], &request, actions);
        }
    }

    /// Handles a failed attempt: releases the token on all servers, then retries or gives up.
    fn fail(&mut self, now: Instant, actions: &mut Vec<Action>) {
        for (error, vote) in self.errors.iter_mut().zip(&self.round.votes) {
            if *vote == Vote::Silent && now >= self.round.deadline {
                *error = Some(format!("no answer within {} ms", self.plan.patience.as_millis()));
            }
        }
        let (refusal, split) = self.classify_failure(now);
        let again = match self.give_up_at {
            None => true,
            Some(end) => now < end || (split && self.plan.wait == Wait::No && self.attempt < SPLIT_ATTEMPTS),
        };
        if !again {
            return self.release(now, Action::Refused(refusal), actions);
        }
        self.ask(now, &vec![true; self.plan.servers], &Request::Release, actions);
        let until = now + self.delay();
        let until = self.give_up_at.filter(|end| *end > now).map_or(until, |end| until.min(end));
        self.phase = Phase::Waiting { until };
    }

    /// Returns why the attempt failed and whether the vote was split. Servers that may still reply count as
    /// neither unreachable nor free.
    fn classify_failure(&self, now: Instant) -> (Refusal, bool) {
        let Phase::Setting { holders, .. } = &self.phase else { return (Refusal::Unreachable, false) };
        let majority = majority(self.plan.servers);
        let taken: Vec<&Vec<u8>> = holders.iter().flatten().collect();
        let open = if now >= self.round.deadline { 0 } else { self.round.silent() };
        if taken.len() + self.round.count(Vote::Yes) + open < majority {
            return (Refusal::Unreachable, false);
        }
        let has_it = |holder: &&Vec<u8>| taken.iter().filter(|other| *other == holder).count() >= majority;
        let may_have_it = taken.windows(2).all(|pair| pair[0] == pair[1]) && taken.len() + open >= majority;
        (Refusal::Conflict, !(taken.iter().any(has_it) || may_have_it))
    }

    fn delay(&mut self) -> Duration {
        let (least, most) = (self.plan.retry.0.as_micros() as u64, self.plan.retry.1.as_micros() as u64);
        Duration::from_micros(self.rng.u64(least..=most.max(least)))
    }
}
