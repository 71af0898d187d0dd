//! Operator actions during faults (membership changes, switchovers, settings and maintenance), and admission
//! of peer links.

use super::{Event, GROUP, MS, PEERS, World, sentinel_address};
use crate::simulation::adapter;
use crate::simulation::cluster::group_name;
use crate::simulation::network::Host;
use crate::simulation::schedule::{Fault, Kind};
use vedette::base::session::SessionId;
use vedette::sentinel::fleet::membership::PeerCommand;
use vedette::sentinel::ledger::policy::PolicyCommand;
use vedette::sentinel::{Command, FailoverRequest, Input, Sentinel, Switchover};

/// Interval at which all missing links are redialled.
const REDIAL_US: u64 = 500 * MS;
/// Attempts per operator command, which can be refused during a failover or an election. Repeating an
/// accepted command has no effect.
const ATTEMPTS: u32 = 6;
pub(super) const RETRY_US: u64 = 700 * MS;

/// The option and the value of a `set` line.
pub fn setting_of(fault: &Fault) -> (&'static str, &'static str) {
    [
        ("down-after-milliseconds", "700"),
        ("parallel-syncs", "2"),
        ("crash-grace-milliseconds", "0"),
        ("down-after-milliseconds", "1500"),
    ][fault.size as usize % 4]
}

impl World {
    pub(super) fn boot_members(&mut self) {
        self.schedule(REDIAL_US, Event::Redial);
    }

    pub(super) fn redial(&mut self) {
        self.schedule(self.now_us + REDIAL_US, Event::Redial);
        self.reconnect_peers();
    }

    /// Sends the operator command for this fault.
    pub(super) fn send_operator_command(&mut self, fault: &Fault, who: Option<Host>) {
        let mut node = who.and_then(|host| host.checked_sub(self.sentinels.len()));
        let mut name = GROUP.to_owned();
        if self.cluster.is_some() {
            name = group_name(self.group_for_fault(node));
            // In a cluster, a master selects only the group of a switchover.
            node = node
                .filter(|node| fault.kind != Kind::Switchover || *node != self.committed_master_for(*node));
        }
        let instance = node.map(|node| self.nodes[node].node.address.clone());
        let spare = self.sentinels.iter().position(|host| !host.enrolled);
        let id = |at: usize| at as u64 + 1;
        let mut attempts = 1;
        let command = match fault.kind {
            Kind::Add | Kind::Replace | Kind::Remove => {
                attempts = ATTEMPTS;
                let old = who.filter(|at| *at < self.sentinels.len() && self.sentinels[*at].enrolled);
                let command = match (fault.kind, spare, old) {
                    (Kind::Add, Some(at), _) => {
                        PeerCommand::Add { id: id(at), address: sentinel_address(at) }
                    }
                    (Kind::Replace, Some(at), Some(old)) => {
                        PeerCommand::Replace { old: id(old), new: id(at), address: sentinel_address(at) }
                    }
                    (Kind::Remove, _, Some(old)) => PeerCommand::Remove { id: id(old) },
                    _ => return,
                };
                if let (Some(at), PeerCommand::Add { .. } | PeerCommand::Replace { .. }) = (spare, &command) {
                    self.sentinels[at].enrolled = true;
                    self.start_sentinel(at);
                }
                Command::Peer(command)
            }
            Kind::Switchover => {
                let (coordinated, force) = (fault.size == 1, fault.size == 2);
                if force {
                    self.checkers.accepted_loss.record_force_command();
                }
                let how = Switchover { to: instance, coordinated, force, timeout_ms: 0 };
                Command::Failover { name, request: FailoverRequest::Now(how) }
            }
            Kind::Set => {
                let (option, value) = setting_of(fault);
                Command::Set { name, options: vec![(option.to_owned(), value.to_owned())] }
            }
            Kind::Reset if fault.size == 1 => {
                for node in 0..self.nodes.len() {
                    let replica = self.nodes[node].node.address.clone();
                    // After a forced failover, FORGET states that the server is gone for good.
                    let mut groups =
                        self.sentinels.iter().filter_map(|host| host.core.as_ref()?.ledger().group(&name));
                    if groups.any(|group| group.unheard.contains(&replica)) {
                        continue;
                    }
                    self.schedule_operator_command(&Command::Forget { name: name.clone(), replica }, 1);
                }
                return;
            }
            Kind::Reset => Command::Reset { pattern: "*".to_owned() },
            _ => {
                let (owner, reason) = ("simulator".to_owned(), "as scheduled".to_owned());
                let for_s = Some(fault.for_ms / 1000 + 1);
                Command::Policy(PolicyCommand::Pause { name, instance, for_s, owner, reason })
            }
        };
        self.schedule_operator_command(&command, attempts);
    }

    pub(super) fn schedule_operator_command(&mut self, command: &Command, attempts: u32) {
        let words: Vec<String> =
            command.words().iter().map(|w| String::from_utf8_lossy(w).into_owned()).collect();
        self.note(format!("operator: {}", words.join(" ")));
        for ask in 0..attempts {
            let via = self.rng.usize(..self.sentinels.len());
            let at = self.now_us + u64::from(ask) * RETRY_US + self.rng.u64(..100) * MS;
            self.schedule(at, Event::Operator { via, command: Box::new(command.clone()) });
        }
    }

    pub(super) fn propose(&mut self, via: usize, session: SessionId, command: &Command) {
        let now = self.sentinel_now(via);
        let stalled = self.is_stalled(via);
        let Some(core) = self.sentinels[via].core.as_mut().filter(|core| !stalled && !core.is_joining())
        else {
            return;
        };
        let mut actions = Vec::new();
        core.propose_command(now, session, command, &mut actions);
        self.execute_all(via, actions);
        self.rearm(via);
    }

    /// Both sides must accept a peer link. A removed member is notified of its removal.
    pub(super) fn accepts_peer(&mut self, at: usize, peer: usize) -> bool {
        if self.joining.enabled && !self.can_link(at, peer) {
            return false;
        }
        let (Some(here), Some(there)) = (&self.sentinels[at].core, &self.sentinels[peer].core) else {
            return false;
        };
        let (id_here, id_there) = (at as u64 + 1, peer as u64 + 1);
        if there.has_removed(id_here) && !here.is_removed() {
            self.input(at, Input::Removed);
            return false;
        }
        // Without spares, membership never changes and there is nothing to check.
        self.plan.spares == 0 || (knows(here, there, id_there) && knows(there, here, id_here))
    }

    /// Closes links to removed members.
    pub(super) fn close_links_to_non_members(&mut self, at: usize) {
        let host = &self.sentinels[at];
        let Some(core) = &host.core else { return };
        let gone: Vec<usize> = host
            .connected_peers
            .iter()
            .copied()
            .filter(|peer| {
                core.is_removed()
                    || core.has_removed(*peer as u64 + 1)
                    || (self.joining.enabled && self.link_refusal(at, *peer).is_some())
            })
            .collect();
        for peer in gone {
            self.sentinels[at].connected_peers.remove(&peer);
            let life = self.sentinels[peer].life;
            let event = Event::PeerClosed { at: peer, peer: at, life };
            self.send(PEERS, at, peer, event);
            self.input(at, Input::PeerDown { id: peer as u64 + 1 });
        }
    }

    pub(super) fn peer_closed(&mut self, at: usize, peer: usize, life: u64) {
        if self.sentinels[at].life == life && self.sentinels[at].connected_peers.remove(&peer) {
            self.input(at, Input::PeerDown { id: peer as u64 + 1 });
        }
    }

    /// Whether too many IDs are lost for a majority, because the fleet shrank before a disk lost synced data.
    /// Only an operator can recover from this.
    pub fn has_lost_majority(&self) -> bool {
        let cores = self.sentinels.iter().filter_map(|host| host.core.as_ref());
        let Some(newest) = cores.max_by_key(|core| core.ledger().applied) else { return true };
        let voters: Vec<usize> = newest.ledger().membership.voters().map(|id| id as usize - 1).collect();
        let lost = voters.iter().filter(|at| self.sentinels[**at].lost).count();
        lost > 0 && (voters.len() - lost) * 2 <= voters.len()
    }

    /// Traces each sentinel's log position, to debug a failure to converge.
    pub fn note_logs(&mut self) {
        for (index, host) in self.sentinels.iter().enumerate() {
            let log = &host.disk.stored;
            let last = log.entries.last().map_or_else(
                || log.snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term)),
                |entry| (entry.index, entry.term),
            );
            let state = host.core.as_ref().map(|core| {
                let (role, term, ledger) = (core.role().name(), core.term(), core.ledger());
                format!("{role} of term {term}, applied {} state {:016x}", ledger.applied, ledger.digest())
            });
            let state = state.unwrap_or_else(|| "not running".to_owned());
            let line = format!("s{}: {state}; its log ends at {last:?}, {:?}", index + 1, log.hard_state);
            self.trace.push((self.now_us, line));
        }
    }

    /// The leader's voters that must answer after convergence, excluding abandoned hosts. `Err` says why the
    /// fleet has not converged.
    pub fn voters(&self) -> Result<Vec<usize>, String> {
        let leads = |at: &usize| adapter::is_leader(&self.sentinels[*at]) && self.answer(*at).is_some();
        let leader = (0..self.sentinels.len()).find(leads).ok_or("nobody leads")?;
        let membership = adapter::membership(&self.sentinels[leader]).ok_or("nobody leads")?;
        if let Some(job) = &membership.job {
            return Err(job.describe());
        }
        if self.joining.enabled {
            self.all_joined(leader)?;
        }
        let here = |at: &usize| !self.abandoned.contains(at) && !self.sentinels[*at].lost;
        Ok(membership.voters().map(|id| id as usize - 1).filter(here).collect())
    }
}

/// Whether `one` considers `other`, with this ID, a member of its fleet or of the fleet it is waiting for.
fn knows(one: &Sentinel, other: &Sentinel, id: u64) -> bool {
    let (ours, theirs) = (&one.ledger().cluster_id, &other.ledger().cluster_id);
    if !ours.is_empty() && !theirs.is_empty() && ours != theirs {
        return false;
    }
    one.reach().contains_key(&id)
        || (!ours.is_empty() && ours == theirs)
        || ((one.is_joining() || one.awaits_admission()) && ours.is_empty())
}
