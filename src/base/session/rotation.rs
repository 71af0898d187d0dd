//! The part of `INFO rotation` that describes a port's passwords and clients.

use super::acl::User;
use super::{Hub, Session, SessionId};
use crate::base::model::rotation::{LastUse, RotationInfo, fingerprint_of_hash};
use crate::base::stdx::time::Instant;

impl Hub {
    /// Marks a new session as a TCP connection without TLS.
    pub(crate) fn note_plaintext(&mut self, id: SessionId) {
        let Some(session) = self.session_mut(id) else { return };
        session.is_plaintext = true;
        self.last_plaintext = Some((session.created, session.peer));
    }

    /// Whether the extra passwords are the main one and another, as they are from the first step of a rotation to
    /// the last. A list without the main password is meant to stay.
    pub(crate) fn is_rotating_password(&self) -> bool {
        let (Some(extra), Some(user)) = (self.auth.extra_passwords(), self.auth.acl.user("default")) else {
            return false;
        };
        let is_main = |hash: String| user.hashes().any(|main| main == hash);
        extra.hashes().count() > 1 && extra.hashes().any(is_main)
    }

    /// Adds this port's fields for the client `asking`, which is not counted itself.
    pub(crate) fn complete_rotation_info(&self, info: &mut RotationInfo, asking: &Session, now: Instant) {
        for session in self.others().filter(|session| session.is_plaintext) {
            info.add_plaintext_connection(session.link.proxy_address().unwrap_or(session.peer));
        }
        let last_use =
            |at: Instant, address: String| LastUse { seconds_ago: now.since(at).as_secs(), address };
        info.note_plaintext_connection(self.last_plaintext.map(|(at, peer)| last_use(at, peer.to_string())));
        info.last_extra_login = self.auth.last_extra_login().map(|(at, source)| {
            last_use(at, source.map_or_else(|| "loopback".to_owned(), |ip| ip.to_string()))
        });
        // A fingerprint would help a user who may only read statistics to guess a weak password. ACL LIST shows
        // whole hashes anyway.
        if self.auth.acl.user(&asking.user).is_some_and(|user| user.may_run("acl|list")) {
            let fingerprints = |user: Option<&User>| -> Vec<String> {
                user.into_iter().flat_map(|user| user.hashes()).map(fingerprint_of_hash).collect()
            };
            info.passwords = fingerprints(self.auth.acl.user("default"));
            info.extra_passwords = fingerprints(self.auth.extra_passwords());
        } else {
            info.login_passwords.clear();
            info.group_logins.clear();
        }
    }
}
