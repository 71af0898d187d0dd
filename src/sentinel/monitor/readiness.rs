//! Tries beforehand what a failover will need of each server: this sentinel's access to it, its own settings and disk,
//! and its login to the other servers. `fleet::readiness` combines the results of all sentinels.

use super::admission::FailedCommands;
use super::clock::ClockReading;
use super::configuration::{printable, replication_login};
use super::info::InstanceInfo;
use super::instances::{Instance, PingError};
use super::request::Request;
use super::{Monitor, sdown};
use crate::base::model::info::Info;
use crate::base::model::readiness::{LOGINS_MAX, ServerReport};
use crate::base::model::{Address, TlsFault};
use crate::base::resp::link::Rejection;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::digest::digest;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::{Group, Ledger};
use serde::{Deserialize, Serialize};

/// Just below two periods of INFO, after whose replies the checks are sent.
const INTERVAL: Duration = Duration::from_millis(3800);
/// A larger fleet is checked less often, so that the cost stays constant.
const SERVERS_PER_INTERVAL: usize = 100;
/// In such a fleet, a check waits up to this many intervals for other requests, to share their write and wakeup.
const INTERVALS_MAX: u32 = 3;
/// A permitted test counts as an error in the server's statistics, so it is repeated only in every nth interval, and only
/// if the sentinel cannot see whether the users have changed.
const INTERVALS_PER_BLIND_TEST: u32 = 4;
/// The logins of a bundled server end sooner, so only its disk can take this long.
const CHECK_TIME_MAX_MS: u64 = 8000;
/// How long the sentinels may take to remove their own `min-replicas-to-write` from a demoted master.
const RESTORE_TIME: Duration = Duration::from_secs(3);

/// A server checks the ACL before the arguments, and these are invalid, so the commands change nothing.
const TEST_SLAVEOF: &[&str] = &["SLAVEOF", "127.0.0.1", "acl-check"];
const TEST_PROMOTE: &[&str] = &["VEDETTE", "PROMOTE", "acl-check", "acl-check"];

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Proof<Fault> {
    Proven,
    Broken(Fault),
    Unknown,
}

/// Why a sentinel cannot use a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "cause")]
pub(crate) enum Cause {
    Silent,
    Credentials,
    Tls {
        fault: TlsFault,
    },
    MaxClients,
    ProtectedMode,
    /// New connections are closed or get no answer.
    Unanswered,
    /// `rule` names the command as an ACL rule does.
    Denied {
        rule: String,
    },
    UnknownSlaveof,
    NoInfo,
    /// A cause of a later release.
    #[serde(other)]
    Other,
}

impl From<Rejection> for Cause {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::MaxClients => Cause::MaxClients,
            Rejection::ProtectedMode => Cause::ProtectedMode,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AccessFault {
    #[serde(flatten)]
    pub cause: Cause,
    /// Only new connections fail. The open one would still serve a failover.
    pub is_link_usable: bool,
}

/// The results for one server.
#[derive(Clone, Debug, Default)]
pub struct ServerChecks {
    /// Why the last new connection failed, unless the server refused the login.
    pub(super) connection_fault: Option<Cause>,
    /// The connection on which the last check was sent, and when.
    sent: Option<(u64, Instant)>,
    /// A digest of what decides on the permission, at the last test of it.
    tested_rules: Option<u64>,
    /// `None` until the permission to change the server's role has been tested.
    permission: Option<Result<(), Cause>>,
    /// The users for which `VEDETTE CHECK` was denied. Each attempt would add to the server's ACL LOG.
    check_denied_for: Option<u64>,
    /// The last reply to `VEDETTE CHECK`, and when that was sent.
    report: Option<(Box<ServerReport>, Instant)>,
    is_overdue: bool,
    /// INFO shows that `min-replicas-to-write` is in effect, but not its value.
    pub(crate) needs_replicas: bool,
    pub(super) failed_commands: FailedCommands,
    pub(crate) clock: Option<ClockReading>,
}

impl ServerChecks {
    pub(super) fn observe(&mut self, info: &Info<'_>, facts: &InstanceInfo) {
        self.failed_commands.observe(info, facts);
        self.needs_replicas = info.get("min_slaves_good_slaves").is_some();
    }
}

impl Instance {
    /// Whether this sentinel could use the server in a failover.
    pub(crate) fn access(&self, group: &Group, now: Instant) -> Proof<AccessFault> {
        let blocked = |cause| Proof::Broken(AccessFault { cause, is_link_usable: false });
        let is_alive = self.refused_since.is_none() && !sdown::down(self, group, now);
        match self.complaint.filter(|_| is_alive) {
            Some(PingError::AuthRefused) => return blocked(Cause::Credentials),
            Some(PingError::Tls(fault)) => return blocked(Cause::Tls { fault }),
            Some(PingError::Rejected(rejection)) => return blocked(rejection.into()),
            _ if sdown::suspect(self, group, now) => return blocked(Cause::Silent),
            _ if self.has_outdated_info(now) => return blocked(Cause::NoInfo),
            _ if self.current_info().is_none() => return Proof::Unknown,
            _ => {}
        }
        if let Some(Err(cause)) = &self.checks.permission {
            return blocked(cause.clone());
        }
        let refusal = self.login_refused.then_some(Cause::Credentials).or(self.rejection.map(Cause::from));
        match refusal.or_else(|| self.checks.connection_fault.clone()) {
            Some(cause) => Proof::Broken(AccessFault { cause, is_link_usable: true }),
            None => Proof::Proven,
        }
    }

    /// Whether the last test has shown that this sentinel may promote the server.
    pub(crate) fn accepts_promotion(&self) -> bool {
        self.checks.permission == Some(Ok(()))
    }

    /// The operator's `min-replicas-to-write` on this server. The error is a lower bound, if the value is unknown.
    pub(crate) fn own_min_replicas(&self, group: &Group, address: &Address) -> Result<usize, usize> {
        let Some(info) = self.last_known_info.as_ref() else { return Err(0) };
        if let Some(managed) = group.managed.get(address) {
            return Ok(managed.own.count);
        }
        if !self.checks.needs_replicas {
            return Ok(0);
        }
        let may_be_ours = info.bundled.is_none()
            && group.settings.manage_min_replicas
            && *address != group.master
            && info.asked_at < self.role_since.max(self.link_since) + RESTORE_TIME;
        let value = match &self.checks.report {
            Some((report, _)) => Some(report.min_replicas),
            None => self
                .configuration
                .settings
                .latest()
                .and_then(|it| it.get("min-replicas-to-write")?.parse().ok()),
        };
        if may_be_ours { Err(0) } else { value.filter(|value| *value > 0).ok_or(1) }
    }

    /// Whether this server could log in to `target` as a replica.
    pub(crate) fn login_to(&self, address: &Address, target: &Instance) -> Proof<String> {
        let (Some(info), Some(_)) = (self.current_info(), target.current_info()) else {
            return Proof::Unknown;
        };
        if info.bundled.is_none() {
            return replication_login::compare(&self.configuration, &target.configuration);
        }
        let Some((report, asked_at)) = &self.checks.report else { return Proof::Unknown };
        let Some(login) = report.logins.iter().find(|login| login.address == *address) else {
            return Proof::Unknown;
        };
        let tried_at = asked_at.earlier_by(Duration::from_millis(login.age_ms));
        match &login.fault {
            // Either server may have been down or cut off at the time, or the target another process.
            _ if tried_at < target.link_since.max(self.link_since) => Proof::Unknown,
            Some(fault) => Proof::Broken(printable(fault)),
            None => Proof::Proven,
        }
    }

    /// Why a test write of this server has failed.
    pub(crate) fn disk_fault(&self) -> Option<String> {
        let (report, _) = self.current_info().and(self.checks.report.as_ref())?;
        match self.checks.is_overdue {
            true => Some("it does not finish".to_owned()),
            false => report.disk_fault.as_deref().map(printable),
        }
    }

    /// The directives that were edited in this process's file, and are not in force.
    pub(crate) fn edited_directives(&self) -> &[String] {
        let report = self.checks.report.as_ref().filter(|(_, asked_at)| *asked_at >= self.link_since);
        report.map_or(&[], |(report, _)| &report.edited)
    }

    /// Changes whenever the server's users do. `None` if the sentinel cannot tell.
    fn users_version(&self) -> Option<u64> {
        Some(self.configuration.users.changed_at()?.as_micros())
    }
}

impl Monitor {
    /// Sends the check that is due. Call it after each reply to INFO, so that it needs no timer of its own.
    pub(crate) fn check_readiness(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        address: &Address,
        actions: &mut Vec<Action>,
    ) {
        let interval = INTERVAL * self.registry.len().div_ceil(SERVERS_PER_INTERVAL) as u32;
        let Some(instance) = self.registry.get_mut(address) else { return };
        let since_sent = instance
            .checks
            .sent
            .filter(|(link, _)| *link == instance.generation)
            .map(|(_, at)| now.since(at));
        let waits_for_others = interval > INTERVAL && instance.asked.is_empty();
        let pause = if waits_for_others { interval * INTERVALS_MAX } else { interval };
        if since_sent.is_some_and(|since| since < pause) || instance.retired || instance.read_only {
            return;
        }
        let Some(group) = ledger.group(&instance.group) else { return };
        let Some(info) = instance.current_info().filter(|info| !info.loading) else { return };
        let (users, is_bundled) = (instance.users_version(), info.bundled.is_some());
        // A single server has no failover, and one that is too old has no check. Older results must not stay.
        if group.replicas.is_empty() || info.is_too_old() {
            let checks = &mut instance.checks;
            (checks.permission, checks.report, checks.is_overdue) = (None, None, false);
            return;
        }
        if group.failover.is_some() {
            return;
        }
        // Without ACL LIST, only the revision shows that a permission may have been granted.
        let revision = instance.shared_report().map(|report| report.revision);
        let rules = digest((instance.generation, users, revision, group.settings.renames.of("SLAVEOF")));
        let checks = &mut instance.checks;
        let is_check_denied = checks.check_denied_for == Some(rules);
        if !is_bundled || is_check_denied {
            (checks.report, checks.is_overdue) = (None, false);
        }
        let is_still_proven = checks.permission == Some(Ok(()))
            && checks.tested_rules == Some(rules)
            && (users.is_some()
                || since_sent.is_some_and(|since| since < interval * INTERVALS_PER_BLIND_TEST));
        let request = match is_bundled {
            true if !is_check_denied => None,
            _ if is_still_proven => return,
            true => Some(Request::TestPermission { words: TEST_PROMOTE }),
            false => Some(Request::TestPermission { words: TEST_SLAVEOF }),
        };
        (checks.sent, checks.tested_rules) = (Some((instance.generation, now)), Some(rules));
        let request = request.unwrap_or_else(|| {
            // The server sends its password to these addresses.
            let is_member = |at: &&Address| {
                *at != address && self.registry.get(at).is_some_and(|it| it.current_info().is_some())
            };
            let peers = group.instances().filter(is_member).take(LOGINS_MAX).cloned().collect();
            Request::CheckReadiness { group: group.name.clone(), peers }
        });
        self.send(now, group, address, request, actions);
    }

    /// Records the reply to a check. The group's regular check acts on it.
    pub(crate) fn on_readiness_reply(
        &mut self,
        address: &Address,
        request: &Request,
        asked_at: Instant,
        reply: &Reply,
    ) {
        let Some(Instance { checks, .. }) = self.registry.get_mut(address) else { return };
        let denied = |rule: &str| Err(Cause::Denied { rule: printable(rule) });
        let Request::TestPermission { words } = request else {
            if reply.error_kind().is_some_and(RedisError::is_permanent) {
                (checks.check_denied_for, checks.sent) = (checks.tested_rules.take(), None);
            }
            let report =
                reply.as_bytes().and_then(|json| serde_json::from_slice::<Box<ServerReport>>(json).ok());
            let Some(report) = report else { return };
            checks.permission = Some(report.denied.as_deref().map_or(Ok(()), denied));
            // One long check may only show that the process was paused.
            let is_long = |report: &ServerReport| report.running_ms > CHECK_TIME_MAX_MS;
            checks.is_overdue =
                is_long(&report) && checks.report.as_ref().is_some_and(|(last, _)| is_long(last));
            checks.report = Some((report, asked_at));
            return;
        };
        checks.permission = Some(match reply.error_kind() {
            Some(RedisError::Loading | RedisError::Busy | RedisError::NoAuth | RedisError::MasterDown) => {
                checks.tested_rules = None;
                return;
            }
            Some(kind) if kind.is_permanent() && *words == TEST_PROMOTE => denied("vedette"),
            Some(RedisError::NoPerm) => denied("slaveof"),
            Some(RedisError::UnknownCommand) => Err(Cause::UnknownSlaveof),
            _ => Ok(()),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::instances::Link;
    use super::*;
    use crate::base::model::readiness::LoginCheck;

    #[test]
    fn a_login_from_before_either_server_was_reached_again_is_unknown() {
        let (address, at) = (Address::new("a", 1), Instant::from_millis);
        let server = |link_ms| Instance {
            link: Link::Up,
            last_known_info: InstanceInfo::read("role:slave\nvedette_role:replica", at(100), 0),
            ..Instance::new("m", at(link_ms))
        };
        for (source_ms, target_ms, is_known) in [(0, 0, true), (60, 0, false), (0, 60, false)] {
            let logins =
                vec![LoginCheck { address: address.clone(), age_ms: 50, fault: Some("timeout".into()) }];
            let mut source = server(source_ms);
            source.checks.report =
                Some((Box::new(ServerReport { logins, ..ServerReport::default() }), at(100)));
            assert_eq!(source.login_to(&address, &server(target_ms)) != Proof::Unknown, is_known);
        }
    }
}
