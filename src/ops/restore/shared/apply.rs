//! Sets the planned users and settings, with `SENTINEL SHARED SET` and `ACL SETUSER`. A refused one is a warning.
//!
//! The settings precede the data, so that it is checked, encoded and saved under them. The users follow it, so that no
//! application logs in while its keys are missing, and this command keeps its own login for as long as it needs it.
//! A stricter `maxmemory` follows the data too.

use super::{MEMORY_LIMIT, Settings};
use crate::base::resp::{RedisError, redis_error};
use crate::base::stdx::text::one_line;
use crate::client::Failure;
use crate::client::data::connection::Connection;
use crate::client::fleet::{Sent, list};
use crate::client::progress::Progress;
use crate::ops::restore::{Job, unchanged};
use indicatif::BinaryBytes;
use std::time::{Duration, Instant};

/// A server waits 5 s for a leader before each TRYAGAIN.
const ATTEMPTS_MAX: usize = 3;
/// Resets the permissions of `default`, and keeps its passwords.
const RESET_PERMISSIONS: [&str; 5] = ["resetkeys", "resetchannels", "clearselectors", "alldbs", "-@all"];
/// Far above the time in which a committed setting reaches the servers.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
const SETTINGS_POLL: Duration = Duration::from_millis(20);
/// Loaded keys do not take exactly the memory that they took before, and a full cache must get its limit back.
const MEMORY_TOLERANCE_PERCENT: u64 = 5;

pub(in crate::ops::restore) fn before_data(job: &mut Job) -> Result<(), String> {
    let mut settings = job.shared.changes.settings.clone();
    settings.retain(|name, _| name != MEMORY_LIMIT || !job.shared.defers_memory_limit);
    set_settings(job, &settings)?;
    let applied = job.shared.applied.settings.clone();
    wait_for_settings(job, &applied, true)
}

/// `staged_bytes` is the memory of each shard's staged data. It is empty if the keys are already written.
pub(in crate::ops::restore) fn before_commit(job: &mut Job, staged_bytes: &[u64]) -> Result<(), String> {
    // The users may take away this command's permission to measure.
    let limit = choose_deferred_limit(job, staged_bytes)?;
    set_users(job).map_err(|reason| format!("the users cannot be restored: {reason}"))?;
    set_settings(job, &Settings::from_iter(limit.map(|limit| (MEMORY_LIMIT.to_owned(), limit.to_string()))))
}

/// Leaves out a limit that would cost much of the restored data, and warns of one that may cost a little.
fn choose_deferred_limit(job: &mut Job, staged_bytes: &[u64]) -> Result<Option<u64>, String> {
    let Some(limit) = job.shared.memory_limit().filter(|_| job.shared.defers_memory_limit) else {
        return Ok(None);
    };
    let mut needed = 0;
    for (index, shard) in job.dataset()?.shards.iter().enumerate() {
        let memory = Connection::new(&shard.group.master.address, &job.access).info_section("memory")?;
        needed = needed.max(match staged_bytes.get(index) {
            Some(staged) => staged.saturating_add(memory.number("used_memory_startup")),
            None => memory.number("used_memory").saturating_sub(memory.number("mem_not_counted_for_evict")),
        });
    }
    let tolerance = limit / 100 * MEMORY_TOLERANCE_PERCENT;
    let sizes = format!(
        "the restored data needs {} on a server, and the backup's {MEMORY_LIMIT} is {}",
        BinaryBytes(needed),
        BinaryBytes(limit)
    );
    let set = job.options.sentinel.command(&["config", "set", &job.options.name, MEMORY_LIMIT, "SIZE"]);
    if needed > limit.saturating_add(tolerance) {
        job.shared.result_warnings.push(format!(
            "the setting {MEMORY_LIMIT} is not restored, because it would evict keys or stop writes: {sizes}; choose \
             one with `{set}`"
        ));
        return Ok(None);
    }
    if needed > limit - tolerance {
        job.shared.result_warnings.push(format!(
            "{sizes}, so it may evict restored keys or refuse writes; `{set}` raises the limit"
        ));
    }
    Ok(Some(limit))
}

/// Ends a restore that has not changed the data.
pub(in crate::ops::restore) fn give_up(job: &mut Job, mut reason: String) -> Failure {
    if job.shared.applied.settings.contains_key(MEMORY_LIMIT) && reason.contains(MEMORY_LIMIT) {
        let set = job.options.sentinel.command(&["config", "set", &job.options.name, MEMORY_LIMIT, "SIZE"]);
        reason +=
            &format!(" (the limit is the backup's; run `{set}`, and restore without --restore-settings)");
    }
    match undo(job) {
        None => unchanged(reason),
        Some(left) => Failure::new(format!("{reason}; the data is unchanged, but {left}")),
    }
}

/// Takes the settings back. Describes what stays restored, if anything does.
pub(in crate::ops::restore) fn undo(job: &mut Job) -> Option<String> {
    let applied = std::mem::take(&mut job.shared.applied);
    let mut left = Vec::from_iter(applied.added_users.iter().chain(&applied.replaced_users));
    let (previous, mut undone) = (job.shared.previous.clone(), Settings::new());
    for (name, value) in in_order(&applied.settings) {
        let result = previous.as_ref().map(|previous| change_setting(job, name, previous.get(name)));
        if result == Some(Ok(None)) {
            undone.insert(name.clone(), value.clone());
        } else {
            left.push(name);
        }
    }
    // A rollback writes at once, and only the limit can make it fail.
    undone.retain(|name, _| name == MEMORY_LIMIT && job.method.saves);
    let _ = wait_for_settings(job, &undone, false);
    let names = list(left.iter().map(|name| name.as_str()));
    (!left.is_empty())
        .then(|| format!("these users and settings stay as in the backup: {}", one_line(&names)))
}

/// The limit is last, because it must not apply under the previous eviction policy.
fn in_order(settings: &Settings) -> Vec<(&String, &String)> {
    let mut settings = Vec::from_iter(settings);
    settings.sort_by_key(|(name, _)| *name == MEMORY_LIMIT);
    settings
}

fn set_settings(job: &mut Job, settings: &Settings) -> Result<(), String> {
    for (name, value) in in_order(settings) {
        // A request that fails may still take effect.
        job.shared.applied.settings.insert(name.clone(), value.clone());
        if let Some(reason) = change_setting(job, name, Some(value))? {
            job.shared.applied.settings.remove(name);
            job.shared.changes.settings.remove(name);
            job.shared
                .result_warnings
                .push(one_line(&format!("the setting {name} is not restored: {reason}")).into_owned());
        }
    }
    Ok(())
}

/// `None` unsets the setting. Returns why the change was refused, if it was.
fn change_setting(job: &mut Job, name: &str, value: Option<&String>) -> Result<Option<String>, String> {
    let verb = if value.is_some() { "SET" } else { "UNSET" };
    let mut args = vec!["SENTINEL", "SHARED", verb, job.options.name.as_str(), name];
    args.extend(value.map(String::as_str));
    match job.session.send(&Vec::from_iter(args.iter().map(|&arg| arg.to_owned()))) {
        Sent::Accepted(_) => Ok(None),
        Sent::Refused(failure) => Ok(Some(failure.message)),
        Sent::Retry(_) | Sent::Unknown(_) => {
            job.session.request(&args).map(|()| None).map_err(|failure| failure.message)
        }
    }
}

/// Waits until these values are in force on every server, or no longer are. The timeout is no failure, because a stock
/// server may spell a value differently, and the status reports a server that lacks a setting.
fn wait_for_settings(job: &mut Job, settings: &Settings, in_force: bool) -> Result<(), String> {
    if settings.is_empty() {
        return Ok(());
    }
    let (dataset, began) = (job.dataset()?, Instant::now());
    for server in dataset.shards.iter().flat_map(|shard| shard.reachable_servers()) {
        let mut server = Connection::new(&server.address, &job.access);
        for (name, value) in settings {
            while server.directive(name)?.is_some_and(|own| (own == *value) != in_force)
                && began.elapsed() < SETTINGS_TIMEOUT
            {
                std::thread::sleep(SETTINGS_POLL);
            }
        }
    }
    Ok(())
}

fn set_users(job: &mut Job) -> Result<(), String> {
    let plan = &mut job.shared;
    let mut names = Vec::from_iter(plan.changes.added_users.iter().chain(&plan.changes.replaced_users));
    if names.is_empty() {
        return Ok(());
    }
    // This command's own user may lose the permission to change the others.
    let own = job.access.user.as_deref().unwrap_or("default");
    names.sort_by_key(|name| *name == own);
    let mut servers =
        Vec::from_iter(plan.receivers.iter().map(|address| Connection::new(address, &job.access)));
    let progress = Progress::of_wait("restoring the users");
    for name in names {
        let Some(rules) = plan.users.get(name) else { continue };
        if let Some(reason) = set_user(&mut servers, name, rules)? {
            plan.result_warnings
                .push(one_line(&format!("the user {name} is not restored: {reason}")).into_owned());
        } else if plan.changes.added_users.contains(name) {
            plan.applied.added_users.insert(name.clone());
        } else {
            plan.applied.replaced_users.insert(name.clone());
        }
        progress.advance(0);
    }
    Ok(())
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
