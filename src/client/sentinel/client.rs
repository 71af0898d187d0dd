//! A blocking connection to a sentinel, with a timeout on every call.
//!
//! Errors are written for users: they name the sentinel, the problem and a remedy.

use super::options::Target;
use crate::base::model::Address;
use crate::base::model::message::Message;
use crate::base::model::status::Status;
use crate::base::model::upgrade::{self, OLDEST_RELEASE, UPGRADE_PATHS};
use crate::base::resp::{RedisError, Reply};
use crate::client::{Failure, SentinelOptions};
use crate::io::net::blocking::{BlockingClient, CallError};
use serde::de::DeserializeOwned;
use std::io::ErrorKind;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(2);
/// The limit for a reply that is slow to begin or to finish.
const SLOW_DEADLINE: Duration = Duration::from_secs(10);
const STATUS: &[&str] = &["SENTINEL", "STATUS"];
const TRY_ANOTHER: &str = "; try another with --sentinel HOST:PORT";
const START_IT: &str = "; start it, or choose another with --sentinel HOST:PORT";

pub(crate) struct Client {
    address: Address,
    connection: BlockingClient,
    deadline: Duration,
    /// False while several sentinels are tried in turn, when the advice to try another would be wrong.
    is_chosen: bool,
    /// True once a valid reply has arrived, which rules out a TLS mismatch.
    has_replied: bool,
    skipped_defaults: Option<String>,
}

impl Client {
    /// Connects to one of the sentinels that the options or `cli.yaml` name.
    pub(crate) fn connect(options: &SentinelOptions) -> Result<Self, Failure> {
        Self::connect_any(&options.resolve()?)
    }

    /// Connects to the first sentinel that has quorum contact, or else to the first one that answers. The
    /// choice is made before any command is sent, so no change is ever sent twice.
    pub(crate) fn connect_any(target: &Target) -> Result<Self, Failure> {
        let mut without_quorum = None;
        let mut errors = Vec::new();
        for address in &target.sentinels {
            let attempt =
                Self::log_in(target, address, target.sentinels.len() == 1).and_then(|mut client| {
                    Ok((
                        client.is_chosen || client.has_quorum_contact()?,
                        Client { is_chosen: true, ..client },
                    ))
                });
            match attempt {
                Ok((true, client)) => return Ok(client),
                Ok((false, client)) => without_quorum = without_quorum.or(Some(client)),
                // An unreadable password or certificate file fails in the same way for every sentinel.
                Err(failure) if failure.status == 2 || target.sentinels.len() == 1 => return Err(failure),
                Err(failure) => errors.push(failure.message),
            }
        }
        without_quorum.ok_or_else(|| {
            Failure::new(format!(
                "none of the {} sentinels can be used:\n  {}",
                errors.len(),
                errors.join("\n  ")
            ))
        })
    }

    /// Connects to one sentinel, and authenticates if the target has a password file.
    pub(crate) fn connect_to(target: &Target, address: &Address) -> Result<Self, Failure> {
        Self::log_in(target, address, true)
    }

    fn log_in(target: &Target, address: &Address, is_chosen: bool) -> Result<Self, Failure> {
        let mut client = Self::open(address, DEADLINE, is_chosen)?;
        target.tls.start(&mut client.connection, address)?;
        client.skipped_defaults.clone_from(&target.skipped_defaults);
        if let Some(file) = &target.password_file {
            let password = super::read_password(file)?;
            match &target.user {
                Some(user) => client.call(&["AUTH", user, &password])?,
                None => client.call(&["AUTH", &password])?,
            };
        }
        Ok(client)
    }

    fn has_quorum_contact(&mut self) -> Result<bool, Failure> {
        match self.call_raw(&["INFO"])? {
            // A user who may not run INFO may still run the actual command.
            Reply::Error(error) if RedisError::of(&error) == RedisError::NoPerm => Ok(false),
            Reply::Error(error) => Err(self.error_reply(&error, &["INFO"])),
            reply => Ok(reply.as_str().is_some_and(|info| info.contains("vedette_fresh:yes"))),
        }
    }

    pub(crate) fn address(&self) -> &Address {
        &self.address
    }

    /// Explains missing credentials, if `cli.yaml` could have supplied them.
    fn defaults_note(&self) -> String {
        self.skipped_defaults.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default()
    }

    pub(crate) fn connect_plain(address: &Address, deadline: Duration) -> Result<Self, Failure> {
        Self::open(address, deadline, true)
    }

    fn open(address: &Address, deadline: Duration, is_chosen: bool) -> Result<Self, Failure> {
        let connection = BlockingClient::connect(address, deadline).map_err(|error| {
            let advice = if is_chosen { START_IT } else { "" };
            Failure::new(format!("no sentinel answers at {address} ({}){advice}", error.into_io()))
        })?;
        let address = address.clone();
        Ok(Client { address, connection, deadline, is_chosen, has_replied: false, skipped_defaults: None })
    }

    /// Sends one command and waits for its reply; an error reply is a failure.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        match self.call_raw(args)? {
            Reply::Error(text) => Err(self.error_reply(&text, args)),
            reply => Ok(reply),
        }
    }

    /// Like `call`, but returns an error reply as it is. A failure then means that no reply arrived.
    pub(crate) fn call_raw(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.exchange(args, self.deadline).map_err(|error| self.call_failure(error))
    }

    /// Like `call_raw`, for a command whose reply may take several seconds.
    pub(crate) fn call_raw_slow(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.exchange(args, SLOW_DEADLINE).map_err(|error| self.call_failure(error))
    }

    fn exchange(&mut self, args: &[&str], timeout: Duration) -> Result<Reply, CallError> {
        self.connection.set_timeout(timeout)?;
        self.connection.send(args)?;
        self.connection.read_within(SLOW_DEADLINE).inspect(|_| self.has_replied = true)
    }

    /// The fleet as this sentinel sees it.
    pub(crate) fn status(&mut self) -> Result<Status, Failure> {
        let status = self.status_of_any_release()?;
        require_supported(&self.address, status)
    }

    /// The caller must pass the result through [`require_supported`].
    pub(crate) fn status_of_any_release(&mut self) -> Result<Status, Failure> {
        self.call_json(STATUS, "a status")
    }

    /// `None` if the user may not read the status.
    pub(crate) fn status_if_permitted(&mut self) -> Result<Option<Status>, Failure> {
        match self.call_raw(STATUS)? {
            Reply::Error(error) if RedisError::of(&error) == RedisError::NoPerm => Ok(None),
            Reply::Error(error) => Err(self.error_reply(&error, STATUS)),
            reply => {
                require_supported(&self.address, parse_json(&self.address, &reply, "a status")?).map(Some)
            }
        }
    }

    /// Like `call`, for a reply in JSON. `what` names the reply in an error.
    pub(crate) fn call_json<T: DeserializeOwned>(&mut self, args: &[&str], what: &str) -> Result<T, Failure> {
        let reply = self.call(args)?;
        parse_json(&self.address, &reply, what)
    }

    fn call_failure(&self, error: CallError) -> Failure {
        let error = match error {
            CallError::Malformed(bad) => {
                return Failure::new(format!("{} does not speak RESP: {bad}", self.address));
            }
            CallError::Timeout => ErrorKind::TimedOut.into(),
            CallError::Closed => ErrorKind::UnexpectedEof.into(),
            CallError::Io(error) => error,
        };
        if let Some(fault) = crate::io::net::tls::fault_of(&error) {
            return super::transport::failure(&self.address, fault);
        }
        let was_closed = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
        );
        if was_closed && !self.has_replied && !self.connection.is_tls() {
            return Failure::new(format!(
                "{} closed the connection without replying; if that is a TLS port, add --tls --cacert \
                 FILE, otherwise try another sentinel with --sentinel HOST:PORT{}",
                self.address,
                self.defaults_note()
            ));
        }
        let what = match error.kind() {
            ErrorKind::TimedOut => "did not answer in time".to_owned(),
            ErrorKind::UnexpectedEof => "closed the connection".to_owned(),
            _ => format!("cannot be reached ({error})"),
        };
        let advice = if self.is_chosen { TRY_ANOTHER } else { "" };
        Failure::new(format!("the sentinel at {} {what}{advice}", self.address))
    }

    /// Turns the error reply to `args` into a message for the user.
    pub(crate) fn error_reply(&self, error: &str, args: &[&str]) -> Failure {
        let needs_password = format!("; give its password with --password-file FILE{}", self.defaults_note());
        let (kind, own) = (RedisError::of(error), Message::parse(error));
        let is_sentinel_command = args.first() == Some(&"SENTINEL");
        let remedy = match kind {
            RedisError::Denied => {
                return Failure::new(format!(
                    "the sentinel at {} has no password, so it accepts only clients on its own host; set \
                     requirepass-file in its configuration and restart it",
                    self.address
                ));
            }
            RedisError::UnknownCommand if is_sentinel_command => {
                return Failure::new(format!(
                    "{} is not a Vedette sentinel, but a data server or a proxy; name a sentinel with --sentinel \
                     HOST:PORT (the default port is 26379)",
                    self.address
                ));
            }
            // Every release of Vedette has STATUS.
            RedisError::UnknownSubcommand | RedisError::UnknownSentinelSubcommand if args == STATUS => {
                return Failure::new(format!(
                    "{} is not a Vedette sentinel, but a Redis or Valkey Sentinel; convert its sentinel.conf with \
                     `vedette import`, or run `vedette sentinel --observe` beside it",
                    self.address
                ));
            }
            RedisError::UnknownSubcommand if is_sentinel_command => {
                return Failure::new(format!(
                    "the sentinel at {} has no SENTINEL {} command; upgrade it to this version of vedette",
                    self.address,
                    args.get(1).unwrap_or(&"")
                ));
            }
            RedisError::NoAuth => needs_password.as_str(),
            RedisError::WrongPass => "; the password in --password-file is wrong",
            RedisError::UnknownCommand | RedisError::UnknownSentinelSubcommand => {
                "; is a Vedette sentinel listening there?"
            }
            _ => "",
        };
        if let Some(reason) = error.strip_prefix("ERR ").filter(|_| remedy.is_empty()) {
            // The sentinel understood the command and refused it. Its reason is meant for the user.
            let reason = reason.split("; SENTINEL ").next().unwrap_or(reason);
            let remedy = match kind {
                RedisError::NoSuchMaster => "; vedette status lists the monitored groups",
                RedisError::MaxClients => {
                    "; stop the application that holds too many connections, or raise the sentinel's file descriptor limit"
                }
                _ if own == Some(Message::NoSuchIncident) => {
                    "; vedette incidents lists the recorded incidents"
                }
                _ => "",
            };
            let message = format!("the sentinel at {} refused: {reason}{remedy}", self.address);
            let is_usage_error = kind == RedisError::NoSuchMaster || own.is_some_and(Message::is_usage_error);
            return if is_usage_error { Failure::usage(message) } else { Failure::new(message) };
        }
        // Arguments may be secrets: only the command is named.
        let command = args.first().unwrap_or(&"");
        Failure::new(format!(
            "the sentinel at {} refused the {command} command: {error}{remedy}",
            self.address
        ))
    }
}

/// Refuses the status of a sentinel that is too old, because it lacks facts that the commands rely on.
pub(crate) fn require_supported(sender: &Address, status: Status) -> Result<Status, Failure> {
    match upgrade::is_too_old(&status.version) {
        true => Err(Failure::new(format!(
            "the sentinel at {sender} runs vedette {}, and this program needs {OLDEST_RELEASE} or later. {UPGRADE_PATHS}",
            status.version
        ))),
        false => Ok(status),
    }
}

pub(crate) fn parse_json<T: DeserializeOwned>(
    sender: &Address,
    reply: &Reply,
    what: &str,
) -> Result<T, Failure> {
    serde_json::from_slice(reply.as_bytes().unwrap_or_default()).map_err(|error| {
        Failure::new(format!(
            "{sender} sent {what} that this version cannot read ({error}); use the same vedette version as that \
             sentinel"
        ))
    })
}
