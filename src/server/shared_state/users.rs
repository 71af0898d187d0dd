//! Decides for each user whether the group's definition or that of the server's own files is in effect: the one that
//! was changed last.

use super::definition::Definition;
use super::files::{Digest, Files, Lines, OnDisk, ReadOnDisk};
use super::stored::KnownLine;
use crate::base::config::limits::USERS_MAX;
use crate::base::config::server::share_users::ShareUsers;
use crate::base::model::shared_state::{SharedState, SharedUser, TombstoneQuery};
use crate::base::session::SessionId;
use crate::base::session::acl::User;
use crate::server::Level;
use crate::server::context::Context;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many deleted users ACL DELUSER still counts after their tombstones are gone.
const FORGOTTEN_MAX: usize = 256;
const NAMES_SHOWN_MAX: usize = 4;

/// New definitions by user name. `None` deletes the user.
pub(super) type Updates = BTreeMap<String, Option<User>>;

#[derive(Default)]
pub(super) struct Users {
    files: Files,
    read_on_disk: Option<ReadOnDisk>,
    /// `None` if it is not known, so that `files` stands for it.
    on_disk: Option<Lines>,
    /// One for each shared user. A user without an entry in the state is deleted: the leader has dropped its
    /// tombstone, but this server's files still define it.
    known: BTreeMap<String, KnownLine>,
    /// The names whose entry or known line has changed since the last store.
    unstored: BTreeSet<String>,
    /// Changes of shared users that the group has yet to take.
    edits: Updates,
    /// Why the group has not taken them.
    edit_error: Option<String>,
    /// They come from an empty `aclfile`, which is more often an accident than a decision for the whole group.
    are_edits_withheld: bool,
    /// Users that are not shared, and that a reload has changed. They are no difference for the next ACL LOAD,
    /// although other servers may still have them as they were.
    reloaded: BTreeSet<String>,
    /// What ACL commands have done to shared users under `share-users no`.
    local_changes: Updates,
    /// Users that the files define differently from what is in effect.
    overridden: BTreeSet<String>,
    /// Why a shared user cannot be applied.
    errors: BTreeMap<String, String>,
    /// Deleted users that no ACL DELUSER on this server has counted yet. A program that sends the command to
    /// every server expects 1 from each.
    uncounted_deletions: BTreeSet<String>,
    /// Those of them whose tombstones are gone, oldest first.
    forgotten: VecDeque<String>,
}

impl Users {
    pub(super) fn set_reader(&mut self, read: ReadOnDisk) {
        self.read_on_disk = Some(read);
    }

    fn look_at_disk(&mut self) {
        match self.read_on_disk.as_mut().map_or(OnDisk::AsBefore, |read| read()) {
            OnDisk::AsBefore => {}
            OnDisk::Unknown => self.on_disk = None,
            OnDisk::Lines(lines) => self.on_disk = Some(lines),
        }
    }

    fn line_on_disk(&self, name: &str) -> Option<Digest> {
        self.on_disk.as_ref().unwrap_or(self.files.lines()).digest(name)
    }

    /// The lines that the server has just written into its configuration file.
    pub(super) fn rewritten_lines(&mut self) -> Lines {
        self.look_at_disk();
        self.on_disk.as_ref().unwrap_or(self.files.lines()).clone()
    }

    fn is_in_files(&self, name: &str) -> bool {
        self.files.defines(name) || self.line_on_disk(name).is_some()
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    pub(super) fn known(&self) -> &BTreeMap<String, KnownLine> {
        &self.known
    }

    pub(super) fn take_unstored(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.unstored)
    }

    pub(super) fn has_unstored(&self) -> bool {
        !self.unstored.is_empty()
    }

    pub(super) fn edits(&self) -> &Updates {
        &self.edits
    }

    pub(super) fn has_edits_to_offer(&self) -> bool {
        !self.edits.is_empty() && !self.are_edits_withheld
    }

    /// The users that this server has changed by itself, and that the group may lack.
    pub(super) fn changed_alone(&self) -> impl Iterator<Item = &String> {
        self.edits.keys().chain(&self.reloaded)
    }

    pub(super) fn overridden(&self) -> Vec<String> {
        self.overridden.iter().take(NAMES_SHOWN_MAX).cloned().collect()
    }

    pub(super) fn error(&self) -> Option<&str> {
        let edit_error = self.edit_error.as_ref().filter(|_| !self.edits.is_empty());
        self.errors.values().next().or(edit_error).map(String::as_str)
    }

    pub(super) fn on_edits_refused(&mut self, cx: &mut Context, reason: &str) {
        let error = format!(
            "the group has refused the edit of {} in this server's files ({reason})",
            list(self.edits.keys())
        );
        if self.edit_error.as_ref() != Some(&error) {
            cx.log(Level::Error, error.clone());
            self.edit_error = Some(error);
        }
    }

    /// Applies the state of the last run, except for users whose lines were edited since. `known` lacks the users
    /// that an earlier release has stored.
    pub(super) fn restore(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        known: BTreeMap<String, KnownLine>,
    ) {
        self.known = known;
        let unknown =
            Vec::from_iter(state.users.keys().filter(|name| !self.known.contains_key(*name)).cloned());
        self.apply_all(cx, state);
        self.apply_changes(cx, state, unknown, None);
        let updates = self.find_edits(cx, state);
        self.install(cx, updates, None);
        self.refresh_overridden(cx);
        if !self.overridden.is_empty() {
            let names = list(self.overridden.iter());
            let message = format!(
                "the group overrides {names} of this server's files; ACL SAVE corrects the files, and ACL LOAD the group"
            );
            cx.log(Level::Warning, message);
        }
    }

    /// Applies the entries that have changed. They supersede all earlier edits of their users, also those that the
    /// server has not loaded. A name without an entry is no longer shared. `client` stays connected, because it awaits
    /// a reply.
    pub(super) fn apply_changes(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        names: Vec<String>,
        client: Option<SessionId>,
    ) {
        if names.is_empty() {
            return;
        }
        self.look_at_disk();
        let mut updates = Updates::new();
        for name in &names {
            self.edits.remove(name);
            self.reloaded.remove(name);
            self.local_changes.remove(name);
            self.errors.remove(name);
            if state.users.get(name).is_none_or(|entry| entry.value.is_none()) {
                // Like a shared definition, the return to the files must not undo a rotation.
                if self.known.remove(name).is_some() {
                    let own = self.files.user_to_share(cx, name, cx.hub.auth.acl.user(name));
                    updates.insert(name.clone(), own);
                }
                continue;
            }
            let user = self.shared_user(cx, state, name);
            let (loaded, line) = (self.files.lines().digest(name), self.line_on_disk(name));
            let is_deleted = matches!(user, Ok(None));
            let first = KnownLine { digest: loaded, predates_sharing: loaded.is_some() || is_deleted };
            let known = self.known.entry(name.clone()).or_insert(first);
            // Only a new user supersedes the removal of a line. Nothing would report that a revocation is lost.
            let keeps_removal = line.is_none() && !is_deleted && cx.hub.auth.acl.user(name).is_some();
            if !keeps_removal {
                known.digest = line;
            } else if loaded.is_none() {
                known.digest = None;
            }
            updates.extend(user.ok().map(|user| (name.clone(), user)));
        }
        self.are_edits_withheld &= !self.edits.is_empty();
        if is_sharing(cx) {
            self.install(cx, updates, client);
        }
        names.iter().for_each(|name| self.note_overridden(cx, name));
        self.unstored.extend(names);
    }

    /// These users are deleted, and the leader has dropped their tombstones.
    pub(super) fn on_tombstones_dropped(&mut self, cx: &mut Context, names: Vec<String>) {
        if names.is_empty() {
            return;
        }
        self.look_at_disk();
        if is_sharing(cx) {
            let deleted = names.iter().filter(|name| !self.edits.contains_key(*name));
            self.install(cx, deleted.map(|name| (name.clone(), None)).collect(), None);
        }
        for name in &names {
            self.errors.remove(name);
            // The leader could not ask this server. New servers may get the same files, so they need the tombstone.
            if self.is_in_files(name) && is_sharing(cx) {
                self.edits.entry(name.clone()).or_insert(None);
            }
            self.forget_unless_defined(name);
            self.note_overridden(cx, name);
        }
        self.unstored.extend(names);
    }

    fn forget_unless_defined(&mut self, name: &str) {
        if self.is_in_files(name) {
            return;
        }
        self.known.remove(name);
        self.edits.remove(name);
        self.local_changes.remove(name);
        self.forgotten.extend(self.uncounted_deletions.get(name).cloned());
        if self.forgotten.len() > FORGOTTEN_MAX
            && let Some(oldest) = self.forgotten.pop_front()
        {
            self.uncounted_deletions.remove(&oldest);
        }
    }

    /// The deleted users that could return without their tombstones.
    pub(super) fn needed_tombstones<'a>(&mut self, query: &'a TombstoneQuery) -> Vec<&'a String> {
        self.look_at_disk();
        let is_needed = |name: &&String| {
            let may_be_unknown = self.known.get(*name).is_some_and(|known| known.predates_sharing);
            self.is_in_files(name) || (query.has_absent_servers && may_be_unknown)
        };
        query.names.iter().filter(is_needed).collect()
    }

    pub(super) fn note_local_changes(&mut self, cx: &Context, names: Vec<String>) {
        for name in names.into_iter().filter(|name| !is_sharing(cx) && self.known.contains_key(name)) {
            let user = cx.hub.auth.acl.user(&name).cloned();
            self.local_changes.insert(name, user);
        }
    }

    /// `share-users` is no longer `no`. The changes that were made meanwhile count as edits, or a revocation without
    /// a leader would be undone.
    pub(super) fn resume_sharing(&mut self, cx: &mut Context, state: &SharedState) {
        for (name, user) in std::mem::take(&mut self.local_changes) {
            if self.shared_user(cx, state, &name).is_ok_and(|shared| !is_same(shared.as_ref(), user.as_ref()))
            {
                self.edits.insert(name, user);
            }
        }
        self.apply_all(cx, state);
        self.refresh_overridden(cx);
    }

    fn apply_all(&mut self, cx: &mut Context, state: &SharedState) {
        if !is_sharing(cx) {
            return;
        }
        let names = Vec::from_iter(self.known.keys().filter(|name| !self.edits.contains_key(*name)).cloned());
        let updates = names.into_iter().filter_map(|name| {
            let user = self.shared_user(cx, state, &name).ok()?;
            Some((name, user))
        });
        let updates = updates.collect();
        self.install(cx, updates, None);
    }

    /// The group's definition, with the passwords that apply here. The error is recorded.
    fn shared_user(&mut self, cx: &mut Context, state: &SharedState, name: &str) -> Result<Option<User>, ()> {
        let Some(SharedUser::Rules(text)) = state.users.get(name).and_then(|entry| entry.value.as_ref())
        else {
            return Ok(None);
        };
        let definition = Definition::decode(name, text).map_err(|reason| {
            let error = format!("cannot apply the shared user '{name}': {reason}; upgrade this server");
            if self.errors.insert(name.to_owned(), error.clone()).is_none() {
                cx.log(Level::Error, error);
            }
        })?;
        Ok(Some(resolve(cx, definition)))
    }

    /// Changes this server's users, and closes the connections that they no longer allow, except `client`.
    pub(super) fn install(&mut self, cx: &mut Context, updates: Updates, client: Option<SessionId>) {
        if updates.is_empty() {
            return;
        }
        for (name, user) in updates {
            if let Some(user) = user {
                self.uncounted_deletions.remove(&name);
                cx.hub.auth.acl.insert(user);
            } else if cx.hub.auth.acl.delete(&name) && self.known.contains_key(&name) {
                self.uncounted_deletions.insert(name);
            }
        }
        cx.hub.kill_where(|session| Some(session.id) != client && cx.hub.is_forbidden(session));
    }

    pub(super) fn count_deletions(&mut self, names: &[String]) -> usize {
        names.iter().filter(|name| self.uncounted_deletions.remove(*name)).count()
    }

    /// Takes the files as they were just read, and installs the users that are not shared. Returns the changes of
    /// shared users for the caller to install.
    pub(super) fn reload(&mut self, cx: &mut Context, state: &SharedState, files: Files) -> Updates {
        let mut own = differences(cx, &files, |name| files.user(cx, name));
        own.retain(|name, _| !is_sharing(cx) || !self.known.contains_key(name));
        self.install(cx, own, None);
        self.set_files(cx, state, files)
    }

    /// Call it before [`Self::reload`], unless the server is starting or has no group.
    pub(super) fn note_reload(&mut self, cx: &Context, files: &Files) {
        let changed = differences(cx, files, |name| files.user(cx, name)).into_keys();
        let room = USERS_MAX.saturating_sub(self.reloaded.len());
        self.reloaded.extend(changed.filter(|name| !self.known.contains_key(name)).take(room));
    }

    /// The group has taken these files. Returns the changes of shared users.
    pub(super) fn on_loaded(&mut self, cx: &mut Context, state: &SharedState, files: Files) -> Updates {
        self.reloaded.clear();
        self.on_saved(cx, state, files)
    }

    /// The files have the users that were in effect a moment ago, so a difference is a later change of the group.
    pub(super) fn on_saved(&mut self, cx: &mut Context, state: &SharedState, files: Files) -> Updates {
        for (name, known) in &mut self.known {
            let is_ahead = self.edits.contains_key(name) || self.local_changes.contains_key(name);
            if !is_ahead && known.digest != files.lines().digest(name) {
                known.digest = files.lines().digest(name);
                self.unstored.insert(name.clone());
            }
        }
        self.set_files(cx, state, files)
    }

    fn set_files(&mut self, cx: &mut Context, state: &SharedState, files: Files) -> Updates {
        self.files = files;
        self.look_at_disk();
        let updates = self.find_edits(cx, state);
        self.refresh_overridden(cx);
        updates
    }

    /// Compares each line with the known one. Returns the new edits, and the group's definition where an edit was
    /// taken back.
    fn find_edits(&mut self, cx: &mut Context, state: &SharedState) -> Updates {
        let mut updates = Updates::new();
        for name in Vec::from_iter(self.known.keys().cloned()) {
            let line = self.files.lines().digest(&name);
            let was_edited = self.edits.remove(&name).is_some();
            if was_edited || self.known[&name].digest != line {
                let Ok(shared) = self.shared_user(cx, state, &name) else { continue };
                let own = self.files.user_to_share(cx, &name, shared.as_ref());
                let Some(known) = self.known.get_mut(&name) else { continue };
                // Without a line, `default` may run everything. A file that was generated again must not grant that.
                let is_edit = known.digest != line && (line.is_some() || name != "default");
                if is_edit && !is_same(own.as_ref(), shared.as_ref()) {
                    self.local_changes.remove(&name);
                    updates.insert(name.clone(), own.clone());
                    self.edits.insert(name, own);
                    continue;
                }
                known.digest = line;
                updates.extend(was_edited.then(|| (name.clone(), shared)));
                self.unstored.insert(name.clone());
            }
            if !state.users.contains_key(&name) && !self.is_in_files(&name) {
                self.forget_unless_defined(&name);
                self.unstored.insert(name);
            }
        }
        self.are_edits_withheld = self.files.is_empty_aclfile() && !self.edits.is_empty() && is_sharing(cx);
        self.edit_error = self.are_edits_withheld.then(|| {
            let names = list(self.edits.keys());
            format!(
                "its aclfile is empty, which removes {names} only there; restore the file and reload it, or send \
                 ACL LOAD to remove them from the group"
            )
        });
        if is_sharing(cx) { updates } else { Updates::new() }
    }

    /// The files now hold the users of the former group.
    pub(super) fn forget_shared(&mut self) {
        self.known.clear();
        self.edits.clear();
        self.local_changes.clear();
        self.errors.clear();
        self.overridden.clear();
    }

    pub(super) fn refresh_overridden(&mut self, cx: &Context) {
        self.overridden =
            self.files.names().filter(|name| self.is_overridden(cx, name)).map(str::to_owned).collect();
    }

    pub(super) fn note_overridden(&mut self, cx: &Context, name: &str) {
        if self.is_overridden(cx, name) {
            self.overridden.insert(name.to_owned());
        } else {
            self.overridden.remove(name);
        }
    }

    /// After a rotation, the line of `default` may have a password that the next start would accept again.
    fn is_overridden(&self, cx: &Context, name: &str) -> bool {
        let is_managed =
            self.known.contains_key(name) || (name == "default" && cx.config.requirepass_file.is_some());
        is_sharing(cx)
            && is_managed
            && self.files.defines(name)
            && self.files.lines().digest(name) == self.line_on_disk(name)
            && !self.edits.contains_key(name)
            && !is_same(self.files.user(cx, name).as_ref(), cx.hub.auth.acl.user(name))
    }
}

fn is_sharing(cx: &Context) -> bool {
    cx.config.stock.share_users != ShareUsers::No
}

fn is_same(one: Option<&User>, other: Option<&User>) -> bool {
    one == other || one.map(User::full_text) == other.map(User::full_text)
}

fn list<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let shown = Vec::from_iter(names.take(NAMES_SHOWN_MAX).map(|name| format!("user {name}"))).join(", ");
    if more > 0 { format!("{shown} and {more} more") } else { shown }
}

/// The updates that turn the current users into those of `files`, as `user` gives them.
pub(super) fn differences(cx: &Context, files: &Files, user: impl Fn(&str) -> Option<User>) -> Updates {
    let acl = &cx.hub.auth.acl;
    let removed = acl.users().map(|user| user.name.as_str()).filter(|name| !files.defines(name));
    let all = files.names().chain(removed).map(|name| (name, user(name)));
    let changed = all.filter(|(name, user)| !is_same(acl.user(name), user.as_ref()));
    changed.map(|(name, user)| (name.to_owned(), user)).collect()
}

pub(super) fn resolve(cx: &Context, Definition { mut user, passwords, .. }: Definition) -> User {
    if let Some(current) = cx.hub.auth.acl.user(&user.name).filter(|_| !passwords.apply_to(&cx.config)) {
        user.copy_passwords(current);
    }
    user
}
