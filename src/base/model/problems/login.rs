//! The rules for servers that refuse new clients, or that need no password although the sentinels have one.

use super::{Problem, ProblemKind, Severity};
use crate::base::model::remedy::{Action, Step};
use crate::base::model::server_fault::LoginFault;
use crate::base::model::status::{GroupStatus, InstanceStatus};

/// Why a server refuses new clients.
pub(super) struct Refusal {
    /// Follows the server's address in a sentence.
    pub state: &'static str,
    /// They name no address, so that servers with the same fault share them.
    pub steps: Vec<Step>,
}

pub(super) fn refusal(group: &GroupStatus, server: &InstanceStatus) -> Option<Refusal> {
    let configure = |text: &str| Step::new(Action::Configure, text);
    let (state, steps) = match server.login_fault? {
        LoginFault::CredentialsRefused => (
            "rejects the sentinel's credentials",
            vec![
                configure(
                    "If the server lacks the sentinels' user, its password or its rule +ping, define that in the \
                     server's own files and reload them",
                ),
                configure("If the sentinels' login is wrong, correct their auth-pass-file, or run").template(
                    &["config", "set", &group.name, "auth-user", "USER", "--auth-pass-file", "FILE"],
                ),
            ],
        ),
        LoginFault::ProtectedMode => (
            "rejects connections (protected mode)",
            vec![
                configure(
                    "On the server's host, give its default user a password with requirepass, requirepass-file or its \
                     aclfile, or with ACL SETUSER if an ACL command has removed it",
                ),
                configure("On a trusted network, you can set protected-mode no instead"),
            ],
        ),
        LoginFault::MaxClients => (
            "rejects connections (max number of clients reached)",
            ProblemKind::MaxClients.steps(&group.name),
        ),
        LoginFault::PasswordLost | LoginFault::PasswordNotSet | LoginFault::Unknown => return None,
    };
    Some(Refusal { state, steps })
}

/// For a refusal that neither the group's situation nor the master's INFO shows.
pub(super) fn of_master(group: &GroupStatus) -> Option<Problem> {
    let master = &group.master;
    let Refusal { state, steps } = refusal(group, master)?;
    let is_full = master.login_fault == Some(LoginFault::MaxClients);
    let kind = if is_full { ProblemKind::MaxClients } else { ProblemKind::MasterRefusesUs };
    let problem = Problem::new(kind, &group.name, format!("The master {} {state}.", master.address));
    Some(Problem { servers: vec![master.address.clone()], ..problem }.with_steps(steps))
}

/// Only a notice if no password was lost, because the sentinels must get a new password before the servers.
pub(super) fn no_password(group: &GroupStatus) -> Option<Problem> {
    let with_fault = |fault: LoginFault| {
        let found =
            group.servers().filter(|server| server.login_fault == Some(fault) && server.paused.is_none());
        Some(Vec::from_iter(found.map(|server| server.address.clone()))).filter(|found| !found.is_empty())
    };
    let (servers, severity, contrast) = match with_fault(LoginFault::PasswordLost) {
        Some(servers) => (servers, Severity::Warning, "the group has required one"),
        None => (with_fault(LoginFault::PasswordNotSet)?, Severity::Notice, "the sentinels have one"),
    };
    let names = Vec::from_iter(servers.iter().map(ToString::to_string)).join(" and ");
    let evidence = format!("The default user needs no password on {names}, although {contrast}.");
    Some(Problem { severity, servers, ..Problem::new(ProblemKind::NoPassword, &group.name, evidence) })
}
