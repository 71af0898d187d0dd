//! Sentinels that join without an operator: lost directories, non-voters and new addresses. Join requests are
//! sent only in zone worlds or if the schedule has such a fault, so other seeds keep their traces.

use super::{Event, MS, PEERS, World, sentinel_address};
use crate::simulation::adapter;
use crate::simulation::schedule::{Fault, Kind, Plan, When};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Address;
use vedette::sentinel::Command;
use vedette::sentinel::fleet::membership::{JoinReply, JoinRequest, LinkRefusal, PeerCommand};

#[derive(Default)]
pub struct Joining {
    pub enabled: bool,
    /// How often each host lost its directory.
    directories: BTreeMap<usize, u64>,
    addresses: BTreeMap<usize, Address>,
    moves: u64,
    /// Spares that an operator has tried to give a vote.
    promoted: BTreeSet<usize>,
    /// The voters that the operator wrote into `peers` of the files with `join`, when all sentinels moved.
    pub listed_voters: Vec<usize>,
    /// Hosts that have not answered a client since they lost their directory.
    recovering: BTreeSet<usize>,
    /// Run ids of vanished machines, whose connections the servers still list.
    pub lingering: Vec<String>,
    /// The sentinel on which `vedette recover` ran. The others join it, and never form a fleet of their own.
    pub survivor: Option<usize>,
}

#[derive(Clone, Debug)]
pub enum JoinEvent {
    Request { from: usize, life: u64, to: usize, request: JoinRequest },
    Reply { to: usize, life: u64, address: Address, reply: Option<JoinReply> },
    Invitation { to: usize, life: u64, member: Address },
}

impl Joining {
    pub fn new(plan: &Plan, faults: &[Fault]) -> Self {
        if let Some(layout) = &plan.layout {
            let addresses =
                (0..plan.sentinels).map(|index| (index, layout.sentinel_address(index))).collect();
            return Joining { enabled: true, addresses, ..Joining::default() };
        }
        let enabled = faults.iter().any(|fault| {
            matches!(fault.kind, Kind::Wipe | Kind::Join | Kind::Relocate | Kind::Recover | Kind::Reinstall)
                || (fault.kind, fault.when) == (Kind::Destroy, When::Lasting)
        });
        Joining { enabled, ..Joining::default() }
    }

    pub fn directory(&self, index: usize) -> u64 {
        self.directories.get(&index).copied().unwrap_or(0)
    }

    pub fn uuid(&self, index: usize) -> String {
        adapter::uuid(index + 1000 * self.directory(index) as usize)
    }

    pub fn address(&self, index: usize) -> Address {
        self.addresses.get(&index).cloned().unwrap_or_else(|| sentinel_address(index))
    }

    fn relocate(&mut self, index: usize) {
        self.moves += 1;
        let address =
            Address::new(format!("10.9.{}.{}", self.moves, index + 1), sentinel_address(index).port);
        self.addresses.insert(index, address);
    }
}

impl JoinEvent {
    pub fn receiver(&self) -> usize {
        let (Self::Request { to, .. } | Self::Reply { to, .. } | Self::Invitation { to, .. }) = self;
        *to
    }
}

impl World {
    /// Restarts a sentinel with an empty directory. As in a rolling restart, the wipe is skipped until the
    /// previously wiped sentinel answers clients again, unless `options` has bit value 2.
    pub(super) fn wipe(&mut self, index: usize, options: i64, down_us: u64) {
        let waits = options & 2 == 0 && !self.joining.recovering.is_empty();
        if waits || !self.sentinels.get(index).is_some_and(|host| host.enrolled) {
            return;
        }
        self.note(format!("s{} loses its directory", index + 1));
        let run_id = adapter::run_id(index, self.sentinels[index].life);
        let mut cores = self.sentinels.iter().filter_map(|host| host.core.as_ref());
        if cores.any(|core| core.ledger().voters.values().any(|voter| voter.run_id == run_id)) {
            self.joining.lingering.push(run_id);
        }
        self.replace_process(index, down_us);
        self.sentinels[index].disk.stored = Default::default();
        self.checkers.forget_votes(index);
        *self.joining.directories.entry(index).or_default() += 1;
        self.joining.recovering.insert(index);
        if options & 1 == 1 {
            self.joining.relocate(index);
        }
    }

    /// Follows the manual, which asks for all voters in every file. A moved sentinel has no other way to find a
    /// leader that has moved too.
    pub(super) fn relocate_sentinels(&mut self, down_us: u64) {
        self.note("all sentinels move".to_owned());
        self.joining.listed_voters =
            (0..self.plan.sentinels).chain(self.joining.promoted.iter().copied()).collect();
        for index in 0..self.sentinels.len() {
            self.joining.relocate(index);
            if self.sentinels[index].enrolled {
                self.replace_process(index, down_us);
            }
        }
    }

    /// Kills the sentinel and closes its peer links at once, so that they close even if the restart is
    /// immediate.
    pub(super) fn replace_process(&mut self, index: usize, down_us: u64) {
        self.kill_sentinel(index);
        for at in (0..self.sentinels.len()).filter(|at| *at != index) {
            let life = self.sentinels[at].life;
            self.schedule(self.now_us, Event::PeerClosed { at, peer: index, life });
        }
        self.restart_later(index, down_us);
    }

    /// Starts a spare. With `promote_after_us`, an operator then gives it a vote.
    pub(super) fn start_non_voter(&mut self, promote_after_us: Option<u64>) {
        let Some(index) = self.sentinels.iter().position(|host| !host.enrolled) else { return };
        self.sentinels[index].enrolled = true;
        self.start_sentinel(index);
        if let Some(after_us) = promote_after_us {
            self.joining.promoted.insert(index);
            let add = PeerCommand::Add { id: index as u64 + 1, address: self.joining.address(index) };
            self.schedule(
                self.now_us + after_us,
                Event::Operator { via: 0, command: Box::new(Command::Peer(add)) },
            );
        }
    }

    pub(super) fn send_join_requests(&mut self, from: usize) {
        if self.joining.recovering.contains(&from) && self.answer(from).is_some() {
            self.joining.recovering.remove(&from);
        }
        let (now, life) = (self.sentinel_now(from), self.sentinels[from].life);
        let Some(core) = &mut self.sentinels[from].core else { return };
        let (invitations, requests) = (core.invitations(now), core.join_requests(now.mono));
        for address in invitations {
            if let Some(to) = self.reachable_sentinel(from, &address) {
                let (life, member) = (self.sentinels[to].life, self.joining.address(from));
                self.send(PEERS, from, to, Event::Join(JoinEvent::Invitation { to, life, member }));
            }
        }
        for (address, request) in requests {
            match self.reachable_sentinel(from, &address) {
                Some(to) => {
                    self.send(PEERS, from, to, Event::Join(JoinEvent::Request { from, life, to, request }))
                }
                None => {
                    let failed = JoinEvent::Reply { to: from, life, address, reply: None };
                    self.schedule(self.now_us + MS, Event::Join(failed));
                }
            }
        }
    }

    /// The running sentinel at this address, if `from` can exchange messages with it.
    fn reachable_sentinel(&self, from: usize, address: &Address) -> Option<usize> {
        (0..self.sentinels.len()).find(|to| {
            self.joining.address(*to) == *address
                && self.sentinels[*to].core.is_some()
                && self.network.reachable(from, *to)
                && self.network.reachable(*to, from)
        })
    }

    pub(super) fn on_join(&mut self, event: JoinEvent) {
        let now = self.sentinel_now(event.receiver());
        match event {
            JoinEvent::Request { from, life, to, request } => {
                let is_open = self.sentinels[from].life == life;
                let Some(core) = self.sentinels[to].core.as_mut().filter(|_| is_open) else { return };
                let mut actions = Vec::new();
                let reply = Some(core.answer_join(now, &request, &mut actions));
                let address = self.joining.address(to);
                self.send(PEERS, to, from, Event::Join(JoinEvent::Reply { to: from, life, address, reply }));
                self.execute_all(to, actions);
                self.rearm(to);
            }
            JoinEvent::Reply { to, life, address, reply } => {
                let host = &mut self.sentinels[to];
                if let Some(core) = host.core.as_mut().filter(|_| host.life == life) {
                    core.join_replied(now.mono, address, reply);
                }
            }
            JoinEvent::Invitation { to, life, member } => {
                let host = &mut self.sentinels[to];
                if let Some(core) = host.core.as_mut().filter(|_| host.life == life) {
                    core.invited(now.mono, member);
                }
            }
        }
    }

    /// The reason, if any, for which `at` refuses `peer` in the handshake.
    pub(super) fn link_refusal(&self, at: usize, peer: usize) -> Option<LinkRefusal> {
        let (here, there) = (self.sentinels[at].core.as_ref()?, self.sentinels[peer].core.as_ref()?);
        let has_fleet = !there.ledger().cluster_id.is_empty();
        here.bindings().check(peer as u64 + 1, &self.joining.uuid(peer), has_fleet).err()
    }

    /// Whether at least one of the two knows the other's current address, and neither refuses the other's
    /// directory.
    pub(super) fn can_link(&mut self, a: usize, b: usize) -> bool {
        let dials = |from: usize, to: usize| {
            self.sentinels[from].core.as_ref().is_some_and(|core| {
                let known = core.reach().remove(&(to as u64 + 1)).unwrap_or_default();
                // The daemon dials its join addresses only while it has no link. That is ignored for a new sentinel,
                // because its join requests tell the fleet its address.
                let dials_join = core.ledger().cluster_id.is_empty()
                    || self.sentinels[from].connected_peers.iter().all(|peer| *peer == to);
                let join = core.config().join.iter().filter(|_| dials_join);
                known.iter().chain(join).any(|at| *at == self.joining.address(to))
            })
        };
        let is_dialled = dials(a, b) || dials(b, a);
        let refusals = [self.link_refusal(a, b), self.link_refusal(b, a)];
        if is_dialled && refusals.contains(&Some(LinkRefusal::WrongDirectory)) {
            self.checkers.fail(violation!(I11, "s{} or s{} is refused for good", a + 1, b + 1));
        }
        is_dialled && refusals == [None, None]
    }

    /// After convergence every sentinel answers clients and is listed at its address, and the initial members
    /// are voters.
    pub(super) fn all_joined(&self, leader: usize) -> Result<(), String> {
        let membership = adapter::membership(&self.sentinels[leader]).ok_or("nobody leads")?;
        let expected = |at: &usize| self.sentinels[*at].enrolled && !self.abandoned.contains(at);
        for index in (0..self.sentinels.len()).filter(expected) {
            let listed = membership.members.get(&(index as u64 + 1)).is_some_and(|member| {
                let is_initial_member = index < self.plan.sentinels;
                member.address == self.joining.address(index) && !(is_initial_member && member.learner)
            });
            if !listed || self.answer(index).is_none() {
                return Err(format!("s{} has not joined: {membership:?}", index + 1));
            }
        }
        Ok(())
    }
}
