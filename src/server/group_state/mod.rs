//! The users and settings that this server shares with its group or cluster. The sentinels send them as one
//! [`SharedState`], which overrides the server's own configuration. See `docs/internals/shared-users.md`.
//!
//! - `settings` and `users` apply the state, and remember what the server's own files say.
//! - `change` computes the result of an ACL command, and `lockout` refuses a dangerous one.
//! - `requests` holds those commands until the leader has committed them.
//! - `definition` is the text of one shared user, and `command` parses the sentinels' commands.

mod change;
pub(super) mod command;
mod definition;
mod lockout;
mod requests;
mod settings;
mod users;

use crate::config::server::ServerConfig;
use crate::config::server::share_users::ShareUsers;
use crate::model::shared_state::{RequestOutcome, Revision, ServerReport, SharedState, UserSharing};
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervisor::Supervisor;
use crate::server::{Action, Level};
use crate::session::{Session, SessionId};
use crate::stdx::time::Instant;
pub(super) use change::Change;
use definition::Definition;
pub(super) use lockout::check_request;
use requests::Requests;
use settings::Settings;
use users::Users;

pub(crate) struct GroupState {
    state: SharedState,
    settings: Settings,
    users: Users,
    requests: Requests,
    /// The server had a group before this start, so its users may differ from the others' on purpose.
    was_supervised: bool,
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
            users: Users::new(cx),
            requests: Requests::default(),
            was_supervised: false,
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

    /// Installs the state of the last run. The caller then applies the settings.
    pub(crate) fn restore(&mut self, cx: &mut Context, state: SharedState) {
        self.accept(cx, state);
        self.is_store_due = false;
        self.starts_from_aof = self.settings.enables_aof(&self.state);
        self.users.log_overridden_files(cx);
    }

    /// Installs a state if it is newer, and returns the resulting revision. The caller then applies the settings.
    pub(crate) fn accept(&mut self, cx: &mut Context, state: SharedState) -> Revision {
        if state.revision > self.state.revision {
            self.state = state;
            self.is_store_due = true;
            self.settings.mark_due();
            self.apply_users(cx);
        }
        self.state.revision
    }

    /// Call it also when `share-users` has changed.
    pub(crate) fn apply_users(&mut self, cx: &mut Context) {
        self.users.apply(cx, &self.state, self.requests.current_client());
        if self.users.deletions_to_keep(&self.state).next().is_some() {
            self.requests.push_once(Change::KeepDeletions);
        }
    }

    /// After a return to an earlier `requirepass`, the next start would accept the passwords that were shared under it.
    pub(crate) fn on_requirepass_changed(&mut self, cx: &Context) {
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
        if !self.is_store_due {
            return;
        }
        let enables_aof = self.settings.enables_aof(&self.state);
        if enables_aof && !self.starts_from_aof && !is_aof_complete {
            return;
        }
        (self.is_store_due, self.starts_from_aof) = (false, enables_aof);
        let content = (self.state.revision > 0).then(|| self.state.encode().into());
        cx.actions.push(Action::StoreSharedState(content));
    }

    pub(crate) fn on_stored(&mut self, result: Result<(), String>) {
        self.store_error = result.err();
    }

    /// Whether ACL changes go through the leader.
    pub(crate) fn shares_users(&self, cx: &Context, peers: Peers<'_>) -> bool {
        if cx.config.stock.share_users == ShareUsers::No || !peers.replication.is_supervised() {
            return false;
        }
        // Sentinels of earlier releases name no fleet, and would never answer a request.
        let is_old_sentinel = |id: &SessionId| {
            cx.hub.session(*id).is_some_and(Session::is_named_sentinel)
                && !peers.supervisor.fleet_sessions().any(|known| known == *id)
        };
        // Until the first order after a restart, the release of the sentinels is unknown, so a change must wait.
        let supervision = peers.replication.supervision();
        let may_answer = peers.supervisor.has_seen_fleet() || supervision.last_order_at == Instant::ZERO;
        self.state.revision > 0 || (may_answer && !supervision.supervisors.iter().any(is_old_sentinel))
    }

    /// Queues a change. Its client must be blocked until the reply.
    pub(crate) fn submit(&mut self, client: SessionId, change: Change) -> Result<(), String> {
        self.requests.push(Some(client), change)
    }

    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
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
        self.requests.open().map(|request| request.encode())
    }

    pub(crate) fn end_request(&mut self, cx: &mut Context, now: Instant, id: u64, outcome: RequestOutcome) {
        self.requests.end(cx, &mut self.users, now, id, outcome);
    }

    /// Reads the `aclfile` at startup or on SIGHUP. A shared user changes only if its line was edited.
    pub(crate) fn reload_users(&mut self, cx: &mut Context, text: &str, file: &str) -> Result<(), String> {
        let loaded = cx.hub.auth.acl.parse_file(text, file)?;
        let edited = self.users.reload(cx, loaded);
        if edited.is_empty() { Ok(()) } else { self.requests.push(None, Change::Replace(edited)) }
    }

    /// Call it when the server's own files hold exactly the current users.
    pub(crate) fn on_users_in_files(&mut self, cx: &Context, is_supervised: bool) {
        self.users.set_files(cx, cx.hub.auth.acl.table().clone());
        if !is_supervised && !self.state.users.is_empty() {
            self.state.users.clear();
            self.users.forget_shared();
            self.detach();
        }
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
            self.on_users_in_files(cx, is_supervised);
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
        self.is_store_due = true;
    }

    /// The value of the INFO field `vedette_shared`.
    pub(crate) fn report(&mut self, cx: &Context, asking: &Session) -> String {
        let sharing = match cx.config.stock.share_users {
            ShareUsers::No => UserSharing::No,
            ShareUsers::Auto if self.was_supervised && self.state.users.is_empty() => UserSharing::IfEqual,
            ShareUsers::Auto | ShareUsers::Yes => UserSharing::Yes,
        };
        // The digest would help a user who may only read statistics to guess a weak password.
        let may_read_hashes =
            cx.hub.auth.acl.user(&asking.user).is_some_and(|user| user.may_run("vedette|getshared"));
        let error = self.settings.error().or(self.users.error()).or(self.store_error.as_deref());
        let report = ServerReport {
            revision: self.state.revision,
            sharing,
            request: self.requests.open().map(|request| request.id),
            error: error.map(str::to_owned),
            users_digest: if may_read_hashes { self.users.digest(cx).to_owned() } else { String::new() },
        };
        serde_json::to_string(&report).unwrap_or_default()
    }
}
