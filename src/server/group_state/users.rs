//! Applies the shared users over those of the server's own files.

use super::definition::Definition;
use crate::config::Secret;
use crate::config::server::share_users::ShareUsers;
use crate::model::shared_state::{Revision, SharedState, SharedUser};
use crate::server::Level;
use crate::server::context::Context;
use crate::session::SessionId;
use crate::session::acl::user::hash;
use crate::session::acl::{User, UserTable};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// New definitions by user name. `None` deletes the user.
pub(super) type Updates = BTreeMap<String, Option<User>>;

#[derive(Default)]
pub(super) struct Users {
    files: UserTable,
    /// `requirepass` at the time when `files` was read or written.
    files_requirepass: Option<Secret>,
    /// The names that the shared state overrides.
    applied: BTreeMap<String, Revision>,
    /// Deleted users that no ACL DELUSER on this server has counted yet. A program that sends the command to
    /// every server expects 1 from each.
    uncounted_deletions: BTreeSet<String>,
    error: Option<String>,
    /// The digest, and the ACL version of which it was computed.
    digest: (u64, String),
}

impl Users {
    pub(super) fn new(cx: &Context) -> Self {
        let mut users = Users::default();
        users.set_files(cx, cx.hub.auth.acl.table().clone());
        users
    }

    pub(super) fn set_files(&mut self, cx: &Context, files: UserTable) {
        self.files = files;
        self.files_requirepass.clone_from(&cx.config.requirepass);
    }

    pub(super) fn is_in_files(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    pub(super) fn forget_shared(&mut self) {
        self.applied.clear();
    }

    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Applies the entries that have changed. `client` stays connected, because it awaits a reply.
    pub(super) fn apply(&mut self, cx: &mut Context, state: &SharedState, client: Option<SessionId>) {
        self.error = None;
        if cx.config.stock.share_users == ShareUsers::No {
            // The users stay as they are, so that opting out disconnects no client.
            return self.forget_shared();
        }
        let has_value = |name: &String| state.users.get(name).is_some_and(|entry| entry.value.is_some());
        let unset = self.applied.keys().filter(|name| !has_value(name));
        let mut updates: Updates = unset.map(|name| (name.clone(), self.own_user(cx, name))).collect();
        self.applied.retain(|name, _| has_value(name));
        for (name, entry) in &state.users {
            let user = match &entry.value {
                _ if self.applied.get(name) == Some(&entry.revision) => continue,
                None => continue,
                Some(SharedUser::Deleted { .. }) => None,
                Some(SharedUser::Rules(text)) => match Definition::decode(name, text) {
                    Ok(definition) => Some(resolve(cx, definition)),
                    Err(reason) => {
                        self.error = Some(format!(
                            "cannot apply the shared user '{name}': {reason}; upgrade this server"
                        ));
                        continue;
                    }
                },
            };
            self.applied.insert(name.clone(), entry.revision);
            updates.insert(name.clone(), user);
        }
        if let Some(error) = &self.error {
            cx.log(Level::Error, error.clone());
        }
        self.install(cx, updates, client);
        self.uncounted_deletions.retain(has_value);
    }

    /// Changes this server's users, and closes the connections that they no longer allow, except `client`.
    pub(super) fn install(&mut self, cx: &mut Context, updates: Updates, client: Option<SessionId>) {
        for (name, user) in updates {
            if let Some(user) = user {
                self.uncounted_deletions.remove(&name);
                cx.hub.auth.acl.insert(user);
            } else if cx.hub.auth.acl.delete(&name) {
                self.uncounted_deletions.insert(name);
            }
        }
        cx.hub.kill_where(|session| Some(session.id) != client && cx.hub.is_forbidden(session));
    }

    pub(super) fn count_deletions(&mut self, names: &[String]) -> usize {
        names.iter().filter(|name| self.uncounted_deletions.remove(*name)).count()
    }

    /// Users that would return from this server's files if the sentinels dropped the record of their deletion.
    pub(super) fn deletions_to_keep<'a>(&'a self, state: &'a SharedState) -> impl Iterator<Item = &'a str> {
        let droppable =
            state.user_values().filter(|(_, user)| **user == SharedUser::Deleted { in_files: false });
        droppable
            .map(|(name, _)| name)
            .filter(|name| self.applied.contains_key(*name) && self.is_in_files(name))
    }

    /// Installs the users of the `aclfile` that are not shared. Returns the shared ones whose lines were edited.
    pub(super) fn reload(&mut self, cx: &mut Context, loaded: UserTable) -> Updates {
        let mut edited = differences(&self.files, &loaded);
        edited.retain(|name, _| self.applied.contains_key(name));
        let mut own = differences(cx.hub.auth.acl.table(), &loaded);
        own.retain(|name, _| !self.applied.contains_key(name));
        self.install(cx, own, None);
        self.uncounted_deletions.retain(|name| self.applied.contains_key(name));
        self.set_files(cx, loaded);
        edited
    }

    pub(super) fn log_overridden_files(&self, cx: &mut Context) {
        let mut names = differences(&self.files, cx.hub.auth.acl.table());
        names.retain(|name, _| self.is_in_files(name));
        if !names.is_empty() {
            let names = Vec::from_iter(names.into_keys()).join(", ");
            let message = format!(
                "the group overrides these users of this server's files: {names}; change them with ACL SETUSER or \
                 ACL LOAD"
            );
            cx.log(Level::Warning, message);
        }
    }

    /// Leaves out `requirepass`, which differs during a rotation, and the flags that have no effect.
    pub(super) fn digest(&mut self, cx: &Context) -> &str {
        let acl = &cx.hub.auth.acl;
        if self.digest.0 != acl.version() {
            let requirepass = cx.config.requirepass.as_ref().map(|it| hex::encode(hash(&it.expose_bytes())));
            let mut digest = Sha256::new();
            for user in acl.users() {
                let is_counted = |hash: &String| user.name != "default" || Some(hash) != requirepass.as_ref();
                let hashes: BTreeSet<String> = user.hashes().filter(is_counted).collect();
                let selectors = std::iter::once(user.root()).chain(user.selectors()).map(|it| it.text());
                digest.update(format!("{} {} {}\n", user.name, user.enabled, user.no_password));
                hashes.into_iter().chain(selectors).for_each(|line| digest.update(line + "\n"));
            }
            self.digest = (acl.version(), hex::encode(&digest.finalize()[..8]));
        }
        &self.digest.1
    }

    fn own_user(&self, cx: &Context, name: &str) -> Option<User> {
        let mut user = self.files.get(name)?.clone();
        if name == "default" && cx.config.requirepass != self.files_requirepass {
            user.set_password(cx.config.requirepass.as_ref().map(Secret::expose_bytes).as_deref());
        }
        Some(user)
    }
}

/// The updates that turn `old` into `new`.
pub(super) fn differences(old: &UserTable, new: &UserTable) -> Updates {
    let differs = |name: &&String| old.get(*name).map(User::text) != new.get(*name).map(User::text);
    let names = new.keys().chain(old.keys().filter(|name| !new.contains_key(*name)));
    names.filter(differs).map(|name| (name.clone(), new.get(name).cloned())).collect()
}

pub(super) fn resolve(cx: &Context, Definition { mut user, passwords, .. }: Definition) -> User {
    if let Some(current) = cx.hub.auth.acl.user(&user.name).filter(|_| !passwords.apply_to(&cx.config)) {
        user.copy_passwords(current);
    }
    user
}
