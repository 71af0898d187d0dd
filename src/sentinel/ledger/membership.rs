//! The committed membership: the sentinels, their addresses, all IDs ever used, and the one change in
//! progress.
//!
//! An ID that an operator removed is never reused. A member's record changes in the same log entry as the
//! Raft configuration. This module does not depend on links or liveness.

use super::events::EventWriter;
use super::settings::group::Settings;
use super::{Group, Ledger};
use crate::base::model::event::{EventKind, Subject};
use crate::base::model::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Empty until the first leader commits it. Until then, the configuration file lists the peers.
    pub members: BTreeMap<NodeId, Member>,
    pub used: BTreeSet<NodeId>,
    pub job: Option<Job>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub address: Address,
    /// Receives the log and has no vote yet.
    pub learner: bool,
}

/// The membership change in progress. Any later leader continues it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Job {
    Add { id: NodeId, address: Address, replaces: Option<NodeId> },
    Remove { id: NodeId },
}

impl Job {
    /// Describes the change as a clause for messages.
    pub fn describe(&self) -> String {
        match self {
            Job::Add { id, replaces: None, .. } => format!("sentinel {id} is being added"),
            Job::Add { id, replaces: Some(old), .. } => {
                format!("sentinel {old} is being replaced by {id}")
            }
            Job::Remove { id } => format!("sentinel {id} is being removed"),
        }
    }

    pub(crate) fn adds(&self, id: NodeId) -> bool {
        matches!(self, Job::Add { id: added, .. } if *added == id)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberDecision {
    /// The first leader commits the members from its configuration.
    Founded {
        members: BTreeMap<NodeId, Address>,
    },
    /// Starts a change. It replaces one in progress only to undo it.
    Begin {
        job: Job,
    },
    /// Ends a change that is complete or impossible.
    End,
    /// `Learner`, `Voter` and `Gone` are part of the entry that changes the Raft configuration.
    Learner {
        id: NodeId,
        address: Address,
    },
    Voter {
        id: NodeId,
        replaced: Option<NodeId>,
    },
    Gone {
        id: NodeId,
    },
    /// Two live processes claim this ID. The later one was rejected.
    Duplicate {
        id: NodeId,
    },
    /// The member reported that it cannot write its log, and exited.
    Failing {
        id: NodeId,
    },
    /// A join request is granted: the id becomes a learner, and its former data directory is refused from now on.
    Admit {
        id: NodeId,
        address: Address,
    },
    /// A non-voter has been unreachable for too long.
    Expire {
        id: NodeId,
    },
    /// The zone that the member reports.
    Zone {
        id: NodeId,
        zone: Option<String>,
    },
    /// The member has no vote while its site is the standby. Part of the entry that changes the Raft configuration.
    Standby {
        id: NodeId,
    },
    /// An operator states that a sentinel which a recovery dropped will not be replaced.
    GiveUp {
        id: NodeId,
    },
}

impl Membership {
    /// Whether the ID was removed permanently.
    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        let joins = self.job.as_ref().is_some_and(|job| job.adds(id));
        self.used.contains(&id) && !self.members.contains_key(&id) && !joins
    }

    /// One more than the highest id ever used.
    pub(crate) fn next_id(&self) -> NodeId {
        self.used.last().map_or(1, |last| last + 1)
    }

    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, member)| !member.learner).map(|(id, _)| *id)
    }

    pub(crate) fn address(&self, id: NodeId) -> Option<&Address> {
        self.members.get(&id).map(|member| &member.address)
    }

    fn finish(&mut self, with: impl Fn(&Job) -> bool) {
        self.job = self.job.take().filter(|job| !with(job));
    }
}

impl Ledger {
    pub(super) fn apply_membership(&mut self, decision: &MemberDecision, writer: &mut EventWriter<'_>) {
        let membership = &mut self.membership;
        match decision {
            MemberDecision::Founded { members } => {
                if membership.members.is_empty() {
                    let member = |address: &Address| Member { address: address.clone(), learner: false };
                    membership.used.extend(members.keys());
                    membership.members = members.iter().map(|(id, at)| (*id, member(at))).collect();
                }
            }
            MemberDecision::Begin { job } => {
                let undoes = |open: &Job| matches!((open, job), (Job::Add { id: a, .. }, Job::Remove { id: b }) if a == b);
                if membership.job.as_ref().is_some_and(|open| !undoes(open)) {
                    return;
                }
                if let Job::Add { id, address, replaces } = job {
                    let is_non_voter = self.admissions.non_voters.remove(id);
                    if !membership.used.insert(*id) && !is_non_voter {
                        return;
                    }
                    if let Some(member) = membership.members.get_mut(id) {
                        member.address = address.clone();
                    }
                    let place = replaces.map_or_else(String::new, |old| format!(" for {old}"));
                    emit_member_event(writer, EventKind::SentinelJoining, *id, &format!("{address}{place}"));
                }
                membership.job = Some(job.clone());
            }
            MemberDecision::End => membership.job = None,
            MemberDecision::Learner { id, address } => {
                let member = Member { address: address.clone(), learner: true };
                membership.used.insert(*id);
                membership.members.insert(*id, member);
            }
            MemberDecision::Voter { id, replaced } => {
                if let Some(member) = membership.members.get_mut(id) {
                    member.learner = false;
                    let address = member.address.to_string();
                    emit_member_event(writer, EventKind::SentinelVotes, *id, &address);
                }
                membership.finish(|job| job.adds(*id));
                self.admissions.remove(*id);
                if let Some(old) = replaced {
                    self.forget_member(*old, writer);
                }
            }
            MemberDecision::Gone { id } => self.forget_member(*id, writer),
            MemberDecision::Admit { id, address } => self.admit(*id, address, writer),
            MemberDecision::Expire { id } => self.expire_non_voter(*id, writer),
            MemberDecision::Zone { id, zone } => self.set_sentinel_zone(*id, zone.as_ref()),
            MemberDecision::GiveUp { id } => self.give_up_lost_voter(*id),
            MemberDecision::Standby { id } => {
                let Some(member) = membership.members.get_mut(id) else { return };
                member.learner = true;
                membership.job = match membership.job.take() {
                    Some(Job::Add { id: added, replaces, .. }) if added == *id => {
                        replaces.map(|id| Job::Remove { id })
                    }
                    other => other,
                };
                self.admissions.remove(*id);
                self.admissions.standby.insert(*id);
            }
            MemberDecision::Duplicate { id } => {
                emit_member_event(
                    writer,
                    EventKind::SentinelDuplicate,
                    *id,
                    "another living process has the same id",
                );
            }
            MemberDecision::Failing { id } => {
                let text = "cannot write its log and ended; see to the space and health of its disk, then start it again";
                emit_member_event(writer, EventKind::SentinelDisk, *id, text);
            }
        }
    }

    pub(super) fn forget_member(&mut self, id: NodeId, writer: &mut EventWriter<'_>) {
        // Emit the recovery event first, so that open alerts about this member are closed.
        self.record_silence(id, 0, writer);
        let member = self.membership.members.remove(&id);
        self.zones.remove(&id);
        self.membership.finish(|job| matches!(job, Job::Remove { id: gone } if *gone == id) || job.adds(id));
        self.admissions.remove(id);
        let voter = self.voters.get(&id).cloned();
        self.unbind(id, false);
        if let Some(member) = member {
            let run_id = voter.map_or_else(String::new, |voter| format!(" {}", voter.run_id));
            emit_member_event(writer, EventKind::SentinelGone, id, &format!("{}{run_id}", member.address));
        }
    }

    /// Applies the settings of one sentinel, including its announced address.
    pub(super) fn set_own(
        &mut self,
        node: NodeId,
        options: &[(String, String)],
        address: Option<&Address>,
        writer: &mut EventWriter<'_>,
    ) {
        // The sentinel was removed in the meantime.
        let Some(voter) = self.voters.get_mut(&node) else { return };
        let found_at = self.membership.address(node).or(voter.address.as_ref()).cloned();
        let own = self.own.entry(node).or_default();
        let announced = own.announces();
        for (name, value) in
            options.iter().filter(|(name, value)| writer.rules.sets_sentinel_option(name, value))
        {
            // The leader rejects invalid values, so a failure is a setting of another version. Skip it.
            let _ = own.set(name, value);
        }
        own.found_at = match (announced, own.announces()) {
            (false, true) => found_at,
            (true, true) => own.found_at.take(),
            (_, false) => None,
        };
        if let Some(address) = address {
            voter.address = Some(address.clone());
            let run_id = voter.run_id.clone();
            self.move_member(node, address, &run_id, writer);
        }
    }

    /// Updates a member's address.
    pub(super) fn move_member(
        &mut self,
        id: NodeId,
        to: &Address,
        run_id: &str,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(member) = self.membership.members.get_mut(&id).filter(|member| member.address != *to) else {
            return;
        };
        member.address = to.clone();
        for group in self.groups.values() {
            let master = Subject::Master { group: &group.name, address: &group.master };
            let payload = format!("{master} ip {} port {} for {run_id}", to.host, to.port);
            writer.emit(EventKind::SentinelMoved, group, Some(to), payload);
        }
    }
}

/// Emits a membership event, which belongs to no group.
pub(super) fn emit_member_event(writer: &mut EventWriter<'_>, kind: EventKind, id: NodeId, text: &str) {
    let no_group = Group::new("", &Address::new("-", 0), &Settings::with_quorum(1), 0);
    let event = writer.emit(kind, &no_group, None, format!("{id} {text}"));
    event.details.push(("sentinel".to_owned(), id.to_string()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::ledger::decision::{Decision, Entry};

    fn apply(ledger: &mut Ledger, decision: MemberDecision) -> Vec<String> {
        let entry = Entry { at_ms: 1, by: 1, decisions: vec![Decision::Member(decision)] };
        let events = ledger.apply(ledger.applied + 1, &entry);
        events.iter().map(|event| format!("{} {}", event.kind.name(), event.payload)).collect()
    }

    fn at(port: u16) -> Address {
        Address::new("10.0.0.1", port)
    }

    fn add(id: NodeId, replaces: Option<NodeId>) -> MemberDecision {
        MemberDecision::Begin { job: Job::Add { id, address: at(4), replaces } }
    }

    #[test]
    fn ids_are_not_reused_and_changes_do_not_overlap() {
        let mut ledger = Ledger::default();
        let members = (1..=3).map(|id| (id, at(id as u16))).collect();
        assert!(apply(&mut ledger, MemberDecision::Founded { members }).is_empty());
        assert_eq!(apply(&mut ledger, add(4, Some(3))), ["+sentinel-joining 4 10.0.0.1:4 for 3"]);
        assert!(apply(&mut ledger, add(5, None)).is_empty(), "one at a time");
        assert!(!ledger.membership.is_removed(4), "it is on its way");
        apply(&mut ledger, MemberDecision::Learner { id: 4, address: at(4) });
        assert_eq!(ledger.membership.voters().count(), 3);
        let events = apply(&mut ledger, MemberDecision::Voter { id: 4, replaced: Some(3) });
        assert_eq!(events, ["+sentinel-voter 4 10.0.0.1:4", "-sentinel 3 10.0.0.1:3"]);
        assert!(ledger.membership.job.is_none() && ledger.membership.is_removed(3));
        assert!(apply(&mut ledger, add(3, None)).is_empty(), "an id is never used again");
        assert_eq!(ledger.membership.next_id(), 5);
    }

    #[test]
    fn change_in_progress_can_only_be_undone() {
        let mut ledger = Ledger::default();
        apply(&mut ledger, MemberDecision::Founded { members: BTreeMap::from([(1, at(1))]) });
        apply(&mut ledger, add(2, None));
        apply(&mut ledger, MemberDecision::Begin { job: Job::Remove { id: 1 } });
        assert!(ledger.membership.job.as_ref().is_some_and(|job| job.adds(2)));
        apply(&mut ledger, MemberDecision::Begin { job: Job::Remove { id: 2 } });
        assert_eq!(ledger.membership.job, Some(Job::Remove { id: 2 }));
        apply(&mut ledger, MemberDecision::End);
        assert!(ledger.membership.job.is_none() && ledger.membership.is_removed(2));
    }

    /// The announced address overrides the discovered one, which must survive any number of changes.
    #[test]
    fn discovered_address_is_kept_while_another_is_announced() {
        let mut ledger = Ledger::default();
        apply(&mut ledger, MemberDecision::Founded { members: BTreeMap::from([(4, at(4))]) });
        let voter =
            crate::sentinel::ledger::Voter { uuid: "u".into(), run_id: "r".into(), address: Some(at(4)) };
        ledger.voters.insert(4, voter);
        let mut set = |host: &str, address: Address| {
            let options = vec![("announce-ip".to_owned(), host.to_owned())];
            let decisions = vec![Decision::Own { node: 4, options, address: Some(address) }];
            ledger.apply(ledger.applied + 1, &Entry { at_ms: 1, by: 1, decisions });
            ledger.own[&4].found_at.clone()
        };
        assert_eq!(set("a.example", Address::new("a.example", 4)), Some(at(4)));
        assert_eq!(set("b.example", Address::new("b.example", 4)), Some(at(4)));
        assert_eq!(set("", at(4)), None);
        assert_eq!(ledger.membership.address(4), Some(&at(4)));
    }

    #[test]
    fn snapshot_without_membership_loads() {
        let mut old: serde_json::Value = serde_json::from_slice(&Ledger::default().encode()[1..]).unwrap();
        old.as_object_mut().unwrap().remove("membership");
        let mut bytes = vec![1];
        bytes.extend(serde_json::to_vec(&old).unwrap());
        assert_eq!(Ledger::decode(&bytes).unwrap(), Ledger::default());
    }
}
