//! Blocking connections to data servers and sentinels.
//!
//! A call is never cancelled halfway, so the caller always knows which commands it has sent.

use crate::model::Address;
use crate::model::info::Info;
use crate::net::client::{Client, ClientError};
use crate::net::dial::Dialer;
use crate::net::link::Route;
use crate::net::stream::Stream;
use crate::net::tls::Connector;
use crate::resp::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
const REPLY_DEADLINE: Duration = Duration::from_secs(10);

/// How to reach and log in to one kind of process.
pub(crate) struct Access {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Arc<Connector>>,
    /// The start of the flags that set these values, such as `--source-`.
    pub(crate) flag_prefix: &'static str,
    pub(crate) runtime: Handle,
}

/// Connects on first use, and again after a failure.
pub(crate) struct Connection {
    pub(crate) address: Address,
    access: Arc<Access>,
    client: Option<Client>,
}

/// The fields of one reply to INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeInfo(BTreeMap<String, String>);

impl Connection {
    pub(crate) fn new(address: &Address, access: &Arc<Access>) -> Self {
        Connection { address: address.clone(), access: access.clone(), client: None }
    }

    /// Sends a command. An error reply is an error.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Reply, String> {
        match self.exchange(args)? {
            Reply::Error(text) => Err(self.describe_refusal(args, &text)),
            reply => Ok(reply),
        }
    }

    /// Sends a command. An error reply is returned as a reply.
    pub(crate) fn exchange(&mut self, args: &[&str]) -> Result<Reply, String> {
        let mut client = self.take_client()?;
        // A password may hold bytes that are not UTF-8.
        let args: Vec<_> = args.iter().map(|word| crate::stdx::byte_text::decode(word)).collect();
        let reply = self.access.runtime.block_on(client.call(&args, REPLY_DEADLINE));
        let reply = reply.map_err(|error| self.describe_outage(&error))?;
        self.client = Some(client);
        Ok(reply)
    }

    /// Sends all commands at once, and passes each reply to `take` with the index of its command.
    pub(crate) fn pipeline(
        &mut self,
        commands: &[Vec<Vec<u8>>],
        mut take: impl FnMut(usize, Reply),
    ) -> Result<(), String> {
        let mut client = self.take_client()?;
        let exchange = async {
            client.send_all(commands, REPLY_DEADLINE).await?;
            for index in 0..commands.len() {
                take(index, client.read(REPLY_DEADLINE).await?);
            }
            Ok::<(), ClientError>(())
        };
        self.access.runtime.block_on(exchange).map_err(|error| self.describe_outage(&error))?;
        self.client = Some(client);
        Ok(())
    }

    /// The value of a directive. `None` if the server does not tell, as where CONFIG is disabled.
    pub(crate) fn directive(&mut self, name: &str) -> Result<Option<String>, String> {
        let reply = self.exchange(&["CONFIG", "GET", name])?;
        let value = reply.as_array().and_then(|pair| pair.get(1)?.as_bytes());
        Ok(value.map(|value| String::from_utf8_lossy(value).into_owned()))
    }

    /// Whether the server has a command. A subcommand is written as `client|list`.
    pub(crate) fn has_command(&mut self, name: &str) -> Result<bool, String> {
        let reply = self.call(&["COMMAND", "INFO", name])?;
        Ok(reply.as_array().and_then(<[Reply]>::first).is_some_and(|entry| *entry != Reply::Null))
    }

    pub(crate) fn info(&mut self) -> Result<NodeInfo, String> {
        Ok(NodeInfo::parse(self.call(&["INFO"])?.as_str().unwrap_or_default()))
    }

    pub(crate) fn info_section(&mut self, section: &str) -> Result<NodeInfo, String> {
        Ok(NodeInfo::parse(self.call(&["INFO", section])?.as_str().unwrap_or_default()))
    }

    /// Whether the port accepts connections. A process that is saving or loading data still does.
    pub(crate) fn is_listening(&self) -> bool {
        let route = Route { ways: Dialer::plain(), tls: None };
        self.access.runtime.block_on(Client::connect(&self.address, None, &route, CONNECT_DEADLINE)).is_ok()
    }

    /// Sends a command whose reply is not RESP, and returns the socket to read that reply from.
    pub(crate) fn detach(&mut self, args: &[&str]) -> Result<Stream, String> {
        let mut client = self.take_client()?;
        self.access.runtime.block_on(client.send(args)).map_err(|error| self.describe_outage(&error))?;
        Ok(client.into_stream())
    }

    pub(crate) fn take_client(&mut self) -> Result<Client, String> {
        self.client.take().map_or_else(|| self.connect(), Ok)
    }

    fn connect(&self) -> Result<Client, String> {
        let Access { user, password, tls, flag_prefix, runtime } = &*self.access;
        let route = Route { ways: Dialer::plain(), tls: tls.clone() };
        let connected = runtime.block_on(Client::connect(&self.address, None, &route, CONNECT_DEADLINE));
        let mut client = connected.map_err(|error| self.describe_outage(&error))?;
        let Some(password) = password else { return Ok(client) };
        let login = crate::resp::encode::auth_command("AUTH", user.as_deref(), password);
        match runtime.block_on(client.call(&login, REPLY_DEADLINE)) {
            // The text is not shown, because it may repeat the password.
            Ok(Reply::Error(_)) => Err(format!(
                "{} refused the login; check {flag_prefix}user and {flag_prefix}password-file",
                self.address
            )),
            Ok(_) => Ok(client),
            Err(error) => Err(self.describe_outage(&error)),
        }
    }

    fn describe_outage(&self, error: &dyn std::fmt::Display) -> String {
        let prefix = self.access.flag_prefix;
        format!("{} does not answer ({error}); check the address, the process and {prefix}tls", self.address)
    }

    /// Names only the command and its subcommand, because later arguments may be passwords.
    pub(crate) fn describe_refusal(&self, args: &[&str], error: &str) -> String {
        let is_keyword = |word: &&str| word.bytes().all(|byte| byte.is_ascii_uppercase());
        let command: Vec<&str> = args.iter().copied().take(3).take_while(is_keyword).collect();
        if error.starts_with("DENIED") {
            return format!(
                "{} has no password, so it accepts only clients on its own host; set requirepass-file in its \
                 configuration and restart it",
                self.address
            );
        }
        let error = error.split(", with args beginning").next().unwrap_or_default();
        let error: String = error.chars().filter(|c| !c.is_control()).take(400).collect();
        let remedy = match error.starts_with("NOAUTH") {
            true => format!("; give its password with {}password-file FILE", self.access.flag_prefix),
            false => String::new(),
        };
        format!("{} refused {}: {}{remedy}", self.address, command.join(" "), error.trim_end_matches('.'))
    }
}

impl NodeInfo {
    pub(crate) fn parse(text: &str) -> Self {
        NodeInfo(
            Info::parse(text).fields().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        )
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
