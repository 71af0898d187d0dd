//! The sending side of join requests.
//!
//! An empty log can mean a first start or a lost directory, and only the peers know which. So a sentinel with
//! an empty log asks them before it votes. Once any of them has reported a fleet, it does not help to
//! bootstrap another one.
//!
//! After `vedette recover`, the fleet may consist of sentinels that the configured peers do not include. Its leader
//! therefore invites the addresses of the lost voters, and a sentinel waits for an invitation before it bootstraps.

use super::MembershipManager;
use super::join::{JoinReply, JoinRequest, JoinVerdict};
use crate::base::model::upgrade::{OLDEST_RELEASE, UPGRADE_PATHS};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::consensus::MessageClass;
use crate::sentinel::fleet::view::NodeView;
use std::collections::{BTreeMap, BTreeSet};

/// How long unreachable peers delay the first election. Covers a host name that does not resolve at the first try.
pub(super) const UNREACHABLE_WAIT: Duration = Duration::from_secs(2);
const INVITATION_INTERVAL: Duration = Duration::from_millis(250);
/// The least delay of the first election. Covers an `INVITATION_INTERVAL` and a peer handshake between regions.
const INVITATION_WAIT: Duration = Duration::from_secs(1);
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// After this long, joining probably needs an operator, so requests are sent less often.
const FAST_PERIOD: Duration = Duration::from_secs(10);
const SLOW_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// An obstacle is reported only if it outlasts an election.
const REPORT_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    /// Waits for the first round of replies.
    Probing,
    /// No fleet is known: it votes among its configured peers.
    #[default]
    Bootstrapping,
    /// A fleet exists and counts it as a voter: it votes for that fleet's members only.
    LateInitialVoter,
    /// A fleet exists: it waits for that fleet's snapshot.
    Joining,
}

#[derive(Debug, Default)]
pub(super) struct Applicant {
    mode: Mode,
    /// When requests started, or `None` if the caller sends no join requests.
    since: Option<Instant>,
    next_request: Option<Instant>,
    /// The peers to bootstrap a fleet with. Empty with `--join`.
    bootstrap_peers: BTreeMap<NodeId, Address>,
    /// The member of a recovered fleet that sent the last invitation, unless it has lost its directory since.
    inviter: Option<Address>,
    /// The latest reply from each address; `None`: unreachable.
    replies: BTreeMap<Address, Option<JoinReply>>,
    /// The verdict that blocks admission, and when it was first received.
    obstacle: Option<(JoinVerdict, Instant)>,
}

impl Applicant {
    fn new(now: Instant, bootstrap_peers: BTreeMap<NodeId, Address>, joins: bool) -> Self {
        let mode = if joins { Mode::Joining } else { Mode::Probing };
        let mut this = Applicant { mode, since: Some(now), bootstrap_peers, ..Applicant::default() };
        this.update_mode(now);
        this
    }

    fn has_verdict(&self, wanted: impl Fn(&JoinVerdict) -> bool) -> bool {
        self.replies.values().flatten().any(|reply| wanted(&reply.verdict))
    }

    fn note_reply(&mut self, now: Instant, address: Address, reply: Option<JoinReply>) {
        use JoinVerdict::{
            Accepted, Duplicate, Full, InitialVoter, NoFleet, NoMajority, Removed, Unsupported,
        };
        if reply.as_ref().is_some_and(|reply| reply.verdict == NoFleet) {
            self.inviter.take_if(|inviter| *inviter == address);
        }
        self.replies.insert(address, reply);
        self.update_mode(now);
        // The most informative verdict wins: one member without a majority says nothing about the others.
        let ranked = [Removed, Duplicate, Full, Accepted, InitialVoter, Unsupported, NoMajority];
        let verdict = ranked.into_iter().find(|verdict| self.has_verdict(|given| given == verdict));
        if verdict.as_ref() != self.obstacle.as_ref().map(|(known, _)| known) {
            self.obstacle = verdict.map(|verdict| (verdict, now));
        }
    }

    fn note_invitation(&mut self, now: Instant, member: Address) {
        self.inviter = Some(member);
        self.update_mode(now);
    }

    fn update_mode(&mut self, now: Instant) {
        use JoinVerdict::{InitialVoter, NoFleet, Unsupported};
        let replies = || self.bootstrap_peers.values().map(|address| self.replies.get(address));
        let all_without_fleet = replies().all(|reply| matches!(reply, Some(Some(r)) if r.verdict == NoFleet));
        let all_answered = replies().all(|reply| matches!(reply, Some(Some(_))));
        let waited = |period: Duration| self.since.is_some_and(|since| now.since(since) >= period);
        let has_fleet = self.has_verdict(|verdict| *verdict != NoFleet);
        let probed = (all_answered && (has_fleet || waited(INVITATION_WAIT)))
            || (waited(UNREACHABLE_WAIT) && replies().all(|reply| reply.is_some()));
        self.mode = match self.mode {
            _ if self.inviter.is_some() => Mode::Joining,
            _ if self.has_verdict(|verdict| !matches!(verdict, NoFleet | InitialVoter | Unsupported)) => {
                Mode::Joining
            }
            Mode::Probing if !probed => Mode::Probing,
            // Every directory is lost, so there is no state left to protect.
            _ if all_without_fleet && !self.bootstrap_peers.is_empty() => Mode::Bootstrapping,
            Mode::Joining => Mode::Joining,
            _ if has_fleet => Mode::LateInitialVoter,
            Mode::Probing => Mode::Bootstrapping,
            mode => mode,
        };
    }

    /// Whether Raft may see this message while the log is empty.
    pub(super) fn accepts(&self, from: NodeId, class: MessageClass) -> bool {
        match self.mode {
            Mode::Probing => false,
            Mode::Bootstrapping => true,
            Mode::LateInitialVoter => {
                let has_fleet =
                    |reply: &JoinReply| reply.from == from && reply.verdict != JoinVerdict::NoFleet;
                let in_fleet = !self.bootstrap_peers.contains_key(&from)
                    || self.replies.values().flatten().any(has_fleet);
                in_fleet && class != MessageClass::Response
            }
            Mode::Joining => class == MessageClass::Replication,
        }
    }

    /// The inviter, if the last request to it got no reply.
    fn silent_inviter(&self) -> Option<&Address> {
        self.inviter.as_ref().filter(|inviter| matches!(self.replies.get(*inviter), Some(None)))
    }

    /// Whether this sentinel can only join, and has long found no fleet to join.
    fn finds_no_fleet(&self, now: Instant) -> bool {
        self.mode == Mode::Joining
            && self.bootstrap_peers.is_empty()
            && self.inviter.is_none()
            && self.since.is_some_and(|since| now.since(since) >= FAST_PERIOD)
            && !self.has_verdict(|verdict| *verdict != JoinVerdict::NoFleet)
    }

    fn begin_request_round(&mut self, now: Instant) -> bool {
        let Some(since) = self.since.filter(|_| self.next_request.is_none_or(|at| at <= now)) else {
            return false;
        };
        let interval = if now.since(since) < FAST_PERIOD { REQUEST_INTERVAL } else { SLOW_REQUEST_INTERVAL };
        self.next_request = Some(now + interval);
        true
    }
}

impl MembershipManager {
    /// Starts sending join requests. Until then, a sentinel with an empty log votes at once.
    pub(crate) fn enable_joining(&mut self, now: Instant, node: &NodeView<'_>) {
        let (own, joins) = (node.config.id, node.config.joins());
        let bootstrap_peers = node.config.peers.iter().filter(|peer| peer.id != own && !joins);
        let bootstrap_peers = bootstrap_peers.map(|peer| (peer.id, peer.address.clone())).collect();
        self.applicant = Applicant::new(now, bootstrap_peers, joins);
    }

    /// Whether this sentinel knows that a fleet exists but has not received its state, and so does not know
    /// its members.
    pub(crate) fn awaits_admission(&self, node: &NodeView<'_>) -> bool {
        node.has_empty_log() && self.applicant.mode == Mode::Joining
    }

    /// Returns the requests that are due.
    pub(crate) fn join_requests(&mut self, now: Instant, node: &NodeView<'_>) -> Vec<(Address, JoinRequest)> {
        let (id, empty_log) = (node.config.id, node.has_empty_log());
        // The leader cannot tell a non-voter that it has expired, because that happens while it is unreachable.
        let may_have_expired = !node.consensus.members().voters.contains(&id) && !node.is_fresh(now);
        if node.local.is_removed()
            || !(empty_log || may_have_expired)
            || !self.applicant.begin_request_round(now)
        {
            return Vec::new();
        }
        let configured = node.config.announce_ip.as_deref();
        let address = node.config.announced().unwrap_or_else(|| {
            // The receiver replaces an unspecified address with the connection's source address.
            let host = configured.or(node.config.bind.only()).unwrap_or("0.0.0.0");
            let tls = node.config.tls_peers || node.config.port == 0;
            let port = if tls { node.config.tls_port } else { node.config.port };
            Address::new(host, node.config.announce_port.unwrap_or(port))
        });
        let request = JoinRequest {
            id,
            uuid: node.local.identity().uuid.clone(),
            run_id: node.local.identity().run_id.clone(),
            announced: configured.is_some() || node.config.announced().is_some(),
            address,
            empty_log,
        };
        let targets: BTreeSet<Address> = node
            .peers
            .dial_addresses(node.config)
            .into_values()
            .flatten()
            .chain(node.config.join.clone())
            .chain(self.applicant.inviter.clone().filter(|_| empty_log))
            .collect();
        self.applicant.replies.retain(|address, _| targets.contains(address));
        targets.into_iter().map(|target| (target, request.clone())).collect()
    }

    /// Records the reply to a join request. `reply` is `None` if no sentinel answered at this address.
    pub(crate) fn join_replied(
        &mut self,
        now: Instant,
        node: &NodeView<'_>,
        address: Address,
        reply: Option<JoinReply>,
    ) {
        let waited = self.awaits_admission(node);
        self.applicant.note_reply(now, address, reply);
        if waited != self.awaits_admission(node) {
            self.version += 1;
        }
    }

    /// Returns the addresses that are due for an invitation.
    pub(crate) fn invitations(&mut self, now: Now, node: &NodeView<'_>) -> Vec<Address> {
        if !node.is_active_leader() || self.next_invitation.is_some_and(|at| now.mono < at) {
            return Vec::new();
        }
        self.next_invitation = Some(now.mono + INVITATION_INTERVAL);
        node.ledger.invited_addresses(now.wall.as_millis()).cloned().collect()
    }

    /// Records an invitation from the member at this address. A sentinel that has a log ignores it.
    pub(crate) fn invited(&mut self, now: Instant, node: &NodeView<'_>, member: Address) {
        if node.has_empty_log() {
            self.version += u64::from(!self.awaits_admission(node));
            self.applicant.note_invitation(now, member);
        }
    }

    /// Why this sentinel has not been admitted, with the remedy.
    pub(crate) fn join_obstacle(&self, now: Instant, node: &NodeView<'_>) -> Option<String> {
        if let Some(inviter) = self.applicant.silent_inviter().filter(|_| node.has_empty_log()) {
            return Some(format!(
                "this sentinel has an empty directory and waits to join: {inviter} invited it to a recovered fleet, \
                 but does not answer. Start or reconnect that sentinel. If its fleet is gone for good, restart this one"
            ));
        }
        if node.has_empty_log() && self.applicant.finds_no_fleet(now) {
            return Some(
                "this sentinel has an empty directory and waits to join: it reaches no sentinel that has a fleet. Start \
                 or reconnect them. If all their directories are lost, remove `join` from every sentinel's file, list the \
                 same current sentinels as `peers` in each, and restart them"
                    .to_owned(),
            );
        }
        let (verdict, since) = self.applicant.obstacle.as_ref()?;
        if !node.has_empty_log() || node.local.is_removed() || now.since(*since) < REPORT_AFTER {
            return None;
        }
        let (id, address) = (node.config.id, node.local.address());
        let reason = match verdict {
            JoinVerdict::NoMajority => "its fleet has no majority. Start the missing sentinels with their directories. \
                 If those are lost, stop a sentinel that still has its directory and run `vedette recover` there"
                .to_owned(),
            JoinVerdict::Duplicate => format!(
                "another running sentinel has the id {id}. Stop that one, or give this one an id of its own"
            ),
            JoinVerdict::Unsupported => format!(
                "its fleet runs a release before {OLDEST_RELEASE}, or is held at the feature level of one. \
                 {UPGRADE_PATHS}"
            ),
            JoinVerdict::Removed => {
                format!("the id {id} was removed from its fleet. Start it with an empty directory and a new id")
            }
            JoinVerdict::Full => format!(
                "its fleet has reached the limit of non-voters. Stop another one, or use `vedette peer add {id} {address}`"
            ),
            _ => return None,
        };
        Some(format!("this sentinel has an empty directory and waits to join: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use MessageClass::{Bootstrap, Replication, Response};

    fn address(id: NodeId) -> Address {
        Address::new("10.0.0.1", id as u16)
    }

    fn third_of_three() -> Applicant {
        Applicant::new(Instant::ZERO, [1, 2].map(|id| (id, address(id))).into(), false)
    }

    fn reply(applicant: &mut Applicant, ms: u64, from: NodeId, verdict: Option<JoinVerdict>) {
        let reply = verdict.map(|verdict| JoinReply { from, verdict });
        applicant.note_reply(Instant::from_millis(ms), address(from), reply);
    }

    #[test]
    fn a_sentinel_that_can_only_join_notices_that_there_is_no_fleet() {
        let (mut applicant, late) =
            (Applicant::new(Instant::ZERO, BTreeMap::new(), true), Instant::ZERO + FAST_PERIOD);
        reply(&mut applicant, 10, 1, None);
        reply(&mut applicant, 10, 2, Some(JoinVerdict::NoFleet));
        assert!(!applicant.finds_no_fleet(Instant::from_millis(10)) && applicant.finds_no_fleet(late));
        reply(&mut applicant, 20, 1, Some(JoinVerdict::NoMajority));
        assert!(!applicant.finds_no_fleet(late) && !third_of_three().finds_no_fleet(late));
    }

    #[test]
    fn an_unreachable_peer_delays_the_first_election() {
        let mut applicant = third_of_three();
        reply(&mut applicant, 10, 1, None);
        reply(&mut applicant, 10, 2, Some(JoinVerdict::NoFleet));
        assert!(!applicant.accepts(2, Bootstrap));
        reply(&mut applicant, 2000, 1, None);
        assert!(applicant.accepts(2, Bootstrap) && applicant.accepts(2, Response));
    }

    #[test]
    fn survivor_prevents_bootstrap_until_it_is_empty_too() {
        let mut applicant = third_of_three();
        reply(&mut applicant, 10, 2, Some(JoinVerdict::NoFleet));
        reply(&mut applicant, 10, 1, Some(JoinVerdict::NoMajority));
        reply(&mut applicant, 60_000, 1, None);
        assert!(!applicant.accepts(2, Bootstrap) && !applicant.accepts(2, Response));
        assert!(applicant.accepts(1, Replication));
        reply(&mut applicant, 61_000, 1, Some(JoinVerdict::NoFleet));
        assert!(applicant.accepts(2, Bootstrap));
    }

    #[test]
    fn bootstrap_waits_for_an_invitation() {
        let mut applicant = third_of_three();
        reply(&mut applicant, 10, 1, Some(JoinVerdict::NoFleet));
        reply(&mut applicant, 900, 2, Some(JoinVerdict::NoFleet));
        assert!(!applicant.accepts(2, Bootstrap));
        reply(&mut applicant, 1000, 2, Some(JoinVerdict::NoFleet));
        assert!(applicant.accepts(2, Bootstrap));
    }

    #[test]
    fn an_invitation_prevents_bootstrap_until_its_sender_is_empty_too() {
        let mut applicant = third_of_three();
        reply(&mut applicant, 10, 1, Some(JoinVerdict::NoFleet));
        applicant.note_invitation(Instant::from_millis(200), address(4));
        reply(&mut applicant, 5000, 2, Some(JoinVerdict::NoFleet));
        reply(&mut applicant, 60_000, 4, None);
        assert_eq!(applicant.silent_inviter(), Some(&address(4)));
        assert!(!applicant.accepts(2, Bootstrap) && applicant.accepts(4, Replication));
        reply(&mut applicant, 61_000, 4, Some(JoinVerdict::NoFleet));
        assert!(applicant.accepts(2, Bootstrap));
    }

    #[test]
    fn late_initial_voter_votes_only_for_fleet_members() {
        let mut applicant = third_of_three();
        reply(&mut applicant, 10, 1, Some(JoinVerdict::InitialVoter));
        reply(&mut applicant, 10, 2, Some(JoinVerdict::NoFleet));
        assert!(applicant.accepts(1, Bootstrap));
        assert!(!applicant.accepts(2, Bootstrap) && !applicant.accepts(2, Response));
    }
}
