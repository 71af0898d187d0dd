//! The rules for servers that refuse new clients, or that need no password although the sentinels have one.

use super::{Problem, Severity, catalogue};
use crate::base::model::server_fault::LoginFault;
use crate::base::model::status::{GroupStatus, InstanceStatus};

const PROTECTED_MODE_REMEDY: &str = "On the server's host, give its default user a password with \
    requirepass, requirepass-file or its aclfile, or with ACL SETUSER if an ACL command has removed it. On a \
    trusted network, you can set protected-mode no instead.";

/// Why a server refuses new clients.
pub(super) struct Refusal {
    /// Follows the server's address in a sentence.
    pub state: &'static str,
    /// Names no address, so that servers with the same fault share it.
    pub remedy: String,
}

pub(super) fn refusal(group: &GroupStatus, server: &InstanceStatus) -> Option<Refusal> {
    let name = &group.name;
    let (state, remedy) = match server.login_fault? {
        LoginFault::CredentialsRefused => (
            "rejects the sentinel's credentials",
            format!(
                "If the server lacks the sentinels' user or password, define it in the server's own files \
                 and reload them. If the sentinels' login is wrong, correct their auth-pass-file, or run \
                 `vedette config set {name} auth-user USER --auth-pass-file FILE`."
            ),
        ),
        LoginFault::ProtectedMode => {
            ("rejects connections (protected mode)", PROTECTED_MODE_REMEDY.to_owned())
        }
        LoginFault::MaxClients => (
            "rejects connections (max number of clients reached)",
            catalogue::find("max-clients").remedy.to_owned(),
        ),
        LoginFault::PasswordLost | LoginFault::PasswordNotSet | LoginFault::Unknown => return None,
    };
    Some(Refusal { state, remedy })
}

/// For a refusal that neither the group's situation nor the master's INFO shows.
pub(super) fn of_master(group: &GroupStatus) -> Option<Problem> {
    let master = &group.master;
    let Refusal { state, remedy } = refusal(group, master)?;
    let is_full = master.login_fault == Some(LoginFault::MaxClients);
    let kind = if is_full { "max-clients" } else { "master-refuses-us" };
    let problem = Problem::new(kind, &group.name, format!("The master {} {state}.", master.address));
    Some(Problem { servers: vec![master.address.clone()], ..problem }.with_remedy(&remedy))
}

/// Only a notice if no password was lost, because the sentinels must get a new password before the servers.
pub(super) fn no_password(group: &GroupStatus) -> Option<Problem> {
    let with_fault = |fault: LoginFault| {
        let servers = std::iter::once(&group.master).chain(&group.replicas);
        let found = servers.filter(|server| server.login_fault == Some(fault) && server.paused.is_none());
        Some(Vec::from_iter(found.map(|server| server.address.clone()))).filter(|found| !found.is_empty())
    };
    let (servers, severity, contrast) = match with_fault(LoginFault::PasswordLost) {
        Some(servers) => (servers, Severity::Warning, "the group has required one"),
        None => (with_fault(LoginFault::PasswordNotSet)?, Severity::Notice, "the sentinels have one"),
    };
    let names = Vec::from_iter(servers.iter().map(ToString::to_string)).join(" and ");
    let evidence = format!("The default user needs no password on {names}, although {contrast}.");
    Some(Problem { severity, servers, ..Problem::new("no-password", &group.name, evidence) })
}
