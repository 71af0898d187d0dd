//! The users that the server's own `aclfile` or `user` directives define, and digests of their lines.

use crate::base::config::Secret;
use crate::base::session::acl::user::hash;
use crate::base::session::acl::{User, UserTable};
use crate::server::context::Context;
use std::collections::BTreeMap;

/// Of one line as it is written, so that no setting or release changes it. It is part of the file format.
pub(super) type Digest = u64;

/// Small enough to be exact for every reader of JSON.
pub(super) fn digest_of(text: &str) -> Digest {
    hash(text.as_bytes()).into_iter().take(6).fold(0, |digest, byte| digest << 8 | Digest::from(byte))
}

/// The digest of each user's line.
#[derive(Clone, Default)]
pub(crate) struct Lines(BTreeMap<String, Digest>);

impl Lines {
    /// Each definition is `name rules...`. They need not be valid.
    pub(crate) fn of<'a>(definitions: impl IntoIterator<Item = &'a str>) -> Self {
        let entry = |definition: &str| {
            let words = Vec::from_iter(definition.split_ascii_whitespace());
            Some(((*words.first()?).to_owned(), digest_of(&words.join(" "))))
        };
        Lines(definitions.into_iter().filter_map(entry).collect())
    }

    pub(super) fn digest(&self, name: &str) -> Option<Digest> {
        self.0.get(name).copied()
    }
}

/// What the files on disk say now, which the server may not have loaded.
pub(crate) enum OnDisk {
    AsBefore,
    Unknown,
    Lines(Lines),
}

/// Called before each change of a shared user, so it must be quick while the files stay the same.
pub(crate) type ReadOnDisk = Box<dyn FnMut() -> OnDisk + Send + Sync>;

/// The files as the server has last loaded or written them.
#[derive(Default)]
pub(crate) struct Files {
    /// `default` is missing if no line defines it.
    users: UserTable,
    lines: Lines,
    is_aclfile: bool,
}

impl Files {
    pub(crate) fn new(mut users: UserTable, lines: Lines, is_aclfile: bool) -> Self {
        users.retain(|name, _| lines.digest(name).is_some());
        Files { users, lines, is_aclfile }
    }

    pub(super) fn lines(&self) -> &Lines {
        &self.lines
    }

    pub(super) fn defines(&self, name: &str) -> bool {
        self.lines.digest(name).is_some()
    }

    /// Every user that a start would create.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(String::as_str).chain((!self.defines("default")).then_some("default"))
    }

    /// The user that a start would create.
    pub(super) fn user(&self, cx: &Context, name: &str) -> Option<User> {
        if name == "default" { Some(self.default_user(cx)) } else { self.users.get(name).cloned() }
    }

    /// Like [`Self::user`], for a change of the whole group. A missing line must not open all its servers.
    pub(super) fn user_to_share(&self, cx: &Context, name: &str, current: Option<&User>) -> Option<User> {
        let mut user = self.user(cx, name)?;
        if let Some(current) = current.filter(|_| !self.defines(name)) {
            user.enabled = current.enabled;
            if user.no_password {
                user.copy_passwords(current);
            }
        }
        Some(user)
    }

    /// Whether the password of `requirepass-file` replaces those of the line of `default`, which lacks it.
    pub(super) fn has_stale_default(&self, cx: &Context) -> bool {
        let password = cx.config.requirepass.as_ref().filter(|_| cx.config.requirepass_file.is_some());
        let line = self.users.get("default");
        line.zip(password).is_some_and(|(line, password)| !line.lists_password(&password.expose_bytes()))
    }

    /// As in Redis, an `aclfile` cancels an inline `requirepass`.
    fn default_user(&self, cx: &Context) -> User {
        let mut user = self.users.get("default").cloned().unwrap_or_else(User::default_user);
        let takes_requirepass = !self.is_aclfile || cx.config.requirepass_file.is_some();
        if self.has_stale_default(cx) || (takes_requirepass && !self.defines("default")) {
            user.set_password(cx.config.requirepass.as_ref().map(Secret::expose_bytes).as_deref());
        }
        user
    }
}
