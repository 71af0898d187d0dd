//! `vedette verify --repair`. A replica may hold the only good copy, so its data is saved before a full sync
//! replaces it.

use super::{Verifier, VerifyOptions};
use crate::base::model::Address;
use crate::base::model::condition::CHOSEN_DATA;
use crate::base::model::problems::ProblemKind;
use crate::base::model::status::GroupStatus;
use crate::base::resp::Reply;
use crate::client::data::connection::Connection;
use crate::ops::backup;
use crate::ops::verify::result::{GroupResult, ReplicaResult, Verdict};
use crate::ops::verify::{Context, Plan, has_checksums, master_offset, replica_offset};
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
    /// If the master may be the wrong side of a difference, returns why, with the commands to keep either side.
    pub(super) fn master_warning(&mut self, group: &GroupResult, options: &VerifyOptions) -> Option<String> {
        let different = Vec::from_iter(group.replicas_with(Verdict::Different).map(Address::to_string));
        let (name, first) = (&group.name, different.first()?);
        let repair = options.repair_command(name, &["--replica", &different.join(",")]);
        let status = self.group(name);
        if status.as_ref().is_ok_and(|status| status.master_chosen) {
            return Some(format!("{CHOSEN_DATA}. Copy the master's data to them with `{repair}`"));
        }
        let was_different = status.map(|status| {
            status
                .missing_conditions
                .iter()
                .any(|it| it.name == ProblemKind::IdenticalData && it.servers.contains(&group.master))
        });
        let reason = match was_different {
            Ok(true) => "its data already differed before its promotion".to_owned(),
            Ok(false) if different.len() == 1 || group.replicas_with(Verdict::Identical).count() > 0 => {
                return None;
            }
            Ok(false) => "no replica agrees with it".to_owned(),
            Err(error) => format!("earlier results could not be read ({error})"),
        };
        let failover = options.sentinel.command(&["failover", name, "--to", first]);
        Some(format!(
            "the master may be wrong: {reason}. Keep a replica's data with `{failover}`, or the master's with `{repair}`"
        ))
    }

    /// Repairs one replica at a time, so that the others stay available. Stops at the first failure.
    pub(super) fn repair(&mut self, group: &GroupResult, plan: &Plan, directory: &Path) -> Vec<Repair> {
        let mut repairs = Vec::new();
        for replica in group.replicas.iter().filter(|it| it.result == Verdict::Different) {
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
        let path = directory.join(format!(
            "{}-{host}-{}-{}.rdb",
            group.name,
            address.port,
            crate::io::net::clock::now_ms()
        ));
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
            let is_loading = replica.info().is_ok_and(|info| info.replication().is_syncing);
            if is_loading || master.info_section("replication")?.has_syncing_replica() {
                last_active = Instant::now();
            } else if last_active.elapsed() > STALL_MAX {
                return Err(reason.into());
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
