//! The shared users and settings that a backup or an archive carries. docs/internals/formats.md specifies the record.

use crate::base::model::shared_state::{REVISION_MAX, Revision, STATE_BYTES_MAX, SharedState, SharedUser};
use crate::data::rdb::Item;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Read;

/// The auxiliary field of an RDB file that holds the record. Servers skip unknown fields.
pub(crate) const SHARED_FIELD: &[u8] = b"vedette-shared";
const VERSION: u64 = 1;
/// The lines of a shared user that are not ACL rules.
const ANNOTATIONS: [&str; 3] = ["own-passwords", "requirepass ", "commands "];

/// It does not implement `Debug`, which keeps password hashes out of logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedRecord {
    pub(crate) revision: Revision,
    /// The arguments of `ACL SETUSER` for each user. `None` if the login was not allowed to read them.
    pub(crate) users: Option<BTreeMap<String, Vec<String>>>,
    #[serde(default)]
    pub(crate) deleted_users: Vec<String>,
    /// `None` if the login was not allowed to read them.
    pub(crate) settings: Option<BTreeMap<String, String>>,
}

impl SharedRecord {
    pub(crate) const BYTES_MAX: usize = STATE_BYTES_MAX;

    pub(crate) fn empty() -> Self {
        SharedRecord::of(&SharedState::default())
    }

    pub(crate) fn of(state: &SharedState) -> Self {
        let (mut users, mut deleted_users) = (BTreeMap::new(), Vec::new());
        for (name, user) in state.user_values() {
            match user {
                SharedUser::Rules(text) => {
                    users.insert(name.to_owned(), rules(name, text));
                }
                SharedUser::Deleted { .. } => deleted_users.push(name.to_owned()),
            }
        }
        let settings = state.setting_values().map(|(name, value)| (name.to_owned(), value.to_owned()));
        SharedRecord {
            revision: state.revision,
            users: Some(users),
            deleted_users,
            settings: Some(settings.collect()),
        }
    }

    pub(crate) fn counts(&self) -> SharedCounts {
        SharedCounts {
            users: self.users.as_ref().map(BTreeMap::len),
            settings: self.settings.as_ref().map(BTreeMap::len),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.counts() == SharedCounts::NONE && self.deleted_users.is_empty()
    }

    pub fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Versioned<'a> {
            version: u64,
            #[serde(flatten)]
            record: &'a SharedRecord,
        }
        serde_json::to_vec(&Versioned { version: VERSION, record: self }).unwrap_or_default()
    }

    /// The error never quotes the input, which holds password hashes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Marker {
            version: u64,
        }
        let problem = |what: &str| format!("the record of shared users and settings {what}");
        if bytes.len() > Self::BYTES_MAX {
            return Err(problem(&format!("is larger than {} bytes", Self::BYTES_MAX)));
        }
        let invalid = |error: serde_json::Error| problem(&format!("is invalid at byte {}", error.column()));
        match serde_json::from_slice::<Marker>(bytes).map_err(invalid)?.version {
            0 => return Err(problem("has the invalid version 0")),
            VERSION => {}
            newer => return Err(problem(&format!("has the newer version {newer}; upgrade Vedette"))),
        }
        let record: SharedRecord = serde_json::from_slice(bytes).map_err(invalid)?;
        if record.revision > REVISION_MAX {
            return Err(problem("has an invalid revision"));
        }
        let is_invalid = |name: &str, rule: &str| rule.starts_with(['>', '<']) || !is_restorable(name, rule);
        let mut users = record.users.iter().flatten();
        if users.any(|(name, rules)| rules.iter().any(|rule| is_invalid(name, rule))) {
            return Err(problem("has a password in plain text, or a password for the default user"));
        }
        Ok(record)
    }
}

/// The passwords of `default` belong to an installation, whose sentinels and replicas log in with them.
pub(crate) fn is_restorable(user: &str, rule: &str) -> bool {
    let sets_passwords = rule.starts_with(['#', '!'])
        || ["nopass", "resetpass", "reset"].iter().any(|name| rule.eq_ignore_ascii_case(name));
    user != "default" || !sets_passwords
}

fn rules(name: &str, text: &str) -> Vec<String> {
    let mut rules = Vec::new();
    for line in text.split('\n').filter(|line| !ANNOTATIONS.iter().any(|start| line.starts_with(*start))) {
        if line.starts_with('(') {
            rules.push(line);
        } else {
            rules.extend(line.split_ascii_whitespace());
        }
    }
    rules.into_iter().filter(|rule| is_restorable(name, rule)).map(str::to_owned).collect()
}

/// The size of a record. `None` stands for a part that the login was not allowed to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SharedCounts {
    pub(crate) users: Option<usize>,
    pub(crate) settings: Option<usize>,
}

impl SharedCounts {
    pub(crate) const NONE: SharedCounts = SharedCounts { users: Some(0), settings: Some(0) };

    pub(crate) fn is_complete(self) -> bool {
        self.users.is_some() && self.settings.is_some()
    }

    /// Names the permission that each missing part needs. `holder` is "the backup" or "the archive".
    pub(crate) fn warnings(self, holder: &str) -> Vec<String> {
        let parts = [
            (self.users, "users", "+vedette|getshared on the data servers"),
            (self.settings, "settings", "+sentinel|shared|status on the sentinels"),
        ];
        let missing = parts.into_iter().filter(|(count, ..)| count.is_none());
        let describe = |(_, part, permission): (Option<usize>, &str, &str)| {
            format!("{holder} lacks the shared {part}; the login that writes it needs {permission}")
        };
        missing.map(describe).collect()
    }
}

/// The record of a backup that is being read. An unusable record does not keep the data from being restored.
#[derive(Clone, Default)]
pub(crate) struct SharedField(Option<Result<SharedRecord, String>>);

impl SharedField {
    pub(crate) fn of(record: Option<SharedRecord>) -> Self {
        SharedField(record.map(Ok))
    }

    /// Reads only as far as the first key, which follows the record.
    pub(crate) fn read(from: impl Read) -> Self {
        let mut field = SharedField::default();
        // The pass that reads the keys reports a damaged backup.
        let _ = super::check(from, &mut |item| {
            field.note(&item);
            if matches!(item, Item::Aux { .. }) { Ok(()) } else { Err(String::new()) }
        });
        field
    }

    pub(crate) fn note<V>(&mut self, item: &Item<V>) {
        if let Item::Aux { name, value } = item
            && name == SHARED_FIELD
            && self.0.is_none()
        {
            self.0 = Some(SharedRecord::decode(value));
        }
    }

    pub(crate) fn record(&self) -> Option<&SharedRecord> {
        self.0.as_ref()?.as_ref().ok()
    }

    pub(crate) fn error(&self) -> Option<&str> {
        self.0.as_ref()?.as_ref().err().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_keep_selectors_whole_and_omit_the_passwords_of_default() {
        let text = "on #ab ~a:* +get\n(~b(:* +set)\nrequirepass cd\ncommands 01 02";
        assert_eq!(rules("app", text), ["on", "#ab", "~a:*", "+get", "(~b(:* +set)"]);
        assert_eq!(rules("default", text), ["on", "~a:*", "+get", "(~b(:* +set)"]);
        assert_eq!(rules("default", "on nopass +@all\nown-passwords"), ["on", "+@all"]);
    }
}
