//! Deterministic simulation of the `vedette lock` core, with drifting clocks, late and lost messages, paused
//! holders, and servers that restart with or without their data.

use std::collections::BTreeMap;
use std::time::Duration;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::Instant;
use vedette::lock::redlock::{Action, Answer, Grant, Input, Lock, Plan, Request, Wait};

/// The faults to inject and their severity.
#[derive(Clone, Debug)]
pub struct FaultProfile {
    pub servers: usize,
    pub holders: usize,
    /// Maximum clock drift, in parts per 10,000.
    pub max_drift: u64,
    /// One in this many messages is lost.
    pub loss: u64,
    /// Maximum delay of 1 message in 10. The others take up to 5 ms.
    pub late_ms: u64,
    /// Maximum length of a holder's random pauses.
    pub pause_ms: u64,
    /// Servers restart at random.
    pub restarts: bool,
    /// A restart loses locks. Fencing tokens survive unless `loses_fences` is set.
    pub loses_locks: bool,
    pub loses_fences: bool,
    /// The restart guard in milliseconds. With 0, restarted servers count immediately.
    pub guard_ms: u64,
    pub run_ms: u64,
}

impl Default for FaultProfile {
    fn default() -> Self {
        FaultProfile {
            servers: 3,
            holders: 4,
            max_drift: 45,
            loss: 30,
            late_ms: 400,
            pause_ms: 0,
            restarts: false,
            loses_locks: false,
            loses_fences: false,
            guard_ms: TTL_MS,
            run_ms: 120_000,
        }
    }
}

pub const TTL_MS: u64 = 2000;

/// One period of holding the lock, in simulation microseconds.
#[derive(Clone, Debug)]
pub struct HoldPeriod {
    pub holder: usize,
    pub fence: u64,
    pub asked_at: u64,
    pub from: u64,
    /// The last time the holder was running and believed it held the lock.
    pub to: u64,
}

/// One write to the resource that the lock protects, as it arrived there.
#[derive(Clone, Debug)]
pub struct Write {
    pub fence: u64,
    pub accepted: bool,
}

struct Server {
    clock: Clock,
    up_since: u64,
    down_until: u64,
    key: Option<(String, u64)>,
    fence: u64,
}

struct Holder {
    clock: Clock,
    lock: Option<Lock>,
    /// Paused until this time.
    paused_until: u64,
    inbox: Vec<Input>,
    asked_at: u64,
    begin_at: u64,
    release_at: u64,
    hold_period: Option<usize>,
    fence: u64,
}

/// Converts simulation microseconds to a host's local time.
#[derive(Clone, Copy)]
struct Clock {
    ahead_us: u64,
    rate: f64,
}

impl Clock {
    fn new(rng: &mut Rng, error: u64) -> Clock {
        let error = error as f64 / 10_000.0;
        let pace = 1.0 - error + 2.0 * error * rng.f64();
        Clock { ahead_us: rng.u64(0..3_600_000_000), rate: pace }
    }

    fn at(self, now: u64) -> u64 {
        self.ahead_us + (now as f64 * self.rate) as u64
    }

    fn instant(self, now: u64) -> Instant {
        Instant::from_micros(self.at(now))
    }
}

enum Event {
    Arrives { at: usize, from: usize, id: u64, token: String, request: Request },
    Answered { to: usize, input: Input },
    Written { fence: u64 },
}

pub struct World {
    faults: FaultProfile,
    rng: Rng,
    now: u64,
    servers: Vec<Server>,
    holders: Vec<Holder>,
    events: BTreeMap<(u64, u64), Event>,
    next: u64,
    pub hold_periods: Vec<HoldPeriod>,
    pub writes: Vec<Write>,
    highest_fence: u64,
}

/// Length of one simulation step.
const STEP_US: u64 = 2000;

impl World {
    pub fn run(seed: u64, faults: FaultProfile) -> World {
        let mut rng = Rng::with_seed(seed);
        let server = |rng: &mut Rng| Server {
            clock: Clock::new(rng, faults.max_drift),
            up_since: 0,
            down_until: 0,
            key: None,
            fence: 0,
        };
        let holder = |rng: &mut Rng| Holder {
            clock: Clock::new(rng, faults.max_drift),
            lock: None,
            paused_until: 0,
            inbox: Vec::new(),
            asked_at: 0,
            // Start after the servers' restart guard has expired.
            begin_at: faults.guard_ms * 2500 + rng.u64(0..500_000),
            release_at: u64::MAX,
            hold_period: None,
            fence: 0,
        };
        let servers = (0..faults.servers).map(|_| server(&mut rng)).collect();
        let holders = (0..faults.holders).map(|_| holder(&mut rng)).collect();
        let mut world = World {
            faults,
            rng,
            now: 0,
            servers,
            holders,
            events: BTreeMap::new(),
            next: 0,
            hold_periods: Vec::new(),
            writes: Vec::new(),
            highest_fence: 0,
        };
        while world.now < world.faults.run_ms * 1000 {
            world.now += STEP_US;
            world.step();
        }
        world
    }

    fn step(&mut self) {
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= self.now) {
            match entry.remove() {
                Event::Arrives { at, from, id, token, request } => self.serve(at, from, id, &token, &request),
                Event::Answered { to, input } => self.holders[to].inbox.push(input),
                Event::Written { fence } => {
                    let accepted = fence >= self.highest_fence;
                    self.highest_fence = self.highest_fence.max(fence);
                    self.writes.push(Write { fence, accepted });
                }
            }
        }
        if self.faults.restarts && self.rng.u64(0..8000) == 0 {
            let index = self.rng.usize(0..self.servers.len());
            let down = self.rng.u64(10_000..800_000);
            let server = &mut self.servers[index];
            server.down_until = self.now + down;
            server.up_since = server.down_until;
            if self.faults.loses_locks {
                server.key = None;
            }
            if self.faults.loses_fences {
                server.fence = 0;
            }
        }
        for index in 0..self.holders.len() {
            self.step_holder(index);
        }
    }

    fn send_with_delay(&mut self, event: Event) {
        if self.faults.loss > 0 && self.rng.u64(0..self.faults.loss) == 0 {
            return;
        }
        let late = if self.rng.u64(0..10) == 0 { self.faults.late_ms } else { 5 };
        let at = self.now + self.rng.u64(100..=late.max(1) * 1000);
        self.next += 1;
        self.events.insert((at, self.next), event);
    }

    fn step_holder(&mut self, index: usize) {
        let holder = &mut self.holders[index];
        if self.now < holder.paused_until {
            return;
        }
        let now = holder.clock.instant(self.now);
        if holder.lock.is_none() && self.now >= holder.begin_at {
            let guard = Duration::from_millis(self.faults.guard_ms);
            let plan = Plan::new(self.faults.servers, Duration::from_millis(TTL_MS)).unwrap();
            let plan = Plan { wait: Wait::For(Duration::from_secs(3)), restart_guard: guard, ..plan };
            let secret = format!("{index}-{}", self.now);
            let (lock, actions) = Lock::acquire(plan, &secret, self.rng.u64(..), now);
            self.holders[index].lock = Some(lock);
            self.holders[index].asked_at = self.now;
            self.act(index, actions);
        }
        let give_back = self.now >= self.holders[index].release_at;
        let mut inputs = std::mem::take(&mut self.holders[index].inbox);
        inputs.push(if give_back { Input::GiveBack } else { Input::Tick });
        for input in inputs {
            let Some(lock) = &mut self.holders[index].lock else { return };
            let actions = lock.handle(now, input);
            self.act(index, actions);
        }
        self.work(index, now);
        if self.faults.pause_ms > 0 && self.rng.u64(0..1500) == 0 {
            let pause = self.rng.u64(0..self.faults.pause_ms * 1000);
            self.holders[index].paused_until = self.now + pause;
        }
        let holder = &mut self.holders[index];
        if holder.lock.as_ref().is_some_and(Lock::is_over) {
            holder.lock = None;
            holder.inbox.clear();
            holder.release_at = u64::MAX;
            holder.hold_period = None;
            let rest = self.rng.u64(0..400_000);
            self.holders[index].begin_at = self.now + rest;
        }
    }

    /// A running holder that believes it has the lock writes to the resource.
    fn work(&mut self, index: usize, now: Instant) {
        let holder = &self.holders[index];
        let held = holder.lock.as_ref().is_some_and(|lock| lock.held(now).is_some());
        let (Some(tenure), true) = (holder.hold_period, held) else { return };
        let fence = holder.fence;
        self.hold_periods[tenure].to = self.now;
        if self.rng.u64(0..25) == 0 {
            self.send_with_delay(Event::Written { fence });
        }
    }

    fn act(&mut self, index: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Ask { server, id, token, request } => {
                    self.send_with_delay(Event::Arrives { at: server, from: index, id, token, request });
                }
                Action::Acquired(Grant { fence, .. }) => {
                    let stay = self.rng.u64(0..6_000_000);
                    let holder = &mut self.holders[index];
                    holder.hold_period = Some(self.hold_periods.len());
                    holder.fence = fence;
                    holder.release_at = self.now + stay;
                    let asked_at = holder.asked_at;
                    self.hold_periods.push(HoldPeriod {
                        holder: index,
                        fence,
                        asked_at,
                        from: self.now,
                        to: self.now,
                    });
                }
                _ => {}
            }
        }
    }

    fn serve(&mut self, at: usize, from: usize, id: u64, token: &str, request: &Request) {
        let server = &mut self.servers[at];
        if self.now < server.down_until {
            return;
        }
        let clock_ms = server.clock.at(self.now) / 1000;
        if server.key.as_ref().is_some_and(|(_, until)| clock_ms > *until) {
            server.key = None;
        }
        let ours = server.key.as_ref().is_some_and(|(holder, _)| holder == token);
        let answer = match request {
            Request::Acquire { ttl } => match &server.key {
                Some((holder, _)) => Answer::Taken { holder: holder.clone().into_bytes() },
                None => {
                    server.key = Some((token.to_owned(), clock_ms + ttl.as_millis() as u64));
                    // Whole seconds, each rounded down, as INFO counts them.
                    let second = |us: u64| server.clock.at(us) / 1_000_000;
                    let uptime = Duration::from_secs(second(self.now) - second(server.up_since));
                    Answer::Granted { uptime }
                }
            },
            Request::ReadFence if ours => Answer::Fence(server.fence),
            Request::Renew { ttl, fence } if ours => {
                server.key = Some((token.to_owned(), clock_ms + ttl.as_millis() as u64));
                server.fence = server.fence.max(*fence);
                Answer::Renewed
            }
            Request::Release if ours => {
                server.key = None;
                Answer::Released
            }
            _ => Answer::NotOurs,
        };
        self.send_with_delay(Event::Answered { to: from, input: Input::Answered { server: at, id, answer } });
    }

    /// Pairs of running holders that believed they held the lock at the same time.
    pub fn overlaps(&self) -> Vec<(HoldPeriod, HoldPeriod)> {
        let mut found = Vec::new();
        for (index, one) in self.hold_periods.iter().enumerate() {
            for other in &self.hold_periods[index + 1..] {
                if one.holder != other.holder && one.from <= other.to && other.from <= one.to {
                    found.push((one.clone(), other.clone()));
                }
            }
        }
        found
    }

    /// Pairs whose fencing tokens are equal, or decrease although the first lock was held before the second
    /// was requested.
    pub fn fence_violations(&self) -> Vec<(HoldPeriod, HoldPeriod)> {
        let mut found = Vec::new();
        for one in &self.hold_periods {
            for other in &self.hold_periods {
                let twice = one.fence == other.fence && one.from < other.from;
                let falls = one.from < other.asked_at && one.fence >= other.fence;
                if twice || falls {
                    found.push((one.clone(), other.clone()));
                }
            }
        }
        found
    }
}
