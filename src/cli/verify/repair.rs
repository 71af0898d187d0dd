//! `vedette verify --repair`. A replica may hold the only good copy, so its data is saved before a full sync
//! replaces it.

use super::Verifier;
use crate::cli::backup;
use crate::daemon::data_client::connection::Connection;
use crate::daemon::verify::result::{GroupResult, ReplicaResult, Verdict};
use crate::daemon::verify::{Context, Plan, has_checksums, master_offset, replica_offset};
use crate::model::Address;
use crate::model::status::GroupStatus;
use crate::resp::Reply;
use std::path::Path;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(100);
/// How long a replica may stay disconnected without a sync in progress.
const STALL_MAX: Duration = Duration::from_secs(60);

#[derive(serde::Serialize)]
pub(super) struct Repair {
    /// The comparison that led to the repair.
    pub before: ReplicaResult,
    pub saved_to: String,
}

impl Verifier {
    /// Repairs one replica at a time, so that the others stay available. Stops at the first failure.
    pub(super) fn repair(&mut self, group: &GroupResult, plan: &Plan, directory: &Path) -> Vec<Repair> {
        let different: Vec<_> = group.replicas.iter().filter(|it| it.result == Verdict::Different).collect();
        let mut repairs = Vec::new();
        if different.len() > 1
            && plan.replicas.is_empty()
            && group.replicas_with(Verdict::Identical).count() == 0
        {
            self.warnings.push(format!(
                "{0} was not repaired: no replica agrees with the master, so the master may be wrong. To keep the \
                 master's data, name the replicas with --replica; to keep a replica's, first run: vedette \
                 failover {0} --to HOST:PORT",
                group.name
            ));
            return repairs;
        }
        for replica in different {
            match self.repair_replica(group, &replica.address, plan, directory) {
                Ok(saved_to) => repairs.push(Repair { before: replica.clone(), saved_to }),
                Err(reason) => {
                    self.warnings.push(format!("{} was not repaired: {reason}", replica.address));
                    break;
                }
            }
        }
        repairs
    }

    /// Returns the path of the saved data.
    fn repair_replica(
        &mut self,
        group: &GroupResult,
        address: &Address,
        plan: &Plan,
        directory: &Path,
    ) -> Result<String, String> {
        let info = Connection::new(address, &plan.access).info()?;
        if !has_checksums(&info) && !info.text("vedette_role").is_empty() {
            return Err("its release cannot be told to resynchronize; upgrade it and repeat".to_owned());
        }
        let host = address.host.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
        let path = directory.join(format!("{}-{host}-{}-{}.rdb", group.name, address.port, backup::now_ms()));
        self.operator.clear_status();
        let status = self.unchanged_group(group)?;
        backup::save_replica(status, address, &plan.access, &path, &self.operator.interrupt())?;
        self.operator.note(&format!("saved the data of {address} to {}", path.display()));

        self.unchanged_group(group)?;
        let mut master = Connection::new(&group.master, &plan.access);
        let mut replica = Connection::new(address, &plan.access);
        master_offset(&mut master, &group.replid)?;
        replica_offset(&mut replica, &group.replid)?;
        if has_checksums(&info) {
            replica.call(&["VEDETTE", "VERIFY", "RESYNC", &group.replid])?;
        } else {
            force_stock_full_sync(&mut replica, &group.master)?;
        }
        let mut last_active = Instant::now();
        while let Err(reason) = replica_offset(&mut replica, &group.replid) {
            master_offset(&mut master, &group.replid)?;
            let is_loading = replica.info().is_ok_and(|info| info.number("master_sync_in_progress") > 0);
            if is_loading || master.info_section("replication")?.has_syncing_replica() {
                last_active = Instant::now();
            } else if last_active.elapsed() > STALL_MAX {
                return Err(reason);
            }
            self.progress(&format!("{}: resynchronizing {address}", group.name))?;
            std::thread::sleep(POLL);
        }
        Ok(path.display().to_string())
    }

    fn unchanged_group(&mut self, compared: &GroupResult) -> Result<GroupStatus, String> {
        let group = self.group(&compared.name)?;
        if group.epoch != compared.epoch || group.failover.is_some() || group.why_not_served().is_some() {
            return Err(
                "the master has failed or changed since the comparison; repeat the command".to_owned()
            );
        }
        Ok(group)
    }
}

/// A promotion gives the replica a replication ID that its master does not know. In a transaction, no client or
/// sentinel sees it as a master.
fn force_stock_full_sync(replica: &mut Connection, master: &Address) -> Result<(), String> {
    replica.call(&["MULTI"])?;
    replica.call(&["SLAVEOF", "NO", "ONE"])?;
    replica.call(&["SLAVEOF", &master.host, &master.port.to_string()])?;
    match replica.call(&["EXEC"])?.as_array().unwrap_or_default().iter().find_map(Reply::error) {
        Some(error) => Err(replica.describe_refusal(&["SLAVEOF"], error)),
        None => Ok(()),
    }
}
