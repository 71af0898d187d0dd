//! What a server remembers about logins that its files cannot tell it.
//!
//! - Rules such as `+@all -acl` do not say whether a user is the sentinels' or an application's, and only the former
//!   may change users with `VEDETTE`. A server that expects sentinels takes the user of the first connection that
//!   names a fleet, once.
//! - In release 0.2.0, a line for `default` won over `requirepass-file`. Since 0.3.0 the file wins, so that a stale
//!   line cannot undo a rotation. A server that comes from 0.2.0 keeps its line until the password file changes.

use crate::base::config::Secret;
use crate::base::config::server::ServerConfig;
use crate::base::session::acl::user::hash;
use crate::base::session::acl::{Acl, User};
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

/// The content of `vedette-PORT.logins`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoginRecord {
    /// No connection has named a fleet yet.
    awaits_sentinel: bool,
    /// Only if its rules alone do not allow it to share users.
    sentinel_user: Option<String>,
    /// The SHA-256 of the password in `requirepass-file` over which the line of `default` wins.
    unused_password: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    record: T,
}

impl LoginRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(&Versioned { version: VERSION, record: self }).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        match serde_json::from_slice::<Versioned<Self>>(bytes) {
            Ok(Versioned { version: VERSION, record }) => Ok(record),
            _ => Err("it is damaged or from a newer release".to_owned()),
        }
    }
}

/// What a start has found on disk.
pub(crate) enum LastRun {
    Recorded(LoginRecord),
    /// The server has had a group under a release that keeps no record.
    Unrecorded {
        is_supervised: bool,
        /// Release 0.2.0 has shut the server down, and `requirepass-file` has not changed since the users' file.
        may_have_used_line: bool,
    },
    Unsupervised,
}

#[derive(Default)]
pub(crate) struct Logins {
    record: LoginRecord,
    stored: Option<LoginRecord>,
    /// `unused_password` holds only if the users that are loaded next have a line that lacks it.
    is_tentative: bool,
    /// False for a server that has never had a sentinel.
    needs_file: bool,
}

impl Logins {
    pub(crate) fn restore(config: &ServerConfig, acl: &mut Acl, last_run: LastRun) -> Self {
        let mut logins =
            Logins { needs_file: !matches!(last_run, LastRun::Unsupervised), ..Logins::default() };
        match last_run {
            LastRun::Recorded(record) => {
                logins.stored = Some(record.clone());
                logins.record = record;
                if logins.record.unused_password != file_password_hash(config) {
                    logins.on_password_file_changed();
                }
            }
            LastRun::Unrecorded { is_supervised, may_have_used_line } => {
                logins.record.awaits_sentinel = is_supervised || config.require_supervision;
                // A password with which the servers log in to each other is in use, whatever the line says.
                let is_in_use =
                    replication_user(config) == "default" && config.masterauth == config.requirepass;
                logins.is_tentative = may_have_used_line && !is_in_use;
                logins.record.unused_password = file_password_hash(config).filter(|_| logins.is_tentative);
            }
            // On a server that runs alone, any application could pose as the first sentinel.
            LastRun::Unsupervised => logins.record.awaits_sentinel = config.require_supervision,
        }
        acl.fleet_users.sentinel.clone_from(&logins.record.sentinel_user);
        logins
    }

    /// The record, if it differs from the one that was last returned or restored.
    pub(crate) fn take_unstored(&mut self, is_supervised: bool) -> Option<LoginRecord> {
        self.needs_file |= is_supervised;
        (self.needs_file && self.stored.as_ref() != Some(&self.record))
            .then(|| self.stored.insert(self.record.clone()).clone())
    }

    /// A connection of this user has named a fleet. `is_obeyed`: the server has also accepted its claim. Returns
    /// whether the user has become exempt.
    pub(crate) fn on_fleet_named(&mut self, acl: &mut Acl, user: &str, is_obeyed: bool) -> bool {
        let is_first = std::mem::take(&mut self.record.awaits_sentinel);
        self.needs_file |= is_first;
        let is_limited = acl.user(user).is_some_and(|user| !user.may_run("vedette|setshared"));
        // Applications log in as `default` too.
        let is_exempt = is_first && is_limited && user != "default";
        if is_first || (is_obeyed && !is_limited) {
            // Once the sentinels need no exemption, their former user may be given to an application.
            self.record.sentinel_user = is_exempt.then(|| user.to_owned());
            acl.fleet_users.sentinel.clone_from(&self.record.sentinel_user);
        }
        is_exempt
    }

    /// `line` is the `default` user of the files that the server has just read.
    pub(crate) fn on_users_loaded(&mut self, config: &ServerConfig, line: Option<&User>) {
        let is_conflict = |line: &User| self.line_wins(config, line) && lacks_file_password(config, line);
        if self.is_tentative && !line.is_some_and(is_conflict) {
            self.record.unused_password = None;
        }
        self.is_tentative = false;
    }

    pub(crate) fn on_password_file_changed(&mut self) {
        self.record.unused_password = None;
    }

    /// Whether the line of `default` keeps its passwords. One with `nopass` never does.
    pub(crate) fn line_wins(&self, config: &ServerConfig, line: &User) -> bool {
        let unused = &self.record.unused_password;
        line.has_password() && unused.is_some() && *unused == file_password_hash(config)
    }
}

/// Whether there is a `requirepass-file` whose password this line of `default` does not list.
pub(crate) fn lacks_file_password(config: &ServerConfig, line: &User) -> bool {
    file_password(config).is_some_and(|password| !line.lists_password(&password.expose_bytes()))
}

/// The user as which the other servers of a cluster log in, given that they are configured like this one.
pub(crate) fn cluster_user(config: &ServerConfig) -> Option<String> {
    config.cluster.enabled.then(|| replication_user(config).to_owned())
}

fn replication_user(config: &ServerConfig) -> &str {
    config.masteruser.as_deref().unwrap_or("default")
}

fn file_password(config: &ServerConfig) -> Option<&Secret> {
    config.requirepass.as_ref().filter(|_| config.requirepass_file.is_some())
}

fn file_password_hash(config: &ServerConfig) -> Option<String> {
    file_password(config).map(|password| hex::encode(hash(&password.expose_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    const VERSION_1: &[u8] = include_bytes!("../../../tests/released/logins-1/server.logins");

    #[test]
    fn version_1_is_read_and_written_unchanged() {
        let record = LoginRecord {
            awaits_sentinel: false,
            sentinel_user: Some("watch".to_owned()),
            unused_password: Some(hex::encode(hash(b"filed"))),
        };
        assert_eq!(LoginRecord::decode(VERSION_1).as_ref(), Ok(&record));
        assert_eq!(record.encode(), VERSION_1);
    }

    #[test]
    fn the_default_user_is_never_exempt() {
        for (name, is_exempt) in [("default", false), ("watch", true)] {
            let (mut acl, mut logins) = (Acl::default(), Logins::default());
            acl.define([format!("{name} on nopass ~* &* +@all -acl").as_str()]).unwrap();
            logins.record.awaits_sentinel = true;
            assert_eq!(logins.on_fleet_named(&mut acl, name, false), is_exempt);
            assert_eq!(acl.allows(name, "vedette|getshared"), is_exempt, "{name}");
        }
    }

    #[test]
    fn a_mutated_file_is_refused_or_round_trips() {
        for seed in 0..5000 {
            let (mut rng, mut bytes) = (Rng::with_seed(seed), VERSION_1.to_vec());
            let (at, from) = (rng.usize(..bytes.len()), rng.usize(..bytes.len()));
            match seed % 3 {
                0 => bytes.truncate(at),
                1 => bytes[at] = rng.u8(..),
                _ => bytes.insert(at, bytes[from]),
            }
            match LoginRecord::decode(&bytes) {
                Ok(record) => assert_eq!(LoginRecord::decode(&record.encode()), Ok(record), "seed {seed}"),
                Err(reason) => assert!(reason.contains("damaged"), "seed {seed}: {reason}"),
            }
        }
    }
}
