//! Sends the requests of `vedette restore` to the sentinels and the servers.

use crate::simulation::SECOND;
use crate::simulation::cluster::{CLUSTER, group_name};
use crate::simulation::combined::features::{Bug, FeatureCount};
use crate::simulation::process::Process;
use crate::simulation::world::{GROUP, World};
use vedette::base::model::restore::RestorePhase;
use vedette::sentinel::Command;

/// After this long without a commit, the command gives up.
const STAGING_MAX_US: u64 = SECOND;

pub(super) struct RestoreCommand {
    uploaded_us: Option<u64>,
    has_ended: bool,
}

impl RestoreCommand {
    pub(super) fn take_turn(&mut self, world: &mut World) {
        let Some((via, ledger)) = world.answering_sentinel().filter(|_| !self.has_ended) else { return };
        let record = ledger.groups.values().find_map(|group| group.restore.as_ref());
        let status = record.map(|restore| (restore.status.phase, restore.status.id.to_string()));
        match (status, self.uploaded_us) {
            (None, None) if !world.chained_faults.over && world.is_turn_of(60) => {
                ask(world, via, "BEGIN", &["token", "STAGED", "REPLACE", "backup.rdb"]);
            }
            (Some((RestorePhase::Staging, id)), None) => {
                let is_target = |node: &usize| {
                    let group = ledger.group(&group_name(world.group_of(*node)));
                    let address = &world.nodes[*node].node.address;
                    world.answers_clients(*node)
                        && group.is_some_and(|group| {
                            group.restore.is_some() && group.instances().any(|at| at == address)
                        })
                };
                let targets = Vec::from_iter((0..world.plan.nodes).filter(is_target));
                let parts = world.create_backup();
                for node in targets {
                    upload(world, node, &id, &parts[world.group_of(node)]);
                }
                self.uploaded_us = Some(world.now_us);
            }
            _ if world.has_bug(Bug::RestoreIsNeverCommitted) => {}
            (Some((RestorePhase::Staging, id)), Some(at_us)) if world.now_us < at_us + STAGING_MAX_US => {
                ask(world, via, "COMMIT", &[&id]);
            }
            (Some((RestorePhase::Staging, id)), _) => ask(world, via, "ABORT", &[&id, "an upload failed"]),
            (Some((RestorePhase::Aborted, _)), _) => {
                self.has_ended = true;
                world.count_feature(FeatureCount::AbortedRestores, 1);
            }
            _ => {}
        }
    }
}

fn ask(world: &mut World, via: usize, verb: &str, args: &[&str]) {
    let name = if world.cluster().plan.shards > 0 { CLUSTER } else { GROUP };
    let words =
        Vec::from_iter(["RESTORE", verb, name].iter().chain(args).map(|word| word.as_bytes().to_vec()));
    world.propose(via, 1, &Command::parse(&words).expect("the command is valid"));
}

fn upload(world: &mut World, node: usize, id: &str, writes: &[u64]) {
    let omitted = match world.has_bug(Bug::ShardGetsEmptyBackup) && world.group_of(node) == 1 {
        true => writes.len(),
        false => usize::from(world.has_bug(Bug::BackupLacksKey)),
    };
    let mut rdb = b"REDIS0010".to_vec();
    for key in writes[omitted..].iter().map(|id| world.key_of_write(*id)) {
        rdb.extend([&[0, key.len() as u8], key.as_bytes(), b"\x01v"].concat());
    }
    rdb.extend([0xff, 0, 0, 0, 0, 0, 0, 0, 0]);
    world.at_process(node, |process, now| {
        process.send_command(now, &["VEDETTE", "RESTORE", "BEGIN", id, "REPLACE"].map(str::as_bytes));
        process.send_command(now, &[b"VEDETTE", b"RESTORE", b"DATA", id.as_bytes(), &rdb]);
        process.send_command(now, &["VEDETTE", "RESTORE", "FINISH", id].map(str::as_bytes));
    });
}

impl World {
    /// A world has one restore, so later lines have no effect.
    pub(in crate::simulation::world::combined) fn begin_atomic_restore(&mut self) {
        let command = RestoreCommand { uploaded_us: None, has_ended: false };
        self.features().restore.get_or_insert(command);
    }

    /// A switch rightly stalls if a shard has lost every staged file.
    pub(super) fn restore_blocker(&self) -> Option<String> {
        let data = self.combined().features.restored_data.as_ref()?;
        let has_file = |node: &usize| self.process_on(*node).is_some_and(Process::has_staged_file);
        let can_switch = |group: &usize| self.cluster().plan.nodes_of(*group).any(|node| has_file(&node));
        let node = (0..self.plan.nodes).find(has_file)?;
        (data.is_served() || self.combined().checker.owners.iter().all(can_switch))
            .then(|| format!("n{} has not left the restore", node + 1))
    }
}
