//! Pipelines keys to one master, checks every reply, and keeps its replicas from falling behind.

use super::link::Link;
use crate::backup::{Key, display_key};
use crate::resp::{Reply, encode};
use std::time::Duration;

const BATCH_BYTES: usize = 256 * 1024;
/// The replies to one batch must fit into the socket buffers, because they are read later.
const BATCH_COMMANDS: usize = 1000;
/// Far below the default `client-output-buffer-limit` for replicas, which would force a full sync.
const UNCONFIRMED_BYTES_MAX: usize = 8 * 1024 * 1024;
const PACING_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Writer {
    link: Link,
    pub(super) keys: u64,
    /// Those of `keys` that may have expired since.
    pub(super) expiring_keys: u64,
    db: u64,
    batch: Vec<u8>,
    /// For each command in `batch`, the key that it writes. It is empty for other commands.
    queued: Vec<Vec<u8>>,
    /// The same for the batch whose replies have not been read.
    sent: Vec<Vec<u8>>,
    /// The number of replicas to keep pace with.
    replicas: usize,
    unconfirmed_bytes: usize,
}

impl Writer {
    pub(super) fn new(link: Link, replicas: usize) -> Self {
        let (batch, queued, sent) = (Vec::new(), Vec::new(), Vec::new());
        Writer { link, keys: 0, expiring_keys: 0, db: 0, batch, queued, sent, replicas, unconfirmed_bytes: 0 }
    }

    pub(super) fn write(&mut self, key: &mut Key) -> Result<(), String> {
        if key.db != self.db {
            // Not pipelined: if it failed, the keys behind it would go to another database.
            self.link()?.call(&["SELECT", &key.db.to_string()])?;
            self.db = key.db;
        }
        self.keys += 1;
        self.expiring_keys += u64::from(key.can_expire());
        key.encode(|name, commands, count| {
            self.batch.extend_from_slice(commands);
            self.queued.extend(std::iter::repeat_n(name.to_vec(), count));
            let is_full = self.batch.len() >= BATCH_BYTES || self.queued.len() >= BATCH_COMMANDS;
            if is_full { self.send_batch() } else { Ok(()) }
        })
    }

    /// Keeps the connection from reaching the server's idle `timeout` while other shards get keys.
    pub(super) fn keep_alive(&mut self) -> Result<(), String> {
        encode::command(&mut self.batch, &["PING"]);
        self.queued.push(Vec::new());
        self.send_batch()
    }

    /// The connection, once all earlier commands have succeeded.
    pub(super) fn link(&mut self) -> Result<&mut Link, String> {
        self.send_batch()?;
        self.read_replies()?;
        Ok(&mut self.link)
    }

    /// Returns the number of replicas that have all writes so far.
    pub(super) fn wait(&mut self, replicas: usize, timeout: Duration) -> Result<usize, String> {
        self.unconfirmed_bytes = 0;
        let reply = self.link()?.call(&["WAIT", &replicas.to_string(), &timeout.as_millis().to_string()])?;
        Ok(reply.as_integer().and_then(|count| usize::try_from(count).ok()).unwrap_or(0))
    }

    /// The server executes one batch while the next one is prepared.
    fn send_batch(&mut self) -> Result<(), String> {
        if self.queued.is_empty() {
            return Ok(());
        }
        self.read_replies()?;
        self.link.send(&self.batch)?;
        self.unconfirmed_bytes += self.batch.len();
        self.batch.clear();
        self.sent = std::mem::take(&mut self.queued);
        if self.unconfirmed_bytes > UNCONFIRMED_BYTES_MAX && self.replicas > 0 {
            // A replica that has failed delays the restore only once.
            self.replicas = self.wait(self.replicas, PACING_TIMEOUT)?;
        }
        Ok(())
    }

    fn read_replies(&mut self) -> Result<(), String> {
        for key in std::mem::take(&mut self.sent) {
            if let Reply::Error(error) = self.link.read()? {
                let what = if key.is_empty() {
                    "a command".into()
                } else {
                    format!("the key '{}'", display_key(&key))
                };
                return Err(self.link.describe_refusal(&what, &error));
            }
        }
        Ok(())
    }
}
