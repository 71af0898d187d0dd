//! The result of `vedette migrate`: how far the group's migration is, and what to do next.

use super::MigrateOptions;
use super::check::Findings;
use super::group::is_following;
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::client::operator::Operator;
use crate::client::output::wrap;
use crate::client::{Failure, print, print_json};
use serde::Serialize;
use std::fmt;

/// What this run did.
#[derive(Default, Serialize)]
pub(super) struct Report {
    /// `None` if the compatibility checks did not run and nothing else gave a warning.
    pub(super) warnings: Option<Vec<String>>,
    pub(super) comparison: Option<Comparison>,
    pub(super) stopped: Vec<Address>,
}

/// A comparison that found no difference.
#[derive(Serialize)]
pub(super) struct Comparison {
    pub(super) keys: u64,
    /// Items that changed too often to be compared, even with writes paused.
    pub(super) unsettled: usize,
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "compared {} keys: no difference", self.keys)?;
        match self.unsettled {
            0 => Ok(()),
            count => write!(f, ", but {count} items changed too often to be compared"),
        }
    }
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Phase {
    NotStarted,
    Attached,
    Switched,
    Complete,
}

#[derive(Serialize)]
struct Server<'a> {
    address: &'a Address,
    bundled: bool,
    role: &'static str,
    in_sync: bool,
}

#[derive(Serialize)]
struct Json<'a> {
    group: &'a str,
    phase: Phase,
    servers: Vec<Server<'a>>,
    #[serde(flatten)]
    report: &'a Report,
}

impl Phase {
    fn of(status: &GroupStatus) -> Phase {
        let is_mixed = status.replicas.iter().any(|replica| replica.bundled != status.master.bundled);
        match (status.master.bundled, is_mixed) {
            (false, false) => Phase::NotStarted,
            (false, true) => Phase::Attached,
            (true, true) => Phase::Switched,
            (true, false) => Phase::Complete,
        }
    }

    fn describe(
        self,
        status: &GroupStatus,
        stopped: &[Address],
        options: &MigrateOptions,
    ) -> (&'static str, String) {
        let (name, servers) = (status.name.as_str(), new_servers(status, stopped, options));
        let command = |purpose: &str, words: &[&str]| format!("{purpose:<16}{}\n", options.command(words));
        let mut migrate = vec![name, "--servers", servers.as_str()];
        migrate.extend(options.allow_different_logins.then_some("--allow-different-logins"));
        match self {
            Phase::NotStarted => ("runs on stock servers", command("To migrate:", &migrate)),
            Phase::Attached => (
                "has a stock master, and new servers follow it",
                command("To switch over:", &migrate) + &command("To give up:", &["cancel", name]),
            ),
            Phase::Switched => (
                "has a Vedette master, and the old servers follow it",
                command("To finish:", &["confirm", name]) + &command("To switch back:", &["rollback", name]),
            ),
            Phase::Complete => ("runs on Vedette servers", String::new()),
        }
    }
}

/// The value of `--servers` for the next command.
fn new_servers(status: &GroupStatus, stopped: &[Address], options: &MigrateOptions) -> String {
    let mut attached = Vec::from_iter(status.replicas.iter().filter(|replica| replica.bundled));
    // The first server becomes the master.
    attached.sort_by_key(|replica| replica.priority == Some(0));
    let servers = match options.servers.as_slice() {
        [] if attached.is_empty() => return "HOST:PORT,...".to_owned(),
        [] => Vec::from_iter(attached.iter().map(|it| &it.address).chain(stopped).map(Address::to_string)),
        given => Vec::from_iter(given.iter().map(Address::to_string)),
    };
    servers.join(",")
}

impl Report {
    pub(super) fn warn(&mut self, warning: String, operator: &Operator) {
        operator.note(&format!("warning: {warning}"));
        self.warnings.get_or_insert_default().push(warning);
    }

    /// Shows the warnings that are new, and fails with `refusal` if there is a problem.
    pub(super) fn accept(
        &mut self,
        findings: Findings,
        refusal: &str,
        operator: &Operator,
    ) -> Result<(), Failure> {
        let shown = self.warnings.get_or_insert_default().clone();
        for warning in findings.warnings.into_iter().filter(|warning| !shown.contains(warning)) {
            self.warn(warning, operator);
        }
        match findings.problems.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(format!("{refusal}:\n  - {}", findings.problems.join("\n  - ")))),
        }
    }

    pub(super) fn print(&self, status: &GroupStatus, options: &MigrateOptions) -> Result<(), Failure> {
        let phase = Phase::of(status);
        let describe = |server: &'_ InstanceStatus| match server.address == status.master.address {
            true => ("master", true),
            false => ("replica", is_following(server, &status.master.address)),
        };
        let servers = status.servers().map(|server| {
            let (role, in_sync) = describe(server);
            Server { address: &server.address, bundled: server.bundled, role, in_sync }
        });
        let servers: Vec<Server<'_>> = servers.collect();
        if options.json {
            return print_json(&Json { group: &status.name, phase, servers, report: self });
        }
        let (state, next_steps) = phase.describe(status, &self.stopped, options);
        let mut text = format!("{} {state}.\n", status.name);
        let width = servers.iter().map(|server| server.address.to_string().len()).max().unwrap_or(0);
        for (Server { address, bundled, role, in_sync }, server) in servers.into_iter().zip(status.servers())
        {
            let kind = match (bundled, server.reachable) {
                (true, _) => "Vedette",
                (false, true) => "stock",
                // A sentinel learns that a server is bundled only from its replies.
                (false, false) => "unreachable",
            };
            let note = if in_sync { "" } else { ", not in sync" };
            text += &format!("  {:<width$}  {kind} {role}{note}\n", address.to_string());
        }
        if !self.stopped.is_empty() {
            let stopped: Vec<String> = self.stopped.iter().map(Address::to_string).collect();
            let advice = match phase {
                Phase::Complete => {
                    "Disable their services. Then run `vedette init` with --finish-migration, or replace their addresses in a \
                     sentinel.yaml that you wrote."
                }
                Phase::Attached => {
                    "A replica on the master's host would confirm writes that the loss of that host takes with it. Start it \
                     again before you switch over, or disable its service if you give up."
                }
                _ => "Disable their services.",
            };
            text += &format!("Shut down and removed: {}. {advice}\n", stopped.join(", "));
        }
        // A wrapped command could not be pasted.
        print(wrap::to_terminal(text) + &next_steps)
    }
}
