//! Restores the shared users and settings that a backup carries, with `SENTINEL SHARED SET` and `ACL SETUSER`.
//!
//! They follow the data, so a failed restore changes none of them, and no application logs in to find its keys missing.

use super::Job;
use super::method::FEATURE_LEVEL;
use super::report::RestoreReport;
use crate::base::model::Address;
use crate::base::model::shared_state::UserSharing;
use crate::base::resp::{RedisError, Reply, redis_error};
use crate::base::stdx::text::{one_line, shell_word};
use crate::client::data::connection::Connection;
use crate::client::data::shared_state::server_report;
use crate::client::dataset::Dataset;
use crate::client::fleet::{Sent, list};
use crate::client::output::summary::counted;
use crate::client::progress::Progress;
use crate::data::backup::{SharedField, SharedRecord, is_restorable};
use crate::ops::backup::shared::read;
use indicatif::BinaryBytes;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const MEMORY_LIMIT: &str = "maxmemory";
/// A server waits 5 s for a leader before each TRYAGAIN.
const ATTEMPTS_MAX: usize = 3;
/// Resets the permissions of `default`, and keeps its passwords.
const RESET_PERMISSIONS: [&str; 5] = ["resetkeys", "resetchannels", "clearselectors", "alldbs", "-@all"];
/// Defaults that only some servers list.
const OPTIONAL_RULES: [&str; 2] = ["sanitize-payload", "alldbs"];

type Users = BTreeMap<String, Vec<String>>;

#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct SharedOptions {
    /// Set the backup's shared users even if the group has its own; this can bring back revoked logins
    #[arg(long)]
    pub(super) restore_users: bool,
    /// Set the backup's shared settings even if the group has other values
    #[arg(long)]
    pub(super) restore_settings: bool,
    /// Restore no users and no settings, even into a new group
    #[arg(long, conflicts_with_all = ["restore_users", "restore_settings"])]
    pub(super) data_only: bool,
}

impl SharedOptions {
    pub(super) fn is_explicit(self) -> bool {
        self.restore_users || self.restore_settings
    }

    /// Whether the restore sets what the group lacks without being asked.
    pub(super) fn is_automatic(self, replaces_all: bool) -> bool {
        replaces_all && !self.data_only
    }
}

/// What a restore would change, or has changed.
#[derive(Default, Serialize)]
pub(super) struct Changes {
    added_users: BTreeSet<String>,
    replaced_users: BTreeSet<String>,
    settings: BTreeMap<String, String>,
    /// The group may have deleted the added users on purpose.
    #[serde(skip)]
    may_revive: bool,
    /// The servers that get ACL SETUSER.
    #[serde(skip)]
    receivers: Vec<Address>,
}

impl Changes {
    fn user_count(&self) -> usize {
        self.added_users.len() + self.replaced_users.len()
    }

    fn is_empty(&self) -> bool {
        self.user_count() == 0 && self.settings.is_empty()
    }

    pub(super) fn describe_plan(&self) -> String {
        let added = match self.may_revive {
            true => "These users COME BACK, even if they were deleted on purpose",
            false => "These users are added",
        };
        let replaced = "These users get their EARLIER passwords and permissions back, even revoked ones";
        let is_default = |name: &&String| *name == "default";
        let others = self.replaced_users.iter().filter(|name| !is_default(name));
        let settings = self.settings.iter().map(|(name, value)| format!("{name} {}", shell_word(value)));
        let lines = [
            (added, Vec::from_iter(self.added_users.iter().cloned())),
            (replaced, others.cloned().collect()),
            (
                "This user gets its EARLIER permissions back, and keeps its passwords",
                self.replaced_users.iter().filter(is_default).cloned().collect(),
            ),
            ("These settings are set", settings.collect()),
        ];
        let mut text = String::new();
        for (label, names) in lines.iter().filter(|(_, names)| !names.is_empty()) {
            text += &format!("{label}: {}.\n", one_line(&names.join(", ")));
        }
        text
    }

    pub(super) fn describe_result(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        let (users, settings) = (counted(self.user_count(), "user"), counted(self.settings.len(), "setting"));
        format!("Restored {users} and {settings}.\n")
    }
}

/// Fails only if an option asks for something that is impossible. Other obstacles are warnings.
pub(super) fn plan(
    job: &mut Job,
    field: &SharedField,
    warnings: &mut Vec<String>,
) -> Result<Changes, String> {
    let options = job.options.shared;
    if !options.is_explicit() && !options.is_automatic(job.replaces_all()) {
        return Ok(Changes::default());
    }
    let result = match (field.record(), field.error()) {
        (Some(record), _) => compare(job, record, warnings),
        (None, Some(error)) => Err(error.to_owned()),
        (None, None) => {
            if options.is_explicit() {
                warnings.push("the backup has no shared users and no shared settings".to_owned());
            }
            Ok(Changes::default())
        }
    };
    match result {
        Err(reason) if !options.is_explicit() => {
            warnings.push(format!("no users or settings are restored: {reason}"));
            Ok(Changes::default())
        }
        result => result,
    }
}

fn compare(job: &mut Job, record: &SharedRecord, warnings: &mut Vec<String>) -> Result<Changes, String> {
    let options = job.options.shared;
    let is_automatic = options.is_automatic(job.replaces_all());
    if (options.restore_users && record.users.is_none())
        || (options.restore_settings && record.settings.is_none())
    {
        return Err(record.counts().warnings("the backup").join("; "));
    }
    let status = job.session.status().map_err(|failure| failure.message)?;
    let dataset = Dataset::find(&status, Some(&job.options.name)).map_err(|failure| failure.message)?;
    let current = read(&mut job.session, &dataset, &job.access)?;
    let mut comparison = Comparison { job, dataset: &dataset, changes: Changes::default(), warnings };
    if let Some(settings) = record.settings.as_ref().filter(|_| is_automatic || options.restore_settings) {
        comparison.compare_settings(settings, current.record.settings.as_ref());
    }
    let has_users = |users: &&Users| !users.is_empty() || !record.deleted_users.is_empty();
    if let Some(users) = record.users.as_ref().filter(has_users)
        && (is_automatic || options.restore_users)
    {
        let can_share = status.feature_level >= FEATURE_LEVEL;
        match comparison.compare_users(users, &record.deleted_users, current.never_shared_users, can_share) {
            Err(reason) if !options.restore_users => {
                comparison.warnings.push(format!("the backup's users are not restored: {reason}"));
            }
            result => result?,
        }
    }
    Ok(comparison.changes)
}

struct Comparison<'a> {
    job: &'a Job,
    dataset: &'a Dataset,
    changes: Changes,
    warnings: &'a mut Vec<String>,
}

impl Comparison<'_> {
    /// `current` is `None` if the login may not read the group's settings.
    fn compare_settings(
        &mut self,
        wanted: &BTreeMap<String, String>,
        current: Option<&BTreeMap<String, String>>,
    ) {
        let mut kept = Vec::new();
        for (name, value) in wanted {
            let own = current.map(|settings| settings.get(name));
            if own == Some(Some(value)) {
                continue;
            }
            if own == Some(None) || self.job.options.shared.restore_settings {
                self.changes.settings.insert(name.clone(), value.clone());
            } else {
                kept.push(name.as_str());
            }
        }
        if !kept.is_empty() {
            self.warnings.push(format!(
                "{} keeps its own values of these settings: {}; --restore-settings sets those of the backup",
                self.dataset.name,
                names(&kept)
            ));
        }
    }

    /// Changes nothing in `self.changes` if it fails.
    fn compare_users(
        &mut self,
        wanted: &Users,
        deleted: &[String],
        never_shared: bool,
        can_share: bool,
    ) -> Result<(), String> {
        let servers = self.dataset.shards.iter().flat_map(|shard| shard.reachable_servers());
        let mut addresses = Vec::from_iter(servers.map(|server| server.address.clone()));
        // For each user, the number of servers that have it, and the number that have the backup's definition.
        let mut found = BTreeMap::<String, (usize, usize)>::new();
        let (mut shares, mut is_certain_to_share) = (can_share, can_share);
        for address in &addresses {
            let mut server = Connection::new(address, &self.job.access);
            let sharing = server_report(&mut server)?.map_or(UserSharing::No, |report| report.sharing);
            shares &= sharing != UserSharing::No;
            is_certain_to_share &= sharing == UserSharing::Yes;
            let reply = server.call(&["ACL", "LIST"])?;
            for line in reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_str) {
                let Some((name, rules)) = line.strip_prefix("user ").and_then(|it| it.split_once(' ')) else {
                    continue;
                };
                let is_same = wanted
                    .get(name)
                    .is_some_and(|it| essential(name, &it.join(" ")) == essential(name, rules));
                let (present, same) = found.entry(name.to_owned()).or_default();
                *present += 1;
                *same += usize::from(is_same);
            }
        }
        let is_asked = self.job.options.shared.restore_users;
        let is_new_group = shares && never_shared;
        let (mut skipped, mut unprotected) = (Vec::new(), Vec::new());
        for name in wanted.keys() {
            match found.get(name) {
                Some((_, same)) if *same == addresses.len() => {}
                None if is_asked || is_new_group => {
                    self.changes.added_users.insert(name.clone());
                }
                Some(_) if is_asked && shares => {
                    self.changes.replaced_users.insert(name.clone());
                }
                // Only servers that share users refuse a change that locks out the sentinels or replication.
                Some(_) if !shares => unprotected.push(name.as_str()),
                _ => skipped.push(name.as_str()),
            }
        }
        let deleted = deleted.iter().filter(|name| never_shared && found.contains_key(*name));
        let deleted = Vec::from_iter(deleted.map(String::as_str));
        let group = &self.dataset.name;
        if !skipped.is_empty() {
            self.warnings.push(format!(
                "these users of the backup are missing or different in {group}, and stay so: {}; --restore-users \
                 sets them, which can bring back revoked logins",
                names(&skipped)
            ));
        }
        if !unprotected.is_empty() {
            self.warnings.push(format!(
                "the servers of {group} do not share users, and keep their own definitions of these: {}; change \
                 them on each server",
                names(&unprotected)
            ));
        }
        if !deleted.is_empty() {
            self.warnings.push(format!(
                "these users were deleted before the backup, but the files of {group} define them: {}; remove them \
                 with ACL DELUSER",
                names(&deleted)
            ));
        }
        if !shares && self.changes.user_count() > 0 {
            self.warnings.push(format!(
                "the servers of {group} do not share users, so only those that run now get them, and lose them at \
                 a restart; send ACL SAVE or CONFIG REWRITE to each"
            ));
        }
        if is_certain_to_share {
            addresses.truncate(1);
        }
        (self.changes.may_revive, self.changes.receivers) = (!is_new_group, addresses);
        Ok(())
    }
}

/// The rules that are equal for equal users, on any server.
fn essential<'a>(user: &str, rules: &'a str) -> Vec<&'a str> {
    rules.split(' ').filter(|rule| !OPTIONAL_RULES.contains(rule) && is_restorable(user, rule)).collect()
}

fn names(names: &[&str]) -> String {
    one_line(&list(names.iter().copied())).into_owned()
}

/// Applies the plan in `report`, and leaves there what was changed. A refused user or setting is a warning.
pub(super) fn apply(job: &mut Job, report: &mut RestoreReport) -> Result<(), String> {
    let planned = std::mem::take(&mut report.shared);
    let Some(record) = report.shared_field.record().filter(|_| !planned.is_empty()) else { return Ok(()) };
    // The restore of the data may have taken long, and a user may have been revoked meanwhile.
    let due = compare(job, record, &mut Vec::new())?;
    let mut settings =
        Vec::from_iter(due.settings.iter().filter(|(name, _)| planned.settings.contains_key(*name)));
    // The limit must not apply under the previous eviction policy.
    settings.sort_by_key(|(name, _)| *name == MEMORY_LIMIT);
    for (name, value) in settings {
        match set_setting(job, name, value)? {
            None => {
                report.shared.settings.insert(name.clone(), value.clone());
            }
            Some(reason) => {
                report
                    .warnings
                    .push(one_line(&format!("the setting {name} is not restored: {reason}")).into_owned());
            }
        }
    }
    let mut users = Vec::from_iter(due.added_users.intersection(&planned.added_users));
    users.extend(due.replaced_users.intersection(&planned.replaced_users));
    // This command's own user may lose the permission to change the others.
    let own = job.access.user.as_deref().unwrap_or("default");
    users.sort_by_key(|name| *name == own);
    let mut servers =
        Vec::from_iter(due.receivers.iter().map(|address| Connection::new(address, &job.access)));
    let progress = Progress::of_wait("restoring the users");
    for name in users {
        let Some(rules) = record.users.as_ref().and_then(|users| users.get(name)) else { continue };
        if let Some(reason) = set_user(&mut servers, name, rules)? {
            report
                .warnings
                .push(one_line(&format!("the user {name} is not restored: {reason}")).into_owned());
        } else if due.added_users.contains(name) {
            report.shared.added_users.insert(name.clone());
        } else {
            report.shared.replaced_users.insert(name.clone());
        }
        progress.advance(0);
    }
    Ok(())
}

/// Returns why the setting was refused, if it was.
fn set_setting(job: &mut Job, name: &str, value: &str) -> Result<Option<String>, String> {
    let group = job.options.name.clone();
    if let Some(limit) = value.parse::<u64>().ok().filter(|limit| name == MEMORY_LIMIT && *limit > 0) {
        for shard in job.dataset()?.shards {
            let address = &shard.group.master.address;
            let memory = Connection::new(address, &job.access).info_section("memory")?;
            let used =
                memory.number("used_memory").saturating_sub(memory.number("mem_not_counted_for_evict"));
            // A full cache is at its limit, and must not be left without one.
            if used > limit.saturating_add(limit / 20) {
                return Ok(Some(format!(
                    "{address} uses {}, so the limit of {} would evict restored keys or stop writes; choose one \
                     with `{}`",
                    BinaryBytes(used),
                    BinaryBytes(limit),
                    job.options.sentinel.command(&["config", "set", &group, "maxmemory", "SIZE"])
                )));
            }
        }
    }
    let args = ["SENTINEL", "SHARED", "SET", group.as_str(), name, value];
    match job.session.send(&args.map(str::to_owned)) {
        Sent::Accepted(_) => Ok(None),
        Sent::Refused(failure) => Ok(Some(failure.message)),
        Sent::Retry(_) | Sent::Unknown(_) => {
            job.session.request(&args).map(|()| None).map_err(|failure| failure.message)
        }
    }
}

/// Returns why the user was refused, if it was.
fn set_user(servers: &mut [Connection], name: &str, rules: &[String]) -> Result<Option<String>, String> {
    let mut args = vec!["ACL", "SETUSER", name];
    if name == "default" {
        args.extend(RESET_PERMISSIONS);
    } else {
        args.push("reset");
    }
    args.extend(rules.iter().map(String::as_str));
    for server in servers {
        let mut reply = server.exchange(&args)?;
        for _ in 1..ATTEMPTS_MAX {
            if reply.error_kind() == Some(RedisError::TryAgain) {
                reply = server.exchange(&args)?;
            }
        }
        let Some(error) = reply.error() else { continue };
        // An error may quote a rule, and with it a password hash.
        let text = redis_error::without_arguments(error).split('#').next().unwrap_or_default();
        let refusal = server.describe_refusal(&["ACL", "SETUSER"], text);
        return match RedisError::of(error) {
            RedisError::TryAgain | RedisError::NoPerm | RedisError::NoAuth | RedisError::Loading => {
                Err(refusal)
            }
            _ => Ok(Some(refusal)),
        };
    }
    Ok(None)
}
