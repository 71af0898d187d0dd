//! Pipelines keys to one master, checks every reply, and keeps its replicas from falling behind.

use super::link::Link;
use crate::base::model::own_wait;
use crate::base::resp::{RedisError, Reply, encode};
use crate::client::data::connection::NodeInfo;
use crate::data::backup::{Key, display_key};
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
    /// A large value has an unexpected or unknown length, so it may have been evicted between two of its commands.
    pub(super) may_have_partial_value: bool,
    db: u64,
    batch: Vec<u8>,
    /// For each command in `batch`, the key that it writes.
    queued: Vec<Option<Vec<u8>>>,
    /// The same for the batch whose replies have not been read.
    sent: Vec<Option<Vec<u8>>>,
    /// The number of replicas to keep pace with.
    replicas: usize,
    unconfirmed_bytes: usize,
    unrefused_writes: usize,
}

impl Writer {
    pub(super) fn new(link: Link, replicas: usize) -> Self {
        let (batch, queued, sent) = (Vec::new(), Vec::new(), Vec::new());
        Writer {
            link,
            keys: 0,
            expiring_keys: 0,
            may_have_partial_value: false,
            db: 0,
            batch,
            queued,
            sent,
            replicas,
            unconfirmed_bytes: 0,
            unrefused_writes: 0,
        }
    }

    /// A large value gets its name only when it is complete. Otherwise a client's write to that key would mix with its
    /// parts, or make the rest fail, as a newer stream entry does. Until then, clients read the current value.
    pub(super) fn write(&mut self, mut key: Key) -> Result<(), String> {
        self.select(key.db)?;
        self.keys += 1;
        self.expiring_keys += u64::from(key.can_expire());
        let Some(temporary) = key.temporary_name() else {
            return key.encode(|name, commands, count| self.queue(name, commands, count));
        };
        let name = key.name.clone();
        let keeps_current = self.has_room_for(&key)?;
        if self.may_rename(&temporary)? {
            if !keeps_current {
                self.unlink(&name)?;
            }
            key.name = temporary;
        }
        key.encode(|_, commands, count| self.queue(&name, commands, count))?;
        let (command, length) = key.length();
        let found = self.link()?.exchange(&[command.as_bytes(), &key.name])?.as_integer();
        self.may_have_partial_value |= found.is_none_or(|found| found != 0 && found as u64 != length);
        if key.name == name {
            return Ok(());
        }
        let refusal =
            if keeps_current { self.replace(&key.name, &name) } else { self.rename(&key.name, &name) };
        match refusal? {
            Some(error) => {
                Err(self.link.describe_refusal(&format!("the key '{}'", display_key(&name)), &error))
            }
            None => Ok(()),
        }
    }

    /// Whether the value fits beside the current one. Its size is a lower bound, so it counts twice.
    fn has_room_for(&mut self, key: &Key) -> Result<bool, String> {
        let memory = NodeInfo::read(&self.link()?.call(&["INFO", "memory"])?);
        let used = memory.number("used_memory").saturating_sub(memory.number("mem_not_counted_for_evict"));
        let limit = memory.number("maxmemory");
        Ok(limit == 0 || used.saturating_add(2 * key.memory_bytes() as u64) <= limit)
    }

    /// RENAME may be disabled, or the user's key patterns may exclude the name.
    fn may_rename(&mut self, name: &[u8]) -> Result<bool, String> {
        Ok(self.rename(name, name)?.is_none())
    }

    /// Returns the refusal, if any. A missing key is not one, because it may have expired.
    fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<Option<String>, String> {
        let reply = self.link()?.exchange(&[&b"RENAME"[..], from, to])?;
        Ok(refusal_of_rename(&reply))
    }

    /// Like `rename`, which alone would block the master while it frees a large value. Without the permission for a
    /// transaction, `to` is absent for a round trip.
    fn replace(&mut self, from: &[u8], to: &[u8]) -> Result<Option<String>, String> {
        let link = self.link()?;
        let is_transaction = link.exchange(&["MULTI"])?.is_ok();
        link.call(&[&b"UNLINK"[..], to])?;
        let reply = link.exchange(&[&b"RENAME"[..], from, to])?;
        if !is_transaction || reply.error().is_some() {
            return Ok(refusal_of_rename(&reply));
        }
        Ok(link.call(&["EXEC"])?.as_array().and_then(<[Reply]>::last).and_then(refusal_of_rename))
    }

    fn unlink(&mut self, name: &[u8]) -> Result<(), String> {
        let mut command = Vec::new();
        encode::command(&mut command, &[&b"UNLINK"[..], name]);
        self.queue(name, &command, 1)
    }

    /// Waits for the commands that were sent, so that none runs after the start of a rollback. Returns whether any key
    /// may have changed.
    pub(super) fn close(mut self) -> bool {
        let _ = self.read_replies();
        self.unrefused_writes > 0
    }

    fn select(&mut self, db: u64) -> Result<(), String> {
        if db != self.db {
            // Not pipelined: if it failed, the keys behind it would go to another database.
            self.link()?.call(&["SELECT", &db.to_string()])?;
            self.db = db;
        }
        Ok(())
    }

    fn queue(&mut self, name: &[u8], commands: &[u8], count: usize) -> Result<(), String> {
        self.batch.extend_from_slice(commands);
        self.queued.extend(std::iter::repeat_n(Some(name.to_vec()), count));
        let is_full = self.batch.len() >= BATCH_BYTES || self.queued.len() >= BATCH_COMMANDS;
        if is_full { self.send_batch() } else { Ok(()) }
    }

    /// Keeps the connection from reaching the server's idle `timeout` while other shards get keys.
    pub(super) fn keep_alive(&mut self) -> Result<(), String> {
        encode::command(&mut self.batch, &["PING"]);
        self.queued.push(None);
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
        self.link()?.exchange(&own_wait::MARKER)?;
        let reply = self.link()?.call(&["WAIT", &replicas.to_string(), &timeout.as_millis().to_string()])?;
        Ok(reply.as_integer().and_then(|count| usize::try_from(count).ok()).unwrap_or(0))
    }

    /// The server executes one batch while the next one is prepared.
    fn send_batch(&mut self) -> Result<(), String> {
        if self.queued.is_empty() {
            return Ok(());
        }
        self.read_replies()?;
        self.unrefused_writes += self.queued.iter().flatten().count();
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
        let mut refusal = None;
        for key in std::mem::take(&mut self.sent) {
            if let Reply::Error(error) = self.link.read()? {
                self.unrefused_writes -= usize::from(key.is_some());
                let what = key.map_or("a command".into(), |key| format!("the key '{}'", display_key(&key)));
                refusal.get_or_insert_with(|| self.link.describe_refusal(&what, &error));
            }
        }
        refusal.map_or(Ok(()), Err)
    }
}

fn refusal_of_rename(reply: &Reply) -> Option<String> {
    reply.error().filter(|error| RedisError::of(error) != RedisError::NoSuchKey).map(str::to_owned)
}
