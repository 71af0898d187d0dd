//! Side effects of a command. A command that changed nothing is not propagated. Propagated commands carry
//! absolute times and the chosen members, so a replica needs neither an RNG nor a clock to apply them.

use crate::data::store::keyspace::ExpiredFields;

/// The form in which a command is written to the replication stream and the AOF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Propagate {
    /// The original request, if the command changed any data.
    #[default]
    AsGiven,
    /// Nothing is propagated, even if the command changed data.
    Nothing,
    /// These commands replace the request (`SET k v EX 5` becomes `SET k v PXAT ...`, `SPOP` becomes `SREM`).
    Rewritten(Vec<Vec<Vec<u8>>>),
}

/// An event that cannot be derived from the command and its result. Recorded only while there is a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// A key was created.
    New(usize, Box<[u8]>),
    /// A read found no key.
    Missed(usize, Box<[u8]>),
    /// A key was deleted by a multi-key delete, or because the result to store was empty.
    Deleted(usize, Box<[u8]>),
    /// A stream was trimmed while an entry was added.
    Trimmed(Box<[u8]>),
    /// A consumer was created in a group of this stream.
    Met(Box<[u8]>),
}

#[derive(Debug, Default)]
#[must_use]
pub struct Effects {
    /// Changes to data, as Redis counts them for `save` points.
    pub dirty: u64,
    pub propagate: Propagate,
    /// Database and name of each key that expired lazily. A `DEL` for each is propagated before the command.
    pub expired: Vec<(usize, Box<[u8]>)>,
    /// Hash fields that expired lazily. An `HDEL` for them is propagated before the command.
    pub expired_fields: Vec<ExpiredFields>,
    /// Databases that were flushed or swapped.
    pub replaced: Vec<usize>,
    /// All databases were flushed, so the data on disk must be cleared too.
    pub flushed: bool,
    pub keyspace_hits: u64,
    pub keyspace_misses: u64,
    /// Whether to record `notes`. Set while there is a listener for key changes.
    pub noting: bool,
    pub notes: Vec<Note>,
    /// Set during a handler if no replica, AOF or slot move receives writes. It may then skip a costly rewrite.
    pub has_no_consumer: bool,
}

impl Effects {
    /// Whether only `dirty`, `propagate` and the counters need to be applied.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.expired.is_empty()
            && self.expired_fields.is_empty()
            && self.replaced.is_empty()
            && self.notes.is_empty()
            && !(self.flushed || self.noting && self.dirty > 0)
    }

    /// Resets the effects for the next command, keeping allocations.
    pub fn clear(&mut self) {
        self.dirty = 0;
        self.propagate = Propagate::AsGiven;
        self.expired.clear();
        self.expired_fields.clear();
        self.replaced.clear();
        self.flushed = false;
        self.keyspace_hits = 0;
        self.keyspace_misses = 0;
        self.notes.clear();
    }

    /// Replaces the request by one other command.
    pub(crate) fn rewrite(&mut self, argv: Vec<Vec<u8>>) {
        self.propagate = Propagate::Rewritten(vec![argv]);
    }

    /// Like [`Effects::rewrite`], but builds the command only if it is propagated or events are derived from it.
    #[inline]
    pub(super) fn rewrite_with(&mut self, argv: impl FnOnce() -> Vec<Vec<u8>>) {
        if self.noting || !self.has_no_consumer {
            self.rewrite(argv());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewrite_is_skipped_only_without_a_consumer_and_a_listener() {
        for (has_no_consumer, noting, is_skipped) in
            [(false, false, false), (false, true, false), (true, true, false), (true, false, true)]
        {
            let mut effects = Effects { has_no_consumer, noting, ..Effects::default() };
            effects.rewrite_with(|| vec![b"PING".to_vec()]);
            assert_eq!(effects.propagate == Propagate::AsGiven, is_skipped);
        }
    }
}
