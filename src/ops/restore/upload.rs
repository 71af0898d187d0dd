//! Sends one shard's part of a backup to all its reachable servers, which verify and stage it.
//!
//! A refusal ends the restore. A server that stops answering is left out, because the sentinels decide whether the
//! remaining ones are enough.

use super::link::Link;
use crate::base::model::restore::{RestoreId, ServerPhase, ServerReport};
use crate::base::resp::{RedisError, Reply, encode, redis_error};
use crate::base::stdx::text::one_line;
use crate::client::data::connection::Access;
use crate::client::dataset::Shard;
use crate::client::progress;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Enough chunks to keep a server busy during a round trip.
const UNANSWERED_MAX: usize = 16;
/// How long a server may take to release the previous restore.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(15);
const BEGIN_POLL: Duration = Duration::from_millis(20);

pub(super) struct Upload {
    id: RestoreId,
    servers: Vec<Receiver>,
    memory_bytes: u64,
}

struct Receiver {
    link: Link,
    unanswered: usize,
}

enum Fault {
    Unavailable(String),
    Refused(String),
}

/// Encodes the command that carries one chunk.
pub(super) fn data_command(id: RestoreId, chunk: &[u8]) -> Vec<u8> {
    let mut command = Vec::with_capacity(chunk.len() + 128);
    encode::command(&mut command, &[&b"VEDETTE"[..], b"RESTORE", b"DATA", id.to_string().as_bytes(), chunk]);
    command
}

impl Upload {
    pub(super) fn begin(shard: &Shard, id: RestoreId, access: &Arc<Access>) -> Result<Self, String> {
        let mut upload = Upload { id, servers: Vec::new(), memory_bytes: 0 };
        for server in shard.reachable_servers() {
            upload.servers.push(Receiver { link: Link::open(&server.address, access)?, unanswered: 0 });
        }
        let began = Instant::now();
        upload.for_each(|server| {
            loop {
                let reply = server.exchange(&["VEDETTE", "RESTORE", "BEGIN", &id.to_string(), "REPLACE"])?;
                if reply.error_kind() != Some(RedisError::TryAgain) || began.elapsed() > BEGIN_TIMEOUT {
                    return server.check(&reply);
                }
                std::thread::sleep(BEGIN_POLL);
            }
        })?;
        Ok(upload)
    }

    /// Sends the result of [`data_command`].
    pub(super) fn send(&mut self, command: &[u8]) -> Result<(), String> {
        self.for_each(|server| {
            server.read_replies(UNANSWERED_MAX)?;
            server.unanswered += 1;
            server.link.send(command).map_err(Fault::Unavailable)
        })
    }

    pub(super) fn finish(&mut self) -> Result<(), String> {
        let mut command = Vec::new();
        encode::command(&mut command, &["VEDETTE", "RESTORE", "FINISH", &self.id.to_string()]);
        self.send(&command)
    }

    /// Returns whether all servers have staged the part.
    pub(super) fn poll(&mut self) -> Result<bool, String> {
        let (id, mut is_staged, mut memory_bytes) = (self.id, true, self.memory_bytes);
        self.for_each(|server| {
            let reply = server.exchange(&["VEDETTE", "RESTORE", "STATUS"])?;
            server.check(&reply)?;
            let report = reply.as_bytes().and_then(|json| serde_json::from_slice::<ServerReport>(json).ok());
            match report.filter(|report| report.id == id) {
                None => Err(server.refusal("the restore was aborted, or another one has begun")),
                Some(ServerReport { phase: ServerPhase::Failed, error, .. }) => {
                    Err(server.refusal(error.as_deref().unwrap_or("see its log")))
                }
                Some(report) => {
                    is_staged &= report.phase != ServerPhase::Receiving;
                    memory_bytes = memory_bytes.max(report.memory_bytes);
                    Ok(())
                }
            }
        })?;
        self.memory_bytes = memory_bytes;
        Ok(is_staged)
    }

    /// The most memory that a server has measured for the staged part.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    fn for_each(&mut self, mut step: impl FnMut(&mut Receiver) -> Result<(), Fault>) -> Result<(), String> {
        let mut index = 0;
        while index < self.servers.len() {
            match step(&mut self.servers[index]) {
                Ok(()) => index += 1,
                Err(Fault::Unavailable(reason)) if self.servers.len() > 1 => {
                    progress::note(&format!("{reason}; continuing with the other servers"));
                    self.servers.remove(index);
                }
                Err(Fault::Unavailable(reason) | Fault::Refused(reason)) => return Err(reason),
            }
        }
        Ok(())
    }
}

impl Receiver {
    fn exchange(&mut self, args: &[&str]) -> Result<Reply, Fault> {
        self.read_replies(0)?;
        self.link.exchange(args).map_err(Fault::Unavailable)
    }

    fn read_replies(&mut self, unanswered_max: usize) -> Result<(), Fault> {
        while self.unanswered > unanswered_max {
            let reply = self.link.read().map_err(Fault::Unavailable)?;
            self.unanswered -= 1;
            self.check(&reply)?;
        }
        Ok(())
    }

    fn check(&self, reply: &Reply) -> Result<(), Fault> {
        match reply.error() {
            None => Ok(()),
            Some(error) if RedisError::of(error) == RedisError::Loading => {
                Err(Fault::Unavailable(format!("{} is loading its data", self.link.address)))
            }
            Some(error) => Err(self.refusal(redis_error::without_code(error))),
        }
    }

    fn refusal(&self, reason: &str) -> Fault {
        Fault::Refused(format!("{} cannot stage the backup: {}", self.link.address, one_line(reason)))
    }
}
