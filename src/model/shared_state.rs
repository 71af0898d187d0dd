//! The users and settings that all servers of a group or cluster share, and the messages that carry them.
//! See `docs/internals/shared-state.md`.

use super::Address;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Announced in `vedette_capabilities` by servers that accept `VEDETTE SETSHARED`.
pub(crate) const CAPABILITY: &str = "shared-state";
/// The push message of a server that has a [`UserRequest`].
pub(crate) const REQUEST_PUSH: &str = "vedette-share-wanted";
/// The limit on an encoded state or request. Each must fit into one Raft log entry.
pub(crate) const BYTES_MAX: usize = 240 << 10;
/// Exact in JSON, and far from overflow.
pub(crate) const REVISION_MAX: Revision = 1 << 53;
const FORMAT_VERSION: u32 = 1;

/// The Unix time of a change in milliseconds, raised if necessary so that it always grows. Unlike a log index, it
/// also orders the changes of a fleet and its reinstalled successor. 0 means that there is no state.
pub type Revision = u64;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedUser {
    /// The complete user, with password hashes only. Sentinels do not interpret the text.
    Rules(String),
    /// The deletion of a user that is `in_files` is kept for ever, because the user would otherwise return.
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

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    state: T,
}

impl SharedState {
    pub fn user_values(&self) -> impl Iterator<Item = (&str, &SharedUser)> {
        self.users.iter().filter_map(|(name, entry)| Some((name.as_str(), entry.value.as_ref()?)))
    }

    pub fn setting_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.iter().filter_map(|(name, entry)| Some((name.as_str(), entry.value.as_deref()?)))
    }

    /// One line of JSON with a format version.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&Versioned { version: FORMAT_VERSION, state: self }).unwrap_or_default()
    }

    /// The error never quotes the input, which holds password hashes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > BYTES_MAX {
            return Err(format!("the shared state is larger than {BYTES_MAX} bytes"));
        }
        let invalid = |error: serde_json::Error| format!("invalid shared state at byte {}", error.column());
        let Versioned::<serde::de::IgnoredAny> { version, .. } =
            serde_json::from_slice(bytes).map_err(invalid)?;
        if version != FORMAT_VERSION {
            return Err(format!("the shared state has the unknown version {version}; use a newer release"));
        }
        let Versioned::<Self> { state, .. } = serde_json::from_slice(bytes).map_err(invalid)?;
        let users = state.users.values().map(|entry| entry.revision);
        let newest =
            users.chain(state.settings.values().map(|entry| entry.revision)).fold(state.compacted, u64::max);
        if newest > state.revision || state.revision > REVISION_MAX {
            return Err("the shared state has an invalid revision".to_owned());
        }
        Ok(state)
    }
}

/// The result of ACL commands that a server asks the leader to commit, all or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRequest {
    /// Random, and new whenever another field changes.
    pub id: u64,
    /// The revision from which the server computed `users`.
    pub base: Revision,
    /// `None` returns a user to each server's own configuration.
    pub users: BTreeMap<String, Option<SharedUser>>,
    /// The operator chose this server's users, so differences between the servers are no obstacle.
    pub adopts: bool,
}

impl UserRequest {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        (bytes.len() <= BYTES_MAX).then(|| serde_json::from_slice(bytes).ok())?
    }
}

/// The answer to a [`UserRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestOutcome {
    /// Committed, and applied on every master and every reachable replica.
    Applied,
    /// Not committed, because one of the users has changed since `base`. The server has the newer state.
    Conflict,
    /// The group does not share users, for this reason. The change applies to this server only.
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
#[non_exhaustive]
pub enum UserSharing {
    #[default]
    Yes,
    No,
    /// An upgraded server: sharing begins only if all servers have the same users.
    IfEqual,
}

/// The INFO field `vedette_shared`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerReport {
    pub revision: Revision,
    pub sharing: UserSharing,
    /// Equal on servers whose users are equal.
    pub users_digest: String,
    /// The id of the open [`UserRequest`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
    /// What the server could not apply or store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The reply to `SENTINEL SHARED STATUS`. It holds no ACL rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct SharedServerStatus {
    pub address: Address,
    pub group: String,
    pub reachable: bool,
    /// `None` for an unreachable server, a stock server or an earlier release.
    pub revision: Option<Revision>,
    pub error: Option<String>,
}
