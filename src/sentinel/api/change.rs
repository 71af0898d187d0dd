//! The SENTINEL subcommands that change state. They are validated here so that errors are returned at once,
//! with the same text as in Redis. The leader validates them again and executes them.

use super::family::Call;
use super::{Outcome, quoted};
use crate::base::config::limits::NAME_BYTES_MAX;
use crate::base::config::validate::is_group_name;
use crate::base::model::Address;
use crate::base::model::verify::VerifyReport;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::glob;
use crate::base::stdx::time::Wall;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::archive::ArchiveCommand;
use crate::sentinel::fleet::command::failover_args::FailoverRequest;
use crate::sentinel::ledger::settings::group::{SettingError, Settings};

pub(super) fn monitor(call: &mut Call<'_, '_>) -> Outcome {
    let [_, _, name, host, port, quorum] = *call.argv else { return Outcome::Replied };
    let Some(quorum) = number(quorum) else { return call.error("ERR Invalid quorum") };
    let Some(port) = number(port) else { return call.error("ERR Invalid port") };
    if quorum <= 0 {
        return call.error("ERR Quorum must be 1 or greater.");
    }
    if quorum > call.facts.voters() as i64 {
        let voters = call.facts.voters();
        return call.error(&format!("ERR Quorum can never be reached with {voters} sentinels."));
    }
    if address(host, 1).is_none() {
        return call.error("ERR Invalid IP address or hostname specified");
    }
    let Some(address) = address(host, port) else { return call.error("ERR Invalid port number.") };
    match std::str::from_utf8(name).ok().filter(|name| is_group_name(name)) {
        None if name.len() > NAME_BYTES_MAX => {
            call.error(&format!("ERR Invalid master name: the limit is {NAME_BYTES_MAX} bytes; shorten it"))
        }
        None => call.error("ERR Invalid master name: use letters, digits, '.', '-' and '_'"),
        Some(name) => submit(Command::Monitor { name: name.to_owned(), address, quorum: quorum as usize }),
    }
}

pub(super) fn remove(call: &mut Call<'_, '_>) -> Outcome {
    let removed = call.facts.removed.iter().find(|name| name.as_bytes() == call.argv[2]);
    if let Some(name) = removed.filter(|_| call.facts.group(call.argv[2]).is_none()) {
        return submit(Command::Remove { name: name.clone() });
    }
    match known_name(call) {
        Some(name) => submit(Command::Remove { name }),
        None => Outcome::Replied,
    }
}

pub(super) fn forget(call: &mut Call<'_, '_>) -> Outcome {
    let Some(name) = known_name(call) else { return Outcome::Replied };
    match std::str::from_utf8(call.argv[3]).ok().and_then(|text| text.parse().ok()) {
        Some(replica) => submit(Command::Forget { name, replica }),
        None => call.error("ERR Invalid replica address: expected host:port"),
    }
}

pub(super) fn verified(call: &mut Call<'_, '_>) -> Outcome {
    let Some(name) = known_name(call) else { return Outcome::Replied };
    match VerifyReport::parse(call.argv[3]) {
        Some(report) => submit(Command::Verified { name, report }),
        None => call.error("ERR Invalid report: use vedette verify to send one"),
    }
}

pub(super) fn backed_up(call: &mut Call<'_, '_>) -> Outcome {
    match std::str::from_utf8(call.argv[2]) {
        Ok(name) => submit(Command::BackedUp { name: name.to_owned() }),
        Err(_) => call.error("ERR No such group or cluster"),
    }
}

pub(super) fn retire(call: &mut Call<'_, '_>) -> Outcome {
    let Some(name) = known_name(call) else { return Outcome::Replied };
    match std::str::from_utf8(call.argv[3]).ok().and_then(|text| text.parse().ok()) {
        Some(address) => submit(Command::Retire { name, address }),
        None => call.error("ERR Invalid address: expected host:port"),
    }
}

/// Replies with the number of groups that matched when the command arrived.
pub(super) fn reset(call: &mut Call<'_, '_>) -> Outcome {
    let Ok(pattern) = std::str::from_utf8(call.argv[2]) else {
        return call.error("ERR The pattern is not valid UTF-8");
    };
    let matches = |name: &str| glob::matches(pattern.as_bytes(), name.as_bytes());
    let count = call.facts.groups.iter().filter(|group| matches(&group.name)).count();
    Outcome::Submit { command: Command::Reset { pattern: pattern.to_owned() }, count: Some(count as i64) }
}

pub(super) fn set(call: &mut Call<'_, '_>) -> Outcome {
    let Some(name) = known_name(call) else { return Outcome::Replied };
    let mut options = Vec::new();
    // Validate against temporary settings: the leader would reject the same values.
    let mut trial = Settings::with_quorum(1);
    let mut args = &call.argv[3..];
    while let Some((option, rest)) = args.split_first() {
        let pair_of = option;
        let option = canonical(&String::from_utf8_lossy(option).to_ascii_lowercase());
        let taken = if option == "rename-command" { 2 } else { 1 };
        let script = matches!(option.as_str(), "notification-script" | "client-reconfig-script");
        if script && call.facts.deny_scripts_reconfig {
            return call.error("ERR Reconfiguration of scripts path is denied for security reasons. Check the deny-scripts-reconfig configuration directive in your Sentinel configuration");
        }
        let value = match rest.first() {
            Some(password) if option == "auth-pass" => Some(crate::base::stdx::byte_text::encode(password)),
            _ => rest.get(..taken).and_then(value_of),
        };
        args = rest.get(taken..).unwrap_or_default();
        let tried = match value {
            None => Err(SettingError::Unknown(quoted(pair_of))),
            // An empty value would mean that no command is renamed.
            Some(ref value)
                if taken == 2 && value.split(' ').filter(|word| !word.is_empty()).count() != 2 =>
            {
                Err(SettingError::Value { name: "rename-command", value: String::new(), expected: RENAME })
            }
            // The password is encrypted before it is proposed, so any value is accepted here.
            Some(_) if option == "auth-pass" => Ok(()),
            // The path is made absolute before it is proposed.
            Some(ref value) if script && crate::base::config::hooks::is_explicitly_relative(value) => {
                trial.set(&option, &format!("/{value}"))
            }
            Some(ref value) => trial.set(&option, value),
        };
        if let Err(error) = tried {
            return call.error(&format!("ERR {error}"));
        }
        options.push((option, value.unwrap_or_default()));
    }
    submit(Command::Set { name, options })
}

const RENAME: &str = "a command name and its new name on these servers";

/// Maps an alias of a setting to the name under which the setting is stored.
fn canonical(option: &str) -> String {
    match option {
        "primary-reboot-down-after-period" => "master-reboot-down-after-period".to_owned(),
        other => other.to_owned(),
    }
}

/// Joins the arguments of one option with spaces. `None` if one of them is not valid UTF-8.
fn value_of(args: &[&[u8]]) -> Option<String> {
    let args: Option<Vec<&str>> = args.iter().map(|word| std::str::from_utf8(word).ok()).collect();
    Some(args?.join(" "))
}

pub(super) const FAILOVER_HELP: &[&str] = &[
    "FAILOVER <master-name> [COORDINATED] [TO <host>:<port>] [TIMEOUT <ms>] [AT <time>] [FORCE]",
    "    Switch masters without losing writes. AT schedules it; FORCE accepts data loss.",
    "FAILOVER <master-name> SCHEDULED | CANCEL",
    "    Show or cancel the scheduled switchover.",
];

pub(super) fn failover(call: &mut Call<'_, '_>) -> Outcome {
    let request = match FailoverRequest::parse(&call.argv[3..]) {
        Ok(request) => request,
        Err(error) => return call.error(&error),
    };
    let Some(index) = call.known_group() else { return Outcome::Replied };
    if request != FailoverRequest::Scheduled {
        return match known_name(call) {
            Some(name) => submit(Command::Failover { name, request }),
            None => Outcome::Replied,
        };
    }
    let scheduled = call.facts.groups[index].scheduled.as_ref();
    let mut fields = Vec::new();
    if let Some(scheduled) = scheduled {
        fields.extend(["at".to_owned(), rfc3339(Wall(scheduled.at_ms))]);
        if let Some(to) = &scheduled.target {
            fields.extend(["to".to_owned(), to.to_string()]);
        }
        if scheduled.timeout_ms != 0 {
            fields.extend(["timeout".to_owned(), scheduled.timeout_ms.to_string()]);
        }
    }
    call.reply.array(fields.len());
    for word in &fields {
        call.reply.bulk(word.as_bytes());
    }
    Outcome::Replied
}

pub(super) const ARCHIVE_HELP: &[&str] = &[
    "ARCHIVE FORGET <name> [<destination>]",
    "    Stop expecting an archive of this group or cluster.",
    "ARCHIVE REPORT <name> <destination> <archiver> <role> [<option> <value> ...]",
    "    Record the progress of vedette archive run, and return ACTIVE or STANDBY.",
];

pub(super) fn archive(call: &mut Call<'_, '_>) -> Outcome {
    let args: Option<Vec<&str>> = call.argv[2..].iter().map(|word| std::str::from_utf8(word).ok()).collect();
    let Some(args) = args else { return call.error("ERR the arguments are not valid UTF-8") };
    match ArchiveCommand::parse(&args) {
        Ok(command) => submit(Command::Archive(command)),
        Err(error) => call.error(&error),
    }
}

pub(super) fn submit(command: Command) -> Outcome {
    Outcome::Submit { command, count: None }
}

pub(super) fn known_name(call: &mut Call<'_, '_>) -> Option<String> {
    let index = call.known_group()?;
    Some(call.facts.groups[index].name.clone())
}

fn number(word: &[u8]) -> Option<i64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

fn address(host: &[u8], port: i64) -> Option<Address> {
    let host = std::str::from_utf8(host).ok()?;
    let port = u16::try_from(port).ok()?;
    // Format and parse again, so that only the address parser defines what is valid.
    Address::new(host, port).to_string().parse().ok()
}
