//! A connection to the sentinels that outlasts the failure of any one of them.
//!
//! This is the only type that moves between sentinels and waits for a leader. The other sentinels are learned from
//! each status.

use crate::base::model::Address;
use crate::base::model::cluster::status::ClusterStatus;
use crate::base::model::message::Message;
use crate::base::model::status::Status;
use crate::base::resp::{RedisError, Reply, redis_error};
use crate::client::interrupt::Interrupt;
use crate::client::output::cluster::with_shell_commands;
use crate::client::progress::note;
use crate::client::sentinel::client::{Client, require_supported};
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions};
use std::time::{Duration, Instant};

const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// How long every command waits for a leader. This covers several elections and a restart.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(30);
/// Delays the notice that a command waits, because most elections finish sooner.
const NOTICE_AFTER: Duration = Duration::from_secs(2);
/// The conventional exit status after SIGINT.
const INTERRUPTED: u8 = 130;

pub(crate) struct FleetClient {
    target: Target,
    client: Option<Client>,
    learns_peers: bool,
    may_read_status: bool,
    /// The highest log index that a returned status has applied.
    applied: u64,
    started: Instant,
    timeout: Option<Duration>,
    interrupt: Interrupt,
    /// The error reply to the last command of `send`, or empty.
    last_error: String,
    is_outcome_unknown: bool,
    /// The start of the last wait that was reported to the user.
    reported_wait: Option<Instant>,
}

/// `Client::call_raw` or `Client::call_raw_slow`.
type Call = fn(&mut Client, &[&str]) -> Result<Reply, Failure>;

/// What to do with a command whose outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnknown {
    Repeat,
    Fail,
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
    /// Connects at the first call.
    pub(crate) fn new(target: Target) -> Self {
        FleetClient {
            target,
            client: None,
            learns_peers: true,
            may_read_status: true,
            applied: 0,
            started: Instant::now(),
            timeout: None,
            interrupt: Interrupt::default(),
            last_error: String::new(),
            is_outcome_unknown: false,
            reported_wait: None,
        }
    }

    /// Like `new`, but uses only the given sentinels, so that naming one shows the view of that one.
    pub(crate) fn without_peers(target: Target) -> Self {
        FleetClient { learns_peers: false, ..Self::new(target) }
    }

    /// Fails at once if none of the given sentinels answers, since no other is known yet. All waits of the
    /// session end after `timeout`, or when `interrupt` is set.
    pub(crate) fn open(
        options: &SentinelOptions,
        timeout: Option<Duration>,
        interrupt: Interrupt,
    ) -> Result<Self, Failure> {
        let mut session = FleetClient { timeout, interrupt, ..Self::new(options.resolve()?) };
        let mut client = session.connect()?;
        match client.status_if_permitted()? {
            Some(status) => {
                session.target.update_members(&mut client, &status);
                session.target.learn_peers(&status);
            }
            None => session.may_read_status = false,
        }
        session.client = Some(client);
        Ok(session)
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

    /// `vedette WORDS...` as a line that can be pasted, and that reaches the same fleet.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        self.target.command(words)
    }

    /// Runs `work` once. After a failure, the next call goes to another sentinel.
    pub(crate) fn with_client<T>(
        &mut self,
        work: impl FnOnce(&mut Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.client().and_then(work).inspect_err(|_| self.use_next_sentinel())
    }

    /// Sends a command once, without waiting for a leader. An error reply is a failure.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.with_client(|client| client.call(args))
    }

    /// The status of one sentinel, even without quorum contact. The next call then prefers one that has it.
    pub(crate) fn status_once(&mut self) -> Result<Status, Failure> {
        let status = self.with_client(Client::status_of_any_release)?;
        self.accept_status(status)
    }

    /// Fails if the sentinel is too old, which no retry changes.
    fn accept_status(&mut self, status: Status) -> Result<Status, Failure> {
        let status = require_supported(self.address(), status).inspect_err(|_| self.use_next_sentinel())?;
        if self.learns_peers {
            self.target.learn_peers(&status);
        }
        if !status.fresh {
            self.client = None;
        }
        Ok(status)
    }

    /// The status of any sentinel that has quorum contact and is not behind a status that was returned earlier.
    pub(crate) fn status(&mut self) -> Result<Status, Failure> {
        let since = Instant::now();
        loop {
            let failure = match self.with_client(Client::status_of_any_release) {
                Ok(status) => {
                    let status = self.accept_status(status)?;
                    if status.fresh && status.raft_applied >= self.applied {
                        self.applied = status.raft_applied;
                        return Ok(status);
                    }
                    let problem =
                        format!("the sentinel at {} has no contact with a majority", self.address());
                    self.use_next_sentinel();
                    Failure::new(problem)
                }
                Err(failure) if !self.may_read_status => return Err(failure),
                Err(failure) => failure,
            };
            if since.elapsed() >= LEADER_WAIT {
                return Err(Failure::new(format!(
                    "no majority of the sentinels for {} s: {}; if that majority is lost for good, use `vedette \
                     recover`",
                    LEADER_WAIT.as_secs(),
                    failure.message
                )));
            }
            self.pause_before_retry(since, Duration::MAX, failure)?;
        }
    }

    /// Like `status`, but `None` if the user may not read it.
    pub(crate) fn status_if_permitted(&mut self) -> Result<Option<Status>, Failure> {
        self.may_read_status.then(|| self.status()).transpose()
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
        is_done: impl FnMut(&Status) -> bool,
    ) -> Result<(Status, bool), Failure> {
        self.poll_with(limit, Self::status, is_done)
    }

    /// Like `poll`, for what `fetch` returns.
    pub(crate) fn poll_with<T>(
        &mut self,
        limit: Duration,
        mut fetch: impl FnMut(&mut Self) -> Result<T, Failure>,
        mut is_done: impl FnMut(&T) -> bool,
    ) -> Result<(T, bool), Failure> {
        let since = Instant::now();
        loop {
            let value = fetch(self)?;
            let done = is_done(&value);
            if done || since.elapsed() >= limit {
                return Ok((value, done));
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

    /// Sleeps before the next attempt, or returns `failure` if the attempts have taken `limit`.
    pub(crate) fn pause_before_retry(
        &mut self,
        since: Instant,
        limit: Duration,
        failure: Failure,
    ) -> Result<(), Failure> {
        if since.elapsed() >= limit {
            return Err(failure);
        }
        if since.elapsed() >= NOTICE_AFTER && self.reported_wait.replace(since) != Some(since) {
            note(&format!("waiting: {}", failure.message));
        }
        self.pause(since).map_err(|stopped| with_note(stopped, &failure.message))
    }

    /// `default`, unless the user has set a timeout, which then is the only limit.
    pub(crate) fn limit_or(&self, default: Duration) -> Duration {
        if self.timeout.is_some() { Duration::MAX } else { default }
    }

    /// Sends one command once.
    pub(crate) fn send(&mut self, args: &[String]) -> Sent {
        self.send_with(Client::call_raw, &Vec::from_iter(args.iter().map(String::as_str)))
    }

    fn send_with(&mut self, call: Call, args: &[&str]) -> Sent {
        self.last_error.clear();
        let sent = match self.client() {
            Err(failure) => Sent::Retry(failure),
            Ok(client) => match call(client, args) {
                Err(failure) => Sent::Unknown(failure),
                Ok(Reply::Error(error)) => {
                    if RedisError::of(&error) == RedisError::TryAgain {
                        return Sent::Retry(Failure::new(redis_error::without_code(&error)));
                    }
                    let failure = client.error_reply(&with_shell_commands(&error), args);
                    self.last_error.clone_from(&error);
                    classify(&error, failure)
                }
                Ok(reply) => Sent::Accepted(reply),
            },
        };
        self.is_outcome_unknown = matches!(sent, Sent::Unknown(_));
        if matches!(sent, Sent::Retry(_) | Sent::Unknown(_)) {
            self.use_next_sentinel();
        }
        sent
    }

    /// Sends a command that is safe to repeat, until it is accepted or refused.
    pub(crate) fn request(&mut self, args: &[&str]) -> Result<(), Failure> {
        self.request_with(Client::call_raw, IfUnknown::Repeat, args)
    }

    /// Like `request`, for a command whose reply may take several seconds.
    pub(crate) fn request_slow(&mut self, args: &[&str]) -> Result<(), Failure> {
        self.request_with(Client::call_raw_slow, IfUnknown::Repeat, args)
    }

    /// Like `request_slow`, for a command that must not run twice. An unknown outcome is a failure.
    pub(crate) fn request_once(&mut self, args: &[&str]) -> Result<(), Failure> {
        self.request_with(Client::call_raw_slow, IfUnknown::Fail, args)
    }

    fn request_with(&mut self, call: Call, if_unknown: IfUnknown, args: &[&str]) -> Result<(), Failure> {
        let may_apply = |failure| with_note(failure, "the change may still take effect");
        let since = Instant::now();
        let mut is_in_doubt = false;
        loop {
            let sent = self.send_with(call, args);
            is_in_doubt |= self.is_outcome_unknown;
            match sent {
                Sent::Accepted(_) => return Ok(()),
                Sent::Refused(failure) => return Err(failure),
                Sent::Unknown(failure) if if_unknown == IfUnknown::Fail => return Err(may_apply(failure)),
                Sent::Retry(failure) | Sent::Unknown(failure) => {
                    let paused = self.pause_before_retry(since, LEADER_WAIT, failure);
                    paused.map_err(|failure| if is_in_doubt { may_apply(failure) } else { failure })?;
                }
            }
        }
    }

    /// Whether the last command failed but may still take effect.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.is_outcome_unknown
    }

    /// Why the sentinel refused the last command, if its reply is a known message.
    pub(crate) fn last_refusal(&self) -> Option<Message<'_>> {
        Message::parse(&self.last_error)
    }

    fn client(&mut self) -> Result<&mut Client, Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                self.target.reload_credentials();
                self.connect()?
            }
        };
        Ok(self.client.insert(client))
    }

    fn connect(&mut self) -> Result<Client, Failure> {
        let client = Client::connect_any(&self.target)?;
        self.target.set_current(client.address());
        Ok(client)
    }

    fn use_next_sentinel(&mut self) {
        self.client = None;
        self.target.advance();
    }
}

fn classify(error: &str, failure: Failure) -> Sent {
    match (RedisError::of(error), Message::parse(error)) {
        (RedisError::NoQuorum | RedisError::Loading, _)
        | (_, Some(Message::NoLeader | Message::LeaderBusy | Message::Removed)) => Sent::Retry(failure),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::cli::CliConfig;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// A sentinel with quorum contact. It gives these replies to all commands but INFO, and then exits.
    fn sentinel(replies: Vec<String>) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
        std::thread::spawn(move || {
            let (mut replies, mut request) = (replies.into_iter(), [0; 1024]);
            for mut stream in listener.incoming().flatten() {
                while let Ok(length @ 1..) = stream.read(&mut request) {
                    let is_info = request[..length].ends_with(b"INFO\r\n");
                    let reply = if is_info { Some(bulk("vedette_fresh:yes")) } else { replies.next() };
                    let Some(reply) = reply else { return };
                    stream.write_all(reply.as_bytes()).unwrap();
                }
            }
        });
        address
    }

    fn bulk(text: &str) -> String {
        format!("${}\r\n{text}\r\n", text.len())
    }

    fn session(address: &Address) -> FleetClient {
        let config: CliConfig =
            serde_json::from_value(serde_json::json!({ "sentinels": [address] })).unwrap();
        FleetClient::new(SentinelOptions::from_config(config).resolve().unwrap())
    }

    #[test]
    fn moves_to_a_sentinel_that_it_has_learned() {
        let reply = |status: Status| vec![bulk(&serde_json::to_string(&status).unwrap())];
        let second = sentinel(reply(Status { node: 2, fresh: true, ..Status::default() }));
        let peers = serde_json::from_value(serde_json::json!([
            { "id": 2, "address": second, "run_id": "", "connected": true, "last_heard_ms": null }
        ]));
        let first = Status { node: 1, fresh: true, peers: peers.unwrap(), ..Status::default() };
        let mut session = session(&sentinel(reply(first)));
        assert_eq!(session.status_once().unwrap().node, 1);
        assert!(session.status_once().is_err(), "it is gone");
        assert_eq!(session.status_once().unwrap().node, 2);
    }

    #[test]
    fn a_sentinel_that_is_too_old_is_refused_without_a_retry() {
        let status = Status { version: "0.3.0".into(), fresh: true, ..Status::default() };
        let address = sentinel(vec![bulk(&serde_json::to_string(&status).unwrap())]);
        let failure = session(&address).status().unwrap_err();
        assert!(failure.message.starts_with(&format!("the sentinel at {address} runs vedette 0.3.0")));
        assert!(failure.message.ends_with(crate::base::model::upgrade::UPGRADE_PATHS), "{failure:?}");
    }

    #[test]
    fn only_a_safe_command_is_repeated_after_an_unknown_outcome() {
        let after = |error: Message<'_>| session(&sentinel(vec![format!("-{error}\r\n"), "+OK\r\n".into()]));
        let command = ["SENTINEL", "FAILOVER", "m"];
        assert!(after(Message::NoLeader).request_once(&command).is_ok());
        assert!(after(Message::LeaderBusy).request_once(&command).is_ok());
        assert!(after(Message::OutcomeUnknown).request(&command).is_ok());
        let failure = after(Message::OutcomeUnknown).request_once(&command).unwrap_err();
        assert!(failure.message.contains("may still take effect"), "{failure:?}");
    }
}
