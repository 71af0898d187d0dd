//! How the users and data settings of a group's servers differ, as the status shows it. It holds no ACL rules.

use super::Address;
use super::shared_state::Revision;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Differences {
    /// The revision of the shared state that the servers were compared with.
    pub revision: Revision,
    /// Only the first few.
    pub users: Vec<UserDifference>,
    /// Users differ, and all compared servers can share theirs.
    pub can_adopt: bool,
    /// One for each setting.
    pub settings: Vec<SettingDifference>,
    pub unapplied: Vec<Unapplied>,
    /// Servers that refuse ACL LIST to this sentinel.
    pub unread_users: Vec<Address>,
    /// Servers that refuse CONFIG GET to this sentinel.
    pub unread_settings: Vec<Address>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overridden_files: Vec<OverriddenFile>,
}

/// A server whose files define users differently from what is in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverriddenFile {
    pub server: Address,
    /// Only the first few.
    pub users: Vec<String>,
    /// Otherwise the users are in its configuration file.
    pub is_aclfile: bool,
}

impl Differences {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserDifference {
    /// `None` if only the digests of all users could be compared.
    pub user: Option<String>,
    pub server: Address,
    /// The server's master or, for a master, that of the cluster's first shard.
    pub reference: Address,
    pub mismatch: UserMismatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UserMismatch {
    /// Only the reference has the user.
    Missing,
    /// The reference lacks the user.
    Extra,
    Passwords,
    #[serde(other)]
    Rules,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingDifference {
    pub name: String,
    pub server: Address,
    pub value: String,
    /// The server that has `expected`. `None` if that is the shared value.
    pub reference: Option<Address>,
    pub expected: String,
    /// `vedette config set` accepts `expected`.
    pub can_set: bool,
}

/// A reachable server that lacks a part of the shared state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unapplied {
    pub server: Address,
    /// A clause, such as "it refuses CONFIG GET".
    pub reason: String,
    /// The settings concerned, if they are known.
    pub settings: Vec<String>,
    /// False while the change may still be on its way.
    pub failed: bool,
}
