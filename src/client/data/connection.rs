//! Blocking connections to data servers and sentinels.
//!
//! A call is never cancelled halfway, so the caller always knows which commands it has sent.

use crate::base::model::info::Info;
use crate::base::model::{Address, TlsFault};
use crate::base::resp::{RedisError, Reply, encode, redis_error};
use crate::io::net::blocking::{BlockingClient, CallError};
use crate::io::net::client::ClientError;
use crate::io::net::dial::DialError;
use crate::io::net::tls::Connector;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
const REPLY_DEADLINE: Duration = Duration::from_secs(10);

/// How to reach and log in to one kind of process.
pub(crate) struct Access {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Arc<Connector>>,
    /// The start of the flags that set these values, such as `--source-`.
    pub(crate) flag_prefix: &'static str,
}

/// Connects on first use, and again after a failure.
pub(crate) struct Connection {
    pub(crate) address: Address,
    access: Arc<Access>,
    client: Option<BlockingClient>,
    has_answered: bool,
}

/// Why an operation on a server failed, in words for the user.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{problem}{advice}")]
pub(crate) struct RequestError {
    pub(crate) problem: String,
    /// Names the flags to check.
    advice: String,
    /// The server refused the credentials or the command, which a retry cannot change.
    pub(crate) is_permanent: bool,
}

impl From<String> for RequestError {
    fn from(problem: String) -> Self {
        RequestError { problem, advice: String::new(), is_permanent: false }
    }
}

impl From<RequestError> for String {
    fn from(error: RequestError) -> Self {
        error.to_string()
    }
}

/// The fields of one reply to INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeInfo(BTreeMap<String, String>);

impl Connection {
    pub(crate) fn new(address: &Address, access: &Arc<Access>) -> Self {
        Connection { address: address.clone(), access: access.clone(), client: None, has_answered: false }
    }

    /// Sends a command. An error reply is an error.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply, RequestError> {
        match self.exchange(args)? {
            Reply::Error(text) => Err(self.refusal(args, &text)),
            reply => Ok(reply),
        }
    }

    /// Sends a command. An error reply is returned as a reply.
    pub(crate) fn exchange(&mut self, args: &[&str]) -> Result<Reply, RequestError> {
        let mut client = self.take_client()?;
        let reply = client.call(args).map_err(|error| self.outage(error))?;
        (self.client, self.has_answered) = (Some(client), true);
        Ok(reply)
    }

    /// Sends all commands at once, and passes each reply to `take` with the index of its command.
    pub(crate) fn pipeline(
        &mut self,
        commands: &[Vec<Vec<u8>>],
        mut take: impl FnMut(usize, Reply),
    ) -> Result<(), RequestError> {
        let mut client = self.take_client()?;
        let mut bytes = Vec::new();
        commands.iter().for_each(|args| encode::command(&mut bytes, args));
        client.send_bytes(&bytes).map_err(|error| self.outage(error))?;
        for index in 0..commands.len() {
            take(index, client.read().map_err(|error| self.outage(error))?);
        }
        (self.client, self.has_answered) = (Some(client), true);
        Ok(())
    }

    /// The value of a directive. `None` if the server does not tell, as where CONFIG is disabled.
    pub(crate) fn directive(&mut self, name: &str) -> Result<Option<String>, RequestError> {
        let reply = self.exchange(&["CONFIG", "GET", name])?;
        let value = reply.as_array().and_then(|pair| pair.get(1)?.as_bytes());
        Ok(value.map(|value| String::from_utf8_lossy(value).into_owned()))
    }

    /// Whether the server has a command. A subcommand is written as `client|list`.
    pub(crate) fn has_command(&mut self, name: &str) -> Result<bool, RequestError> {
        let reply = self.call(&["COMMAND", "INFO", name])?;
        Ok(reply.as_array().and_then(<[Reply]>::first).is_some_and(|entry| *entry != Reply::Null))
    }

    pub(crate) fn info(&mut self) -> Result<NodeInfo, RequestError> {
        Ok(NodeInfo::read(&self.call(&["INFO"])?))
    }

    pub(crate) fn info_section(&mut self, section: &str) -> Result<NodeInfo, RequestError> {
        Ok(NodeInfo::read(&self.call(&["INFO", section])?))
    }

    /// Whether the port accepts connections. A process that is saving or loading data still does.
    pub(crate) fn is_listening(&self) -> bool {
        BlockingClient::connect(&self.address, CONNECT_DEADLINE).is_ok()
    }

    /// Whether the last request lost the connection to a server that had answered before.
    pub(crate) fn was_disconnected(&self) -> bool {
        self.has_answered && self.client.is_none()
    }

    /// Sends a command whose reply is not RESP. Reads of that reply fail with `WouldBlock` after `timeout`.
    pub(crate) fn detach(
        &mut self,
        args: &[&str],
        timeout: Duration,
    ) -> Result<Box<dyn Read + Send>, RequestError> {
        let mut client = self.take_client()?;
        client.send(args).map_err(|error| self.outage(error))?;
        client.set_timeout(timeout).map_err(|error| self.outage(error))?;
        Ok(client.into_reader())
    }

    pub(crate) fn take_client(&mut self) -> Result<BlockingClient, RequestError> {
        self.client.take().map_or_else(|| self.log_in(), Ok)
    }

    fn connect(&self) -> Result<BlockingClient, ClientError> {
        let mut client = match BlockingClient::connect(&self.address, CONNECT_DEADLINE) {
            Err(DialError::Io(error)) => return Err(CallError::from(error).into()),
            other => other?,
        };
        if let Some(tls) = &self.access.tls {
            let (config, name) =
                tls.parts(&self.address.host).map_err(|_| DialError::Tls(TlsFault::WrongName))?;
            client.start_tls(config, name)?;
            client.handshake().map_err(CallError::from)?;
        }
        client.set_timeout(REPLY_DEADLINE)?;
        Ok(client)
    }

    fn log_in(&self) -> Result<BlockingClient, RequestError> {
        let Access { user, password, flag_prefix, .. } = &*self.access;
        let mut client = self.connect().map_err(|error| self.outage(error))?;
        let Some(password) = password else { return Ok(client) };
        let login = Vec::from_iter(["AUTH"].into_iter().chain(user.as_deref()).chain([password.as_str()]));
        match client.call(&login).map_err(|error| self.outage(error))? {
            // The text is not shown, because it may repeat the password.
            Reply::Error(_) => Err(RequestError {
                problem: format!("{} refused the login", self.address),
                advice: format!("; check {flag_prefix}user and {flag_prefix}password-file"),
                is_permanent: true,
            }),
            _ => Ok(client),
        }
    }

    fn outage(&self, error: impl Into<ClientError>) -> RequestError {
        RequestError {
            problem: format!("{} does not answer ({})", self.address, error.into()),
            advice: format!("; check the address, the process and {}tls", self.access.flag_prefix),
            is_permanent: false,
        }
    }

    pub(crate) fn refusal(&self, args: &[&str], error: &str) -> RequestError {
        let kind = RedisError::of(error);
        let is_permanent = kind.is_permanent() || kind == RedisError::NoAuth;
        RequestError { is_permanent, ..self.describe_refusal(args, error).into() }
    }

    /// Names only the command and its subcommand, because later arguments may be passwords.
    pub(crate) fn describe_refusal(&self, args: &[&str], error: &str) -> String {
        let is_keyword = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase());
        let command: Vec<&str> = args.iter().copied().take(3).take_while(is_keyword).collect();
        if RedisError::of(error) == RedisError::Denied {
            return format!(
                "{} has no password, so it accepts only clients on its own host; set requirepass-file in its \
                 configuration and restart it",
                self.address
            );
        }
        let error = redis_error::without_arguments(error);
        let error: String = error.chars().filter(|c| !c.is_control()).take(400).collect();
        let remedy = match RedisError::of(&error) == RedisError::NoAuth {
            true => format!("; give its password with {}password-file FILE", self.access.flag_prefix),
            false => String::new(),
        };
        format!("{} refused {}: {}{remedy}", self.address, command.join(" "), error.trim_end_matches('.'))
    }
}

impl NodeInfo {
    pub(crate) fn read(reply: &Reply) -> Self {
        let info = Info::from_bytes(reply.as_bytes().unwrap_or_default());
        NodeInfo(info.fields().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[cfg(test)]
    pub(crate) fn parse(text: &str) -> Self {
        Self::read(&Reply::Text(text.to_owned()))
    }

    /// Empty if the field is missing.
    pub(crate) fn text(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }

    /// 0 if the field is missing.
    pub(crate) fn number(&self, field: &str) -> u64 {
        self.text(field).parse().unwrap_or(0)
    }

    /// The fields whose names start with `prefix`, without that prefix.
    pub(crate) fn prefixed<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// The values of numbered fields, such as `db0` or `slave1`, with their numbers.
    pub(crate) fn numbered<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (u32, &'a str)> {
        self.prefixed(prefix).filter_map(|(number, value)| Some((number.parse().ok()?, value)))
    }

    /// A replica does not count the wait for its snapshot as a sync in progress, but its master does.
    pub(crate) fn has_syncing_replica(&self) -> bool {
        let is_syncing =
            |replica: &str| replica.contains("state=wait_bgsave") || replica.contains("state=send_bulk");
        self.numbered("slave").any(|(_, replica)| is_syncing(replica))
    }

    /// The number of keys in each database that has any.
    pub(crate) fn keys_by_db(&self) -> BTreeMap<u32, u64> {
        let count = |value: &str| value.strip_prefix("keys=")?.split(',').next()?.parse::<u64>().ok();
        self.numbered("db").filter_map(|(db, value)| Some((db, count(value)?))).collect()
    }

    /// The number of keys in all databases.
    pub(crate) fn keys(&self) -> u64 {
        self.keys_by_db().into_values().fold(0, u64::saturating_add)
    }
}

/// Runs `work` on all items at once, so that the write pause does not grow with the size of the cluster.
pub(crate) fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
