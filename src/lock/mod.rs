//! A distributed lock: runs the `redlock` state machine with real connections, the clock and OS entropy. This
//! is the library API for locks, and `vedette lock` is built on it.
//!
//! The lock is renewed while the [`Keeper`] lives and released when it is dropped. The state machine makes
//! all decisions, and [`Keeper::state`] only reports them.
//!
//! ```no_run
//! use std::time::Duration;
//! use vedette::lock::{Access, Keeper, Place};
//! use vedette::redlock::{Plan, Wait};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let places = ["10.0.0.1:6379", "10.0.0.2:6379", "10.0.0.3:6379"];
//! let places = places.iter().map(|text| text.parse().map(Place::Server)).collect::<Result<_, _>>()?;
//! let plan = Plan { wait: Wait::For(Duration::from_secs(5)), ..Plan::new(3, Duration::from_secs(30))? };
//!
//! let mut keeper = Keeper::start(Access::open(places), "nightly-report", plan)?;
//! let grant = keeper.acquired().await?;
//! // Pass grant.fence to the storage system, which must reject tokens lower than one it has seen.
//! tokio::select! {
//!     () = work(grant.fence) => {}
//!     reason = keeper.ending() => eprintln!("lock lost ({reason}): the work was stopped"),
//! }
//! keeper.release().await;
//! # Ok(())
//! # }
//! # async fn work(_fence: u64) {}
//! ```

mod member;
pub mod redlock;

pub use crate::base::model::Address;
pub use crate::base::model::auth::Auth;
use crate::io::net::clock;
pub use crate::io::net::dial::Dialer;
pub use crate::io::net::probe_link::Route;
pub use crate::io::net::tls::Connector;
use crate::lock::redlock::wire::Keys;
use crate::lock::redlock::{Action, BadPlan, Grant, Input, Lock, Loss, Plan, Refusal};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

/// Maximum sleep. The clock counts time spent suspended but timers do not, so the clock is polled.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One of the independent masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    Server(Address),
    /// The current master of a group, as reported by its sentinels.
    Group {
        name: String,
        sentinels: Vec<Address>,
    },
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Place::Server(address) => address.fmt(f),
            Place::Group { name, .. } => write!(f, "the master of {name}"),
        }
    }
}

/// Timeout for asking a sentinel whether it monitors a group.
const GROUP_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The lock's servers, with credentials and transport settings.
#[derive(Clone, Debug)]
pub struct Access {
    pub places: Vec<Place>,
    pub data_auth: Option<Auth>,
    pub sentinel_auth: Option<Auth>,
    pub data_route: Route,
    pub sentinel_route: Route,
    /// Number of replicas that must have the key before a server counts toward the majority. Promoting a
    /// replica without the key would lose the lock.
    pub replicas: usize,
}

impl Access {
    /// The first group that its reachable sentinels do not monitor.
    pub async fn unknown_group(&self) -> Option<&str> {
        member::unknown_group(self, GROUP_CHECK_TIMEOUT).await
    }

    /// Access without authentication or TLS. If any place is a group, the key must reach 1 replica.
    pub fn open(places: Vec<Place>) -> Access {
        let route = Route { ways: Dialer::plain(), tls: None };
        let replicas = usize::from(places.iter().any(|place| matches!(place, Place::Group { .. })));
        Access {
            places,
            data_auth: None,
            sentinel_auth: None,
            data_route: route.clone(),
            sentinel_route: route,
            replicas,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Not held yet. Lists the servers that do not count toward the majority, with reasons.
    Waiting(Vec<String>),
    Held(Grant),
    /// Renewal has failed so far and the lock expires soon. Stop the work that it protects.
    Expiring(Grant),
    Lost(Loss),
    /// Acquisition failed. Lists the servers that did not count toward the majority.
    Refused(Refusal, Vec<String>),
    Released,
}

/// The reason why the lock is not held.
#[derive(Debug, thiserror::Error)]
pub enum NotHeld {
    #[error("the lock is held by another client")]
    Conflict,
    #[error("no majority of the servers is available: {}", .0.join("; "))]
    Unreachable(Vec<String>),
    #[error("the lock is no longer held")]
    Over,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Plan(#[from] BadPlan),
    #[error("the plan is for {0} servers, but {1} are given")]
    Count(usize, usize),
    #[error("{0} is named twice: independent servers are needed")]
    Twice(Place),
    #[error("the lock name must not be empty")]
    Name,
    #[error("cannot get random numbers: {0}")]
    Entropy(getrandom::Error),
}

/// Acquires a lock and renews it until it is released or dropped.
#[derive(Debug)]
pub struct Keeper {
    state: watch::Receiver<State>,
    /// Dropping this sender releases the lock.
    wanted: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Keeper {
    /// Starts acquiring the lock. Needs a tokio runtime with I/O and time enabled.
    pub fn start(access: Access, name: &str, plan: Plan) -> Result<Keeper, StartError> {
        plan.check()?;
        if name.is_empty() {
            return Err(StartError::Name);
        }
        if plan.servers != access.places.len() {
            return Err(StartError::Count(plan.servers, access.places.len()));
        }
        for (index, place) in access.places.iter().enumerate() {
            if access.places[..index].contains(place) {
                return Err(StartError::Twice(place.clone()));
            }
        }
        let (secret, seed) = random_token_and_seed().map_err(StartError::Entropy)?;
        let (state_sender, state) = watch::channel(State::Waiting(Vec::new()));
        let (wanted, unwanted) = oneshot::channel();
        let driver = Driver::new(access, name, plan, state_sender);
        let task = tokio::spawn(driver.run(secret, seed, unwanted));
        Ok(Keeper { state, wanted, task })
    }

    /// The current state.
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Waits for the next state change.
    pub async fn changed(&mut self) -> State {
        // An error means that the driver has exited, so the state will not change again.
        if self.state.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        self.state.borrow_and_update().clone()
    }

    /// Waits until the lock is acquired or acquisition fails.
    pub async fn acquired(&mut self) -> Result<Grant, NotHeld> {
        loop {
            match self.state.borrow_and_update().clone() {
                State::Waiting(_) => {}
                State::Held(grant) | State::Expiring(grant) => return Ok(grant),
                State::Refused(Refusal::Conflict, _) => return Err(NotHeld::Conflict),
                State::Refused(Refusal::Unreachable, why) => return Err(NotHeld::Unreachable(why)),
                State::Refused(Refusal::GivenBack, _) | State::Lost(_) | State::Released => {
                    return Err(NotHeld::Over);
                }
            }
            if self.state.changed().await.is_err() {
                return Err(NotHeld::Over);
            }
        }
    }

    /// Waits until the protected work must stop, and returns the reason.
    pub async fn ending(&mut self) -> Loss {
        loop {
            match self.state.borrow_and_update().clone() {
                State::Expiring(_) => return Loss::Expired,
                State::Lost(loss) => return loss,
                _ => {}
            }
            if self.state.changed().await.is_err() {
                return Loss::Expired;
            }
        }
    }

    /// Releases the lock or cancels acquisition. Returns after the release was sent to the servers.
    pub async fn release(self) {
        drop(self.wanted);
        // If the driver panicked, nothing was released and the keys expire by TTL.
        let _ = self.task.await;
    }
}

/// Returns a 160-bit random token in hexadecimal, and a seed for non-cryptographic use.
fn random_token_and_seed() -> Result<(String, u64), getrandom::Error> {
    let mut bytes = [0_u8; 20];
    getrandom::fill(&mut bytes)?;
    Ok((hex::encode(bytes), getrandom::u64()?))
}

struct Driver {
    places: Vec<Place>,
    plan: Plan,
    requests: Vec<mpsc::UnboundedSender<member::ServerRequest>>,
    answers: mpsc::UnboundedReceiver<Input>,
    state_sender: watch::Sender<State>,
    members: JoinSet<()>,
}

impl Driver {
    fn new(access: Access, name: &str, plan: Plan, state_sender: watch::Sender<State>) -> Driver {
        let (answer_sender, answers) = mpsc::unbounded_channel();
        let mut members = JoinSet::new();
        let places = access.places.clone();
        let (access, keys) = (Arc::new(access), Arc::new(Keys::of(name)));
        let asks = (0..places.len())
            .map(|server| {
                let (ask, asked) = mpsc::unbounded_channel();
                let member = member::Member::new(server, access.clone(), keys.clone(), plan.patience);
                members.spawn(member.serve(asked, answer_sender.clone()));
                ask
            })
            .collect();
        Driver { places, plan, requests: asks, answers, state_sender, members }
    }

    async fn run(mut self, secret: String, seed: u64, mut unwanted: oneshot::Receiver<()>) {
        let (mut lock, actions) = Lock::acquire(self.plan.clone(), &secret, seed, clock::mono());
        self.act(&lock, actions);
        let mut wanted = true;
        while let Some(wake) = lock.next_wake() {
            let pause = wake.since(clock::mono()).min(CLOCK_POLL_INTERVAL);
            let input = tokio::select! {
                Some(answer) = self.answers.recv() => answer,
                _ = &mut unwanted, if wanted => {
                    wanted = false;
                    Input::GiveBack
                }
                () = tokio::time::sleep(pause) => Input::Tick,
            };
            let actions = lock.handle(clock::mono(), input);
            self.act(&lock, actions);
        }
        self.members.shutdown().await;
    }

    fn act(&mut self, lock: &Lock, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Ask { server, id, token, request } => {
                    let ask = member::ServerRequest { id, token, request, asked_at: clock::mono() };
                    // Members live as long as the driver.
                    let _ = self.requests[server].send(ask);
                }
                Action::Acquired(grant) | Action::Renewed(grant) => {
                    self.state_sender.send_modify(|state| match state {
                        // A renewal does not leave `Expiring`: the caller has already been told to stop.
                        State::Expiring(old) => *old = grant,
                        other => *other = State::Held(grant),
                    });
                }
                Action::Expiring => self.state_sender.send_modify(|state| {
                    if let State::Held(grant) = state {
                        *state = State::Expiring(grant.clone());
                    }
                }),
                Action::Lost(loss) => self.set_state(State::Lost(loss)),
                Action::Refused(refusal) => self.set_state(State::Refused(refusal, self.server_errors(lock))),
                Action::Released => {
                    if !matches!(*self.state_sender.borrow(), State::Lost(_)) {
                        self.set_state(State::Released);
                    }
                }
            }
        }
        let errors = self.server_errors(lock);
        self.state_sender.send_if_modified(|state| match state {
            State::Waiting(old) if *old != errors => {
                *old = errors;
                true
            }
            _ => false,
        });
    }

    fn set_state(&self, state: State) {
        self.state_sender.send_replace(state);
    }

    fn server_errors(&self, lock: &Lock) -> Vec<String> {
        let errors = lock.troubles().into_iter();
        errors.map(|(server, why)| format!("{}: {why}", self.places[server])).collect()
    }
}
