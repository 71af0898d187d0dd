//! Compares the backup's users and settings with the group's, and decides which are set.

use super::{MEMORY_LIMIT, Settings, SharedPlan, Users, recovery};
use crate::base::model::shared_state::UserSharing;
use crate::base::resp::Reply;
use crate::base::stdx::text::one_line;
use crate::client::data::connection::Connection;
use crate::client::data::shared_state::server_report;
use crate::client::dataset::Dataset;
use crate::client::fleet::list;
use crate::data::backup::{SharedField, SharedRecord, is_restorable};
use crate::ops::backup::shared::read;
use crate::ops::restore::Job;
use indicatif::BinaryBytes;
use std::collections::BTreeMap;

/// Defaults that only some servers list.
const OPTIONAL_RULES: [&str; 2] = ["sanitize-payload", "alldbs"];
/// The rules of a `default` user that nobody has restricted.
const UNRESTRICTED: [&str; 4] = ["on", "~*", "&*", "+@all"];

/// Fails only if an option asks for something that is impossible. Other obstacles are warnings.
pub(in crate::ops::restore) fn plan(job: &mut Job, field: &SharedField) -> Result<SharedPlan, String> {
    let is_explicit = job.options.shared.is_explicit();
    let only_warn = |warning: String| Ok(SharedPlan { warnings: vec![warning], ..SharedPlan::default() });
    let result = match (field.record(), field.error()) {
        (Some(record), _) => compare(job, record),
        (None, Some(error)) => Err(error.to_owned()),
        (None, None) if is_explicit => {
            only_warn("the backup has no shared users and no shared settings".to_owned())
        }
        (None, None) => Ok(SharedPlan::default()),
    };
    match result {
        Err(reason) if !is_explicit => only_warn(format!("no users or settings are restored: {reason}")),
        result => result,
    }
}

fn compare(job: &mut Job, record: &SharedRecord) -> Result<SharedPlan, String> {
    let options = job.options.shared;
    if (options.restore_users && record.users.is_none())
        || (options.restore_settings && record.settings.is_none())
    {
        return Err(record.counts().warnings("the backup").join("; "));
    }
    let status = job.session.status().map_err(|failure| failure.message)?;
    let dataset = Dataset::find(&status, Some(&job.options.name)).map_err(|failure| failure.message)?;
    let current = read(&mut job.session, &dataset, &job.access)?;
    let plan = SharedPlan {
        is_recovery: recovery::is_recovery(job, &dataset, current.revision)?,
        users: record.users.clone().unwrap_or_default(),
        previous: current.settings.clone(),
        ..SharedPlan::default()
    };
    let mut comparison = Comparison { job, dataset: &dataset, current: &current, plan };
    if let Some(settings) =
        record.settings.as_ref().filter(|_| job.replaces_all() || options.restore_settings)
    {
        comparison.compare_settings(settings);
        comparison.check_memory_limit()?;
    }
    let has_users = |users: &&Users| !users.is_empty() || !record.deleted_users.is_empty();
    if let Some(users) = record.users.as_ref().filter(has_users)
        && (job.replaces_all() || options.restore_users)
    {
        match comparison.compare_users(users, &record.deleted_users) {
            Err(reason) if !options.restore_users => {
                comparison.plan.warnings.push(format!("the backup's users are not restored: {reason}"));
            }
            result => result?,
        }
    }
    Ok(comparison.plan)
}

struct Comparison<'a> {
    job: &'a Job,
    dataset: &'a Dataset,
    /// The group's shared users and settings.
    current: &'a SharedRecord,
    plan: SharedPlan,
}

impl Comparison<'_> {
    fn compare_settings(&mut self, wanted: &Settings) {
        let mut skipped = Vec::new();
        for (name, value) in wanted {
            let own = self.current.settings.as_ref().map(|settings| settings.get(name));
            if own == Some(Some(value)) {
                continue;
            }
            // Before a recovery is repeated, the operator may have corrected the setting that made it fail.
            if self.job.options.shared.restore_settings || (self.plan.is_recovery && own == Some(None)) {
                self.plan.changes.settings.insert(name.clone(), value.clone());
            } else {
                skipped.push(name.as_str());
            }
        }
        if !skipped.is_empty() {
            self.plan.warnings.push(format!(
                "these settings of the backup are unset or different in {}, and stay so: {}; --restore-settings sets \
                 them",
                self.dataset.name,
                names(&skipped)
            ));
        }
    }

    fn check_memory_limit(&mut self) -> Result<(), String> {
        let Some(limit) = self.plan.memory_limit().filter(|limit| *limit > 0) else { return Ok(()) };
        for shard in &self.dataset.shards {
            let address = &shard.group.master.address;
            let info = Connection::new(address, &self.job.access).info()?;
            let used = info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"));
            self.plan.defers_memory_limit |= !(1..=limit).contains(&info.number(MEMORY_LIMIT));
            if used > limit && info.keys() > 0 {
                self.plan.warnings.push(format!(
                    "{address} uses {}, and the backup's {MEMORY_LIMIT} is {}; it will evict keys or refuse writes \
                     unless it needs less after the restore",
                    BinaryBytes(used),
                    BinaryBytes(limit)
                ));
            }
        }
        Ok(())
    }

    /// Changes nothing in `self.plan` if it fails.
    fn compare_users(&mut self, wanted: &Users, deleted: &[String]) -> Result<(), String> {
        let servers = self.dataset.shards.iter().flat_map(|shard| shard.reachable_servers());
        let mut addresses = Vec::from_iter(servers.map(|server| server.address.clone()));
        // For each user, the number of servers that have it, and the number that have the backup's definition.
        let mut found = BTreeMap::<String, (usize, usize)>::new();
        let mut shares = true;
        let mut is_default_unrestricted = true;
        for address in &addresses {
            let mut server = Connection::new(address, &self.job.access);
            let sharing = server_report(&mut server)?.map_or(UserSharing::No, |report| report.sharing);
            shares &= sharing != UserSharing::No;
            let reply = server.call(&["ACL", "LIST"])?;
            for line in reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_str) {
                let Some((name, rules)) = line.strip_prefix("user ").and_then(|it| it.split_once(' ')) else {
                    continue;
                };
                is_default_unrestricted &= name != "default" || essential(name, rules) == UNRESTRICTED;
                let is_same = wanted
                    .get(name)
                    .is_some_and(|it| essential(name, &it.join(" ")) == essential(name, rules));
                let (present, same) = found.entry(name.to_owned()).or_default();
                *present += 1;
                *same += usize::from(is_same);
            }
        }
        let is_asked = self.job.options.shared.restore_users;
        let recovers = self.plan.is_recovery && shares;
        let is_new_group = self.plan.is_recovery || self.current.revision == 0;
        let (mut skipped, mut unprotected) = (Vec::new(), Vec::new());
        for name in wanted.keys() {
            match found.get(name) {
                Some((_, same)) if *same == addresses.len() => {}
                None if is_asked || (recovers && !self.current.deleted_users.contains(name)) => {
                    self.plan.changes.added_users.insert(name.clone());
                }
                // Every server has `default`. Other users in a new group's files may have new passwords.
                Some(_)
                    if (is_asked && shares) || (recovers && name == "default" && is_default_unrestricted) =>
                {
                    self.plan.changes.replaced_users.insert(name.clone());
                }
                // Only servers that share users refuse a change that locks out the sentinels or replication.
                Some(_) if !shares => unprotected.push(name.as_str()),
                _ => skipped.push(name.as_str()),
            }
        }
        let deleted = deleted.iter().filter(|name| is_new_group && found.contains_key(*name));
        let deleted = Vec::from_iter(deleted.map(String::as_str));
        let group = &self.dataset.name;
        if !skipped.is_empty() {
            self.plan.warnings.push(format!(
                "these users of the backup are missing or different in {group}, and stay so: {}; --restore-users \
                 sets them, which can bring back revoked logins",
                names(&skipped)
            ));
        }
        if !unprotected.is_empty() {
            self.plan.warnings.push(format!(
                "the servers of {group} do not share users, and keep their own definitions of these: {}; change \
                 them on each server",
                names(&unprotected)
            ));
        }
        if !deleted.is_empty() {
            self.plan.warnings.push(format!(
                "these users were deleted before the backup, but the files of {group} define them: {}; remove them \
                 with ACL DELUSER",
                names(&deleted)
            ));
        }
        if !shares && self.plan.changes.user_count() > 0 {
            self.plan.warnings.push(format!(
                "the servers of {group} do not share users, so only those that run now get them, and lose them at \
                 a restart; send ACL SAVE or CONFIG REWRITE to each"
            ));
        }
        if shares {
            addresses.truncate(1);
        }
        (self.plan.changes.may_revive, self.plan.receivers) = (!(shares && is_new_group), addresses);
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
