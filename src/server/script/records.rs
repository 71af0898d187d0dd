//! The script cache as state records, for replicas and data files.
//!
//! After a partial resync, the master sends its cache again, because the replica's files may lack it.

use super::Scripting;
use crate::base::model::carrier::StateRecord;
use crate::data::commands::CommandError;
use crate::server::context::Context;

/// A large cache must not push the writes that another replica still needs out of the backlog.
const RESEND_BYTES_PER_STEP: usize = 16 << 10;

/// What a request has done to the cache.
pub(crate) struct CacheChange<'a> {
    pub(crate) record: StateRecord<'a>,
    /// False if the cache was already in that state.
    pub(crate) is_new: bool,
    /// Digests of the scripts that made room.
    pub(crate) evicted: Vec<Box<str>>,
}

/// Progress of sending the whole cache to the replicas again.
#[derive(Default)]
pub(super) struct Resend {
    after: String,
    budget_bytes: usize,
}

impl Scripting {
    pub(crate) fn records(&self) -> impl Iterator<Item = StateRecord<'_>> {
        self.sources_after("").map(|(_, text, is_evictable)| StateRecord::Script { text, is_evictable })
    }

    /// Returns whether the cache has changed. No script may be running.
    pub(crate) fn apply(&mut self, cx: &mut Context, record: StateRecord<'_>) -> Result<bool, CommandError> {
        Ok(match record {
            StateRecord::Script { text, is_evictable } => self.load(cx, text, is_evictable)?.1.is_new,
            StateRecord::ScriptEvicted { digest } => self.machine.as_mut().is_some_and(|it| it.evict(digest)),
            StateRecord::ScriptsFlushed => self.flush_cache(),
            _ => false,
        })
    }

    pub(crate) fn begin_resend(&mut self) {
        self.resend = Some(Resend::default());
    }

    pub(crate) fn is_resending(&self) -> bool {
        self.resend.is_some()
    }

    /// Sends the next scripts. A large one waits until enough steps have passed.
    pub(crate) fn step_resend(&mut self, mut send: impl FnMut(StateRecord<'_>)) {
        let Some(Resend { after, budget_bytes }) = self.resend.take() else { return };
        let (mut last, mut budget_bytes) = (after.as_str(), budget_bytes + RESEND_BYTES_PER_STEP);
        let mut rest = None;
        for (digest, text, is_evictable) in self.sources_after(&after) {
            if text.len() > budget_bytes {
                rest = Some(Resend { after: last.to_owned(), budget_bytes });
                break;
            }
            send(StateRecord::Script { text, is_evictable });
            (last, budget_bytes) = (digest, budget_bytes - text.len());
        }
        self.resend = rest;
    }
}
