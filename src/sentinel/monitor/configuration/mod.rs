//! Reads the users and data settings of each server, so that the status can compare them. The admission check of
//! stock servers uses the settings too.

mod poll;
pub(super) mod replication_login;
pub(crate) mod settings;

use super::info::InstanceInfo;
use super::instances::Instance;
use super::request::Request;
use super::{Monitor, probe, timers};
use crate::base::model::Address;
use crate::base::model::shared_state::{Revision, ServerReport, SharedState};
use crate::base::resp::{RedisError, Reply, redis_error};
use crate::base::session::acl::digests::Users;
use crate::base::stdx::digest::digest;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::Ledger;
use poll::Poll;
use settings::Settings;
use std::collections::BTreeMap;

const INTERVAL: Duration = Duration::from_secs(5);
/// A larger fleet is read less often, so that the cost stays constant.
const SERVERS_PER_INTERVAL: usize = 100;
/// Limits the cost of a long ACL LIST in the same way.
const PAUSE_PER_USER: Duration = Duration::from_millis(20);
/// Covers a leader election and a few INFO periods.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);
const QUOTED_CHARS_MAX: usize = 320;

#[derive(Clone, Debug, Default)]
pub struct ServerConfiguration {
    pub(crate) settings: Poll<Settings>,
    pub(crate) users: Poll<Users>,
    /// The error of the last CONFIG SET, by setting. Only the leader has any.
    rejections: BTreeMap<String, String>,
    generation: u64,
    /// The revision of the shared state on the server or, if the server stores none, in the ledger.
    revision: Revision,
    behind_since: Option<Instant>,
    next_read: Option<Instant>,
}

impl ServerConfiguration {
    /// The server has lacked a part of the shared state for longer than its distribution takes.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.behind_since.is_some_and(|since| now.since(since) > APPLY_TIME_MAX)
    }

    pub(crate) fn rejection(&self, shared: &SharedState, name: &str) -> Option<&str> {
        self.rejections.get(name).filter(|_| self.revision == shared.revision).map(String::as_str)
    }

    /// The shared settings that the server is not known to have.
    pub(crate) fn missing<'a>(&'a self, shared: &'a SharedState) -> impl Iterator<Item = (&'a str, &'a str)> {
        shared
            .setting_values()
            .filter(|(name, value)| self.settings.latest().and_then(|it| it.get(name)) != Some(value))
    }

    /// Discards what a new connection or a new shared state has outdated.
    fn observe(&mut self, now: Instant, info: &InstanceInfo, shared: Option<&SharedState>) {
        let (report, wanted) = (shared_report(info), shared.map_or(0, |state| state.revision));
        let revision = report.map_or(wanted, |report| report.revision);
        if self.generation != info.generation {
            self.settings.reconnected();
            self.users.reconnected();
        }
        if (self.generation, self.revision) != (info.generation, revision) {
            (self.generation, self.revision) = (info.generation, revision);
            self.settings.discard_reading();
            self.users.discard_reading();
            self.rejections.clear();
            (self.behind_since, self.next_read) = (None, None);
        }
        let is_behind = match report {
            Some(_) => revision < wanted,
            None => !info.loading && shared.is_some_and(|state| self.missing(state).next().is_some()),
        };
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
    }
}

impl Monitor {
    /// Sends the reads that are due. Call it after each INFO, so that they need no timer of their own.
    pub(crate) fn read_configuration(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        actions: &mut Vec<Action>,
    ) {
        let count = self.registry.len();
        let Some(instance) =
            self.registry.get_mut(address).filter(|it| !it.retired && it.current_info().is_some())
        else {
            return;
        };
        let Some(group) = ledger.group(&instance.group) else { return };
        let shared = ledger.shared_state(group);
        let Instance {
            last_known_info: Some(info), stats, configuration: known, read_only, whole_info, ..
        } = &mut *instance
        else {
            return;
        };
        known.observe(now, info, shared);
        let awaits_config_set = known.behind_since.is_some() && shared_report(info).is_none();
        let is_due =
            known.next_read.is_none_or(|at| at <= now) || (awaits_config_set && !known.is_overdue(now));
        let is_alone = group.replicas.is_empty() && group.shard_of().is_none() && shared.is_none();
        if !is_due || is_alone || group.failing_over() || info.loading {
            return;
        }
        // A server without an eviction policy does not have the settings of Redis.
        let Some(stats) = stats.as_ref().filter(|stats| stats.memory.policy.is_some()) else { return };
        let interval = INTERVAL * count.div_ceil(SERVERS_PER_INTERVAL) as u32;
        known.next_read = Some(timers::aligned_deadline(now, interval, address, count));
        let mut requests = Vec::new();
        if !*read_only && (known.settings.may_send(now) || awaits_config_set) {
            known.settings.sent(now);
            requests.push(settings::read_request(info, shared));
        } else if *read_only || known.settings.is_refused() {
            // Only the full INFO has these values, so they are as old as that is.
            let read_at = whole_info.map_or(now, |(_, at)| at);
            let settings = Settings::from_stats(stats);
            known.settings.record(read_at, digest(&settings), || settings);
        }
        if !*read_only && known.users.may_send(now) {
            known.users.sent(now);
            requests.push(Request::ReadUsers);
        }
        for request in requests {
            probe::send(instance, address, now, request, group, &mut self.next_request, actions);
        }
    }

    /// Records the reply to CONFIG GET, CONFIG SET or ACL LIST. The group's regular check acts on it.
    pub(crate) fn on_configuration_reply(
        &mut self,
        now: Instant,
        address: &Address,
        request: &Request,
        reply: &Reply,
    ) {
        let Some(Instance { configuration: known, .. }) = self.registry.get_mut(address) else { return };
        let source = |items: &[Reply]| items.iter().fold(0, |sum: u64, item| digest((sum, item.as_bytes())));
        match request {
            Request::ReadSettings { names, .. } => {
                known.settings.answered(now, reply.error_kind(), Duration::ZERO);
                if let Some(items) = reply.as_array() {
                    known
                        .settings
                        .record(now, digest((names, source(items))), || Settings::parse(names, items));
                }
            }
            Request::ReadUsers => {
                let count = reply.as_array().map_or(0, <[Reply]>::len);
                known.users.answered(now, reply.error_kind(), PAUSE_PER_USER * count as u32);
                if let Some(items) = reply.as_array() {
                    let lines = items.iter().filter_map(Reply::as_bytes).map(String::from_utf8_lossy);
                    known.users.record(now, source(items), || Users::parse(lines));
                }
            }
            Request::SetSetting { name, .. } => match config_refusal(reply) {
                Some(reason) => _ = known.rejections.insert(name.clone(), reason),
                None => _ = known.rejections.remove(name),
            },
            _ => {}
        }
    }
}

/// `None` for a stock server, which does not store the shared state.
pub(crate) fn shared_report(info: &InstanceInfo) -> Option<&ServerReport> {
    info.bundled.as_ref()?.shared.as_deref()
}

/// Why CONFIG failed, unless the cause passes by itself. The new name of a renamed command is a secret, so errors
/// that contain it are not quoted.
pub(crate) fn config_refusal(reply: &Reply) -> Option<String> {
    let error = reply.error()?;
    Some(match RedisError::of(error) {
        RedisError::Loading | RedisError::Busy | RedisError::MasterDown => return None,
        RedisError::NoPerm => "the sentinels' ACL user needs +config|get and +config|set".to_owned(),
        RedisError::UnknownCommand => {
            "it has no CONFIG command; set the new name in rename-commands".to_owned()
        }
        _ => printable(redis_error::without_code(error)),
    })
}

/// Shortens a server's text for a message, in which backticks would mark a command.
pub(crate) fn printable(text: &str) -> String {
    let mut chars = text.chars().map(|c| if c.is_control() || c == '`' { '?' } else { c });
    let start: String = chars.by_ref().take(QUOTED_CHARS_MAX).collect();
    if chars.next().is_some() { start + "..." } else { start }
}
