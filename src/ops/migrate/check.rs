//! The compatibility checks that run before anything is changed.

use super::group::{Group, Kind, replica_with_run_id};
use super::on_disk;
use super::users::MasterLogins;
use crate::base::model::Address;
use crate::base::model::status::GroupStatus;
use crate::base::session::acl::catalogue;
use crate::client::data::connection::{Connection, NodeInfo};
use crate::client::data::types;
use crate::client::operator::Operator;
use crate::ops::persistence;
use std::collections::BTreeSet;

/// Directives that applications notice, and that replication does not carry.
const VISIBLE_DIRECTIVES: [&str; 5] =
    ["maxmemory", "maxmemory-policy", "notify-keyspace-events", "timeout", "proto-max-bulk-len"];

#[derive(Default)]
pub(super) struct Findings {
    /// Each one stops the migration.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// What the new servers are compared with.
struct OldMaster {
    connection: Connection,
    info: NodeInfo,
    logins: MasterLogins,
    has_requirepass: bool,
}

impl OldMaster {
    /// Why `server` cannot replicate from a server that needs a login as this one does.
    fn why_no_login(&self, server: &mut Connection) -> Result<Option<String>, String> {
        let lacks_password = (self.has_requirepass || self.logins.requires_login())
            && server.directive("masterauth")?.is_some_and(|password| password.is_empty());
        Ok(lacks_password.then(|| {
            format!(
                "{} cannot log in to another server of the group; set its masterauth, and its masteruser if the \
                 replicas use an ACL user",
                server.address
            )
        }))
    }
}

pub(super) fn run(
    group: &Group,
    status: &GroupStatus,
    servers: &mut [Connection],
    operator: &mut Operator,
) -> Result<Findings, String> {
    let mut connection = group.connect(&status.master.address);
    let info = connection.info_section("all")?;
    if info.number("cluster_enabled") > 0 {
        return Err("the master is a cluster node; use vedette cluster import".to_owned());
    }
    let logins = MasterLogins::read(&mut connection)?;
    let has_requirepass = connection.directive("requirepass")?.is_some_and(|password| !password.is_empty());
    let mut old = OldMaster { connection, info, logins, has_requirepass };
    let mut findings = Findings::default();
    let mut run_ids = BTreeSet::new();
    for server in servers.iter_mut() {
        let info = server.info()?;
        if !run_ids.insert(info.text("run_id").to_owned()) {
            return Err(format!("--servers names the server at {} twice", server.address));
        }
        let is_member = replica_with_run_id(status, info.text("run_id")).is_some();
        match why_unusable(server, &info, is_member, status)? {
            Some(problem) => findings.problems.push(format!("{} {problem}", server.address)),
            None => {
                let unsafe_server = persistence::why_unsafe(&info);
                findings
                    .problems
                    .extend(unsafe_server.map(|problem| format!("{} {problem}", server.address)));
                findings.problems.extend(old.why_no_login(server)?);
                old.logins.check(
                    server,
                    Kind::Bundled,
                    group.options.allow_different_logins,
                    &mut findings,
                )?;
                findings.check_settings(&mut old, server)?;
            }
        }
    }
    if let Some(first) = servers.first_mut().filter(|_| findings.problems.is_empty()) {
        findings.check_commands(&mut old, first)?;
        if first.directive("replica-priority")?.as_deref() == Some("0") {
            findings
                .problems
                .push(format!("{} has replica-priority 0; list another server first", first.address));
        }
    }
    findings.check_old_servers(group, status, &old)?;
    if findings.problems.is_empty() {
        let (old, new) = (on_disk::read_old(group, status)?, on_disk::read_new(servers)?);
        findings.warnings.extend(persistence::describe_unread(old.iter().chain(&new)));
        let lines = persistence::describe(&persistence::to_carry_over(&old, &new));
        if !lines.is_empty() {
            operator.note(&format!("before the switchover, {} gets these settings: {lines}", status.name));
        }
    }
    let progress = |checked| {
        operator.status(&format!("checking types: {checked} of {} keys", old.info.keys()));
        operator.check_interrupt()
    };
    findings.problems.extend(types::find_unsupported(&mut old.connection, progress)?);
    Ok(findings)
}

/// Compares the users of the replicas of one kind with the master's. A server that cannot be asked must not
/// prevent a rollback, which needs no login to the servers otherwise.
pub(super) fn before_switch(group: &Group, status: &GroupStatus, kind: Kind) -> Findings {
    let mut findings = Findings::default();
    let logins = MasterLogins::read(&mut group.connect(&status.master.address));
    for replica in status.replicas.iter().filter(|replica| replica.reachable && Kind::of(replica) == kind) {
        let (address, is_allowed) = (&replica.address, group.options.allow_different_logins);
        let checked = logins
            .as_ref()
            .map_err(String::clone)
            .and_then(|logins| logins.check(&mut group.connect(address), kind, is_allowed, &mut findings));
        if let Err(why) = checked {
            findings
                .warnings
                .push(format!("the users of {address} were not compared with the master's: {why}"));
        }
    }
    findings
}

/// After the switchover, the command may be repeated, but it attaches no further server.
pub(super) fn describe_non_members(group: &Group, status: &GroupStatus) -> Option<String> {
    let has_run_id =
        |info: NodeInfo| status.servers().any(|server| server.run_id.as_deref() == Some(info.text("run_id")));
    let is_member = |address: &Address| {
        status.servers().any(|server| server.address == *address)
            || group.connect(address).info().is_ok_and(has_run_id)
    };
    let absent =
        Vec::from_iter(group.options.servers.iter().filter(|it| !is_member(it)).map(Address::to_string));
    if absent.is_empty() {
        return None;
    }
    let (name, master) = (&status.name, &status.master.address);
    Some(format!(
        "{name} already has a Vedette master, so these servers were not added: {}; to add an empty server as a \
         replica, send it REPLICAOF {} {}",
        join(absent),
        master.host,
        master.port
    ))
}

/// A new server must hold nothing, because the first sync replaces its data.
fn why_unusable(
    server: &mut Connection,
    info: &NodeInfo,
    is_member: bool,
    status: &GroupStatus,
) -> Result<Option<String>, String> {
    let replication = info.replication();
    Ok(Some(if info.text("vedette_version").is_empty() {
        "is not a Vedette server; start one with `vedette server`".to_owned()
    } else if info.number("cluster_enabled") > 0 {
        "is in cluster mode; restart it with `cluster-enabled no`".to_owned()
    } else if is_member || info.follows(&status.master.address) {
        return Ok(None);
    } else if info.text("vedette_role") != "unsupervised" {
        format!("belongs to the group '{}'; use a server with an empty directory", info.text("vedette_group"))
    } else if !replication.is_master || replication.connected_replicas > 0 {
        "replicates with other servers; use an unused server".to_owned()
    } else if info.keys() > 0 || info.number("loading") > 0 {
        "is not empty, and the sync would replace its data; use an empty server".to_owned()
    } else if server.info_section("memory")?.number("number_of_libraries") > 0 {
        "has functions, which the sync would replace; send it FUNCTION FLUSH".to_owned()
    } else {
        return Ok(None);
    }))
}

fn join(names: impl IntoIterator<Item = String>) -> String {
    names.into_iter().collect::<Vec<_>>().join(", ")
}

impl Findings {
    fn check_settings(&mut self, old: &mut OldMaster, new: &mut Connection) -> Result<(), String> {
        let address = new.address.clone();
        let number = |text: Option<String>| text.and_then(|text| text.parse::<u64>().ok());
        let used = old.info.keys_by_db().into_keys().max().map(|db| u64::from(db) + 1);
        let needed = number(old.connection.directive("databases")?).or(used).unwrap_or(0);
        if number(new.directive("databases")?).is_some_and(|databases| databases < needed) {
            self.problems
                .push(format!("{address} has too few databases; restart it with `databases {needed}`"));
        }
        for name in VISIBLE_DIRECTIVES {
            let sorted = |value: &str| match name {
                "notify-keyspace-events" => value.chars().collect::<BTreeSet<char>>().into_iter().collect(),
                _ => value.to_owned(),
            };
            if let (Some(was), Some(is)) = (old.connection.directive(name)?, new.directive(name)?)
                && sorted(&was) != sorted(&is)
            {
                self.warnings.push(format!("{address} has {name} {is:?}, and the master has {was:?}"));
            }
        }
        Ok(())
    }

    /// The old servers must be able to follow the new master, or there is no way back.
    fn check_old_servers(
        &mut self,
        group: &Group,
        status: &GroupStatus,
        old: &OldMaster,
    ) -> Result<(), String> {
        for server in status.servers().filter(|server| !server.bundled) {
            if !server.reachable {
                self.warnings.push(format!("the old server {} does not answer", server.address));
                continue;
            }
            // A login that only an ACL rule demands may not be needed on the new servers.
            let findings = if old.has_requirepass { &mut self.problems } else { &mut self.warnings };
            findings.extend(old.why_no_login(&mut group.connect(&server.address))?);
        }
        Ok(())
    }

    fn check_commands(&mut self, old: &mut OldMaster, new: &mut Connection) -> Result<(), String> {
        let mut missing = Vec::new();
        for (name, counts) in old.info.prefixed("cmdstat_") {
            if counts.starts_with("calls=0,") || new.has_command(name)? {
                continue;
            }
            // INFO counts a renamed command under its original name, which COMMAND INFO does not know.
            let is_renamed_on_both =
                catalogue::find(name).is_some() && matches!(old.connection.has_command(name), Ok(false));
            if !is_renamed_on_both {
                missing.push(name.to_ascii_uppercase().replace('|', " ").escape_default().to_string());
            }
        }
        if !missing.is_empty() {
            self.problems.push(format!(
                "clients have called {}, which Vedette does not have; if they no longer do, send CONFIG RESETSTAT to \
                 the master",
                join(missing)
            ));
        }
        Ok(())
    }
}
