//! `vedette recover`: states what a recovery does and risks, asks for confirmation, and prints the next steps.

use super::read_sentinel;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::Address;
use crate::base::stdx::calendar;
use crate::base::stdx::text::shell_line;
use crate::base::stdx::time::Wall;
use crate::client::sentinel::defaults;
use crate::client::{Failure, confirm, print, print_result};
use crate::deploy::config_files::flags::SentinelStart;
use crate::sentinel::io::Fatal;
use crate::sentinel::io::recover::{GroupSummary, OtherVoter, Presence, Recovery};
use serde_json::json;
use std::io::Write;

const GROUPS_SHOWN: usize = 10;

const RISK: &str = "\
Risk:
  - Decisions that the other sentinels made after this log ends are lost: settings, groups and
    records of failovers. A failover that was missed is recognized from the data servers.
  - If the other sentinels are only cut off and still run, two fleets will promote masters, and
    acknowledged writes can be lost. Make sure that they are stopped.
  - Writes that only lost data servers held are gone, even if confirmed by WAIT or by sync mode.
";

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct RecoverOptions {
    #[command(flatten)]
    survivor: SentinelStart,
    /// Accept the risk without a confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Print the result as JSON; the summary and the risk go to stderr
    #[arg(long)]
    json: bool,
}

pub(in crate::cli) fn run(options: &RecoverOptions) -> Result<(), Failure> {
    let (config, _) = read_sentinel(&options.survivor)?;
    let connect = connection_flags(&config);
    let recovery = Recovery::prepare(config).map_err(failure)?;
    let id = recovery.id();
    if recovery.is_only_voter() {
        let result = json!({ "sentinel": id, "recovered": false });
        return print_result(
            options.json,
            &result,
            format!("Sentinel {id} is already the only voter of its fleet; nothing was changed. Start it.\n"),
        );
    }
    let others = recovery.check_others().map_err(failure)?;
    let groups = recovery.groups();
    // A closed stdout must not end the command with status 0 before anything is done.
    let text = summary(&recovery, &others, &groups);
    let printed = match options.json {
        true => std::io::stderr().write_all(text.as_bytes()).map_err(Failure::from),
        false => print(text),
    };
    printed.map_err(|_| Failure::new("cannot print; nothing was changed"))?;
    if !options.yes {
        confirm::ask("recover", "accept the risk")?;
        // The others may have come back while the question was open.
        recovery.check_others().map_err(failure)?;
    }
    let backup = recovery.store().map_err(failure)?;
    let result = json!({
        "sentinel": id,
        "recovered": true,
        "old_log": backup.display().to_string(),
        "dropped": others.iter().map(|other| other.id).collect::<Vec<_>>(),
        "groups": groups.iter().map(|group| &group.name).collect::<Vec<_>>(),
    });
    print_result(
        options.json,
        &result,
        format!(
            "Recovered. The old log is kept as {}.\n\n{}",
            backup.display(),
            next_steps(&groups, &connect)
        ),
    )
}

fn failure(error: Fatal) -> Failure {
    match error {
        Fatal::Failed(message) => Failure::new(message),
        error => Failure::usage(error.to_string()),
    }
}

fn summary(recovery: &Recovery, others: &[OtherVoter], groups: &[GroupSummary]) -> String {
    let mut text =
        format!("This makes sentinel {} the only member of its fleet.\n\nDropped:\n", recovery.id());
    for OtherVoter { id, address, presence } in others {
        let found = match presence {
            Presence::Unreachable => "does not answer",
            Presence::Empty => "runs with an empty directory, and can rejoin",
            Presence::OtherFleet => "runs in another fleet; stop it and empty its directory",
            _ => "still runs; it will exit, and can rejoin with an empty directory",
        };
        text.push_str(&format!("  sentinel {id} at {address}: {found}\n"));
    }
    let last = recovery
        .last_event_ms()
        .map(|ms| format!(" (last event in this log: {})", calendar::rfc3339(Wall(ms))));
    text.push_str(&format!(
        "\nKept{}: all settings, {} incident(s), {} group(s)\n",
        last.unwrap_or_default(),
        recovery.incidents(),
        groups.len()
    ));
    for GroupSummary { name, master, quorum } in groups.iter().take(GROUPS_SHOWN) {
        let lowered = match quorum {
            0 | 1 => String::new(),
            _ => format!("; quorum 1 instead of {quorum} until enough sentinels vote again"),
        };
        text.push_str(&format!("  {name}: master {master}{lowered}\n"));
    }
    if groups.len() > GROUPS_SHOWN {
        text.push_str(&format!("  and {} more\n", groups.len() - GROUPS_SHOWN));
    }
    format!("{text}\n{RISK}\n")
}

/// The flags that other commands need to reach this sentinel from its own machine.
fn connection_flags(config: &SentinelConfig) -> String {
    let host = config.bind.only().unwrap_or("127.0.0.1");
    let local = Address::new(host, if config.port == 0 { config.tls_port } else { config.port });
    // cli.yaml supplies the password and the TLS files only for the addresses that it lists.
    let own = config.peers.iter().filter(|peer| peer.id == config.id).map(|peer| &peer.address);
    let listed = own.chain([&local]).find(|address| defaults::apply_to(address));
    if let Some(listed) = listed {
        return shell_line(["--sentinel", &listed.to_string()]);
    }
    let mut flags = vec!["--sentinel".to_owned(), local.to_string()];
    if let Some(file) = &config.requirepass_file {
        flags.extend(["--password-file".to_owned(), file.display().to_string()]);
    }
    if config.port == 0 {
        let ca = config.tls_ca_cert_file.as_ref().map_or("FILE".into(), |file| file.display().to_string());
        flags.extend(["--tls".to_owned(), "--cacert".to_owned(), ca]);
    }
    shell_line(flags)
}

fn next_steps(groups: &[GroupSummary], connect: &str) -> String {
    let group = match groups {
        [only] => only.name.as_str(),
        _ => "NAME",
    };
    format!(
        "Next:\n  \
         1. Start this sentinel with its unchanged configuration. It becomes the leader.\n  \
         2. Check the groups:\n       vedette status {connect}\n     \
         A group whose master is lost together with in-sync replicas waits for you to accept the loss:\n       \
         vedette failover {group} --force {connect}\n  \
         3. While this sentinel runs and can reach their addresses, start the replacements for the\n     \
         lost sentinels with their old configuration and empty directories. They rejoin automatically.\n"
    )
}
