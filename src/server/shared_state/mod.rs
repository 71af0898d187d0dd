//! The users and settings that this server shares with its group or cluster. The sentinels send them as one
//! [`SharedState`], which overrides the server's own configuration.
//! See `docs/internals/data-server.md#shared-users-and-settings`.
//!
//! - `settings` and `users` apply the state. `files` is what the server's own files say about users.
//! - `change` computes the result of an ACL command, and `lockout` refuses a dangerous one.
//! - `requests` holds those commands until the leader has committed them.
//! - `unsaved` finds the changes that a restart would undo although they were saved.
//! - `definition` is the text of one shared user, `stored` the file, and `command` parses the sentinels' commands.

mod change;
pub(super) mod command;
mod definition;
mod files;
mod lockout;
mod requests;
mod settings;
mod stored;
mod unsaved;
mod users;

pub(crate) use requests::grant_remedy;

use crate::base::config::server::ServerConfig;
use crate::base::config::server::share_users::ShareUsers;
use crate::base::model::rotation::RotationState;
use crate::base::model::shared_state::{
    AgreedEdits, RequestOutcome, Revision, ServerReport, SharedState, TombstoneQuery, Update, UserSharing,
};
use crate::base::session::login::Login;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Level;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::orders::Supervisor;
pub(super) use change::Change;
use definition::Definition;
pub(super) use files::Files;
pub(crate) use files::{Lines, OnDisk, ReadOnDisk};
pub(super) use lockout::check_request;
use requests::Requests;
use settings::Settings;
use std::collections::BTreeSet;
use std::sync::Arc;
use stored::Stored;
use users::Users;

/// After a start, the sentinels get this long to read the stored state before that of a peer may replace it.
const SENTINELS_FIRST_FOR: Duration = Duration::from_secs(5);

/// Longer than the sentinels take to connect to a server that has started.
const SENTINELS_LOCKED_OUT_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct GroupState {
    state: SharedState,
    settings: Settings,
    users: Users,
    requests: Requests,
    /// The server had a group before this start, so an edited line must wait for the other servers' files.
    was_supervised: bool,
    /// Since when no sentinel is connected.
    without_sentinels_since: Option<Instant>,
    /// The directives that CONFIG SET has changed since the start.
    set_at_runtime: BTreeSet<&'static str>,
    writer: stored::Writer,
    is_store_due: bool,
    /// Whether the next start would load the AOF, given the stored state.
    starts_from_aof: bool,
    store_error: Option<String>,
}

/// The components that know the sentinels and the replicas.
#[derive(Clone, Copy)]
pub(crate) struct Peers<'a> {
    pub(crate) replication: &'a Replicator,
    pub(crate) supervisor: &'a Supervisor,
}

impl GroupState {
    pub(crate) fn new(cx: &Context) -> Self {
        GroupState {
            state: SharedState::default(),
            settings: Settings::new(&cx.config),
            users: Users::default(),
            requests: Requests::default(),
            was_supervised: false,
            without_sentinels_since: None,
            set_at_runtime: BTreeSet::new(),
            writer: stored::Writer::default(),
            is_store_due: false,
            starts_from_aof: cx.config.aof.enabled,
            store_error: None,
        }
    }

    pub(crate) fn state(&self) -> &SharedState {
        &self.state
    }

    pub(crate) fn note_earlier_supervision(&mut self) {
        self.was_supervised = true;
    }

    /// Installs the content of the file of the last run. The caller then applies the settings.
    pub(crate) fn restore(&mut self, cx: &mut Context, file: &[u8], is_own: bool) -> Result<(), String> {
        let Stored { state, mut known } = Stored::decode(file)?;
        if !is_own {
            // Each difference from the other server's files would count as an edit.
            known.clear();
        }
        self.state = state;
        self.settings.mark_due();
        self.starts_from_aof = self.settings.enables_aof(&self.state);
        self.users.restore(cx, &self.state, known);
        if !self.was_supervised {
            self.users.apply_edits(cx);
        }
        self.users.log_overridden(cx);
        Ok(())
    }

    /// Applies an update if it is newer and fits, and returns the resulting revision. The caller then applies the
    /// settings.
    pub(crate) fn accept(&mut self, cx: &mut Context, update: Update) -> Revision {
        if !(update.since..update.state.revision).contains(&self.state.revision) {
            return self.state.revision;
        }
        let Update { since, state, mut dropped, .. } = update;
        let mut state = Arc::unwrap_or_clone(state);
        let (mut entries, mut changed) = (std::mem::take(&mut self.state.users), Vec::new());
        if since == 0 {
            // The users of another group's state return to the files. Those of the same state were deleted.
            let is_deleted = |name: &String| {
                state.owner == self.state.owner
                    && entries.get(name).is_none_or(|it| it.revision <= state.compacted)
            };
            let names = entries.keys().chain(self.users.known().keys());
            let missing = BTreeSet::from_iter(names.filter(|name| !state.users.contains_key(*name)));
            (dropped, changed) = missing.into_iter().cloned().partition(is_deleted);
        }
        dropped.iter().chain(&changed).for_each(|name| drop(entries.remove(name)));
        for (name, entry) in std::mem::take(&mut state.users) {
            if entries.get(&name) != Some(&entry) {
                changed.push(name.clone());
                entries.insert(name, entry);
            }
        }
        self.state = SharedState { users: entries, ..state };
        self.is_store_due = true;
        self.settings.mark_due();
        self.users.on_tombstones_dropped(cx, dropped);
        self.users.apply_changes(cx, &self.state, changed, self.requests.current_client());
        self.state.revision
    }

    /// The revision to name when this server asks a peer for the state, if it should. The sentinels may log in as a
    /// shared user that it lacks.
    pub(crate) fn revision_to_exceed(
        &self,
        cx: &Context,
        peers: Peers<'_>,
        now: Instant,
    ) -> Option<Revision> {
        let may_replace = self.state.revision == 0 || now.since(cx.started.mono) >= SENTINELS_FIRST_FOR;
        let is_needed = cx.config.stock.share_users != ShareUsers::No && !peers.supervisor.has_seen_fleet();
        (may_replace && is_needed).then_some(self.state.revision)
    }

    pub(crate) fn accept_from_peer(&mut self, cx: &mut Context, reply: &[u8]) {
        if reply.starts_with(b"NOPERM") {
            let message = "another server refuses the group's users to the login of replication; if the sentinels \
                           cannot log in here, give that user +vedette|getshared, or name it as masteruser";
            return cx.log(Level::Warning, message);
        }
        match Update::decode(reply) {
            Ok(update) if self.state.revision == 0 || update.state.owner == self.state.owner => {
                cx.log(Level::Info, "received the group's users and settings from another server");
                self.accept(cx, update);
            }
            Ok(_) => {}
            Err(reason) => {
                cx.log(Level::Warning, format!("cannot take another server's shared users: {reason}"))
            }
        }
    }

    /// The state for a peer that has this revision, if it is newer.
    pub(crate) fn state_for_peer(
        &self,
        cx: &Context,
        session: &Session,
        revision: Revision,
    ) -> Result<Option<Vec<u8>>, &'static str> {
        if cx.config.masteruser.as_deref() != Some(session.user.as_str()) && !may_read_hashes(cx, session) {
            return Err(
                "NOPERM only masteruser, or a user who may run 'vedette|getshared', gets the shared users",
            );
        }
        Ok((self.state.revision > revision).then(|| self.state.encode()))
    }

    pub(crate) fn needed_tombstones<'a>(&mut self, query: &'a TombstoneQuery) -> Vec<&'a String> {
        self.users.needed_tombstones(query)
    }

    pub(crate) fn encoded_changed_lines(&mut self) -> Vec<u8> {
        serde_json::to_vec(&self.users.changed_lines()).unwrap_or_default()
    }

    pub(crate) fn on_edits_agreed(&mut self, agreed: AgreedEdits) {
        self.users.on_edits_agreed(agreed);
    }

    pub(crate) fn note_sentinel_login(&mut self, sentinel: SessionId, login: Login) {
        self.requests.note_login(sentinel, login);
    }

    /// Call it periodically, when every session is in the hub.
    pub(crate) fn watch_sentinel_logins(&mut self, cx: &mut Context, supervisor: &Supervisor, now: Instant) {
        if self.users.known().is_empty() {
            return;
        }
        let sessions = supervisor.fleet_sessions().filter_map(|id| cx.hub.session(id));
        let names = BTreeSet::from_iter(sessions.map(|session| session.user.clone()));
        if !names.is_empty() {
            self.without_sentinels_since = None;
            self.users.note_sentinel_users(names);
        } else if now.since(*self.without_sentinels_since.get_or_insert(now)) >= SENTINELS_LOCKED_OUT_AFTER {
            self.users.admit_sentinels(cx);
        }
    }

    pub(crate) fn set_file_reader(&mut self, read: ReadOnDisk) {
        self.users.set_reader(read);
    }

    /// With `no`, the users stay as they are, so that opting out disconnects no client.
    pub(crate) fn on_sharing_changed(&mut self, cx: &mut Context, before: ShareUsers) {
        if cx.config.stock.share_users == ShareUsers::No {
            self.users.refresh_overridden(cx);
        } else if before == ShareUsers::No {
            self.users.resume_sharing(cx, &self.state);
        }
    }

    /// Call it after an ACL SETUSER or ACL DELUSER that did not go through the leader.
    pub(crate) fn on_local_command(&mut self, cx: &Context, argv: &[&[u8]]) {
        match Change::parse(argv) {
            Ok(Change::SetUser { name, .. }) => self.users.note_local_changes(cx, vec![name]),
            Ok(Change::DeleteUsers(names)) => self.users.note_local_changes(cx, names),
            _ => {}
        }
    }

    /// Call it after an ACL LOAD that did not go through the leader.
    pub(crate) fn on_local_load(&mut self, cx: &Context) {
        self.users.note_local_load(cx);
    }

    /// After a return to an earlier `requirepass`, the next start would accept the passwords that were shared under it.
    pub(crate) fn on_requirepass_changed(&mut self, cx: &Context) {
        self.users.note_overridden(cx, "default");
        let is_outdated = |shared: Definition| {
            shared.passwords.apply_to(&cx.config)
                && cx.hub.auth.acl.user("default").is_some_and(|own| !own.has_passwords_of(&shared.user))
        };
        if Definition::find(&self.state, "default").is_some_and(is_outdated) {
            self.requests.push_once(Change::DefaultPasswords);
        }
    }

    /// The names and values to set now. Report each result to [`Self::setting_applied`].
    pub(crate) fn due_settings(&mut self, now: Instant) -> Vec<(String, String)> {
        self.settings.take_due(&self.state, now)
    }

    pub(crate) fn setting_applied(&mut self, cx: &mut Context, name: &str, result: Result<(), String>) {
        self.settings.record(cx, &self.state, name, result);
    }

    /// A state that turns the AOF on is stored only once the AOF is complete. Otherwise a restart could load an
    /// AOF from long ago instead of the snapshot.
    pub(crate) fn store_if_due(&mut self, cx: &mut Context, is_aof_complete: bool) {
        if !self.is_store_due && !self.users.has_unstored() {
            return;
        }
        let enables_aof = self.settings.enables_aof(&self.state);
        if enables_aof && !self.starts_from_aof && !is_aof_complete {
            return;
        }
        (self.is_store_due, self.starts_from_aof) = (false, enables_aof);
        let changed = self.users.take_unstored();
        cx.actions.push(self.writer.store(&self.state, self.users.known(), &changed));
    }

    pub(crate) fn on_stored(&mut self, result: Result<(), String>) {
        self.is_store_due |= result.is_err() && self.writer.on_failure();
        self.store_error = result.err();
    }

    /// Whether ACL changes go through the leader.
    pub(crate) fn shares_users(&self, cx: &Context, peers: Peers<'_>) -> bool {
        // A new server can get the group's users before it has stored its first order.
        let is_joining = self.state.revision > 0 && peers.supervisor.fleet_sessions().next().is_some();
        cx.config.stock.share_users != ShareUsers::No && (peers.replication.is_supervised() || is_joining)
    }

    /// Queues a change. Its client must be blocked until the reply.
    pub(crate) fn submit(&mut self, client: SessionId, change: Change) -> Result<(), String> {
        self.requests.push(Some(client), change)
    }

    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.is_empty() || self.users.has_changes_to_offer()
    }

    /// Call it between batches, when every session is in the hub.
    pub(crate) fn advance(&mut self, cx: &mut Context, peers: Peers<'_>, now: Instant) {
        let peers = self.shares_users(cx, peers).then_some(peers);
        self.requests.advance(cx, &mut self.users, &self.state, peers, now);
    }

    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        self.requests.next_wakeup()
    }

    pub(crate) fn encoded_request(&self) -> Option<Vec<u8>> {
        self.requests.open().map(change::Part::encode)
    }

    pub(crate) fn end_request(&mut self, cx: &mut Context, now: Instant, id: u64, outcome: RequestOutcome) {
        self.requests.end(cx, &mut self.users, &self.state, now, id, outcome);
    }

    /// Takes the users of the server's files at startup, on SIGHUP, or for an ACL LOAD that stays local. In a group, a
    /// shared user stays as it is.
    pub(crate) fn reload_users(&mut self, cx: &mut Context, peers: Peers<'_>, files: Files) {
        if peers.replication.is_supervised() {
            self.users.note_reload(cx, &files);
        }
        if files.has_stale_default(cx) {
            let message = "the line of the default user lacks the password of requirepass-file, which replaces the \
                           line's passwords; list further ones in requirepass-extra-file";
            cx.log(Level::Warning, message);
        }
        self.users.reload(cx, &self.state, files);
        if !self.shares_users(cx, peers) {
            self.users.apply_edits(cx);
        }
        if !self.users.known().is_empty() {
            self.users.log_overridden(cx);
        }
    }

    pub(crate) fn has_stale_default(&self, cx: &Context) -> bool {
        self.users.files().has_stale_default(cx)
    }

    /// On a released server, ACL LOAD and ACL SAVE end the effect of the former group's users.
    pub(crate) fn leave_former_group(&mut self, is_supervised: bool) {
        if !is_supervised && !self.users.known().is_empty() {
            self.state.users.clear();
            self.users.forget_shared();
            self.detach();
        }
    }

    /// Call it when the server has written its users into its files, which now have these lines.
    pub(crate) fn on_users_saved(&mut self, cx: &mut Context, lines: Lines, is_supervised: bool) {
        self.leave_former_group(is_supervised);
        let acl = &cx.hub.auth.acl;
        let files = Files::new(acl.table().clone(), lines, acl.has_file);
        self.users.on_saved(cx, &self.state, files, None);
    }

    /// The configuration that CONFIG REWRITE writes. Group settings stay out of the file, or they could not be unset.
    pub(crate) fn config_to_rewrite(&self, running: ServerConfig, is_supervised: bool) -> ServerConfig {
        if is_supervised { self.settings.without_shared(running, &self.state) } else { running }
    }

    pub(crate) fn on_config_rewritten(
        &mut self,
        cx: &mut Context,
        written: ServerConfig,
        is_supervised: bool,
    ) {
        if written.aclfile.is_none() {
            let lines = self.users.rewritten_lines();
            self.on_users_saved(cx, lines, is_supervised);
        }
        if !is_supervised && !self.state.settings.is_empty() {
            cx.log(Level::Info, "the configuration file now holds the settings of the former group");
            self.state.settings.clear();
            self.settings = Settings::new(&written);
            self.detach();
        }
        self.settings.set_files(written);
    }

    /// A released server has moved a part of the state into its own files. The rest gets the lowest revision, so
    /// that it cannot pass for a state that the sentinels committed.
    fn detach(&mut self) {
        let state = &mut self.state;
        state.users.values_mut().for_each(|entry| entry.revision = 1);
        state.settings.values_mut().for_each(|entry| entry.revision = 1);
        state.revision = u64::from(!state.users.is_empty() || !state.settings.is_empty());
        state.compacted = 0;
        self.writer.require_rewrite();
        self.is_store_due = true;
    }

    /// The value of the INFO field `vedette_shared`.
    pub(crate) fn report(&self, cx: &Context, asking: &Session) -> String {
        let sharing = match cx.config.stock.share_users {
            ShareUsers::No => UserSharing::No,
            ShareUsers::Auto | ShareUsers::Yes => UserSharing::Yes,
        };
        let error = self.settings.error().or(self.users.error()).or(self.store_error.as_deref());
        let report = ServerReport {
            revision: self.state.revision,
            sharing,
            request: self.requests.open().map(change::Part::id),
            error: error.map(str::to_owned),
            takes_updates: true,
            overridden: if may_read_hashes(cx, asking) { self.users.overridden() } else { Vec::new() },
            has_edits: self.users.has_edits(),
            has_aclfile: cx.hub.auth.acl.has_file,
            rotation: RotationState {
                accepts_both_passwords: cx.hub.is_rotating_password(),
                allows_plaintext: cx.config.tls_port != 0 && cx.config.tls.allow_plaintext,
                ..RotationState::default()
            },
        };
        serde_json::to_string(&report).unwrap_or_default()
    }
}

fn may_read_hashes(cx: &Context, session: &Session) -> bool {
    cx.hub.auth.acl.allows(&session.user, "vedette|getshared")
}
