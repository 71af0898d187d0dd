//! Remembers the scripts that clients send, so that EVALSHA works on a server that has not seen them: another shard,
//! or a new stock master.
//!
//! A script is loaded ahead of its first EVALSHA on a link. Loading it after NOSCRIPT would reorder a pipeline.

use super::{encode_request, has_keyword};
use crate::base::resp::Argv;
use crate::base::stdx::sha1;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The approximate memory of a cached script besides its source.
const ENTRY_BYTES: usize = 160;
/// A link that uses more scripts than this loads them again.
const LINK_SCRIPTS_MAX: usize = 256;

type Digest = [u8; 20];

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

#[derive(Debug, Default)]
struct Scripts {
    by_digest: BTreeMap<Digest, (Arc<[u8]>, Priority)>,
    by_priority: BTreeMap<Priority, Digest>,
    uses: u64,
    bytes: usize,
}

impl Scripts {
    fn insert(&mut self, digest: Digest, source: Arc<[u8]>, mut is_used_by_digest: bool) {
        is_used_by_digest |= self.remove(&digest).is_some_and(|earlier| earlier.is_used_by_digest);
        self.uses += 1;
        self.bytes += source.len() + ENTRY_BYTES;
        let priority = Priority { is_used_by_digest, last_use: self.uses };
        self.by_priority.insert(priority, digest);
        self.by_digest.insert(digest, (source, priority));
    }

    fn remove(&mut self, digest: &Digest) -> Option<Priority> {
        let (source, priority) = self.by_digest.remove(digest)?;
        self.by_priority.remove(&priority);
        self.bytes -= source.len() + ENTRY_BYTES;
        Some(priority)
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
            self.insert(sha1::bytes(source), source, false);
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
        let source = scripts.by_digest.get(&digest)?.0.clone();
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

/// How to make sure that the server has the script of an EVALSHA.
#[derive(Debug, PartialEq)]
pub(crate) enum Preload {
    /// Send this SCRIPT LOAD first, and drop its reply.
    Before(Vec<u8>),
    /// Send this EVAL instead, because another command would show in the reply of EXEC.
    Instead(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Known {
    /// An EVAL has put the script into the proxy's cache. The server may evict it.
    Cached,
    Loaded,
}

/// The scripts that one link has used. It keeps the lock of the cache off the path of repeated calls.
#[derive(Debug, Default)]
pub(crate) struct LinkScripts {
    known: BTreeMap<Digest, Known>,
    flushes: u64,
}

impl LinkScripts {
    /// Takes a request that is about to be sent, and remembers the script that it contains.
    pub(crate) fn prepare(&mut self, cache: &ScriptCache, argv: &[&[u8]], in_multi: bool) -> Option<Preload> {
        let flushes = cache.flushes.load(Ordering::Relaxed);
        if flushes != self.flushes || self.known.len() >= LINK_SCRIPTS_MAX {
            *self = LinkScripts { known: BTreeMap::new(), flushes };
        }
        let is = |index, keyword| has_keyword(argv, index, keyword);
        match *argv {
            [_, digest, ..] if is(0, "evalsha") || is(0, "evalsha_ro") => {
                return self.preload(cache, parse_digest(digest)?, argv, in_multi);
            }
            [_, source, ..] if is_eval(argv) => {
                self.known.entry(sha1::bytes(source)).or_insert_with_key(|digest| {
                    cache.insert(*digest, source, false);
                    Known::Cached
                });
            }
            [_, _, source] if is(1, "load") => cache.insert(sha1::bytes(source), source, true),
            _ => {}
        }
        None
    }

    fn preload(
        &mut self,
        cache: &ScriptCache,
        digest: Digest,
        argv: &[&[u8]],
        in_multi: bool,
    ) -> Option<Preload> {
        if self.known.get(&digest) == Some(&Known::Loaded) {
            return None;
        }
        let source = cache.use_source(digest)?;
        if in_multi {
            let mut eval = Argv::from_slice(argv);
            eval[0] = if has_keyword(argv, 0, "evalsha") { b"EVAL" } else { b"EVAL_RO" };
            eval[1] = &source;
            return Some(Preload::Instead(encode_request(&eval)));
        }
        self.known.insert(digest, Known::Loaded);
        Some(Preload::Before(encode_request(&[b"SCRIPT", b"LOAD", &source])))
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
