//! Leadership: taking it over, the leader's fleet-wide duties, and the cleanup when it ends. Also records
//! sentinels as they connect.

use super::feature_level;
use super::proposals::{OUTCOME_UNKNOWN, respond};
use crate::consensus::Role;
use crate::model::{Address, NodeId, RunId};
use crate::sentinel::ledger::decision::{Decision, ENTRY_BYTES_MAX, LOG_VERSION};
use crate::sentinel::ledger::settings::fleet::{BLAST_RADIUS, LONGEST_LEASE, RESOLVE_HOSTNAMES};
use crate::sentinel::ledger::settings::group::Settings;
use crate::sentinel::ledger::{BASE_LEVEL, MemberDecision, groups_max};
use crate::sentinel::node::{Peer, Sentinel, Timer};
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Now};
use std::collections::BTreeSet;

/// How long a newer leader tries to transfer leadership to a sentinel of an older version, and the retry
/// interval.
const OFFER_LIMIT: Duration = Duration::from_secs(3);
const OFFER_AGAIN: Duration = Duration::from_millis(500);
/// Approximate limit on decisions per entry when importing groups from the configuration file.
const CONFIGURED_AT_ONCE: usize = 100;

impl Sentinel {
    pub(crate) fn role_changed(&mut self, now: Now, role: Role, actions: &mut Vec<Action>) {
        self.commits.reset();
        self.heartbeats.reset();
        self.next_heartbeat = now.mono;
        for peer in self.peers.values_mut() {
            peer.views.clear();
            peer.views_at = None;
        }
        let led = self.leader_since.is_some();
        self.leader_since = (role == Role::Leader).then_some(now.mono);
        let forgotten = self.bugs.old_leases_forgotten;
        let lease = if forgotten { 0 } else { self.config.lease_milliseconds };
        let lease = Duration::from_millis(lease);
        for (name, runtime) in &mut self.groups {
            runtime.new_term(now.mono, lease);
            self.schedule.sooner(&Timer::Group(name.clone()), now.mono);
        }
        if led && role != Role::Leader {
            self.assign_webhooks(false, actions);
            self.assign_hook_jobs(false, actions);
        }
        for (_, (_, reply_to)) in std::mem::take(&mut self.pending) {
            self.answer(reply_to, Some(OUTCOME_UNKNOWN), actions);
        }
        for (_, (session, _)) in std::mem::take(&mut self.forwarded) {
            actions.push(respond(session, Some(OUTCOME_UNKNOWN)));
        }
    }

    /// Whether this node is the leader, has applied all earlier terms, and has proposed its `Lead` entry.
    pub(crate) fn is_active_leader(&self) -> bool {
        self.consensus.leads_and_is_current() && self.announced_term == self.consensus.term()
    }

    /// Runs the leader's fleet-wide duties, and expires or forwards waiting client commands.
    pub(crate) fn run_fleet_duties(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.consensus.leads_and_is_current()
            && self.announced_term != self.consensus.term()
            && !self.yields_to_older(now, actions)
        {
            self.assume_leadership(now, actions);
        }
        if self.consensus.role() == Role::Leader && self.next_heartbeat <= now.mono {
            // Aligned with the Raft heartbeat, so that both cost one write here and one wakeup on the
            // follower.
            let half = Duration::from_millis(self.config.raft.heartbeat_milliseconds) / 2;
            self.next_heartbeat = self.consensus.next_heartbeat().max(now.mono + half);
            let alone = self.consensus.members().is_majority(&BTreeSet::from([self.config.id]));
            let sequence = self.heartbeats.send(now.mono, alone);
            let confirmed_ms_ago = self.heartbeats.confirmed_ms_ago(now.mono);
            let (term, commit) = (self.consensus.term(), self.consensus.commit_index());
            self.heartbeats.note_commit(now.mono, commit);
            for to in self.consensus.members().ids().into_iter().filter(|id| *id != self.config.id) {
                let echo_us = self.heartbeats.stamp_of(to);
                let message = PeerMessage::Beat { term, sequence, confirmed_ms_ago, commit, echo_us };
                actions.push(Action::SendPeer { to, message });
            }
            self.send_state_digest(now.mono, actions);
        }
        if self.is_active_leader() {
            self.raise_feature_level(now, actions);
            self.advance_admissions(now, actions);
            self.advance_membership_job(now, actions);
            self.update_member_records(now, actions);
            self.report_disk_failures(now, actions);
            self.check_peer_liveness(now, actions);
        }
        self.report_webhooks(now, actions);
        self.tick_drills(now, actions);
        self.commit_hook_progress(now, actions);
        let late: Vec<u64> =
            self.forwarded.iter().filter(|(_, (_, at))| *at <= now.mono).map(|(id, _)| *id).collect();
        for id in late {
            if let Some((session, _)) = self.forwarded.remove(&id) {
                actions.push(respond(session, Some(OUTCOME_UNKNOWN)));
            }
        }
        self.retry_queued_commands(now, actions);
        self.answer_failovers(now.mono, actions);
    }

    fn higher_feature_level(&self) -> Option<Decision> {
        if self.ledger.feature_level() >= LOG_VERSION {
            return None;
        }
        let members = self.consensus.members().ids().into_iter();
        let others = members.chain(self.ledger.membership.members.keys().copied());
        feature_level::raise(&self.ledger, others.filter(|id| *id != self.config.id), &self.peers)
    }

    /// Configured groups that exceeded the old level's group limit are imported with the raise.
    fn raise_feature_level(&mut self, now: Now, actions: &mut Vec<Action>) {
        let Some(raise) = self.higher_feature_level() else { return };
        // With nothing in flight, an earlier proposal of this is either applied or lost.
        if self.consensus.applied() == self.consensus.last_index() {
            let decisions = std::iter::once(raise).chain(self.configured_groups(LOG_VERSION));
            self.propose_in_parts(now, decisions.collect(), actions);
        }
    }

    /// Log versions below the base level have no feature level to protect them, so such a sentinel should
    /// lead while it is present. The offer is time-limited, because a fleet without a leader monitors
    /// nothing.
    fn yields_to_older(&mut self, now: Now, actions: &mut Vec<Action>) -> bool {
        let older = |peer: &Peer| peer.connected && !peer.learner && peer.log_version < BASE_LEVEL;
        let older: BTreeSet<NodeId> =
            self.peers.iter().filter(|(_, peer)| older(peer)).map(|(id, _)| *id).collect();
        let offers = self.leader_since.is_some_and(|since| now.mono.since(since) < OFFER_LIMIT);
        if older.is_empty() || !offers {
            return false;
        }
        if self.leadership_offered_at.is_none_or(|at| now.mono.since(at) >= OFFER_AGAIN) {
            self.leadership_offered_at = Some(now.mono);
            let mut out = Vec::new();
            self.consensus.hand_over(|id| older.contains(&id), &mut out);
            self.handle_consensus_actions(now, out, false, actions);
        }
        true
    }

    /// Groups whose committed settings differ from this sentinel's file, each with the differences.
    pub fn unlike_file(&self) -> Vec<(String, String)> {
        let masters = self.config.masters.iter();
        let unlike = masters.filter_map(|master| {
            let settings = &self.ledger.group(&master.name)?.settings;
            Some((master.name.clone(), settings.unlike(&Settings::from_config(master)).join(", ")))
        });
        unlike.filter(|(_, differences)| !differences.is_empty()).collect()
    }

    fn assume_leadership(&mut self, now: Now, actions: &mut Vec<Action>) {
        for (name, runtime) in &mut self.groups {
            let open = self.ledger.group(name).and_then(|group| group.failover.as_ref());
            runtime.inherit_failover(open.map(|failover| failover.epoch));
        }
        let mut decisions = vec![Decision::Lead {
            node: self.config.id,
            uuid: self.identity.uuid.clone(),
            run_id: self.identity.run_id.clone(),
            // Used only by the first leader ever.
            cluster_id: self.identity.run_id.clone(),
        }];
        if self.ledger.membership.members.is_empty() {
            let voters = &self.consensus.members().voters;
            let initial_voters = self.config.peers.iter().filter(|peer| voters.contains(&peer.id));
            let members = initial_voters.map(|peer| (peer.id, peer.address.clone())).collect();
            decisions.push(Decision::Member(MemberDecision::Founded { members }));
        }
        let raise = self.higher_feature_level();
        let level = match &raise {
            Some(Decision::FeatureLevel { level }) => *level,
            _ => self.ledger.feature_level(),
        };
        decisions.extend(raise);
        decisions.extend(self.configured_groups(level));
        decisions.extend(self.voter_decision(
            self.config.id,
            &self.identity.uuid,
            &self.identity.run_id,
            &self.address,
        ));
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.connected && !peer.rejected) {
            if let Some(address) = &peer.address {
                decisions.extend(self.voter_decision(*id, &peer.uuid, &peer.run_id, address));
            }
        }
        let mut first = Vec::new();
        if self.ledger.fleet.blast_radius_percent.is_none() {
            first.push((BLAST_RADIUS.to_owned(), self.config.blast_radius_percent.to_string()));
        }
        if self.ledger.fleet.resolve_hostnames.is_none() {
            let value = if self.config.resolve_hostnames { "yes" } else { "no" };
            first.push((RESOLVE_HOSTNAMES.to_owned(), value.to_owned()));
        }
        // A lease longer than the committed length is granted only after the new length is committed.
        if self.ledger.fleet.lease_ms.is_none_or(|agreed| agreed < self.config.lease_milliseconds) {
            first.push((LONGEST_LEASE.to_owned(), self.config.lease_milliseconds.to_string()));
        }
        if !first.is_empty() {
            decisions.push(Decision::Configure { options: first });
        }
        let term = self.consensus.term();
        if self.propose_in_parts(now, decisions, actions) {
            self.announced_term = term;
        }
    }

    /// Imports the configured groups that fit into the ledger at this level. Each name is imported only once,
    /// so a file never overrides runtime changes.
    fn configured_groups(&self, level: u16) -> Vec<Decision> {
        let fresh = self.config.masters.iter().filter(|master| {
            !self.ledger.configured.contains(&master.name) && self.ledger.group(&master.name).is_none()
        });
        // A group whose address another group uses is not marked as imported, so that a corrected file still
        // adds it.
        let fresh = fresh.filter(|master| self.ledger.group_of(&master.address).is_none());
        let room = groups_max(level).saturating_sub(self.ledger.groups.len());
        let decisions = fresh.take(room).flat_map(|master| {
            let monitor = Decision::Monitor {
                group: master.name.clone(),
                address: master.address.clone(),
                settings: Settings::from_config(master),
                configured: true,
            };
            let named = master.replicas.iter().map(move |address| Decision::AddReplica {
                group: master.name.clone(),
                address: address.clone(),
            });
            std::iter::once(monitor).chain(named)
        });
        decisions.collect()
    }

    /// Whether all entries were proposed.
    fn propose_in_parts(&mut self, now: Now, decisions: Vec<Decision>, actions: &mut Vec<Action>) -> bool {
        let mut entries: Vec<Vec<Decision>> = Vec::new();
        let mut bytes = 0;
        for decision in decisions {
            // A group is imported only once, so all its configured servers must be in the same entry.
            let belongs = matches!(decision, Decision::AddReplica { .. });
            let size = serde_json::to_vec(&decision).map_or(0, |json| json.len());
            let has_room = |entry: &Vec<Decision>| {
                entry.len() < CONFIGURED_AT_ONCE && bytes + size <= ENTRY_BYTES_MAX / 2
            };
            match entries.last_mut().filter(|entry| belongs || has_room(entry)) {
                Some(entry) => entry.push(decision),
                None => {
                    entries.push(vec![decision]);
                    bytes = 0;
                }
            }
            bytes += size;
        }
        entries.into_iter().all(|entry| self.propose(now, entry, actions).is_ok())
    }

    pub(crate) fn voter_decision(
        &self,
        node: NodeId,
        uuid: &str,
        run_id: &str,
        address: &Address,
    ) -> Option<Decision> {
        let known = self.ledger.voters.get(&node);
        let same = known.is_some_and(|v| v.run_id == run_id && v.address.as_ref() == Some(address));
        let same = same && self.ledger.membership.address(node).is_none_or(|listed| listed == address);
        (!same && !uuid.is_empty()).then(|| Decision::Sentinel {
            node,
            uuid: uuid.to_owned(),
            run_id: run_id.to_owned(),
            address: address.clone(),
        })
    }

    pub(crate) fn peer_up(
        &mut self,
        now: Now,
        id: NodeId,
        uuid: String,
        run_id: String,
        address: Option<Address>,
        actions: &mut Vec<Action>,
    ) {
        if self.has_removed(id) {
            return;
        }
        let announced = address.clone();
        let address = self.moved_to(id).or(address);
        let bound = self.ledger.voters.get(&id).map(|voter| voter.uuid.as_str());
        let rejected = bound.is_some_and(|bound| bound != uuid) || RunId::parse(&run_id).is_none();
        // A peer that this log does not list yet passed the handshake, so the fleet knows it.
        let members = &self.ledger.membership.members;
        let peer = self.peers.entry(id).or_default();
        peer.learner |= !members.is_empty() && !members.contains_key(&id);
        peer.connected = true;
        peer.address = address.or(peer.address.take());
        peer.announced = announced;
        peer.rejected = rejected;
        peer.heard_at = Some(now.mono);
        peer.uuid = uuid;
        peer.run_id = run_id;
        self.membership_jobs.version += 1;
        if !rejected {
            self.note_linked(id);
        }
        if self.is_active_leader() && !rejected {
            let peer = &self.peers[&id];
            let address = peer.address.clone();
            let decision = address.and_then(|at| self.voter_decision(id, &peer.uuid, &peer.run_id, &at));
            if let Some(decision) = decision {
                // If the proposal is lost, the next leader or the next connection repeats it.
                let _ = self.propose(now, vec![decision], actions);
            }
        }
    }
}
