//! The content of `vedette-PORT.shared`: the shared state, and what the server knows of its own files.
//!
//! It is a journal: a complete first line, and a further line for each change, so that a change costs only its own
//! size. Version 1 is only read. It is one line, without appends.

use super::files::Digest;
use crate::base::model::shared_state::{SharedState, decode_versioned};
use crate::server::Action;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const JOURNAL_VERSION: u32 = 2;
/// A journal is rewritten when it has grown by its first line, or by this much.
const GROWTH_BYTES_MIN: usize = 16 << 10;

/// What the server remembers of its files for one shared user.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KnownLine {
    /// Of the line that the files had when the user last changed. Another line is a later edit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// The user was in files before it was shared. A server that has missed that cannot tell that it was deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub predates_sharing: bool,
    /// The sentinels log in as this user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_sentinel_user: bool,
}

#[derive(Serialize, Deserialize)]
struct Line<State, Name: Ord, Known> {
    version: u32,
    /// After the first line, it has only the users that `files` names.
    state: State,
    /// By the name of each changed user.
    #[serde(default = "BTreeMap::new")]
    files: BTreeMap<Name, Option<Known>>,
}

#[derive(Default)]
pub(super) struct Stored {
    pub state: SharedState,
    pub known: BTreeMap<String, KnownLine>,
}

impl Stored {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let (mut stored, mut is_journal) = (Stored::default(), false);
        let mut lines = (1..).zip(bytes.trim_ascii_end().split(|byte| *byte == b'\n')).peekable();
        while let Some((number, line)) = lines.next() {
            let Line::<SharedState, String, KnownLine> { version, mut state, files } =
                match decode_versioned(line) {
                    Ok(line) => line,
                    // An interrupted append. The sentinels send that change again.
                    Err(_) if is_journal && lines.peek().is_none() => break,
                    Err(error) => return Err(format!("line {number}: {error}")),
                };
            let mut users = std::mem::take(&mut stored.state.users);
            for (name, known) in files {
                users.remove(&name);
                match known {
                    Some(known) => _ = stored.known.insert(name, known),
                    None => _ = stored.known.remove(&name),
                }
            }
            users.extend(std::mem::take(&mut state.users));
            stored.state = SharedState { users, ..state };
            is_journal = version == JOURNAL_VERSION;
        }
        stored.state.check_revisions().map(|()| stored)
    }
}

/// Chooses between an append and a rewrite.
#[derive(Default)]
pub(super) struct Writer {
    /// `None` if the next write must replace the file. The first one does, which removes an interrupted append.
    journal: Option<Journal>,
}

struct Journal {
    room_bytes: usize,
    /// The number of users in the first line.
    users: usize,
    has_appends: bool,
}

impl Writer {
    /// Returns whether the state must be stored again. The I/O layer repeats a failed write, but an append cannot
    /// succeed if the file was removed.
    pub(super) fn on_failure(&mut self) -> bool {
        self.journal.take_if(|journal| journal.has_appends).is_some()
    }

    pub(super) fn require_rewrite(&mut self) {
        self.journal = None;
    }

    pub(super) fn store(
        &mut self,
        state: &SharedState,
        known: &BTreeMap<String, KnownLine>,
        changed: &BTreeSet<String>,
    ) -> Action {
        if state.revision == 0 {
            self.journal = None;
            return Action::StoreSharedState(None);
        }
        if let Some(journal) = self.journal.as_mut().filter(|journal| known.len() * 2 >= journal.users) {
            let files = changed.iter().map(|name| (name, known.get(name)));
            let line = encode(&state.with_users(changed), files);
            if let Some(room_bytes) = journal.room_bytes.checked_sub(line.len()) {
                (journal.room_bytes, journal.has_appends) = (room_bytes, true);
                return Action::AppendSharedState(line.into());
            }
        }
        let line = encode(state, known.iter().map(|(name, known)| (name, Some(known))));
        let room_bytes = line.len().max(GROWTH_BYTES_MIN);
        self.journal = Some(Journal { room_bytes, users: known.len(), has_appends: false });
        Action::StoreSharedState(Some(line.into()))
    }
}

fn encode<'a>(
    state: &SharedState,
    files: impl Iterator<Item = (&'a String, Option<&'a KnownLine>)>,
) -> Vec<u8> {
    let mut line = serde_json::to_vec(&Line { version: JOURNAL_VERSION, state, files: files.collect() })
        .unwrap_or_default();
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_line_keeps_its_bytes() {
        let fixture = include_str!("../../../tests/released/level-10/known-line.json").trim_end();
        let known: KnownLine = serde_json::from_str(fixture).unwrap();
        assert!(known.digest.is_some() && known.predates_sharing && known.is_sentinel_user);
        assert_eq!(serde_json::to_string(&known).unwrap(), fixture);
    }
}
