//! The credentials with which each client would log in again, so that an ACL change can be checked against them.

use super::acl::user::{PasswordHash, hash};
use super::{Hub, Session};

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) user: String,
    pub(super) password: Option<PasswordHash>,
}

impl Login {
    pub(crate) fn new(user: &str, password: Option<&[u8]>) -> Self {
        Login { user: user.to_owned(), password: password.map(hash) }
    }

    pub(crate) fn with_hash(user: &str, password: PasswordHash) -> Self {
        Login { user: user.to_owned(), password: Some(password) }
    }
}

impl Hub {
    pub(crate) fn login_of(&self, session: &Session) -> Login {
        self.auth.logins.get(&session.id).cloned().unwrap_or_else(|| Login::new(&session.user, None))
    }

    /// A sentinel keeps its link when its credentials change, and tries them on a short connection named
    /// `sentinel-ID-auth`. That login is the one with which the link would reconnect.
    pub(super) fn end_login(&mut self, closed: &Session) {
        let Some(login) = self.auth.logins.remove(&closed.id) else { return };
        let Some(prefix) = closed.name.strip_suffix("-auth") else { return };
        // Any client can choose such a name, and must not protect its user from deletion that way.
        if !self.auth.acl.allows(&login.user, "vedette|fleet") {
            return;
        }
        for session in self.sessions.values().flatten() {
            if session.is_named_sentinel() && session.name.strip_suffix("-cmd") == Some(prefix) {
                self.auth.logins.insert(session.id, login.clone());
            }
        }
    }
}
