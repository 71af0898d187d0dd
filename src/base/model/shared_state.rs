//! The users and settings that all servers of a group or cluster share, and the messages that carry them.
//! See `docs/internals/data-server.md#shared-users-and-settings`.

use super::Address;
use super::rotation::RotationState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The push message of a server that has a [`UserRequest`].
pub(crate) const REQUEST_PUSH: &str = "vedette-share-wanted";
/// The push message of a server that needs the sentinels' current credentials to check a change for a lockout.
pub(crate) const LOGIN_PUSH: &str = "vedette-login-wanted";
/// The option of REPLCONF with which a server asks another one for the state.
pub(crate) const REPLCONF_OPTION: &str = "vedette-shared";
/// The limit on an encoded request, which must fit into one Raft log entry.
pub(crate) const BYTES_MAX: usize = 240 << 10;
/// Leaves room for the fields around the entries.
pub(crate) const PART_BYTES_MAX: usize = BYTES_MAX - 1024;
/// Far above what the sentinels accept, because a revocation is accepted beyond their limit.
pub(crate) const STATE_BYTES_MAX: usize = 16 << 20;
/// Exact in JSON, and far from overflow.
pub(crate) const REVISION_MAX: Revision = 1 << 53;
const FORMAT_VERSION: u32 = 1;
const UPDATE_VERSION: u32 = 2;

/// The Unix time of a change in milliseconds, raised if necessary so that it always grows. Unlike a log index, it
/// also orders the changes of a fleet and its reinstalled successor. 0 means that there is no state.
pub(crate) type Revision = u64;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedUser {
    /// The complete user, with password hashes only. Sentinels do not interpret the text.
    Rules(String),
    /// The deletion of a user that is `in_files` is kept longer, because the user would return without it.
    Deleted { in_files: bool },
}

/// Keeps password hashes out of logs.
impl fmt::Debug for SharedUser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            SharedUser::Rules(_) => "Rules(..)",
            SharedUser::Deleted { .. } => "Deleted",
        })
    }
}

/// The last change of one user or setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry<T> {
    pub revision: Revision,
    /// `None`: unset, so each server's own configuration applies.
    pub value: Option<T>,
}

impl Entry<SharedUser> {
    pub(crate) fn is_tombstone(&self) -> bool {
        !matches!(self.value, Some(SharedUser::Rules(_)))
    }
}

/// The room that the entry of a user or setting takes in an encoded state.
pub(crate) fn entry_bytes<T: Serialize>(name: &str, value: &Option<T>) -> usize {
    const REVISION_AND_KEYS: usize = r#"{"revision":1800000000000,"value":}"#.len() - 1;
    serde_json::to_vec(&(name, value)).map_or(0, |json| json.len()) + REVISION_AND_KEYS
}

/// Divides a large change into parts that each fit into a log entry.
#[derive(Default)]
pub(crate) struct PartSize {
    bytes: usize,
}

impl PartSize {
    /// Returns whether the entry still belongs to this part. The first one always does.
    pub(crate) fn add<T: Serialize>(&mut self, name: &str, value: &Option<T>) -> bool {
        let is_first = self.bytes == 0;
        self.bytes += entry_bytes(name, value);
        is_first || self.bytes <= PART_BYTES_MAX
    }

    pub(crate) fn add_name(&mut self, name: &str) -> bool {
        self.add::<()>(name, &None)
    }
}

/// Overrides each server's own configuration. Users and settings without a value here are left alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedState {
    /// The name of the group or cluster.
    pub owner: String,
    pub revision: Revision,
    /// Entries of unset and deleted names up to this revision may have been dropped.
    pub compacted: Revision,
    pub users: BTreeMap<String, Entry<SharedUser>>,
    pub settings: BTreeMap<String, Entry<String>>,
}

#[derive(Serialize)]
struct Versioned<T> {
    version: u32,
    state: T,
}

impl SharedState {
    pub fn user_values(&self) -> impl Iterator<Item = (&str, &SharedUser)> {
        self.users.iter().filter_map(|(name, entry)| Some((name.as_str(), entry.value.as_ref()?)))
    }

    pub(crate) fn setting_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.iter().filter_map(|(name, entry)| Some((name.as_str(), entry.value.as_deref()?)))
    }

    /// One line of JSON with a format version.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&Versioned { version: FORMAT_VERSION, state: self }).unwrap_or_default()
    }

    /// The error never quotes the input, which holds password hashes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        match Update::decode(bytes)? {
            Update { since: 0, state, .. } => Ok(Arc::unwrap_or_clone(state)),
            _ => Err("the shared state is incomplete".to_owned()),
        }
    }

    pub(crate) fn check_revisions(&self) -> Result<(), String> {
        let users = self.users.values().map(|entry| entry.revision);
        let newest =
            users.chain(self.settings.values().map(|entry| entry.revision)).fold(self.compacted, u64::max);
        if newest > self.revision || self.revision > REVISION_MAX {
            return Err("the shared state has an invalid revision".to_owned());
        }
        Ok(())
    }

    /// A copy with all settings, and those of these users that have an entry.
    pub(crate) fn with_users<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> SharedState {
        let entries =
            names.into_iter().filter_map(|name| Some((name.clone(), self.users.get(name)?.clone())));
        SharedState {
            users: entries.collect(),
            settings: self.settings.clone(),
            owner: self.owner.clone(),
            ..*self
        }
    }
}

/// The argument of `VEDETTE SETSHARED`. An encoded [`SharedState`] is one too, which a sentinel of 0.4.0 sends while
/// it is held below the minimum feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub(crate) version: u32,
    /// The revision that the server must already have. With 0, `state` is complete.
    #[serde(default)]
    pub(crate) since: Revision,
    /// All settings, and the users that have changed after `since`.
    pub(crate) state: Arc<SharedState>,
    /// The users whose entries were dropped after `since`.
    #[serde(default)]
    pub(crate) dropped: Vec<String>,
}

impl Update {
    pub(crate) fn new(since: Revision, state: Arc<SharedState>, dropped: Vec<String>) -> Self {
        Update { version: UPDATE_VERSION, since, state, dropped }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > STATE_BYTES_MAX {
            return Err(format!("the shared state is larger than {STATE_BYTES_MAX} bytes"));
        }
        let update: Self = decode_versioned(bytes)?;
        update.state.check_revisions().map(|()| update)
    }
}

/// Reads JSON with the key `version`. The error never quotes the input, which holds password hashes.
pub(crate) fn decode_versioned<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    #[derive(Deserialize)]
    struct Header {
        version: u32,
    }
    let invalid = |error: serde_json::Error| format!("invalid shared state at byte {}", error.column());
    let Header { version } = serde_json::from_slice(bytes).map_err(invalid)?;
    if !(FORMAT_VERSION..=UPDATE_VERSION).contains(&version) {
        return Err(format!("the shared state has the unknown version {version}; use a newer release"));
    }
    serde_json::from_slice(bytes).map_err(invalid)
}

/// Asks a server which of these deleted users could return if their tombstones were dropped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TombstoneQuery {
    pub(crate) names: Vec<String>,
    /// Some servers cannot be asked.
    pub(crate) has_absent_servers: bool,
}

/// A shared user's line that has changed in one server's files since the user last changed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangedLine {
    /// The digest of the line on disk. `None` if it was removed.
    pub line: Option<u64>,
    /// The digest of the resulting user, if the server has loaded that line.
    pub user: Option<u64>,
}

/// The reply to `VEDETTE GETSHARED ... EDITS`, by user name.
pub(crate) type ChangedLines = BTreeMap<String, ChangedLine>;

/// The argument of `VEDETTE SETSHARED ... EDITS`: the digest of each user on which all files agree.
pub(crate) type AgreedEdits = BTreeMap<String, u64>;

/// The result of ACL commands that a server asks the leader to commit, all or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRequest {
    /// Random, and new whenever another field changes.
    pub id: u64,
    /// The revision from which the server computed `users`.
    pub base: Revision,
    /// `None` returns a user to each server's own configuration.
    pub users: BTreeMap<String, Option<SharedUser>>,
    /// The operator chose this server's users for all servers, which a stock server cannot take.
    pub adopts: bool,
}

impl UserRequest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= BYTES_MAX).then(|| serde_json::from_slice(bytes).ok())?
    }
}

/// What the leader needs to decide whether there is room for a [`UserRequest`]. A server sends it as further keys
/// of the request.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoomNeeded {
    /// The change grants nothing new, so it is never refused for lack of room.
    pub revokes: bool,
    /// How much the state grows by the parts of the change that follow this one.
    pub later_bytes: usize,
}

/// The answer to a [`UserRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestOutcome {
    /// Committed, and applied on every master and every reachable replica.
    Applied,
    /// Not committed, because one of the users has changed since `base`. The server has the newer state.
    Conflict,
    /// Only a leader of 0.4.0 answers this: it does not commit the change, for this reason.
    Local(String),
    /// The error for the client, including its code.
    Failed(String),
}

impl RequestOutcome {
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// Whether a server takes part in sharing users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserSharing {
    /// A server of 0.4.0 reports `if-equal` after a restart.
    #[default]
    #[serde(alias = "if-equal")]
    Yes,
    No,
}

/// The INFO field `vedette_shared`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerReport {
    pub revision: Revision,
    pub sharing: UserSharing,
    /// Always true. A sentinel of 0.4.0 needs it to send an [`Update`] or a [`TombstoneQuery`].
    pub takes_updates: bool,
    /// The first few users that the server's files define differently from what is in effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overridden: Vec<String>,
    /// Whether it has loaded an edited line of a shared user.
    pub has_edits: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_aclfile: bool,
    #[serde(skip_serializing_if = "RotationState::is_empty")]
    pub rotation: RotationState,
    /// The id of the open [`UserRequest`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
    /// What the server could not apply or store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The reply to `SENTINEL SHARED STATUS`. It holds no ACL rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedStatus {
    /// The group or cluster.
    pub name: String,
    pub revision: Revision,
    pub users: Vec<String>,
    pub deleted_users: Vec<String>,
    pub settings: BTreeMap<String, String>,
    pub servers: Vec<SharedServerStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedServerStatus {
    pub address: Address,
    pub group: String,
    pub reachable: bool,
    /// `None` for an unreachable server or a stock server.
    pub revision: Option<Revision>,
    pub error: Option<String>,
}
