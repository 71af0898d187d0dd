//! Decides for each user whether the group's definition or that of the server's own files is in effect. A file has no
//! age, so an edited line of a shared user has no effect until the leader finds the same edit on every server.

use super::definition::Definition;
use super::files::{Digest, Files, Lines, OnDisk, ReadOnDisk, digest_of};
use super::stored::KnownLine;
use crate::base::config::limits::USERS_MAX;
use crate::base::config::server::share_users::ShareUsers;
use crate::base::model::shared_state::{
    AgreedEdits, ChangedLine, ChangedLines, SharedState, SharedUser, TombstoneQuery,
};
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
    /// The loaded lines of shared users that were edited. They are not in effect.
    edits: Updates,
    /// The edits that the leader has last found in every server's files.
    agreed: BTreeSet<String>,
    /// Changes of shared users that are in effect here, and that the group has yet to take.
    pending: Updates,
    /// Why the group has not taken the agreed edits or the pending changes.
    refusal: Option<String>,
    /// The names of the sentinels' users, as last recorded in `known`.
    sentinel_users: BTreeSet<String>,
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

    /// Returns whether the files have changed since the last call.
    fn look_at_disk(&mut self) -> bool {
        match self.read_on_disk.as_mut().map_or(OnDisk::AsBefore, |read| read()) {
            OnDisk::AsBefore => return false,
            OnDisk::Unknown => self.on_disk = None,
            OnDisk::Lines(lines) => self.on_disk = Some(lines),
        }
        true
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

    pub(super) fn has_edits(&self) -> bool {
        !self.edits.is_empty()
    }

    /// Includes the lines that the server has not loaded, so that a rollout takes effect with its first restart.
    /// Those wait for the next call after a change, because a file that is being written lacks some of its lines.
    pub(super) fn changed_lines(&mut self) -> ChangedLines {
        let may_be_partial = self.look_at_disk();
        let changed = self.known.iter().filter_map(|(name, known)| {
            let line = self.line_on_disk(name);
            let is_loaded = self.files.lines().digest(name) == line;
            let loaded = self.edits.get(name).filter(|_| is_loaded);
            (known.digest != line && (is_loaded || !may_be_partial))
                .then(|| (name.clone(), ChangedLine { line, user: loaded.map(user_digest) }))
        });
        changed.collect()
    }

    pub(super) fn on_edits_agreed(&mut self, mut agreed: AgreedEdits) {
        agreed.retain(|name, digest| self.edits.get(name).map(user_digest) == Some(*digest));
        self.agreed = agreed.into_keys().collect();
    }

    pub(super) fn has_changes_to_offer(&self) -> bool {
        !self.agreed.is_empty() || !self.pending.is_empty()
    }

    pub(super) fn changes_to_offer(&self) -> Updates {
        let agreed = self.agreed.iter().filter_map(|name| self.edits.get_key_value(name));
        agreed.chain(&self.pending).map(|(name, user)| (name.clone(), user.clone())).collect()
    }

    /// The users that this server has changed by itself, and that the group may lack.
    pub(super) fn changed_alone(&self) -> impl Iterator<Item = &String> {
        self.pending.keys().chain(&self.reloaded)
    }

    /// A shared user that a command has changed only here.
    pub(super) fn first_unshared_change(&self, state: &SharedState) -> Option<&String> {
        // The pending deletion of a user without an entry only asks for its tombstone.
        self.local_changes
            .keys()
            .chain(self.pending.keys().filter(|name| state.users.contains_key(*name)))
            .next()
    }

    pub(super) fn overridden(&self) -> Vec<String> {
        self.overridden.iter().take(NAMES_SHOWN_MAX).cloned().collect()
    }

    pub(super) fn error(&self) -> Option<&str> {
        let refusal = self.refusal.as_ref().filter(|_| self.has_edits() || !self.pending.is_empty());
        self.errors.values().next().or(refusal).map(String::as_str)
    }

    /// The files may change before the next attempt, so the leader must compare them again.
    pub(super) fn on_offer_failed(&mut self, cx: &mut Context, reason: &str) {
        let names = list(self.changes_to_offer().keys());
        let error = format!("the group has refused the change of {names} ({reason})");
        self.agreed.clear();
        if !reason.starts_with("TRYAGAIN") && self.refusal.as_ref() != Some(&error) {
            cx.log(Level::Error, error.clone());
            self.refusal = Some(error);
        }
    }

    pub(super) fn on_offer_taken(&mut self) {
        self.refusal = None;
    }

    /// Applies the state of the last run. `known` lacks the users that an earlier release has stored.
    pub(super) fn restore(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        known: BTreeMap<String, KnownLine>,
    ) {
        self.known = known;
        self.sentinel_users = self
            .known
            .iter()
            .filter(|(_, known)| known.is_sentinel_user)
            .map(|(name, _)| name.clone())
            .collect();
        let unknown =
            Vec::from_iter(state.users.keys().filter(|name| !self.known.contains_key(*name)).cloned());
        self.apply_all(cx, state);
        self.apply_changes(cx, state, unknown, None);
        self.find_edits(cx, state, None);
    }

    /// A server without a group has no other files to wait for.
    pub(super) fn apply_edits(&mut self, cx: &mut Context) {
        if is_sharing(cx) {
            self.install(cx, self.edits.clone(), None);
            self.refresh_overridden(cx);
        }
    }

    pub(super) fn log_overridden(&self, cx: &mut Context) {
        if !self.overridden.is_empty() {
            let message = format!(
                "the group overrides {} of this server's files; an edited line takes effect once every server's \
                 file has it; ACL SAVE corrects the files, and ACL LOAD the group",
                list(self.overridden.iter())
            );
            cx.log(Level::Warning, message);
        }
    }

    /// Records the users that the connected sentinels have logged in as.
    pub(super) fn note_sentinel_users(&mut self, mut names: BTreeSet<String>) {
        names.retain(|name| self.known.contains_key(name));
        for name in names.symmetric_difference(&self.sentinel_users) {
            if let Some(known) = self.known.get_mut(name) {
                known.is_sentinel_user = names.contains(name);
                self.unstored.insert(name.clone());
            }
        }
        self.sentinel_users = names;
    }

    /// Only the sentinels can commit an edit. If it changes their own password and they already use the new one, none
    /// could log in to do so. So this server accepts the edited passwords of their user beside the group's.
    pub(super) fn admit_sentinels(&mut self, cx: &mut Context) {
        for name in self.sentinel_users.iter().filter(|_| is_sharing(cx)).collect::<Vec<_>>() {
            let (Some(Some(edited)), Some(current)) = (self.edits.get(name), cx.hub.auth.acl.user(name))
            else {
                continue;
            };
            let mut user = current.clone();
            if current.has_password() {
                // A hash that a user has listed is a valid rule.
                edited.hashes().for_each(|hash| _ = user.apply(format!("#{hash}").as_bytes()));
            }
            if !user.has_passwords_of(current) {
                cx.hub.auth.acl.insert(user);
                let message = format!(
                    "no sentinel has logged in, so their user '{name}' also accepts the passwords of its edited line"
                );
                cx.log(Level::Warning, message);
            }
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
            self.forget_changes(name);
            self.reloaded.remove(name);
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
            let predates_sharing = self.files.defines(name) || matches!(user, Ok(None));
            let (first, line) =
                (KnownLine { predates_sharing, ..KnownLine::default() }, self.line_on_disk(name));
            self.known.entry(name.clone()).or_insert(first).digest = line;
            updates.extend(user.ok().map(|user| (name.clone(), user)));
        }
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
            let deleted = names.iter().filter(|name| !self.pending.contains_key(*name));
            self.install(cx, deleted.map(|name| (name.clone(), None)).collect(), None);
        }
        for name in &names {
            self.errors.remove(name);
            // The leader could not ask this server. New servers may get the same files, so they need the tombstone.
            if self.is_in_files(name) && is_sharing(cx) {
                self.pending.entry(name.clone()).or_insert(None);
            }
            self.forget_unless_defined(name);
            self.note_overridden(cx, name);
        }
        self.unstored.extend(names);
    }

    fn forget_changes(&mut self, name: &str) {
        self.edits.remove(name);
        self.agreed.remove(name);
        self.pending.remove(name);
        self.local_changes.remove(name);
    }

    fn forget_unless_defined(&mut self, name: &str) {
        if self.is_in_files(name) {
            return;
        }
        self.known.remove(name);
        self.forget_changes(name);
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

    /// Under `share-users no`, ACL LOAD is a command on the users whose lines were edited.
    pub(super) fn note_local_load(&mut self, cx: &Context) {
        if !is_sharing(cx) {
            self.local_changes.extend(self.edits.clone());
        }
    }

    /// `share-users` is no longer `no`. The group gets the changes that commands have made meanwhile, or a revocation
    /// without a leader would be undone.
    pub(super) fn resume_sharing(&mut self, cx: &mut Context, state: &SharedState) {
        for (name, user) in std::mem::take(&mut self.local_changes) {
            if self.shared_user(cx, state, &name).is_ok_and(|shared| !is_same(shared.as_ref(), user.as_ref()))
            {
                self.pending.insert(name, user);
            }
        }
        self.apply_all(cx, state);
        self.refresh_overridden(cx);
    }

    fn apply_all(&mut self, cx: &mut Context, state: &SharedState) {
        if !is_sharing(cx) {
            return;
        }
        let names =
            Vec::from_iter(self.known.keys().filter(|name| !self.pending.contains_key(*name)).cloned());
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

    /// Takes the files as they were just read, and installs the users that are not shared.
    pub(super) fn reload(&mut self, cx: &mut Context, state: &SharedState, files: Files) {
        let mut own = differences(cx, &files, |name| files.user(cx, name));
        own.retain(|name, _| !is_sharing(cx) || !self.known.contains_key(name));
        self.install(cx, own, None);
        self.files = files;
        self.find_edits(cx, state, None);
    }

    /// Call it before [`Self::reload`], unless the server is starting or has no group.
    pub(super) fn note_reload(&mut self, cx: &Context, files: &Files) {
        let changed = differences(cx, files, |name| files.user(cx, name)).into_keys();
        let room = USERS_MAX.saturating_sub(self.reloaded.len());
        self.reloaded.extend(changed.filter(|name| !self.known.contains_key(name)).take(room));
    }

    /// The group has taken these files from `client`.
    pub(super) fn on_loaded(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        files: Files,
        client: Option<SessionId>,
    ) {
        self.reloaded.clear();
        self.on_saved(cx, state, files, client);
    }

    /// The files have the users that were in effect a moment ago, so none of their lines is an edit.
    pub(super) fn on_saved(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        files: Files,
        client: Option<SessionId>,
    ) {
        for (name, known) in &mut self.known {
            if known.digest != files.lines().digest(name) {
                known.digest = files.lines().digest(name);
                self.unstored.insert(name.clone());
            }
        }
        self.files = files;
        self.find_edits(cx, state, client);
    }

    /// Compares each loaded line with the known one. Call it when the files were just read or written.
    fn find_edits(&mut self, cx: &mut Context, state: &SharedState, client: Option<SessionId>) {
        self.look_at_disk();
        self.agreed.clear();
        self.refusal = None;
        let (earlier, mut restored) = (std::mem::take(&mut self.edits), Updates::new());
        for name in Vec::from_iter(self.known.keys().cloned()) {
            let line = self.files.lines().digest(&name);
            if earlier.contains_key(&name) || self.known[&name].digest != line {
                let Ok(shared) = self.shared_user(cx, state, &name) else { continue };
                let own = self.files.user_to_share(cx, &name, shared.as_ref());
                let Some(known) = self.known.get_mut(&name) else { continue };
                // Without a line, `default` may run everything. A file that was generated again must not grant that.
                let has_changed = known.digest != line && (line.is_some() || name != "default");
                if has_changed && !is_same(own.as_ref(), shared.as_ref()) {
                    self.edits.insert(name.clone(), own);
                } else {
                    known.digest = line;
                    self.unstored.insert(name.clone());
                }
                // An earlier edit may have taken effect here, through `apply_edits` or `admit_sentinels`.
                if earlier.get(&name).is_some_and(|edit| self.edits.get(&name) != Some(edit))
                    && !self.pending.contains_key(&name)
                {
                    restored.insert(name.clone(), shared);
                }
            }
            if !state.users.contains_key(&name) && !self.is_in_files(&name) {
                self.forget_unless_defined(&name);
                self.unstored.insert(name);
            }
        }
        if is_sharing(cx) {
            self.install(cx, restored, client);
        }
        self.refresh_overridden(cx);
    }

    /// The files now hold the users of the former group.
    pub(super) fn forget_shared(&mut self) {
        self.known.clear();
        self.edits.clear();
        self.agreed.clear();
        self.pending.clear();
        self.local_changes.clear();
        self.errors.clear();
        self.overridden.clear();
    }

    pub(super) fn refresh_overridden(&mut self, cx: &Context) {
        let names = self.files.names().chain(self.edits.keys().map(String::as_str));
        self.overridden = names.filter(|name| self.is_overridden(cx, name)).map(str::to_owned).collect();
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
            && (self.files.defines(name) || self.edits.contains_key(name))
            && self.files.lines().digest(name) == self.line_on_disk(name)
            && !self.pending.contains_key(name)
            && !is_same(self.files.user(cx, name).as_ref(), cx.hub.auth.acl.user(name))
    }
}

fn is_sharing(cx: &Context) -> bool {
    cx.config.stock.share_users != ShareUsers::No
}

fn is_same(one: Option<&User>, other: Option<&User>) -> bool {
    one == other || one.map(User::full_text) == other.map(User::full_text)
}

fn user_digest(user: &Option<User>) -> Digest {
    digest_of(&user.as_ref().map(User::full_text).unwrap_or_default())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_being_written_removes_no_user() {
        let lines = |definitions: &[&str]| Lines::of(definitions.iter().copied());
        let loaded = lines(&["guest on", "team on"]);
        let known =
            |name: &str| (name.to_owned(), KnownLine { digest: loaded.digest(name), ..KnownLine::default() });
        let mut users = Users {
            known: BTreeMap::from(["guest", "team"].map(known)),
            files: Files::new(BTreeMap::new(), loaded.clone(), true),
            ..Users::default()
        };
        let mut versions = [lines(&[]), lines(&["guest on"])].into_iter();
        users.set_reader(Box::new(move || versions.next().map_or(OnDisk::AsBefore, OnDisk::Lines)));
        let reports = [(); 3].map(|()| Vec::from_iter(users.changed_lines().into_keys()));
        assert_eq!(reports, [vec![], vec![], vec!["team"]]);
    }
}
