//! Remembers the scripts that clients send, so that EVALSHA works on a server that has not seen them: another shard,
//! or a new stock master.
//!
//! A script is loaded ahead of its EVALSHA, because loading it after NOSCRIPT would reorder a pipeline. A load is a
//! replicated write and needs its own ACL right, so it is left out where the server is known to have the script.

use super::{encode_request, has_keyword};
use crate::base::resp::Argv;
use crate::base::stdx::sha1;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The approximate memory of a cached script besides its source.
const ENTRY_BYTES: usize = 256;
/// A link that uses more scripts than this looks them up again.
const LINK_SCRIPTS_MAX: usize = 256;

pub(crate) type Digest = [u8; 20];

/// The script cache of a shard's master.
#[derive(Clone, Copy)]
pub(crate) struct ServerCache<'a> {
    pub(crate) shard: &'a str,
    /// `None` if the shard's servers replicate their scripts.
    pub(crate) epoch: Option<u64>,
}

/// The scripts of all clients.
#[derive(Debug)]
pub(crate) struct ScriptCache {
    bytes_max: usize,
    scripts: Mutex<Scripts>,
    /// Counts SCRIPT FLUSH, which invalidates what the links know.
    flushes: AtomicU64,
}

/// The order of eviction. Scripts that only EVAL has used go first, because an application that puts values into its
/// scripts never stops adding them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    is_used_by_digest: bool,
    last_use: u64,
}

#[derive(Debug)]
struct Script {
    source: Arc<[u8]>,
    priority: Priority,
    /// The fields of each [`ServerCache`] that has the script.
    servers: Vec<(Box<str>, Option<u64>)>,
}

#[derive(Debug, Default)]
struct Scripts {
    by_digest: BTreeMap<Digest, Script>,
    by_priority: BTreeMap<Priority, Digest>,
    uses: u64,
    bytes: usize,
}

impl Scripts {
    fn insert(&mut self, digest: Digest, source: Arc<[u8]>, mut is_used_by_digest: bool) {
        let earlier = self.remove(&digest);
        is_used_by_digest |= earlier.as_ref().is_some_and(|it| it.priority.is_used_by_digest);
        let servers = earlier.map(|it| it.servers).unwrap_or_default();
        self.uses += 1;
        self.bytes += source.len() + ENTRY_BYTES;
        let priority = Priority { is_used_by_digest, last_use: self.uses };
        self.by_priority.insert(priority, digest);
        self.by_digest.insert(digest, Script { source, priority, servers });
    }

    fn remove(&mut self, digest: &Digest) -> Option<Script> {
        let script = self.by_digest.remove(digest)?;
        self.by_priority.remove(&script.priority);
        self.bytes -= script.source.len() + ENTRY_BYTES;
        Some(script)
    }
}

impl ScriptCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        ScriptCache { bytes_max, scripts: Mutex::default(), flushes: AtomicU64::new(0) }
    }

    /// `digest` is in hexadecimal.
    pub(crate) fn contains(&self, digest: &[u8]) -> bool {
        parse_digest(digest).is_some_and(|digest| self.lock().by_digest.contains_key(&digest))
    }

    /// Takes the requests to a cluster in the client's order. Links send independently, so an EVALSHA can leave for
    /// one shard before the earlier EVAL of its script has left for another.
    pub(crate) fn learn(&self, argv: &[&[u8]]) {
        if let Some(source) = argv.get(1).filter(|_| is_eval(argv)) {
            let digest = sha1::bytes(source);
            self.insert(digest, source, false);
            // The client now expects the script on every shard, even if one has evicted or flushed it.
            self.forget_servers(&digest);
        }
    }

    /// The server has loaded or run the script.
    pub(crate) fn confirm(&self, digest: &Digest, server: ServerCache<'_>) {
        if let Some(script) = self.lock().by_digest.get_mut(digest) {
            script.servers.retain(|(shard, _)| **shard != *server.shard);
            script.servers.push((server.shard.into(), server.epoch));
        }
    }

    fn is_confirmed(&self, digest: &Digest, server: ServerCache<'_>) -> bool {
        self.lock().by_digest.get(digest).is_some_and(|script| {
            script.servers.iter().any(|(shard, epoch)| **shard == *server.shard && *epoch == server.epoch)
        })
    }

    fn forget_servers(&self, digest: &Digest) {
        if let Some(script) = self.lock().by_digest.get_mut(digest) {
            script.servers.clear();
        }
    }

    fn insert(&self, digest: Digest, source: &[u8], is_used_by_digest: bool) {
        if source.len() + ENTRY_BYTES > self.bytes_max {
            return;
        }
        let source = Arc::from(source);
        let mut scripts = self.lock();
        scripts.insert(digest, source, is_used_by_digest);
        while scripts.bytes > self.bytes_max
            && let Some((_, oldest)) = scripts.by_priority.pop_first()
        {
            scripts.remove(&oldest);
        }
    }

    fn use_source(&self, digest: Digest) -> Option<Arc<[u8]>> {
        let mut scripts = self.lock();
        let source = scripts.by_digest.get(&digest)?.source.clone();
        scripts.insert(digest, source.clone(), true);
        Some(source)
    }

    /// Call it only after a server has accepted SCRIPT FLUSH, which shows that the user has the right.
    pub(crate) fn flush(&self) {
        *self.lock() = Scripts::default();
        self.flushes.fetch_add(1, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Scripts> {
        self.scripts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How a script reaches the server. With a digest, a successful reply shows that the server has it.
#[derive(Debug, PartialEq)]
pub(crate) enum Preload {
    /// The request contains the source.
    Included(Digest),
    /// Send this SCRIPT LOAD first, and drop its reply.
    Before(Digest, Vec<u8>),
    /// Send this EVAL instead.
    Instead(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Known {
    /// The client has sent the source on this link.
    Sent,
    /// The proxy's cache has also counted an EVALSHA.
    UsedByDigest,
}

/// The scripts that one link has used. It keeps the lock of the cache off the path of repeated calls.
#[derive(Debug, Default)]
pub(crate) struct LinkScripts {
    known: BTreeMap<Digest, Known>,
    flushes: u64,
}

impl LinkScripts {
    /// Takes a request that is about to be sent, and remembers the script that it contains. `server` is `None` if it
    /// may have lost its scripts. `may_load` says whether a SCRIPT LOAD can precede the request.
    pub(crate) fn prepare(
        &mut self,
        cache: &ScriptCache,
        argv: &[&[u8]],
        server: Option<ServerCache<'_>>,
        may_load: bool,
    ) -> Option<Preload> {
        let flushes = cache.flushes.load(Ordering::Relaxed);
        if flushes != self.flushes || self.known.len() >= LINK_SCRIPTS_MAX {
            *self = LinkScripts { known: BTreeMap::new(), flushes };
        }
        let is = |index, keyword| has_keyword(argv, index, keyword);
        let (source, is_load) = match *argv {
            [_, digest, ..] if is(0, "evalsha") || is(0, "evalsha_ro") => {
                return self.preload(cache, parse_digest(digest)?, argv, server, may_load);
            }
            [_, source, ..] if is_eval(argv) => (source, false),
            [_, _, source] if is(1, "load") => (source, true),
            _ => return None,
        };
        let digest = sha1::bytes(source);
        (is_load || !self.known.contains_key(&digest)).then(|| {
            self.known.insert(digest, Known::Sent);
            cache.insert(digest, source, is_load);
            Preload::Included(digest)
        })
    }

    /// The shard lacks the script with this hexadecimal digest, so the next call restores it.
    pub(crate) fn note_missing(&mut self, cache: &ScriptCache, digest: &[u8], shard: &str) {
        let Some(digest) = parse_digest(digest) else { return };
        self.known.remove(&digest);
        if let Some(script) = cache.lock().by_digest.get_mut(&digest) {
            script.servers.retain(|(name, _)| **name != *shard);
        }
    }

    fn preload(
        &mut self,
        cache: &ScriptCache,
        digest: Digest,
        argv: &[&[u8]],
        server: Option<ServerCache<'_>>,
        may_load: bool,
    ) -> Option<Preload> {
        let known = self.known.get(&digest).copied();
        if known == Some(Known::UsedByDigest) {
            return None;
        }
        let source = cache.use_source(digest)?;
        let is_missing = known.is_none() && !server.is_some_and(|it| cache.is_confirmed(&digest, it));
        if is_missing && !may_load {
            let mut eval = Argv::from(argv);
            eval[0] = if has_keyword(argv, 0, "evalsha") { b"EVAL" } else { b"EVAL_RO" };
            eval[1] = &source;
            return Some(Preload::Instead(encode_request(&eval)));
        }
        self.known.insert(digest, Known::UsedByDigest);
        is_missing.then(|| Preload::Before(digest, encode_request(&[b"SCRIPT", b"LOAD", &source])))
    }
}

fn is_eval(argv: &[&[u8]]) -> bool {
    has_keyword(argv, 0, "eval") || has_keyword(argv, 0, "eval_ro")
}

fn parse_digest(text: &[u8]) -> Option<Digest> {
    let mut digest = Digest::default();
    hex::decode_to_slice(text, &mut digest).ok()?;
    Some(digest)
}
