//! Operator commands that change the membership, validated against the committed state and the current peer
//! connectivity.

use crate::base::model::message::Message;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::tally;
use crate::sentinel::consensus::MEMBERS_MAX;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Job, Ledger, MemberDecision};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerCommand {
    Add {
        id: NodeId,
        address: Address,
    },
    Remove {
        id: NodeId,
    },
    Replace {
        old: NodeId,
        new: NodeId,
        address: Address,
    },
    /// Reports a duplicate ID to the leader. Never sent by clients.
    Duplicate {
        id: NodeId,
    },
    /// The sender cannot write its log. Never sent by clients.
    Failing {
        id: NodeId,
    },
}

impl PeerCommand {
    /// Encodes the arguments that follow `PEER`, for forwarding to the leader. Clients use the same syntax.
    pub(crate) fn words(&self) -> Vec<String> {
        match self {
            PeerCommand::Add { id, address } => vec!["ADD".into(), id.to_string(), address.to_string()],
            PeerCommand::Remove { id } => vec!["REMOVE".into(), id.to_string()],
            PeerCommand::Replace { old, new, address } => {
                vec!["REPLACE".into(), old.to_string(), new.to_string(), address.to_string()]
            }
            PeerCommand::Duplicate { id } => vec!["DUPLICATE".into(), id.to_string()],
            PeerCommand::Failing { id } => vec!["FAILING".into(), id.to_string()],
        }
    }

    pub(crate) fn parse(args: &[&str]) -> Option<Self> {
        let is = |word: &str, name: &str| word.eq_ignore_ascii_case(name);
        Some(match *args {
            [word, id, address] if is(word, "ADD") => {
                PeerCommand::Add { id: id.parse().ok()?, address: address.parse().ok()? }
            }
            [word, id] if is(word, "REMOVE") => PeerCommand::Remove { id: id.parse().ok()? },
            [word, old, new, address] if is(word, "REPLACE") => PeerCommand::Replace {
                old: old.parse().ok()?,
                new: new.parse().ok()?,
                address: address.parse().ok()?,
            },
            [word, id] if is(word, "DUPLICATE") => PeerCommand::Duplicate { id: id.parse().ok()? },
            [word, id] if is(word, "FAILING") => PeerCommand::Failing { id: id.parse().ok()? },
            _ => return None,
        })
    }

    /// Returns the decisions to commit, or the error reply. A command that changes nothing returns an empty
    /// list.
    pub(crate) fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        let membership = &ledger.membership;
        if membership.members.is_empty() {
            return Err("ERR the fleet has no committed membership yet; try again in a moment".to_owned());
        }
        let job = match self {
            PeerCommand::Duplicate { id } => {
                return Ok(vec![Decision::Member(MemberDecision::Duplicate { id: *id })]);
            }
            PeerCommand::Failing { .. } => {
                return Err("ERR only a sentinel can report this, and only about itself".to_owned());
            }
            PeerCommand::Add { id, address } => {
                if membership.address(*id) == Some(address) && !ledger.admissions.non_voters.contains(id) {
                    return Ok(Vec::new());
                }
                Job::Add { id: *id, address: address.clone(), replaces: None }
            }
            PeerCommand::Remove { id } => {
                if ledger.lost_voters().any(|lost| lost == *id) {
                    return Ok(vec![Decision::Member(MemberDecision::GiveUp { id: *id })]);
                }
                if membership.is_removed(*id) {
                    return Ok(Vec::new());
                }
                Job::Remove { id: *id }
            }
            PeerCommand::Replace { old, new, address } => {
                if membership.is_removed(*old) && membership.address(*new) == Some(address) {
                    return Ok(Vec::new());
                }
                Job::Add { id: *new, address: address.clone(), replaces: Some(*old) }
            }
        };
        if membership.job.as_ref() == Some(&job) {
            return Ok(Vec::new());
        }
        if let Some(fault) = job_error(ledger, &job) {
            return Err(format!("ERR {fault}"));
        }
        Ok(vec![Decision::Member(MemberDecision::Begin { job })])
    }
}

/// Returns the reason if the committed state does not allow this job.
fn job_error(ledger: &Ledger, job: &Job) -> Option<String> {
    let membership = &ledger.membership;
    let undoes = |open: &Job| matches!(job, Job::Remove { id } if open.adds(*id));
    if let Some(open) = membership.job.as_ref().filter(|open| !undoes(open)) {
        return Some(format!(
            "one change at a time: {}; wait for it, or undo an addition with vedette peer remove",
            open.describe()
        ));
    }
    if let Some((name, failover)) = ledger.groups.iter().find_map(|(n, g)| Some((n, g.failover.as_ref()?))) {
        return Some(format!(
            "the failover of '{name}' (epoch {}) is in progress, and the membership cannot change during a \
             failover; try again when it is over",
            failover.epoch
        ));
    }
    let leaving = match job {
        Job::Add { id, address, replaces } => {
            let next = membership.next_id();
            if *id == 0 || *id >= 1 << 32 {
                return Some(format!("{id} is not a valid id; the next free one is {next}"));
            }
            let is_non_voter = ledger.admissions.non_voters.contains(id);
            if membership.used.contains(id) && !is_non_voter {
                return Some(
                    Message::IdUsedBefore { id: &id.to_string(), next: &next.to_string() }.to_string(),
                );
            }
            let mut others =
                membership.members.iter().filter(|(other, _)| *other != id && Some(**other) != *replaces);
            let taken = others.find(|(_, member)| member.address == *address);
            if let Some((other, _)) = taken {
                return Some(format!("{address} is the address of sentinel {other}"));
            }
            if membership.members.len() >= MEMBERS_MAX && !is_non_voter {
                return Some(format!("a fleet has at most {MEMBERS_MAX} sentinels"));
            }
            *replaces
        }
        Job::Remove { id } => Some(*id),
    }?;
    if membership.job.as_ref().is_some_and(|open| open.adds(leaving)) {
        return None;
    }
    let Some(member) = membership.members.get(&leaving) else {
        let known: Vec<String> = membership.members.keys().map(NodeId::to_string).collect();
        return Some(
            Message::NoSuchSentinel { id: &leaving.to_string(), known: &known.join(", ") }.to_string(),
        );
    };
    if matches!(job, Job::Add { .. }) {
        return member.learner.then(|| format!("sentinel {leaving} has no vote yet; remove it instead"));
    }
    if member.learner {
        return None;
    }
    let left = membership.voters().filter(|id| *id != leaving).count();
    if left == 0 {
        return Some("the last sentinel cannot be removed".to_owned());
    }
    let blocking_group = ledger.groups.values().find(|group| group.settings.quorum > left);
    blocking_group.map(|group| {
        format!(
            "the quorum of '{}' is {}, which {left} sentinels cannot reach; lower it first with vedette \
             config set {} quorum {left}",
            group.name, group.settings.quorum, group.name
        )
    })
}

/// Returns an error if the command would leave too few connected voters for a majority.
pub(crate) fn majority_loss_error(node: &NodeView<'_>, command: &PeerCommand) -> Option<String> {
    let leaving = match command {
        PeerCommand::Remove { id } => *id,
        PeerCommand::Replace { old, .. } => *old,
        PeerCommand::Add { .. } | PeerCommand::Duplicate { .. } | PeerCommand::Failing { .. } => {
            return None;
        }
    };
    let voters: BTreeSet<NodeId> = node.ledger.membership.voters().collect();
    if !voters.contains(&leaving) {
        return None;
    }
    let up = |id: &NodeId| {
        *id == node.config.id || node.peers.get(id).is_some_and(|peer| peer.connected && !peer.rejected)
    };
    let live = voters.iter().filter(|id| **id != leaving && up(id)).count();
    let votes = match command {
        PeerCommand::Remove { .. } => voters.len() - 1,
        _ => voters.len(),
    };
    let needed = tally::majority(votes);
    (live < needed).then(|| {
            format!(
                "ERR without sentinel {leaving} only {live} of the {votes} voters are up and {needed} are needed: \
                 the fleet would lose its quorum; bring the others up first"
            )
        })
}

#[cfg(test)]
#[path = "command_tests.rs"]
mod tests;
