//! Remembers which scripts have only read so far. Such a script need not wait for the proxy to confirm the replies of
//! scripts before it. A wrong guess is safe: the script's completion record then holds those replies.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::hash::BuildHasher;

/// An application that puts values into its scripts never stops adding them.
const SCRIPTS_MAX: usize = 4096;

/// A hash of a script's source, of its digest, or of a function's name.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ScriptId(u64);

impl ScriptId {
    /// `argv` calls a script or a function.
    pub(crate) fn of(argv: &[&[u8]]) -> Self {
        ScriptId(FixedState::default().hash_one(argv.get(1)))
    }
}

#[derive(Default)]
pub(super) struct ScriptHistory {
    has_written: HashMap<ScriptId, bool, FixedState>,
}

impl ScriptHistory {
    pub(super) fn has_only_read(&self, script: ScriptId) -> bool {
        self.has_written.get(&script) == Some(&false)
    }

    pub(super) fn note_call(&mut self, script: ScriptId, has_written: bool) {
        if self.has_written.len() >= SCRIPTS_MAX {
            self.has_written.clear();
        }
        *self.has_written.entry(script).or_default() |= has_written;
    }
}
