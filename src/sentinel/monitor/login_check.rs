//! What new connections to a server show while the link stays logged in.

use super::Monitor;
use super::instances::{Instance, Registry};
use super::readiness::Cause;
use crate::base::model::Address;
use crate::base::model::server_fault::LoginFault;
use crate::base::resp::link::LoginResult;
use crate::base::resp::link::Rejection;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;

/// The default user's password on one server. It outlasts the link, because a restart can drop the password.
#[derive(Clone, Copy, Debug, Default)]
pub struct PasswordHistory {
    is_missing: bool,
    first_missing: Option<Instant>,
    first_required: Option<Instant>,
}

impl PasswordHistory {
    fn record(&mut self, now: Instant, result: LoginResult) {
        match result {
            LoginResult::Accepted => *self = PasswordHistory::default(),
            LoginResult::PasswordRequired => {
                self.is_missing = false;
                self.first_required.get_or_insert(now);
            }
            LoginResult::NoPassword => {
                self.is_missing = true;
                self.first_missing.get_or_insert(now);
            }
            LoginResult::CredentialsRefused
            | LoginResult::Rejected(_)
            | LoginResult::Tls(_)
            | LoginResult::Unanswered => {}
        }
    }

    fn fault(self, mut group: impl Iterator<Item = PasswordHistory>) -> Option<LoginFault> {
        if !self.is_missing {
            return None;
        }
        // Passwords are introduced one server at a time, and such a change waits for a healthy status after
        // each. It is recognized by both servers having had no password before the other got one.
        let is_ahead = |other: PasswordHistory| {
            other.first_missing.is_some()
                && self.first_missing.max(other.first_missing) < other.first_required
        };
        let is_expected = self.first_required.is_some()
            || group.any(|other| other.first_required.is_some() && !is_ahead(other));
        Some(if is_expected { LoginFault::PasswordLost } else { LoginFault::PasswordNotSet })
    }
}

impl Instance {
    /// Informational only.
    pub(crate) fn login_fault(&self, group: &Group, registry: &Registry) -> Option<LoginFault> {
        // While the link is down, the error of its last PING may be older than the last connection attempt.
        if self.login_refused || (self.up() && self.refuses_link()) {
            return Some(LoginFault::CredentialsRefused);
        }
        match self.rejection {
            Some(Rejection::MaxClients) => Some(LoginFault::MaxClients),
            Some(Rejection::ProtectedMode) => Some(LoginFault::ProtectedMode),
            None if !self.up() => None,
            None => {
                let servers = group.instances().filter_map(|address| registry.get(address));
                self.password.fault(servers.map(|server| server.password))
            }
        }
    }
}

impl Monitor {
    pub(crate) fn login_checked(&mut self, now: Instant, address: &Address, result: LoginResult) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        instance.login_refused = result == LoginResult::CredentialsRefused;
        instance.rejection = match result {
            LoginResult::Rejected(rejection) => Some(rejection),
            _ => None,
        };
        instance.checks.connection_fault = match result {
            LoginResult::Tls(fault) => Some(Cause::Tls { fault }),
            LoginResult::Unanswered => Some(Cause::Unanswered),
            _ => None,
        };
        instance.password.record(now, result);
        let group = instance.group.clone();
        self.wake_group(&group, now);
    }
}

#[cfg(test)]
mod tests {
    use super::LoginResult::{Accepted, CredentialsRefused, NoPassword, PasswordRequired};
    use super::*;

    const LOST: Option<LoginFault> = Some(LoginFault::PasswordLost);
    const NOT_SET: Option<LoginFault> = Some(LoginFault::PasswordNotSet);

    /// The fault of server 0 after these results of servers 0 and 1.
    fn fault_after(results: &[(usize, LoginResult)]) -> Option<LoginFault> {
        let mut group = [PasswordHistory::default(); 2];
        for (ms, &(server, result)) in results.iter().enumerate() {
            group[server].record(Instant::from_millis(ms as u64), result);
        }
        group[0].fault(group.into_iter())
    }

    #[test]
    fn a_password_is_lost_only_if_it_was_required() {
        assert_eq!(fault_after(&[(0, NoPassword), (1, NoPassword)]), NOT_SET);
        assert_eq!(fault_after(&[(0, PasswordRequired), (0, CredentialsRefused), (0, NoPassword)]), LOST);
        assert_eq!(fault_after(&[(0, NoPassword), (0, PasswordRequired), (0, NoPassword)]), LOST);
        assert_eq!(fault_after(&[(0, PasswordRequired), (0, NoPassword), (0, PasswordRequired)]), None);
        assert_eq!(fault_after(&[(0, PasswordRequired), (0, NoPassword), (0, Accepted)]), None);
    }

    #[test]
    fn the_password_of_another_server_counts_except_during_a_rollout() {
        assert_eq!(fault_after(&[(0, NoPassword), (1, PasswordRequired)]), LOST);
        assert_eq!(fault_after(&[(0, NoPassword), (1, NoPassword), (1, PasswordRequired)]), NOT_SET);
        // The server joined after the rollout.
        assert_eq!(fault_after(&[(1, NoPassword), (1, PasswordRequired), (0, NoPassword)]), LOST);
    }
}
