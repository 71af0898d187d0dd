//! Checks that the target can hold the backup, before anything is changed.

use super::Job;
use super::link::Link;
use crate::archive::libraries::{LibraryFailure, load_failures};
use crate::base::resp::{RedisError, Reply, redis_error};
use crate::base::stdx::text::one_line;
use crate::client::data::connection::{Connection, NodeInfo};
use crate::client::dataset::{Dataset, Shard};
use crate::data::backup::Requirements;
use crate::io::net::clock;
use indicatif::BinaryBytes;

/// What a master needs below its `maxmemory` for the buffers of a restore.
const HEADROOM_BYTES: u64 = 512 * 1024;

/// A group or cluster that has passed the checks.
pub(super) struct Target {
    pub(super) dataset: Dataset,
    /// The current number of keys in each shard.
    pub(super) keys: Vec<u64>,
    pub(super) warnings: Vec<String>,
}

struct Findings<'a> {
    requirements: &'a Requirements,
    /// Each one stops the restore.
    problems: Vec<String>,
    warnings: Vec<String>,
}

pub(super) fn run(job: &mut Job, requirements: &Requirements) -> Result<Target, String> {
    let dataset = job.dataset()?;
    let mut findings = Findings { requirements, problems: Vec::new(), warnings: Vec::new() };
    if let Some(cluster) = &dataset.cluster {
        findings.problems.extend(requirements.check_cluster().err());
        if cluster.moves.iter().any(|entry| entry.state.is_open()) {
            let cancel = job.options.sentinel.command(&["cluster", "cancel", &cluster.name]);
            findings.problems.push(format!("slots are moving; wait, or run `{cancel}`"));
        }
    }
    // The sentinels check this for a restore that they record.
    if !job.method.is_recorded && dataset.restore().is_some_and(|restore| restore.phase.is_open()) {
        findings.problems.push(format!("another restore is running; see {}", job.options.status_command()));
    }
    let mut keys = Vec::new();
    for shard in &dataset.shards {
        shard.check_serving()?;
        keys.push(findings.check_shard(job, shard, dataset.cluster.is_some())?);
    }
    findings.check_archive_name(job);
    if job.replaces_all() {
        findings.check_libraries(job);
    }
    if !findings.problems.is_empty() {
        let problems = findings.problems.join("\n  - ");
        return Err(format!("the backup cannot be restored into {}:\n  - {problems}", dataset.name));
    }
    Ok(Target { dataset, keys, warnings: findings.warnings })
}

impl Findings<'_> {
    /// The name or the URL may be a mistake.
    fn check_archive_name(&mut self, job: &Job) {
        let Some(moment) = &job.moment else { return };
        let (name, other) = (&job.options.name, one_line(moment.name()));
        if moment.name() != name && job.options.moment.archive_name.is_none() {
            self.warnings.push(format!(
                "the archive has no data of {name}, so {name} gets the data of another group, {other}; to go on \
                 without this warning, give --archive-name {other}"
            ));
        }
    }

    fn check_libraries(&mut self, job: &Job) {
        for failure in load_failures(self.requirements.libraries(), Some(clock::mono)) {
            let LibraryFailure { name, reason, is_conflict } = failure;
            // A stock server may load a library that the bundled one cannot.
            if is_conflict || job.method.is_atomic {
                self.problems.push(format!(
                    "the function library '{name}' does not load ({}); --match '*' restores only the keys",
                    one_line(&reason)
                ));
            }
        }
    }

    /// Returns the shard's number of keys.
    fn check_shard(&mut self, job: &Job, shard: &Shard, is_cluster: bool) -> Result<u64, String> {
        let group = &shard.group;
        let (in_sync, needed) = (shard.replicas_in_sync().len(), shard.confirmations_needed());
        if group.replicas.is_empty() {
            self.warnings.push(format!("{} has no replica, so only its master gets the data", group.name));
        } else if in_sync < needed {
            self.problems.push(format!(
                "{} has {in_sync} of the {needed} replicas in sync that must confirm the restore; see {}",
                group.name,
                job.options.status_command()
            ));
        }
        let mut master = Connection::new(&group.master.address, &job.access);
        let info = master.info()?;
        if !info.replication().is_master {
            return Err(format!("{} is no longer the master of {}; try again", master.address, group.name));
        }
        self.check_server(&mut master, is_cluster)?;
        self.check_master_limits(job, shard, &mut master, &info)?;
        if !job.method.is_atomic {
            self.check_permissions(job, &mut Link::open(&master.address, &job.access)?)?;
        }
        // A replica that cannot apply the writes would stop replicating.
        for replica in shard.reachable_servers().skip(1) {
            self.check_server(&mut Connection::new(&replica.address, &job.access), is_cluster)?;
        }
        Ok(info.keys())
    }

    fn check_server(&mut self, server: &mut Connection, is_cluster: bool) -> Result<(), String> {
        let address = server.address.clone();
        for (command, data) in self.requirements.commands() {
            if !server.has_command(command)? {
                self.problems.push(format!("{address} cannot hold {data}, or a current Vedette; upgrade it"));
            }
        }
        let db = self.requirements.highest_db;
        if db > 0
            && !is_cluster
            && let Reply::Error(error) = server.exchange(&["SELECT", &db.to_string()])?
        {
            self.problems.push(match RedisError::of(&error) == RedisError::OutOfRange {
                true => format!(
                    "{address} lacks database {db}; restart it with `databases {}`",
                    db.saturating_add(1)
                ),
                false => server.describe_refusal(&["SELECT"], &error),
            });
        }
        Ok(())
    }

    fn check_master_limits(
        &mut self,
        job: &Job,
        shard: &Shard,
        master: &mut Connection,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let address = master.address.clone();
        let longest = self.requirements.longest_string;
        let bulk_max = master.directive("proto-max-bulk-len")?.and_then(|text| text.parse::<usize>().ok());
        if !job.method.is_atomic && bulk_max.is_some_and(|bulk_max| longest > bulk_max) {
            self.problems.push(format!(
                "the backup has a string of {longest} bytes; raise proto-max-bulk-len on {address} and its replicas"
            ));
        }
        // The backup's limit is checked again once it is in force, unless the servers refuse it.
        let coming_limit = job.shared.pending_memory_limit();
        let limit = coming_limit.unwrap_or_else(|| info.number("maxmemory"));
        let needed = self.requirements.memory_bytes_in(&shard.slots);
        let sizes = format!("at least {}, and its maxmemory is {}", BinaryBytes(needed), BinaryBytes(limit));
        let used = info.number(if job.replaces_all() { "used_memory_startup" } else { "used_memory" });
        if limit > 0 && needed > limit && coming_limit.is_none() {
            self.problems.push(format!("the keys for {address} need {sizes}; raise maxmemory"));
        } else if limit > 0 && needed.saturating_mul(2).saturating_add(used) > limit {
            // Allocator overhead, buffers and the encodings of stock servers are not in the estimate.
            self.warnings.push(format!("the keys for {address} may not fit: they need {sizes}"));
            let counted = info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"));
            if !job.method.is_atomic && counted.saturating_add(HEADROOM_BYTES) > limit {
                self.check_full_master(job, master, info)?;
            }
        }
        Ok(())
    }

    /// A master at its `maxmemory` may refuse or evict what is written, also in a rollback.
    fn check_full_master(
        &mut self,
        job: &Job,
        master: &mut Connection,
        info: &NodeInfo,
    ) -> Result<(), String> {
        let address = master.address.clone();
        if info.text("maxmemory_policy") == "noeviction" {
            if job.method.saves {
                // The flush makes room for the restore itself.
                self.warnings.push(format!(
                    "{address} is at its maxmemory, so it has no room for a rollback; if the restore fails, raise \
                     maxmemory and restore the saved file"
                ));
            } else if !job.replaces_all()
                && !job.options.no_save
                && !self.requirements.length_commands.is_empty()
            {
                // A large key is deleted before it is written.
                self.problems.push(format!(
                    "{address} is at its maxmemory, so it may refuse a large key after its current value is deleted; \
                     raise maxmemory, or give --no-save to accept that"
                ));
            }
            return Ok(());
        }
        let mut denied = Vec::new();
        for &command in &self.requirements.length_commands {
            let reply = master.exchange(&[command, "vedette-permission-check"])?;
            if reply.error().is_some_and(redis_error::denies_command) {
                denied.push(format!("+{}", command.to_lowercase()));
            }
        }
        if !denied.is_empty() {
            self.warnings.push(format!(
                "the restore fails if {address} evicts a key meanwhile, because large values cannot be checked; give \
                 the user {}, or raise maxmemory",
                denied.join(" ")
            ));
        }
        Ok(())
    }

    /// A server checks permissions when it queues a command, so a discarded transaction tests them.
    fn check_permissions(&mut self, job: &Job, master: &mut Link) -> Result<(), String> {
        if !master.exchange(&["MULTI"])?.is_ok() {
            return Ok(());
        }
        // Key patterns do not restrict FLUSHALL, so it would delete keys that this user cannot restore.
        let is_fatal = |error: &str| {
            redis_error::denies_command(error)
                || RedisError::of(error) == RedisError::UnknownCommand
                || (job.replaces_all() && RedisError::of(error) == RedisError::NoPerm)
        };
        let mut commands = vec![&["RESTORE", "vedette-permission-check", "0", ""][..], &["WAIT", "0", "0"]];
        if job.replaces_all() {
            commands.push(&["FUNCTION", "RESTORE", ""]);
            // With this argument, the command would delete nothing even if it ran.
            if let Reply::Error(error) = master.exchange(&["FLUSHALL", "vedette-permission-check"])?
                && is_fatal(&error)
            {
                let refusal = master.describe_refusal("FLUSHALL", &error);
                self.problems
                    .push(format!("{refusal}; allow it, or give --match '*', which keeps the other keys"));
            }
        }
        for command in commands {
            if let Reply::Error(error) = master.exchange(command)?
                && is_fatal(&error)
            {
                self.problems.push(master.describe_refusal(command[0], &error));
            }
        }
        master.exchange(&["DISCARD"]).map(drop)
    }
}
