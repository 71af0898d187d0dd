//! A blocking connection to a sentinel, with a timeout on every call.
//!
//! Errors are written for users: they name the sentinel, the problem and a remedy. That needs the TLS and
//! I/O errors that the async `net::client` reduces to short texts, so the two share only the reply framing.

use super::options::Target;
use super::transport::{TlsOptions, Transport};
use crate::cli::{Failure, SentinelOptions};
use crate::model::Address;
use crate::model::status::Status;
use crate::net::client::take_reply;
use crate::resp::{Reply, encode};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(2);
/// First byte of the alert that a TLS port sends to a plaintext client.
const TLS_ALERT: u8 = 0x15;
const TRY_ANOTHER: &str = "; try another with --sentinel HOST:PORT";
const START_IT: &str = "; start it, or choose another with --sentinel HOST:PORT";

pub(in crate::cli) struct Client {
    address: Address,
    stream: Transport,
    input: Vec<u8>,
    /// True once a valid reply has arrived, which rules out a TLS mismatch.
    has_replied: bool,
    skipped_defaults: Option<String>,
}

impl Client {
    /// Connects to one of the sentinels that the options or `cli.yaml` name.
    pub(in crate::cli) fn connect(options: &SentinelOptions) -> Result<Self, Failure> {
        Self::connect_any(&options.resolve()?)
    }

    /// Connects to the first sentinel that has quorum contact, or else to the first one that answers. The
    /// choice is made before any command is sent, so no change is ever sent twice.
    pub(in crate::cli) fn connect_any(target: &Target) -> Result<Self, Failure> {
        let mut without_quorum = None;
        let mut errors = Vec::new();
        for address in &target.sentinels {
            let attempt = Self::connect_to(target, address).and_then(|mut client| {
                Ok((target.sentinels.len() == 1 || client.has_quorum_contact()?, client))
            });
            match attempt {
                Ok((true, client)) => return Ok(client),
                Ok((false, client)) => without_quorum = without_quorum.or(Some(client)),
                // An unreadable password or certificate file fails in the same way for every sentinel.
                Err(failure) if failure.status == 2 || target.sentinels.len() == 1 => return Err(failure),
                Err(failure) => errors.push(failure.message.replace(TRY_ANOTHER, "").replace(START_IT, "")),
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
    pub(in crate::cli) fn connect_to(target: &Target, address: &Address) -> Result<Self, Failure> {
        let mut client = Self::open(address, DEADLINE, Some(&target.tls))?;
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
            Reply::Error(error) if error.starts_with("NOPERM") => Ok(false),
            Reply::Error(error) => Err(self.error_reply(&error, &["INFO"])),
            reply => Ok(reply.as_str().is_some_and(|info| info.contains("vedette_fresh:yes"))),
        }
    }

    pub(in crate::cli) fn address(&self) -> &Address {
        &self.address
    }

    /// Explains missing credentials, if `cli.yaml` could have supplied them.
    fn defaults_note(&self) -> String {
        self.skipped_defaults.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default()
    }

    pub(in crate::cli) fn connect_plain(address: &Address, deadline: Duration) -> Result<Self, Failure> {
        Self::open(address, deadline, None)
    }

    fn open(address: &Address, deadline: Duration, tls: Option<&TlsOptions>) -> Result<Self, Failure> {
        let cannot_connect = |error: std::io::Error| {
            Failure::new(format!("no sentinel answers at {address} ({error}){START_IT}"))
        };
        let mut targets = (address.host.as_str(), address.port).to_socket_addrs().map_err(cannot_connect)?;
        let target = targets.next().ok_or_else(|| cannot_connect(ErrorKind::NotFound.into()))?;
        let stream = TcpStream::connect_timeout(&target, deadline).map_err(cannot_connect)?;
        let configured = stream
            .set_nodelay(true)
            .and_then(|()| stream.set_read_timeout(Some(deadline)))
            .and_then(|()| stream.set_write_timeout(Some(deadline)));
        configured.map_err(cannot_connect)?;
        let stream = match tls {
            None => Transport::Plain(stream),
            Some(tls) => tls.wrap(stream, address)?,
        };
        Ok(Client {
            address: address.clone(),
            stream,
            input: Vec::new(),
            has_replied: false,
            skipped_defaults: None,
        })
    }

    /// Sends one command and waits for its reply; an error reply is a failure.
    pub(in crate::cli) fn call(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.exchange(args, false)
    }

    /// Like `call`, for a command whose reply may take several seconds.
    pub(in crate::cli) fn call_slow(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.exchange(args, true)
    }

    /// Like `call`, but returns an error reply as it is. A failure then means that no reply arrived.
    pub(in crate::cli) fn call_raw(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.write(args)?;
        self.read(false)
    }

    /// Like `call_raw`, for a command whose reply may take several seconds.
    pub(in crate::cli) fn call_raw_slow(&mut self, args: &[&str]) -> Result<Reply, Failure> {
        self.write(args)?;
        self.read(true)
    }

    fn exchange(&mut self, args: &[&str], slow: bool) -> Result<Reply, Failure> {
        self.write(args)?;
        match self.read(slow)? {
            Reply::Error(text) => Err(self.error_reply(&text, args)),
            reply => Ok(reply),
        }
    }

    fn write(&mut self, args: &[&str]) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        // A password may hold bytes that are not UTF-8.
        let args: Vec<_> = args.iter().map(|word| crate::stdx::byte_text::decode(word)).collect();
        encode::command(&mut bytes, &args);
        self.stream
            .write_all(&bytes)
            .and_then(|()| self.stream.flush())
            .map_err(|error| self.io_failure(&error))
    }

    fn read(&mut self, slow: bool) -> Result<Reply, Failure> {
        let started = Instant::now();
        loop {
            if !self.has_replied && self.input.first() == Some(&TLS_ALERT) {
                return Err(self.io_failure(&ErrorKind::UnexpectedEof.into()));
            }
            let reply = take_reply(&mut self.input)
                .map_err(|bad| Failure::new(format!("{} does not speak RESP: {bad}", self.address)))?;
            if let Some(reply) = reply {
                self.has_replied = true;
                return Ok(reply);
            }
            if started.elapsed() > DEADLINE * 5 {
                return Err(self.io_failure(&ErrorKind::TimedOut.into()));
            }
            let mut chunk = [0; 16 * 1024];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(self.io_failure(&ErrorKind::UnexpectedEof.into())),
                Ok(count) => self.input.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if slow && matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                }
                Err(error) => return Err(self.io_failure(&error)),
            }
        }
    }

    /// The fleet as this sentinel sees it.
    pub(in crate::cli) fn status(&mut self) -> Result<Status, Failure> {
        let reply = self.call(&["SENTINEL", "STATUS"])?;
        let bytes = reply.as_bytes().unwrap_or_default();
        serde_json::from_slice(bytes).map_err(|error| {
            Failure::new(format!(
                "{} sent a status that this version cannot read ({error}); use the same vedette version as \
                 that sentinel",
                self.address
            ))
        })
    }

    fn io_failure(&self, error: &std::io::Error) -> Failure {
        if let Some(fault) = crate::net::tls::fault_of(error) {
            return super::transport::failure(&self.address, fault);
        }
        let was_closed = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
        );
        if was_closed && !self.has_replied && matches!(self.stream, Transport::Plain(_)) {
            return Failure::new(format!(
                "{} closed the connection without replying; if that is a TLS port, add --tls --cacert \
                 FILE, otherwise try another sentinel with --sentinel HOST:PORT{}",
                self.address,
                self.defaults_note()
            ));
        }
        let what = match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => "did not answer in time".to_owned(),
            ErrorKind::UnexpectedEof => "closed the connection".to_owned(),
            _ => format!("cannot be reached ({error})"),
        };
        Failure::new(format!("the sentinel at {} {what}{TRY_ANOTHER}", self.address))
    }

    /// Turns the error reply to `args` into a message for the user.
    pub(in crate::cli) fn error_reply(&self, error: &str, args: &[&str]) -> Failure {
        let needs_password = format!("; give its password with --password-file FILE{}", self.defaults_note());
        let remedy = match error.split(' ').next().unwrap_or("") {
            "DENIED" => {
                return Failure::new(format!(
                    "the sentinel at {} has no password, so it accepts only clients on its own host; set \
                     requirepass-file in its configuration and restart it",
                    self.address
                ));
            }
            "ERR"
                if error.starts_with("ERR unknown subcommand")
                    && args.first() == Some(&"SENTINEL")
                    && args.get(1) != Some(&"STATUS") =>
            {
                return Failure::new(format!(
                    "the sentinel at {} has no SENTINEL {} command; upgrade it to this version of vedette",
                    self.address,
                    args.get(1).unwrap_or(&"")
                ));
            }
            "NOAUTH" => needs_password.as_str(),
            "WRONGPASS" => "; the password in --password-file is wrong",
            "ERR" if error.contains("unknown command") || error.contains("nknown sentinel subcommand") => {
                "; is a Vedette sentinel listening there?"
            }
            _ => "",
        };
        if let Some(reason) = error.strip_prefix("ERR ").filter(|_| remedy.is_empty()) {
            // The sentinel understood the command and refused it. Its reason is meant for the user.
            let reason = reason.split("; SENTINEL ").next().unwrap_or(reason);
            let remedy = match reason {
                "No such master with that name" => "; vedette status lists the monitored groups",
                "max number of clients reached" => {
                    "; stop the application that holds too many connections, or raise the sentinel's file descriptor limit"
                }
                "No such incident" => "; vedette incidents lists the recorded incidents",
                _ => "",
            };
            let message = format!("the sentinel at {} refused: {reason}{remedy}", self.address);
            return if is_usage_error(reason) { Failure::usage(message) } else { Failure::new(message) };
        }
        // Arguments may be secrets: only the command is named.
        let command = args.first().unwrap_or(&"");
        Failure::new(format!(
            "the sentinel at {} refused the {command} command: {error}{remedy}",
            self.address
        ))
    }
}

/// Whether the error names something unknown to the fleet, a time in the past or an invalid division of the
/// slots, so that a retry cannot succeed.
fn is_usage_error(reason: &str) -> bool {
    const STARTS: &[&str] = &["No such master", "No such incident", "No webhook ", "there is no sentinel "];
    const PARTS: &[&str] = &[
        " is not a known replica of ",
        " is the master; pause ",
        " is over, it is ",
        " overlap those of another shard",
        " are not covered; ",
        " is listed twice",
    ];
    STARTS.iter().any(|start| reason.starts_with(start)) || PARTS.iter().any(|part| reason.contains(part))
}

#[cfg(test)]
mod tests {
    use super::is_usage_error;

    /// The inputs are error texts that sentinels send.
    #[test]
    fn usage_errors_differ_from_transient_errors() {
        for reason in [
            "there is no sentinel 9; the fleet is 1, 2, 3",
            "10.0.0.9:1 is not a known replica of 'm'",
            "10.0.0.1:1 is the master; pause the whole group, or move the master away first with vedette failover m",
            "2020-01-01T00:00:00.000Z is over, it is 2026-12-23T00:00:00.000Z; omit AT to start the switchover now",
        ] {
            assert!(is_usage_error(reason), "{reason}");
        }
        assert!(!is_usage_error("no sentinel leads: a majority of the fleet cannot be reached"));
    }
}
