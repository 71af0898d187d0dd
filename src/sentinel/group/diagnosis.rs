//! Derives a group's `Situation` from observations and the ledger. The first match wins, most severe first.
//! For display only: no decision depends on it.

use super::Work;
use crate::model::Address;
use crate::sentinel::ledger::Phase;
use crate::sentinel::monitor::info::{InstanceInfo, Role};
use crate::sentinel::monitor::instances::{Instance, PingError};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::situation::{ReplicaProblem, Situation};
use crate::sentinel::replicas::refusals;

impl Work<'_> {
    pub(crate) fn situation(&self, verdict: Verdict, restarted: bool) -> Situation {
        if let Some(failover) = self.group.failover.as_ref().filter(|f| f.phase != Phase::Switched) {
            return Situation::FailingOver(failover.cause);
        }
        if let Some(held) = &self.group.policy.held {
            return Situation::Held(held.reason.clone());
        }
        if let Some(description) = self.displaced_master_reason() {
            return Situation::MasterWrongRole(description);
        }
        let facts = self.master().and_then(Instance::current);
        let owner = facts.and_then(|facts| facts.bundled.as_ref()).map(|bundled| &bundled.group);
        if let Some(other) = owner.filter(|owner| !owner.is_empty() && **owner != self.group.name) {
            return Situation::MasterOfOtherGroup(other.clone());
        }
        if let Some(reason) = &self.group.refused {
            let serves = restarted && !self.group.bundled && facts.is_some_and(InstanceInfo::is_master);
            let reason = self.current_refusal_reason(reason);
            return if serves { Situation::MasterUnconfirmed(reason) } else { Situation::Refused(reason) };
        }
        let Some(master) = self.master() else { return Situation::Unknown };
        if let Some(reason) = master.ownership.foreign().filter(|_| master.up()) {
            return Situation::MasterForeign(reason.to_owned());
        }
        match verdict {
            Verdict::Unreachable => return Situation::MasterUnreachable,
            Verdict::Down { .. } => return Situation::MasterDown,
            Verdict::Crashed { .. } => return Situation::MasterCrashed,
            Verdict::Well | Verdict::Suspect => {}
        }
        match master.complaint {
            Some(PingError::Loading) => return Situation::MasterLoading,
            Some(PingError::Busy) => return Situation::MasterBusy,
            Some(PingError::CannotPersist) => return Situation::MasterCannotPersist,
            Some(PingError::AuthRefused) => return Situation::MasterRefusesUs,
            Some(PingError::Tls(fault)) => return Situation::MasterTls(fault),
            Some(PingError::Rejected(why)) => return Situation::MasterRejects(why),
            Some(PingError::Other | PingError::NotMaster) | None => {}
        }
        if master.refuses_login() {
            return Situation::MasterRefusesUs;
        }
        let refused: Vec<String> = refusals::sentences(self.group, true).collect();
        if !refused.is_empty() {
            return Situation::CommandRefused(refused.join(" "));
        }
        if self.group.confirm {
            return Situation::Confirming;
        }
        if restarted {
            let empty = facts.is_some_and(|facts| !facts.loading && facts.is_empty());
            return if empty { Situation::MasterRestartedEmpty } else { Situation::MasterRestarted };
        }
        if let Some(facts) = facts.filter(|facts| facts.role == Role::Replica) {
            let owner = facts.master.as_ref().map_or_else(|| "nobody".to_owned(), |other| other.to_string());
            let description =
                format!("{} should be the master and is a replica of {owner}", self.group.master);
            return Situation::MasterWrongRole(description);
        }
        if verdict == Verdict::Suspect {
            return Situation::MasterSuspect;
        }
        if self.group.lease_lost {
            return Situation::LeaseLost;
        }
        if facts.is_none() {
            return Situation::Unknown;
        }
        let (quorum, sentinels) = (self.group.settings.quorum, self.voter_count);
        if quorum > sentinels {
            return Situation::QuorumTooLarge { quorum, sentinels };
        }
        if self.group.other_sentinels {
            return Situation::OtherSentinels(self.group.master.clone());
        }
        if !self.group.foreign.is_empty() {
            return Situation::ForeignData(self.group.foreign.iter().cloned().collect());
        }
        if self.group.replicas.is_empty() {
            return Situation::NoReplicas;
        }
        let in_sync = self.group.sync_set().members.len();
        match self.group.settings.policy.sync_quorum {
            _ if in_sync == 0 => Situation::NoneInSync,
            Some(wanted) if wanted > in_sync => Situation::SyncQuorumShort { wanted, in_sync },
            _ => match self.unavailable_replicas() {
                away if away.is_empty() => Situation::Ok,
                away => Situation::ReplicaAway(away),
            },
        }
    }

    /// Replicas that cannot currently back up the master, except those in maintenance or replaced.
    fn unavailable_replicas(&self) -> Vec<(Address, ReplicaProblem)> {
        let members = &self.group.sync_set().members;
        let problem = |address: &Address| {
            let answers = |i: &&Instance| i.up() && !sdown::suspect(i, self.group, self.now);
            let known = self.registry.get(address);
            if let Some(problem) =
                known.and_then(|replica| ReplicaProblem::from_ping_error(replica.complaint?))
            {
                return Some(problem);
            }
            if known.is_some_and(Instance::refuses_login) {
                return Some(ReplicaProblem::RefusesUs);
            }
            let Some(replica) = known.filter(answers) else { return Some(ReplicaProblem::Answer) };
            match replica.current() {
                Some(facts) if facts.apply_error().is_some() => Some(ReplicaProblem::Apply),
                Some(facts) if facts.loading => Some(ReplicaProblem::Loads),
                Some(facts) if facts.syncing => Some(ReplicaProblem::Sync),
                Some(facts) if facts.cannot_persist => Some(ReplicaProblem::Disk),
                Some(facts) if !facts.link_up || !facts.follows(&self.group.master) => {
                    Some(ReplicaProblem::Stream)
                }
                _ => (!members.contains_key(address)).then_some(ReplicaProblem::Sync),
            }
        };
        let watched = self.group.replicas.iter().filter(|address| {
            let is_alias = self.registry.get(address).is_some_and(|known| known.ownership.is_alias());
            !self.in_maintenance(address) && !is_alias && !self.group.is_replaced(address)
        });
        watched.filter_map(|address| Some((address.clone(), problem(address)?))).collect()
    }
}
