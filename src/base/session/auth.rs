//! Authentication. Passwords are compared in constant time, and failed attempts are rate-limited by
//! [`AuthThrottle`]. `requirepass` is the password of the default user.

use super::SessionId;
use super::acl::user::{PasswordHash, hash};
use super::acl::{Acl, User};
use super::auth_throttle::AuthThrottle;
use super::login::Login;
use crate::base::config::Secret;
use crate::base::stdx::time::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Default)]
pub(crate) struct Auth {
    pub acl: Acl,
    /// Holds the passwords of `requirepass-extra-file`. They are not part of the ACL, so ACL SAVE and CONFIG
    /// REWRITE cannot make them permanent, and ACL LOAD cannot drop them.
    extra: Option<User>,
    /// Time and source of the last login with an extra password.
    last_extra_login: Option<(Instant, Option<IpAddr>)>,
    throttle: AuthThrottle,
    /// Only of sessions that have sent a password.
    pub(super) logins: BTreeMap<SessionId, Login>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthResult {
    Right,
    Wrong,
    /// Too many guesses for this user from this address. The password was not checked.
    Later,
}

impl Auth {
    pub(crate) fn new(password: Option<Vec<u8>>) -> Self {
        let mut auth = Auth::default();
        if password.is_some() {
            auth.set_password(password.as_deref());
        }
        auth
    }

    pub(crate) fn set_password(&mut self, password: Option<&[u8]>) {
        self.acl.set_default_password(password);
        // Earlier logins may have used the password that is now the main one.
        self.last_extra_login = None;
    }

    /// Sets the passwords that the default user accepts in addition to its own.
    pub(crate) fn set_extra_passwords(&mut self, passwords: &[Secret]) {
        self.extra = Some(User::with_passwords(passwords.iter().map(Secret::expose_bytes)));
    }

    pub(super) fn extra_passwords(&self) -> Option<&User> {
        self.extra.as_ref()
    }

    pub(super) fn last_extra_login(&self) -> Option<(Instant, Option<IpAddr>)> {
        self.last_extra_login
    }

    /// Whether new connections must authenticate.
    pub(crate) fn is_required(&self) -> bool {
        self.acl.default_needs_password()
    }

    /// Whether `login` would succeed if its user were defined as `user`.
    pub(crate) fn accepts_login(&self, user: &User, login: &Login) -> bool {
        match &login.password {
            Some(password) => {
                user.accepts_hash(password) || accepts_extra(self.extra.as_ref(), user, password)
            }
            None => user.enabled && user.no_password,
        }
    }

    /// Checks credentials from `source`. `None` means loopback, which is never throttled, so that a local
    /// process with a wrong password cannot lock out a sentinel.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        source: Option<IpAddr>,
        user: &[u8],
        password: &[u8],
    ) -> AuthResult {
        self.throttle.attempt(now, source, user, password, || {
            let known = std::str::from_utf8(user).ok().and_then(|name| self.acl.user(name));
            // An unknown user must take as long as a wrong password.
            let nobody = User::new("");
            let user = std::hint::black_box(known.unwrap_or(&nobody));
            let password = &hash(password);
            let (is_own, is_extra) =
                (user.accepts_hash(password), accepts_extra(self.extra.as_ref(), user, password));
            if is_extra && !is_own {
                self.last_extra_login = Some((now, source));
            }
            is_own || is_extra
        })
    }
}

/// Extra passwords do not unlock a default user that is disabled or has had all passwords removed.
fn accepts_extra(extra: Option<&User>, user: &User, password: &PasswordHash) -> bool {
    let matches = extra.is_some_and(|extra| extra.accepts_hash(password));
    matches && user.name == "default" && user.enabled && user.has_password()
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Auth(required: {})", self.is_required())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::session::auth_throttle::BURST;

    #[test]
    fn failed_logins_throttle_only_their_source() {
        let mut auth = Auth::new(Some(b"secret".to_vec()));
        let (attacker, other) = ("10.0.0.9".parse().ok(), "10.0.0.8".parse().ok());
        let at = Instant::from_millis;
        for guess in 0..BURST {
            assert_eq!(auth.check(at(0), attacker, b"default", &guess.to_le_bytes()), AuthResult::Wrong);
        }
        assert_eq!(
            auth.check(at(0), attacker, b"default", b"secret"),
            AuthResult::Later,
            "the password is not checked"
        );
        assert_eq!(auth.check(at(0), other, b"default", b"secret"), AuthResult::Right);
        assert_eq!(auth.check(at(1000), attacker, b"default", b"guess"), AuthResult::Wrong, "one a second");
        assert_eq!(auth.check(at(1000), attacker, b"default", b"secret"), AuthResult::Later);
        assert_eq!(auth.check(at(2000), attacker, b"default", b"secret"), AuthResult::Right);
        assert_eq!(auth.check(at(2000), other, b"root", b"secret"), AuthResult::Wrong, "unknown user");
    }

    #[test]
    fn password_that_was_tried_too_early_works_once_it_is_set() {
        let (mut auth, source) = (Auth::new(Some(b"old".to_vec())), "10.0.0.9".parse().ok());
        for _ in 0..2 * BURST {
            assert_eq!(auth.check(Instant::ZERO, source, b"default", b"new"), AuthResult::Wrong);
        }
        auth.set_password(Some(b"new"));
        assert_eq!(auth.check(Instant::ZERO, source, b"default", b"new"), AuthResult::Right);
    }
}
