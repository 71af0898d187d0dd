//! The reply to `INFO rotation`: which transports and passwords a daemon accepts, and who still uses the old
//! ones. Servers and sentinels write it, and `vedette rotate` reads it.

use super::info::{Info, InfoWriter};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The name of the section. `INFO all` omits it, because it lists client addresses.
pub(crate) const SECTION: &str = "rotation";
const ADDRESSES_MAX: usize = 5;
/// Enough to tell an old password from a new one, and too few to confirm a guess.
const FINGERPRINT_DIGITS: usize = 4;

/// The first hex digits of the password's SHA-256 hash.
pub(crate) fn fingerprint(password: &[u8]) -> String {
    fingerprint_of_hash(hex::encode(Sha256::digest(password)))
}

pub(crate) fn fingerprint_of_hash(mut hash: String) -> String {
    hash.truncate(FINGERPRINT_DIGITS);
    hash
}

/// What a daemon tells the sentinels, so that they can report an unfinished rotation. It reveals no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RotationState {
    pub(crate) accepts_both_passwords: bool,
    /// The TLS port also accepts plaintext.
    pub(crate) allows_plaintext: bool,
    /// Fingerprints of a sentinel's CAs. Empty if they are not compared.
    pub(crate) trusted_cas: BTreeSet<String>,
}

impl RotationState {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RotationInfo {
    pub(crate) accepts_tls: bool,
    pub(crate) accepts_plaintext: bool,
    /// Whether new links to servers and sentinels use TLS.
    pub(crate) connects_with_tls: bool,
    pub(crate) plaintext_connections: u64,
    /// The first few of those connections.
    pub(crate) plaintext_addresses: Vec<String>,
    pub(crate) last_plaintext_connection: Option<LastUse>,
    /// This and the next two lists hold fingerprints. These are the default user's own passwords.
    pub(crate) passwords: Vec<String>,
    pub(crate) extra_passwords: Vec<String>,
    /// The passwords with which this daemon logs in to data servers as the default user.
    pub(crate) login_passwords: Vec<String>,
    /// A sentinel's entry of `login_passwords` for each group. Empty if it logs in as another user, or not at all.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) group_logins: BTreeMap<String, String>,
    /// The groups for which a sentinel's file turns TLS off or names another CA.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups_with_own_tls: Vec<String>,
    /// The groups to which a sentinel does not send the data password of its files.
    #[serde(skip)]
    pub(crate) groups_outside_fleet: Vec<String>,
    /// Fingerprints of the CAs in a sentinel's `tls-ca-cert-file`. Empty for servers.
    #[serde(skip)]
    pub(crate) trusted_cas: Vec<String>,
    /// The last login with an extra password since the main password changed.
    pub(crate) last_extra_login: Option<LastUse>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LastUse {
    pub(crate) seconds_ago: u64,
    pub(crate) address: String,
}

impl RotationInfo {
    pub(crate) fn add_plaintext_connection(&mut self, peer: SocketAddr) {
        self.plaintext_connections += 1;
        if self.plaintext_addresses.len() < ADDRESSES_MAX {
            self.plaintext_addresses.push(peer.to_string());
        }
    }

    /// Keeps the more recent one of `last` and the connection that is already recorded.
    pub(crate) fn note_plaintext_connection(&mut self, last: Option<LastUse>) {
        let both = self.last_plaintext_connection.take().into_iter().chain(last);
        self.last_plaintext_connection = both.min_by_key(|last| last.seconds_ago);
    }

    /// Returns the fingerprint, unless the login is that of another user than the default one. Such users have
    /// passwords of their own, which a rotation does not change.
    pub(crate) fn add_login(&mut self, user: Option<&str>, password: &[u8]) -> Option<String> {
        let fingerprint = user.is_none_or(|user| user == "default").then(|| fingerprint(password))?;
        if !self.login_passwords.contains(&fingerprint) {
            self.login_passwords.push(fingerprint.clone());
        }
        Some(fingerprint)
    }

    /// Removes the passwords that are used only for these groups.
    pub(crate) fn forget_logins(&mut self, groups: &BTreeSet<String>) {
        let removed = BTreeSet::from_iter(groups.iter().filter_map(|group| self.group_logins.remove(group)));
        let remaining = BTreeSet::from_iter(self.group_logins.values());
        self.login_passwords.retain(|login| !removed.contains(login) || remaining.contains(login));
    }

    pub(crate) fn write(&self, out: &mut InfoWriter) {
        out.section("Rotation")
            .field("accepts_tls", u8::from(self.accepts_tls))
            .field("accepts_plaintext", u8::from(self.accepts_plaintext))
            .field("connects_with_tls", u8::from(self.connects_with_tls))
            .field("plaintext_connections", self.plaintext_connections)
            .field("plaintext_addresses", self.plaintext_addresses.join(" "))
            .field("passwords", self.passwords.join(" "))
            .field("extra_passwords", self.extra_passwords.join(" "))
            .field("login_passwords", self.login_passwords.join(" "));
        let logins =
            Vec::from_iter(self.group_logins.iter().map(|(group, login)| format!("{group}={login}")));
        for (name, list) in [
            ("group_logins", &logins),
            ("groups_with_own_tls", &self.groups_with_own_tls),
            ("groups_outside_fleet", &self.groups_outside_fleet),
            ("trusted_cas", &self.trusted_cas),
        ] {
            if !list.is_empty() {
                out.field(name, list.join(" "));
            }
        }
        let uses = [
            ("last_plaintext_connection", &self.last_plaintext_connection),
            ("last_extra_login", &self.last_extra_login),
        ];
        for (name, last) in uses {
            if let Some(last) = last {
                out.field(&format!("{name}_seconds_ago"), last.seconds_ago)
                    .field(&format!("{name}_address"), &last.address);
            }
        }
    }

    /// `None` if the reply lacks the section, as that of a stock server does.
    pub(crate) fn from_info(info: &Info<'_>) -> Option<Self> {
        let flag = |name: &str| Some(info.offset(name)? != 0);
        let list = |name: &str| -> Vec<String> {
            info.get(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
        };
        let last_use = |name: &str| {
            Some(LastUse {
                seconds_ago: info.offset(&format!("{name}_seconds_ago"))?,
                address: info.get(&format!("{name}_address"))?.to_owned(),
            })
        };
        Some(RotationInfo {
            accepts_tls: flag("accepts_tls")?,
            accepts_plaintext: flag("accepts_plaintext")?,
            connects_with_tls: flag("connects_with_tls")?,
            plaintext_connections: info.offset("plaintext_connections")?,
            plaintext_addresses: list("plaintext_addresses"),
            last_plaintext_connection: last_use("last_plaintext_connection"),
            passwords: list("passwords"),
            extra_passwords: list("extra_passwords"),
            login_passwords: list("login_passwords"),
            group_logins: (list("group_logins").iter())
                .filter_map(|entry| entry.rsplit_once('='))
                .map(|(group, login)| (group.to_owned(), login.to_owned()))
                .collect(),
            groups_with_own_tls: list("groups_with_own_tls"),
            groups_outside_fleet: list("groups_outside_fleet"),
            trusted_cas: list("trusted_cas"),
            last_extra_login: last_use("last_extra_login"),
        })
    }
}
