//! A connection to the sentinels that outlasts the failure of any one of them.
//!
//! The other sentinels are learned from the first status. A status is returned only if its sentinel has quorum
//! contact and is not behind one that was returned earlier.

use crate::base::model::Address;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::message::Message;
use crate::base::model::status::Status;
use crate::base::resp::{RedisError, Reply, redis_error};
use crate::client::interrupt::Interrupt;
use crate::client::output::cluster::with_shell_commands;
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions};
use std::time::{Duration, Instant};

const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// How long to go on when no sentinel has quorum contact. This covers several elections and a restart.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(30);
/// Covers several leader elections.
const REQUEST_RETRY_MAX: Duration = Duration::from_secs(15);
/// The conventional exit status after SIGINT.
const INTERRUPTED: u8 = 130;

pub(crate) struct FleetClient {
    target: Target,
    client: Option<Client>,
    /// The highest log index that a returned status has applied.
    applied: u64,
    started: Instant,
    timeout: Option<Duration>,
    interrupt: Interrupt,
    /// The error reply to the last command of `send`, or empty.
    last_error: String,
}

/// The result of sending one command.
pub(crate) enum Sent {
    Accepted(Reply),
    /// Nothing was changed, and the same command may succeed later.
    Retry(Failure),
    /// The command may or may not take effect.
    Unknown(Failure),
    Refused(Failure),
}

impl FleetClient {
    /// Fails at once if none of the given sentinels answers, since no other is known yet. All waits of the
    /// session end after `timeout`, or when `interrupt` is set.
    pub(crate) fn open(
        options: &SentinelOptions,
        timeout: Option<Duration>,
        interrupt: Interrupt,
    ) -> Result<Self, Failure> {
        let started = Instant::now();
        let mut target = options.resolve()?;
        let mut client = Client::connect_any(&target)?;
        target.set_current(client.address());
        let status = client.status()?;
        target.update_members(&mut client, &status);
        target.learn_peers(&status);
        let (client, last_error) = (Some(client), String::new());
        Ok(FleetClient { target, client, applied: 0, started, timeout, interrupt, last_error })
    }

    /// A session with its own connection, for another thread.
    pub(crate) fn duplicate(&self) -> Self {
        let (target, interrupt) = (self.target.clone(), self.interrupt.clone());
        FleetClient { target, client: None, interrupt, last_error: String::new(), ..*self }
    }

    /// The sentinel in use.
    pub(crate) fn address(&self) -> &Address {
        self.target.current()
    }

    /// All known sentinels, starting with the one in use.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// The current status of the fleet, from any sentinel.
    pub(crate) fn status(&mut self) -> Result<Status, Failure> {
        let since = Instant::now();
        loop {
            let problem = match self.client().and_then(Client::status) {
                Ok(status) if status.fresh && status.raft_applied >= self.applied => {
                    self.applied = status.raft_applied;
                    self.target.learn_peers(&status);
                    return Ok(status);
                }
                Ok(_) => format!("the sentinel at {} has no contact with a majority", self.address()),
                Err(failure) => failure.message,
            };
            if since.elapsed() > UNAVAILABLE_MAX {
                let seconds = UNAVAILABLE_MAX.as_secs();
                return Err(Failure::new(format!("no majority of the sentinels for {seconds} s: {problem}")));
            }
            self.use_next_sentinel();
            self.pause(since).map_err(|failure| with_note(failure, &problem))?;
        }
    }

    /// The current status of one cluster.
    pub(crate) fn cluster(&mut self, name: &str) -> Result<ClusterStatus, Failure> {
        find_cluster(&self.status()?, name).cloned()
    }

    /// Polls until `is_done` accepts a status or `limit` has passed. Returns the last status, and whether it
    /// was accepted.
    pub(crate) fn poll(
        &mut self,
        limit: Duration,
        mut is_done: impl FnMut(&Status) -> bool,
    ) -> Result<(Status, bool), Failure> {
        let since = Instant::now();
        loop {
            let status = self.status()?;
            let done = is_done(&status);
            if done || since.elapsed() >= limit {
                return Ok((status, done));
            }
            self.pause(since)?;
        }
    }

    /// Sleeps between two polls of a wait that began at `since`. Short waits are polled often, so that fast
    /// changes return quickly. Fails if the session has timed out or was interrupted.
    pub(crate) fn pause(&self, since: Instant) -> Result<(), Failure> {
        std::thread::sleep((since.elapsed() / 20).clamp(POLL_MIN, POLL_MAX));
        if self.interrupt.is_set() {
            return Err(Failure { status: INTERRUPTED, message: "interrupted".to_owned() });
        }
        match self.timeout {
            Some(timeout) if self.started.elapsed() >= timeout => {
                Err(Failure::new(format!("not finished after {} s", timeout.as_secs())))
            }
            _ => Ok(()),
        }
    }

    /// `default`, unless the user has set a timeout, which then is the only limit.
    pub(crate) fn limit_or(&self, default: Duration) -> Duration {
        if self.timeout.is_some() { Duration::MAX } else { default }
    }

    /// Sends one command once.
    pub(crate) fn send(&mut self, args: &[String]) -> Sent {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        // The reply to a change of durability waits until the mode is in force.
        let call = if args.contains(&"durability") { Client::call_raw_slow } else { Client::call_raw };
        self.last_error.clear();
        let sent = match self.client() {
            Err(failure) => Sent::Retry(failure),
            Ok(client) => match call(client, &args) {
                Err(failure) => Sent::Unknown(failure),
                Ok(Reply::Error(error)) => {
                    if RedisError::of(&error) == RedisError::TryAgain {
                        return Sent::Retry(Failure::new(redis_error::without_code(&error)));
                    }
                    let failure = client.error_reply(&with_shell_commands(&error), &args);
                    self.last_error.clone_from(&error);
                    classify(&error, failure)
                }
                Ok(reply) => Sent::Accepted(reply),
            },
        };
        if matches!(sent, Sent::Retry(_) | Sent::Unknown(_)) {
            self.use_next_sentinel();
        }
        sent
    }

    /// Sends a command that is safe to repeat, until it is accepted or refused.
    pub(crate) fn request(&mut self, args: &[&str]) -> Result<(), Failure> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let began = Instant::now();
        let mut is_in_doubt = false;
        loop {
            let sent = self.send(&args);
            is_in_doubt |= matches!(sent, Sent::Unknown(_));
            match sent {
                Sent::Accepted(_) => return Ok(()),
                Sent::Refused(failure) => return Err(failure),
                _ if began.elapsed() < REQUEST_RETRY_MAX => self.pause(began)?,
                Sent::Retry(failure) if !is_in_doubt => return Err(failure),
                Sent::Retry(failure) | Sent::Unknown(failure) => {
                    return Err(with_note(failure, "the change may still take effect"));
                }
            }
        }
    }

    /// Why the sentinel refused the last command, if its reply is a known message.
    pub(crate) fn last_refusal(&self) -> Option<Message<'_>> {
        Message::parse(&self.last_error)
    }

    fn client(&mut self) -> Result<&mut Client, Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => Client::connect_to(&self.target, self.target.current())?,
        };
        Ok(self.client.insert(client))
    }

    fn use_next_sentinel(&mut self) {
        self.client = None;
        self.target.advance();
    }
}

fn classify(error: &str, failure: Failure) -> Sent {
    match (RedisError::of(error), Message::parse(error)) {
        (RedisError::NoQuorum | RedisError::Loading, _) | (_, Some(Message::NoLeader | Message::Removed)) => {
            Sent::Retry(failure)
        }
        (_, Some(Message::OutcomeUnknown)) => Sent::Unknown(failure),
        _ => Sent::Refused(failure),
    }
}

pub(crate) fn with_note(failure: Failure, note: &str) -> Failure {
    Failure { status: failure.status, message: format!("{}; {note}", failure.message) }
}

pub(crate) fn find_cluster<'a>(status: &'a Status, name: &str) -> Result<&'a ClusterStatus, Failure> {
    status.clusters.iter().find(|cluster| cluster.name == name).ok_or_else(|| {
        let known = list(status.clusters.iter().map(|cluster| cluster.name.as_str()));
        Failure::usage(format!("no cluster is named '{name}' (clusters: {known})"))
    })
}

/// For commands that first change data servers and then need the fleet to act.
pub(crate) fn refuse_observers(status: &Status) -> Result<(), Failure> {
    match status.observing {
        true => Err(Failure::usage(
            "this fleet only observes; use a fleet that supervises the servers. Nothing was changed",
        )),
        false => Ok(()),
    }
}

/// Names for an error message, shortened if there are many.
pub(crate) fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    const NAMES_MAX: usize = 12;
    let names: Vec<&str> = names.collect();
    match names.len() {
        0 => "none".to_owned(),
        1..=NAMES_MAX => names.join(", "),
        count => format!("{} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX),
    }
}
