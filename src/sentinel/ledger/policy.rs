//! Decisions and commands for maintenance pauses (by operators) and holds (by guards).
//! `ledger::apply::policy` applies the decisions.

use super::Ledger;
use super::decision::Decision;
use super::settings::group::printable;
use crate::base::model::message::Message;
use crate::base::model::policy::Guard;
use crate::base::model::{Address, Epoch, Offset};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyDecision {
    /// Maintenance of a group, or of one of its replicas.
    Pause { group: String, instance: Option<Address>, owner: String, reason: String, for_ms: Option<u64> },
    Resume {
        group: String,
        instance: Option<Address>,
        /// The pause expired rather than being ended by an operator.
        expired: bool,
    },
    /// An operator acknowledged the past failovers, which resets the count.
    Acknowledge { group: String },
    /// A guard blocks an action that is due in this group.
    Hold { group: String, guard: Guard, reason: String, until_ms: Option<u64> },
    /// Ends the group's hold.
    Release { group: String },
    /// Sets or clears the exemption from demotion of an unelected master that has more data than the elected
    /// one.
    Spare { group: String, instance: Address, spared: bool },
    /// Too many groups lost their master together.
    HoldAll { groups: BTreeSet<String>, reason: String },
    ReleaseAll {
        /// An operator released the hold while the masters were still down.
        acknowledged: bool,
    },
    /// The preferred replica was lagging at the promotion in this epoch, so a handover to it is pending.
    HandoverLater { group: String, epoch: Epoch, target: Address, had: Offset, best: Offset },
    /// The preferred replica caught up. The switchover begins in the same entry.
    HandoverBegins { group: String, target: Address },
    /// The pending handover is cancelled.
    HandoverEnded { group: String, target: Address, reason: String },
}

impl PolicyDecision {
    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            PolicyDecision::Pause { group, .. }
            | PolicyDecision::Resume { group, .. }
            | PolicyDecision::Acknowledge { group }
            | PolicyDecision::Hold { group, .. }
            | PolicyDecision::Release { group }
            | PolicyDecision::Spare { group, .. }
            | PolicyDecision::HandoverLater { group, .. }
            | PolicyDecision::HandoverBegins { group, .. }
            | PolicyDecision::HandoverEnded { group, .. } => Some(group),
            PolicyDecision::HoldAll { .. } | PolicyDecision::ReleaseAll { .. } => None,
        }
    }
}

/// Operator commands for maintenance and holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyCommand {
    Pause {
        name: String,
        instance: Option<Address>,
        for_s: Option<u64>,
        owner: String,
        reason: String,
    },
    Resume {
        name: String,
        instance: Option<Address>,
    },
    /// `*`: the hold over the whole fleet.
    Acknowledge {
        name: String,
    },
}

pub(crate) const OWNER_BYTES_MAX: usize = 64;
pub(crate) const REASON_BYTES_MAX: usize = 256;
/// 1 year. A longer pause has most likely been forgotten.
pub(crate) const PAUSE_S_MAX: u64 = 366 * 24 * 3600;

impl PolicyCommand {
    /// Encodes the command as arguments for forwarding to the leader.
    pub(crate) fn words(&self) -> Vec<String> {
        let place = |instance: &Option<Address>| instance.as_ref().map_or("-".to_owned(), Address::to_string);
        match self {
            PolicyCommand::Pause { name, instance, for_s, owner, reason } => vec![
                "PAUSE".to_owned(),
                name.clone(),
                place(instance),
                for_s.map_or("-".to_owned(), |s| s.to_string()),
                owner.clone(),
                reason.clone(),
            ],
            PolicyCommand::Resume { name, instance } => {
                vec!["RESUME".to_owned(), name.clone(), place(instance)]
            }
            PolicyCommand::Acknowledge { name } => vec!["ACKNOWLEDGE".to_owned(), name.clone()],
        }
    }

    /// Parses the output of `words`.
    pub(crate) fn parse(args: &[&str]) -> Option<Self> {
        let place = |word: &str| if word == "-" { Some(None) } else { word.parse().ok().map(Some) };
        Some(match args {
            ["PAUSE", name, instance, for_s, owner, reason] => PolicyCommand::Pause {
                name: (*name).to_owned(),
                instance: place(instance)?,
                for_s: if *for_s == "-" { None } else { Some(for_s.parse().ok()?) },
                owner: (*owner).to_owned(),
                reason: (*reason).to_owned(),
            },
            ["RESUME", name, instance] => {
                PolicyCommand::Resume { name: (*name).to_owned(), instance: place(instance)? }
            }
            ["ACKNOWLEDGE", name] => PolicyCommand::Acknowledge { name: (*name).to_owned() },
            _ => return None,
        })
    }

    /// Parses a client's arguments after `SENTINEL`. The error is the reply to send.
    pub(crate) fn from_client(args: &[&str]) -> Result<Self, String> {
        let (Some(subcommand), Some(name)) = (args.first(), args.get(1)) else {
            return Err("ERR wrong number of arguments".to_owned());
        };
        let (mut instance, mut for_s, mut owner, mut reason) = (None, None, String::new(), String::new());
        let pause = subcommand.eq_ignore_ascii_case("PAUSE");
        let mut rest = &args[2..];
        while let Some((option, after)) = rest.split_first() {
            let value = after.first().ok_or_else(|| format!("ERR {} needs a value", printable(option)))?;
            rest = &after[1..];
            match option.to_ascii_uppercase().as_str() {
                "INSTANCE" => {
                    let place = value.parse().map_err(|_| {
                        format!("ERR '{}' is not a valid instance; write HOST:PORT", printable(value))
                    })?;
                    instance = Some(place);
                }
                "FOR" if pause => {
                    let seconds = value.parse().ok().filter(|s| (1..=PAUSE_S_MAX).contains(s));
                    for_s = Some(seconds.ok_or_else(|| {
                        format!("ERR FOR takes seconds from 1 to {PAUSE_S_MAX}, not '{}'", printable(value))
                    })?);
                }
                "OWNER" if pause => owner = (*value).to_owned(),
                "REASON" if pause => {
                    // REASON takes all remaining arguments, so a sentence needs no quotes.
                    reason = after.join(" ");
                    rest = &[];
                }
                _ => return Err(format!("ERR Unknown option '{}'", printable(option))),
            }
        }
        check_text("OWNER", &owner, OWNER_BYTES_MAX)?;
        check_text("REASON", &reason, REASON_BYTES_MAX)?;
        let name = (*name).to_owned();
        match subcommand.to_ascii_uppercase().as_str() {
            "PAUSE" => Ok(PolicyCommand::Pause { name, instance, for_s, owner, reason }),
            "RESUME" => Ok(PolicyCommand::Resume { name, instance }),
            "ACKNOWLEDGE" if instance.is_none() => Ok(PolicyCommand::Acknowledge { name }),
            _ => Err("ERR Unknown option".to_owned()),
        }
    }

    /// Returns the decisions to commit, or the error reply. An empty list means success.
    pub(crate) fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        let named =
            |name: &str| ledger.group(name).ok_or_else(|| "ERR No such master with that name".to_owned());
        let decision = match self {
            PolicyCommand::Pause { name, instance, for_s, owner, reason } => {
                let group = named(name)?;
                if let Some(instance) = instance {
                    let address = &instance.to_string();
                    if *instance == group.master {
                        return Err(Message::CannotPauseMaster { address, group: name }.to_string());
                    }
                    let is_sentinel = ledger.pausable_sentinel(instance).is_some();
                    // The status does not show it while the sentinel is up, so it would be forgotten.
                    if is_sentinel && for_s.is_none() {
                        return Err(format!(
                            "ERR {address} is a sentinel, whose maintenance needs a duration; add FOR, or --for"
                        ));
                    }
                    if !group.replicas.contains(instance) && !is_sentinel {
                        return Err(Message::NoSuchReplica { address, group: name }.to_string());
                    }
                }
                PolicyDecision::Pause {
                    group: name.clone(),
                    instance: instance.clone(),
                    owner: owner.clone(),
                    reason: reason.clone(),
                    for_ms: for_s.map(|s| s * 1000),
                }
            }
            PolicyCommand::Resume { name, instance } => {
                let policy = &named(name)?.policy;
                let paused = match instance {
                    None => policy.pause.is_some(),
                    Some(instance) => policy.instances.contains_key(instance),
                };
                if !paused {
                    return Ok(Vec::new());
                }
                PolicyDecision::Resume { group: name.clone(), instance: instance.clone(), expired: false }
            }
            PolicyCommand::Acknowledge { name } if name == "*" => {
                if !ledger.holds_all() {
                    return Ok(ledger
                        .groups
                        .values()
                        .filter_map(|group| ledger.accept_size(group))
                        .collect());
                }
                PolicyDecision::ReleaseAll { acknowledged: true }
            }
            PolicyCommand::Acknowledge { name } => {
                let group = named(name)?;
                let policy = &group.policy;
                let reset = (policy.has_counted() || policy.unidentified_master.is_some())
                    .then(|| Decision::Policy(PolicyDecision::Acknowledge { group: name.clone() }));
                // While the group is flapping, the status shows that instead of its size.
                let accepted = ledger.accept_size(group).filter(|_| !policy.flapping);
                return Ok(reset.into_iter().chain(accepted).collect());
            }
        };
        Ok(vec![Decision::Policy(decision)])
    }
}

fn check_text(what: &str, text: &str, max: usize) -> Result<(), String> {
    if text.len() > max || text.chars().any(char::is_control) {
        return Err(format!("ERR {what} takes at most {max} bytes of printable text"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_client(text: &str) -> Result<PolicyCommand, String> {
        PolicyCommand::from_client(&text.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn commands_round_trip() {
        for text in [
            "PAUSE m",
            "pause m for 60 owner ops reason kernel upgrade, rack 7",
            "pause m instance 10.0.0.1:6379",
            "RESUME m",
            "resume m instance [::1]:6379",
            "acknowledge *",
        ] {
            let command = parse_client(text).unwrap();
            let args = command.words();
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            assert_eq!(PolicyCommand::parse(&args), Some(command), "{text}");
        }
    }

    #[test]
    fn invalid_commands_return_errors() {
        for text in
            ["PAUSE m FOR 0", "PAUSE m FOR", "PAUSE m INSTANCE here", "RESUME m FOR 5", "ACKNOWLEDGE m x y"]
        {
            assert!(parse_client(text).unwrap_err().starts_with("ERR "), "{text}");
        }
        let long = format!("PAUSE m OWNER {}", "x".repeat(OWNER_BYTES_MAX + 1));
        assert!(parse_client(&long).unwrap_err().contains("OWNER"));
    }
}
