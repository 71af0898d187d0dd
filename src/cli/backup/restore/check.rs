//! Checks that the target can hold the backup, before anything is changed.

use super::link::Link;
use super::{Job, ShardReport};
use crate::cli::backup::dataset::{Dataset, Shard};
use crate::cli::transfer::connection::{Connection, NodeInfo};
use crate::resp::{RedisError, Reply, redis_error};
use indicatif::BinaryBytes;

#[derive(Default)]
pub(super) struct Findings {
    /// Each one stops the restore.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) shards: Vec<ShardReport>,
}

pub(super) fn run(job: &Job, dataset: &Dataset) -> Result<Findings, String> {
    let (mut findings, db) = (Findings::default(), job.requirements.highest_db);
    if let Some(cluster) = &dataset.cluster {
        if db > 0 {
            findings.problems.push(format!(
                "the backup has keys in database {db}, and a cluster has only database 0; restore it into a group"
            ));
        }
        if cluster.moves.iter().any(|entry| entry.state.is_open()) {
            let name = &cluster.name;
            findings.problems.push(format!("slots are moving; wait, or run `vedette cluster cancel {name}`"));
        }
    }
    for name in job.requirements.conflicting_libraries.iter().filter(|_| job.replaces_all) {
        findings.warnings.push(format!(
            "the function library '{name}' differs between the shards of the backup; the first one is restored"
        ));
    }
    for shard in &dataset.shards {
        shard.check_serving()?;
        findings.check_shard(job, shard, dataset.cluster.is_some())?;
    }
    Ok(findings)
}

impl Findings {
    fn check_shard(&mut self, job: &Job, shard: &Shard, is_cluster: bool) -> Result<(), String> {
        let group = &shard.group;
        let in_sync = shard.replicas_in_sync().len();
        if in_sync < group.sync_quorum {
            self.problems.push(format!(
                "{} has {in_sync} of the {} replicas in sync that must confirm the restore; see vedette status",
                group.name, group.sync_quorum
            ));
        }
        let mut master = Connection::new(&group.master.address, &job.access);
        let info = master.info()?;
        if info.text("role") != "master" {
            return Err(format!("{} is no longer the master of {}; try again", master.address, group.name));
        }
        self.check_server(job, &mut master, is_cluster)?;
        self.check_master_limits(job, shard, &mut master, &info)?;
        self.check_permissions(job, &mut Link::open(&master.address, &job.access)?)?;
        // A replica that cannot apply the writes would stop replicating.
        for replica in group.replicas.iter().filter(|replica| replica.reachable && !replica.sdown) {
            self.check_server(job, &mut Connection::new(&replica.address, &job.access), is_cluster)?;
        }
        self.shards.push(ShardReport {
            name: group.name.clone(),
            master: master.address,
            keys_before: info.keys(),
            keys: job.requirements.keys_in(&shard.slots),
            keys_after: None,
            confirmed_by_replicas: None,
        });
        Ok(())
    }

    fn check_server(&mut self, job: &Job, server: &mut Connection, is_cluster: bool) -> Result<(), String> {
        let address = server.address.clone();
        for (command, data) in job.requirements.commands() {
            if !server.has_command(command)? {
                self.problems.push(format!("{address} cannot hold {data}, or a current Vedette; upgrade it"));
            }
        }
        let db = job.requirements.highest_db;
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
        let longest = job.requirements.longest_string;
        let bulk_max = master.directive("proto-max-bulk-len")?.and_then(|text| text.parse::<usize>().ok());
        if bulk_max.is_some_and(|bulk_max| longest > bulk_max) {
            self.problems.push(format!(
                "the backup has a string of {longest} bytes; raise proto-max-bulk-len on {address} and its replicas"
            ));
        }
        let (needed, limit) = (job.requirements.memory_bytes_in(&shard.slots), info.number("maxmemory"));
        let sizes = format!("at least {}, and its maxmemory is {}", BinaryBytes(needed), BinaryBytes(limit));
        let used = info.number(if job.replaces_all { "used_memory_startup" } else { "used_memory" });
        if limit > 0 && needed > limit {
            self.problems.push(format!("the keys for {address} need {sizes}; raise maxmemory"));
        } else if limit > 0 && needed.saturating_mul(2).saturating_add(used) > limit {
            // Allocator overhead, buffers and the encodings of stock servers are not in the estimate.
            self.warnings.push(format!("the keys for {address} may not fit: they need {sizes}"));
        }
        Ok(())
    }

    /// A server checks permissions when it queues a command, so a discarded transaction tests them. FLUSHALL
    /// needs no test, because it is the first change.
    fn check_permissions(&mut self, job: &Job, master: &mut Link) -> Result<(), String> {
        if !master.exchange(&["MULTI"])?.is_ok() {
            return Ok(());
        }
        // Key patterns do not restrict FLUSHALL, so it would delete keys that this user cannot restore.
        let is_fatal = |error: &str| {
            redis_error::denies_command(error)
                || RedisError::of(error) == RedisError::UnknownCommand
                || (job.replaces_all && RedisError::of(error) == RedisError::NoPerm)
        };
        let mut commands = vec![&["RESTORE", "vedette-permission-check", "0", ""][..], &["WAIT", "0", "0"]];
        if job.replaces_all {
            commands.push(&["FUNCTION", "RESTORE", ""]);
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
