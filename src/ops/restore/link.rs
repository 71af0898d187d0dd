//! A connection to a server that never reconnects. A restore is complete only if one process received all of it.

use crate::base::model::Address;
use crate::base::resp::{Reply, encode, redis_error};
use crate::base::stdx::text::one_line;
use crate::client::data::connection::{Access, Connection, NodeInfo};
use crate::io::net::blocking::BlockingClient;
use crate::io::net::client::ClientError;
use std::sync::Arc;
use std::time::Duration;

/// Covers writes that are held while the master renews its lease, and a slow disk.
const DEADLINE: Duration = Duration::from_secs(60);

pub(super) struct Link {
    pub(super) address: Address,
    client: BlockingClient,
}

impl Link {
    pub(super) fn open(address: &Address, access: &Arc<Access>) -> Result<Self, String> {
        let mut client = Connection::new(address, access).take_client()?;
        client.set_timeout(DEADLINE).map_err(|error| error.to_string())?;
        Ok(Link { address: address.clone(), client })
    }

    /// Sends encoded commands without waiting for their replies.
    pub(super) fn send(&mut self, commands: &[u8]) -> Result<(), String> {
        self.client.send_bytes(commands).map_err(|error| self.describe_outage(&error.into()))
    }

    pub(super) fn read(&mut self) -> Result<Reply, String> {
        self.client.read().map_err(|error| self.describe_outage(&error.into()))
    }

    /// An error reply is returned as a reply.
    pub(super) fn exchange(&mut self, args: &[impl AsRef<[u8]>]) -> Result<Reply, String> {
        let mut command = Vec::new();
        encode::command(&mut command, args);
        self.send(&command)?;
        self.read()
    }

    /// An error reply is an error.
    pub(super) fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Result<Reply, String> {
        match self.exchange(args)? {
            Reply::Error(error) => {
                let name =
                    args.first().map(|name| String::from_utf8_lossy(name.as_ref())).unwrap_or_default();
                Err(self.describe_refusal(&name, &error))
            }
            reply => Ok(reply),
        }
    }

    pub(super) fn info(&mut self) -> Result<NodeInfo, String> {
        match self.client.call(&["INFO"]).map_err(|error| self.describe_outage(&error.into()))? {
            Reply::Error(error) => Err(self.describe_refusal("INFO", &error)),
            reply => Ok(NodeInfo::read(&reply)),
        }
    }

    pub(super) fn describe_refusal(&self, what: &str, error: &str) -> String {
        // The arguments would be the user's data.
        let error = redis_error::without_arguments(error);
        format!("{} refused {what}: {}", self.address, one_line(error).trim_end_matches('.'))
    }

    fn describe_outage(&self, error: &ClientError) -> String {
        format!("the connection to {} failed ({error})", self.address)
    }
}
