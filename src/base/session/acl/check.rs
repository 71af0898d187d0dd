//! The ACL check that runs before every command, with a fast path for unrestricted users.

use super::log::{Entry, Reason};
use super::selector::{Denied, names_keys_by_pattern};
use super::{DbContext, catalogue};
use crate::base::session::{Close, Hub, Session};
use crate::base::stdx::time::{Now, Wall};

impl Denied {
    /// The explanation that Redis 7.2 and later give. Only ACL DRYRUN names the key, channel or database.
    pub(crate) fn explanation(self, user: &str, argv: &[&[u8]], names_object: bool) -> String {
        let object = String::from_utf8_lossy(&self.object(argv)).into_owned();
        let action = match (self, names_object) {
            (Denied::Command, _) => format!("run the '{object}' command"),
            (Denied::Key(_), true) => format!("access the '{object}' key"),
            (Denied::Channel(_), true) => format!("access the '{object}' channel"),
            (Denied::Database(_), true) => format!("access database {object}"),
            (Denied::Key(_), false) => return "No permissions to access a key".to_owned(),
            (Denied::Channel(_), false) => return "No permissions to access a channel".to_owned(),
            (Denied::Database(_), false) => return "No permissions to access database".to_owned(),
        };
        format!("User {user} has no permissions to {action}")
    }

    /// The `object` field of ACL LOG.
    fn object(self, argv: &[&[u8]]) -> Vec<u8> {
        match self {
            Denied::Command => name_of(argv).into_bytes(),
            Denied::Key(at) | Denied::Channel(at) | Denied::Database(at) => {
                argv.get(at).map_or_else(Vec::new, |word| word.to_vec())
            }
        }
    }

    /// The error text, as in Redis 7.0.
    pub(crate) fn refusal(&self, argv: &[&[u8]]) -> String {
        match self {
            Denied::Command => {
                format!("NOPERM this user has no permissions to run the '{}' command", name_of(argv))
            }
            Denied::Key(_) => {
                "NOPERM this user has no permissions to access one of the keys used as arguments".to_owned()
            }
            Denied::Channel(_) => {
                "NOPERM this user has no permissions to access one of the channels used as arguments"
                    .to_owned()
            }
            Denied::Database(_) => format!("NOPERM {}", self.explanation("", argv, false)),
        }
    }
}

impl Hub {
    /// The error for a result of [`Hub::check`]. `None` means that the user was deleted, and its connections are
    /// being closed.
    pub(crate) fn permission_error(
        &self,
        session: &Session,
        denied: Option<Denied>,
        argv: &[&[u8]],
    ) -> String {
        match denied {
            Some(denied) if self.auth.acl.has_latest_forms => {
                format!("NOPERM {}", denied.explanation(&session.user, argv, false))
            }
            Some(denied) => denied.refusal(argv),
            None => "NOPERM the user of this connection does not exist any more".to_owned(),
        }
    }

    /// The database in which the session's next command will run.
    pub(crate) fn db_context(&self, session: &Session) -> DbContext {
        let selected = session.multi.and(session.queued_db).unwrap_or(session.db);
        DbContext { selected, count: self.settings.databases }
    }

    /// Returns the Redis error if the session's user may not run this command, and records it in ACL LOG.
    /// `keys` gives the key positions in `argv` and is called only for restricted users.
    pub(crate) fn refuses(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        keys: impl FnOnce() -> Vec<usize>,
    ) -> Option<String> {
        let denied = self.check(session, now, argv, || keys().into_iter())?;
        Some(self.permission_error(session, denied, argv))
    }

    /// Like `refuses`, but returns the denied part of the request. `Some(None)` means the user no longer
    /// exists.
    pub(crate) fn check<K: Iterator<Item = usize> + Clone>(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        keys: impl FnOnce() -> K,
    ) -> Option<Option<Denied>> {
        let version = self.auth.acl.version();
        if session.unlimited_at == version {
            return None;
        }
        let Some(user) = self.auth.acl.user(&session.user) else { return Some(None) };
        if user.is_unlimited() {
            session.unlimited_at = version;
            return None;
        }
        let denied =
            self.auth.acl.check(user, catalogue::of_request(argv), argv, keys(), self.db_context(session))?;
        self.note_denial(session, now, Reason::Denied(denied), denied.object(argv));
        Some(Some(denied))
    }

    /// SORT with a BY or GET pattern reads keys whose names come from data, so it needs read access to all
    /// keys. Checked at execution, not when the command is queued.
    pub(crate) fn check_key_patterns<K: Iterator<Item = usize> + Clone>(
        &self,
        session: &Session,
        argv: &[&[u8]],
        keys: impl FnOnce() -> K,
    ) -> Option<String> {
        if session.unlimited_at == self.auth.acl.version() {
            return None;
        }
        let option = names_keys_by_pattern(argv)?;
        let user = self.auth.acl.user(&session.user)?;
        let is_allowed =
            user.allows_key_patterns(catalogue::of_request(argv), argv, keys(), self.db_context(session));
        (!is_allowed)
            .then(|| format!("ERR {option} option of SORT denied due to insufficient ACL permissions."))
    }

    /// Records a denial in ACL LOG.
    pub(crate) fn note_denial(&mut self, session: &Session, now: Now, reason: Reason, object: Vec<u8>) {
        let context = match session {
            _ if session.in_script => "lua",
            _ if session.multi.is_some() || session.in_exec => "multi",
            _ => "toplevel",
        };
        let client = crate::base::session::client::line(session, now.mono).trim_end().to_owned();
        self.add_acl_log_entry(session.user.clone(), now.wall, reason, context, object, client);
    }

    /// Records a failed authentication in ACL LOG, under the attempted user name.
    pub(crate) fn note_failed_login(&mut self, session: &Session, now: Now, user: &[u8], object: &[u8]) {
        let name = String::from_utf8_lossy(&user[..user.len().min(128)]).into_owned();
        let client = crate::base::session::client::line(session, now.mono).trim_end().to_owned();
        self.add_acl_log_entry(name, now.wall, Reason::Auth, "toplevel", object.to_vec(), client);
    }

    fn add_acl_log_entry(
        &mut self,
        user: String,
        at: Wall,
        reason: Reason,
        context: &'static str,
        mut object: Vec<u8>,
        client: String,
    ) {
        object.truncate(1024);
        let entry =
            Entry { count: 1, reason: reason.name(), context, object, user, at, client, id: 0, created: at };
        self.auth.acl.log.note(entry);
    }

    /// After an ACL change, closes sessions whose user was deleted or whose subscriptions are no longer
    /// allowed.
    pub(crate) fn drop_forbidden_listeners(&mut self, running: &mut Session) {
        self.close_if_forbidden(running);
        self.kill_where(|session| self.is_forbidden(session));
    }

    pub(crate) fn close_if_forbidden(&self, running: &mut Session) {
        if self.is_forbidden(running) {
            running.outbox.kill(Close::AfterFlush);
            running.close = true;
        }
    }

    /// Whether the session's user was deleted, or may no longer use one of its subscriptions.
    pub(crate) fn is_forbidden(&self, session: &Session) -> bool {
        let Some(user) = self.auth.acl.user(&session.user) else { return true };
        session
            .channels
            .iter()
            .chain(&session.shard_channels)
            .any(|channel| !user.allows_channel(channel, false))
            || session.patterns.iter().any(|pattern| !user.allows_channel(pattern, true))
    }

    /// Completes ACL LOAD or ACL SAVE after the daemon's file I/O. Returns the result for the client.
    pub(crate) fn acl_file_done(
        &mut self,
        order: &super::Order,
        result: Result<String, String>,
    ) -> Result<(), String> {
        match (order, result) {
            (super::Order::Load, Ok(text)) => {
                self.auth.acl.load(&text, "aclfile").map_err(|reason| format!("ERR {reason}"))?;
                self.kill_where(|session| self.is_forbidden(session));
                Ok(())
            }
            (super::Order::Save { .. }, Ok(_)) => Ok(()),
            (_, Err(reason)) => Err(format!("ERR cannot access the ACL file: {reason}")),
        }
    }
}

/// The command or subcommand name as used in ACL rules.
fn name_of(argv: &[&[u8]]) -> String {
    match catalogue::of_request(argv) {
        Some(index) => catalogue::entries()[index].name.to_owned(),
        None => String::from_utf8_lossy(argv[0]).to_lowercase(),
    }
}
