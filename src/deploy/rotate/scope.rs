//! Decides which groups a step checks. A group that does not use the secret being changed must not block the
//! change.

use crate::base::model::rotation::RotationInfo;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    DataPassword,
    SentinelPassword,
    Tls,
    /// `vedette rotate status`, which knows only the password that it logs in with.
    Status,
}

/// How the servers of a group are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Login,
    /// Only a refused login can show that the group has its own password.
    TryLogin,
    /// The group has its own password, but the sentinels reach it with the fleet's certificates.
    Handshake,
    Skip,
}

impl Check {
    pub(super) fn logs_in(self) -> bool {
        matches!(self, Check::Login | Check::TryLogin)
    }
}

pub(super) struct Scope {
    pub(super) subject: Subject,
    /// Fingerprints of the data password, old and new.
    pub(super) data_passwords: Vec<String>,
}

impl Scope {
    pub(super) fn check(&self, group: &str, sentinels: &[&RotationInfo]) -> Check {
        let has_own_tls = |info: &&RotationInfo| info.groups_with_own_tls.iter().any(|name| name == group);
        if self.subject == Subject::Tls && sentinels.iter().all(has_own_tls) {
            return Check::Skip;
        }
        let logins: Vec<&String> = sentinels.iter().filter_map(|info| info.group_logins.get(group)).collect();
        let is_known = |login: &String| self.data_passwords.contains(login);
        let is_outside =
            sentinels.iter().any(|info| info.groups_outside_fleet.iter().any(|name| name == group));
        if (logins.is_empty() && !is_outside) || logins.iter().copied().any(is_known) {
            return Check::Login;
        }
        if is_outside {
            return self.without_login();
        }
        // If no sentinel uses this host's password for any group, it may be outdated, and proves nothing.
        let is_in_use = sentinels.iter().flat_map(|info| &info.login_passwords).any(is_known);
        if is_in_use && self.subject != Subject::Status && logins.iter().all(|login| !login.is_empty()) {
            self.without_login()
        } else {
            Check::TryLogin
        }
    }

    /// The check for a group with its own password.
    pub(super) fn without_login(&self) -> Check {
        if self.subject == Subject::Tls { Check::Handshake } else { Check::Skip }
    }
}
