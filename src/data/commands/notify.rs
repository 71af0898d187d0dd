//! The keyspace events of a write command. Its command table row declares them, so handlers need not emit
//! them and there is no cost without a listener. Events are derived afterwards, in the order Redis 7.0 emits
//! them, from the request, the propagated commands and which keys still exist.

use super::{Effects, Propagate};
pub(crate) use crate::base::config::server::notify as class;
use class::{Classes, GENERIC};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Event<'a> {
    /// 0 if the key changed but Redis has no event for the change.
    pub class: Classes,
    pub name: &'static str,
    pub db: usize,
    pub key: &'a [u8],
}

impl Event<'_> {
    /// Consumer groups and a stream's last ID are not entries, so Redis does not signal WATCH or client-side
    /// caching for them.
    pub(crate) fn changes_value(&self) -> bool {
        self.name != "xsetid" && !self.name.starts_with("xgroup-")
    }

    /// Whether this change of a group can give its blocked consumers entries or an error. Any other retry would be
    /// wasted, and would create a deleted consumer again.
    pub(crate) fn may_wake_consumers(&self) -> bool {
        matches!(self.name, "xgroup-destroy" | "xgroup-setid" | "xgroup-release")
    }

    /// Whether this is the event for the old name or database of a key that moved.
    pub(crate) fn is_move_source(&self) -> bool {
        matches!(self.name, "rename_from" | "move_from")
    }
}

/// A command that changed something.
pub(crate) struct ExecutedWrite<'a> {
    pub db: usize,
    pub argv: &'a [&'a [u8]],
    pub effects: &'a Effects,
}

/// The events that a command emits. Key creations and deletions recorded in `Effects::notes` are reported in
/// addition.
#[derive(Clone, Copy)]
pub(crate) enum Notify {
    /// No event, but all its keys count as modified for WATCH and client-side caching.
    KeysModified,
    /// Only the events in `Effects::notes` are reported.
    NotesOnly,
    /// One event for the first argument, followed by `del` if the command left the key empty.
    Key(Classes, &'static str),
    /// One event for the destination at this argument index, unless the result was empty.
    Stored(usize, Classes, &'static str),
    /// The `Key` event of the command that was propagated, which names the key that was chosen.
    AsPropagated,
    Custom(fn(&mut Events<'_, '_>)),
}

/// Collects the events of one command.
pub(crate) struct Events<'a, 'b> {
    pub write: &'b ExecutedWrite<'a>,
    /// Whether a key exists in a database now.
    pub exists: &'b dyn Fn(usize, &[u8]) -> bool,
    pub sink: &'b mut dyn FnMut(Event<'a>),
}

impl<'a> Events<'a, '_> {
    /// Emits the events of a rule. Returns false if the caller must treat all keys as modified instead.
    pub(crate) fn apply(&mut self, rule: Notify) -> bool {
        let argv = self.write.argv;
        let Some(&first) = argv.get(1) else { return false };
        match rule {
            Notify::KeysModified => return false,
            Notify::NotesOnly => {}
            Notify::Key(class, name) => self.emit_and_del_if_empty(class, name, first),
            Notify::Stored(at, class, name) => self.emit_if_stored(class, name, argv[at]),
            Notify::AsPropagated => {
                let Some([name, key, ..]) = self.propagated() else { return false };
                let Some(Notify::Key(class, name)) = super::find(name).map(|row| row.notify) else {
                    return false;
                };
                self.emit_and_del_if_empty(class, name, key);
            }
            Notify::Custom(emit) => emit(self),
        }
        true
    }

    /// The first command that is propagated in place of the request, if it was rewritten.
    pub(crate) fn propagated(&self) -> Option<&'a [Vec<u8>]> {
        match &self.write.effects.propagate {
            Propagate::Rewritten(commands) => commands.first().map(Vec::as_slice),
            _ => None,
        }
    }

    pub(crate) fn emit(&mut self, class: Classes, name: &'static str, key: &'a [u8]) {
        self.emit_in(self.write.db, class, name, key);
    }

    pub(crate) fn emit_in(&mut self, db: usize, class: Classes, name: &'static str, key: &'a [u8]) {
        (self.sink)(Event { class, name, db, key });
    }

    pub(crate) fn emit_and_del_if_empty(&mut self, class: Classes, name: &'static str, key: &'a [u8]) {
        self.emit(class, name, key);
        if !(self.exists)(self.write.db, key) {
            self.emit(GENERIC, "del", key);
        }
    }

    pub(crate) fn emit_if_stored(&mut self, class: Classes, name: &'static str, key: &'a [u8]) {
        if (self.exists)(self.write.db, key) {
            self.emit(class, name, key);
        }
    }
}
