//! `vedette rotate status`: one row per daemon, then the clients that still use plaintext or an extra password.

use super::fleet::{Daemon, Fleet};
use super::scope::{Scope, Subject};
use crate::client::output::render;
use crate::client::{Failure, print, print_json};

const COLUMNS: [&str; 7] =
    ["daemon", "address", "accepts", "connects with", "password", "also accepts", "logs in with"];

/// Exits with status 1 if a daemon cannot be asked.
pub(super) fn run(fleet: &Fleet, json: bool) -> Result<(), Failure> {
    let scope = Scope { subject: Subject::Status, data_passwords: Vec::from_iter(fleet.server_login()) };
    let survey = fleet.survey(&fleet.members()?, &scope);
    if json {
        print_json(&survey)?;
    } else {
        let mut table = render::table(&COLUMNS);
        for daemon in &survey.daemons {
            table.add_row(row(daemon));
        }
        let mut notes: Vec<String> = survey.daemons.iter().flat_map(old_clients).collect();
        notes.extend(survey.skipped_note());
        notes.extend(survey.problems.iter().cloned());
        let notes: String = notes.iter().map(|note| format!("{note}\n")).collect();
        print(format!(
            "{}\nPasswords are shown as the start of their SHA-256 hash.\n{notes}",
            render::indent(&table)
        ))?;
    }
    if survey.problems.is_empty() { Ok(()) } else { Err(Failure::silent(1)) }
}

fn row(daemon: &Daemon) -> [String; 7] {
    let info = &daemon.info;
    let accepts = match (info.accepts_tls, info.accepts_plaintext) {
        (true, true) => "both",
        (true, false) => "TLS",
        (false, _) => "plaintext",
    };
    let list = |fingerprints: Vec<&str>| {
        if fingerprints.is_empty() { "-".to_owned() } else { fingerprints.join(" ") }
    };
    let extra = info.extra_passwords.iter().filter(|extra| !info.passwords.contains(extra));
    [
        daemon.kind.to_string(),
        daemon.address.to_string(),
        accepts.to_owned(),
        if info.connects_with_tls { "TLS" } else { "plaintext" }.to_owned(),
        list(info.passwords.iter().map(String::as_str).collect()),
        list(extra.map(String::as_str).collect()),
        list(info.login_passwords.iter().map(String::as_str).collect()),
    ]
}

fn old_clients(daemon: &Daemon) -> Vec<String> {
    let Daemon { kind, address, info } = daemon;
    let mut notes = Vec::new();
    if info.accepts_tls && info.plaintext_connections > 0 {
        let (count, addresses) = (info.plaintext_connections, info.plaintext_addresses.join(", "));
        notes.push(format!("has plaintext connections ({count}), from {addresses}"));
    } else if let Some(last) = &info.last_plaintext_connection
        && info.accepts_tls
        && info.accepts_plaintext
    {
        notes.push(format!(
            "had its last plaintext connection {} s ago, from {}",
            last.seconds_ago, last.address
        ));
    }
    if let Some(last) = info.last_extra_login.as_ref().filter(|_| !info.extra_passwords.is_empty()) {
        notes.push(format!(
            "had its last login with an extra password {} s ago, from {}",
            last.seconds_ago, last.address
        ));
    }
    notes.into_iter().map(|note| format!("{kind} {address} {note}")).collect()
}
