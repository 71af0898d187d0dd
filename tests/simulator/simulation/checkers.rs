//! Checks the invariants from outside, by comparing events, writes, acknowledgements and replies. Checkers do
//! not rely on a sentinel's view of itself. `check.rs` gives each invariant its class.
//!
//! | id | invariant | where |
//! |---|---|---|
//! | I1 | one promotion and one published address per epoch | `became_master`, `committed` |
//! | I2 | all clients get the same address per epoch | `client_got_address` |
//! | I3a | writes confirmed by WAIT are on every later master | `became_master`, `at_rest` |
//! | I3b | the same after power loss, with fsync | chaos tests, power-cut |
//! | I3c | a switchover loses no acknowledged write | `handed_over` |
//! | I4 | an old master acks nothing once its successor is promoted or acks | `acknowledged`, `still_leased` |
//! | I5 | a resync never wipes confirmed data | `resynced` |
//! | I6 | with equal replication IDs, the shorter data set is a prefix | `same_replid` |
//! | I7 | an authoritative read includes all earlier confirmed writes | `read_ends` |
//! | I8 | event IDs have no gaps and one content each | `event` |
//! | I9 | webhooks are delivered at least once | webhook tests |
//! | I10 | no failover without cause, or while a witness sees the master | `check_cause` |
//! | I11 | a healed majority converges | `converge` |
//! | I12 | one vote and leader per term, one log, one state per index | `persisted`, `role_changed`, `applied` |
//! | I13 | locks | lock simulation |
//! | I14 | refusals give a reason | `event` |
//! | I15, I16 | authentication is required, and no secret leaks | security tests |
//! | I17 | another installation is never adopted, re-pointed or overwritten (P10) | `OtherInstallation` |
//! | I18 | the newest copy is never overwritten without `+data-loss-risk` | `NewestCopy` |
//! | I19 | replaced addresses neither count towards the sync quorum nor block | `replaced_address_counts` |
//!
//! docs/reference/guarantees.md has the exceptions that a user can choose or avoid. These others follow from
//! failures, partitions and stopped clocks, or from the behaviour of stock servers:
//!
//! - P1: A stock server obeys a `REPLICAOF` from anyone.
//! - P2: The sentinels poll a stock master. What it confirms only with a replica that connected, resumed
//!   acknowledging or first counted for `WAIT` since the last poll can be lost. A new leader cannot see `WAIT` calls
//!   from before a `CONFIG RESETSTAT` or a change of master, so until the next call it does not wait for replicas
//!   that it cannot reach.
//! - P3: A process that is stopped between the lease check and the send still sends those replies, to at most 16
//!   connections per I/O thread. A script whose master is fenced midway gets no reply, and leaves divergent writes.
//! - P8: Queues and retries are bounded, so a receiver that stays down can miss events.
//! - P10: Servers that exchange addresses return to their groups only if both accept the same credentials. A stock
//!   server without a replication ID is judged by its connections and key count, which can be wrong.
//!
//! The checkers do not require the following.
//!
//! - Writes with no surviving copy. I3 ignores a write if more processes died without persistence than `WAIT` asked
//!   for.
//! - Writes whose loss is accepted. `accepted_loss.rs` decides that from the operator's choices and the injected faults.
//! - Servers at epoch 0. I4 ignores a server that lost its directory, because it is unsupervised until the sentinels
//!   find it.
//! - Data on stock servers. A tenth of the worlds use stock servers, for which only combined worlds require the data
//!   guarantees.
//! - Safety after `disk-lies` on a sentinel. That fault breaks Raft's assumptions, and affects at most one sentinel per
//!   seed. Afterwards the only requirements are that no sentinel panics, and that all sentinels that keep their ID
//!   agree in the end.
//! - Cluster data after an exception of P2. I22 ignores a shard's writes up to the end of a failover for which
//!   `cluster::checker::Exemption` has a reason. The sweeps limit the writes that each reason exempts.
//! - Reads on a replaced master. Reads need no lease, so I21 and I22 ignore them. I21 also ignores its writes after a
//!   forced failover.
//! - Exact failover causes. I10 allows 3 s after any fault of the master or its links, for reconnection. It skips
//!   worlds with membership changes.
//! - Convergence where an operator must act:
//!   - A server that does not check group IDs has resynced from an unrelated server that took over its master's old
//!     address.
//!   - A supervised bundled server has moved in a group of stock servers, so no server lists it. The others must still
//!     converge.
//!   - An operator has removed every replica of a synchronous group while none followed the master.
//!   - Too few sync set members are left, and the master or a member has left its address and cannot be recognised by
//!     its node UUID.

use super::accepted_loss::{AcceptedLoss, Exemption};
use super::check::{Check, Violation};
use super::schedule::Plan;
use super::values::Values;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use vedette::base::model::Address;
use vedette::base::model::event::{Event, EventKind};
use vedette::sentinel::consensus::{Persist, Role};

/// P7 (no stale answers): a reply may lag the committed state by one election timeout, doubled for a
/// heartbeat in flight.
const STALE_MAX_US: u64 = 1_200_000;

pub struct Checkers {
    bundled: bool,
    safe: bool,
    quorum: usize,
    /// When each server was last stopped or cut off from a sentinel.
    absent_at_us: BTreeMap<usize, u64>,
    /// In `available` mode: the servers without which the group has continued.
    given_up: BTreeSet<usize>,
    /// The first miss of each promptness check, and last the violation that ended the world.
    pub violations: Vec<Violation>,
    masters: BTreeMap<u64, usize>,
    /// Committed address per epoch, and when a sentinel first applied it.
    committed: BTreeMap<u64, (Address, u64)>,
    client_addresses: BTreeMap<u64, Address>,
    /// Values that WAIT confirmed on at least the sync quorum of replicas.
    promised: Values,
    acknowledged: Values,
    /// The epoch in which each recent value was acknowledged, for late replies.
    acknowledged_at: BTreeMap<u64, u64>,
    /// The newest epoch for which an operator accepted data loss.
    loss_epoch: u64,
    /// Values that a master was allowed to lack because faults had destroyed their copies.
    excused: Values,
    /// The first acknowledgement of each epoch.
    first_ack_us: BTreeMap<u64, u64>,
    events: BTreeMap<u64, Event>,
    last_event_id: u64,
    pub accepted_loss: AcceptedLoss,
    /// A loss was reported for a master that keeps its role, and it has not been reconfirmed yet.
    kept_at_risk: Option<Exemption>,
    /// The members that the last `+sync-set` named.
    sync_set: String,
    planned: BTreeSet<u64>,
    votes: BTreeMap<(usize, u64), u64>,
    leaders: BTreeMap<u64, usize>,
    states: BTreeMap<u64, u64>,
    reads: BTreeMap<u64, Vec<u64>>,
    next_read: u64,
    /// Servers removed by an operator. Their copies no longer count.
    pub forgotten: BTreeSet<Address>,
    disk_lost_data: bool,
    /// The failover in progress was requested by an operator.
    operator_requested: bool,
    /// Counts of automatic failovers that changed the master, and of operator-requested ones.
    pub failovers: u64,
    pub switchovers: u64,
    /// Failovers after a disk lost synced data. Only liveness is guaranteed then, so they are counted
    /// separately.
    pub unchecked: u64,
    /// `vedette recover` has skipped some event IDs.
    pub allows_event_gap: bool,
}

impl Checkers {
    pub fn new(plan: &Plan) -> Self {
        Checkers {
            bundled: plan.bundled,
            safe: plan.safe,
            quorum: plan.sync_quorum(),
            absent_at_us: BTreeMap::new(),
            given_up: BTreeSet::new(),
            violations: Vec::new(),
            masters: BTreeMap::new(),
            committed: BTreeMap::new(),
            client_addresses: BTreeMap::new(),
            promised: Values::default(),
            acknowledged: Values::default(),
            acknowledged_at: BTreeMap::new(),
            loss_epoch: 0,
            excused: Values::default(),
            first_ack_us: BTreeMap::new(),
            events: BTreeMap::new(),
            last_event_id: 0,
            accepted_loss: AcceptedLoss::new(plan.safe, plan.sync_quorum()),
            kept_at_risk: None,
            sync_set: String::new(),
            planned: BTreeSet::new(),
            votes: BTreeMap::new(),
            leaders: BTreeMap::new(),
            states: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: 0,
            forgotten: BTreeSet::new(),
            disk_lost_data: false,
            operator_requested: false,
            failovers: 0,
            switchovers: 0,
            unchecked: 0,
            allows_event_gap: false,
        }
    }

    /// Whether a safety or progress failure has ended the world.
    pub fn failed(&self) -> bool {
        self.failure().is_some()
    }

    pub fn failure(&self) -> Option<&Violation> {
        self.violations.last().filter(|violation| violation.ends_world())
    }

    pub fn has_missed(&self, check: Check) -> bool {
        self.violations.iter().any(|violation| violation.check == check)
    }

    /// Whether `fail` would record it.
    pub fn is_new(&self, violation: &Violation) -> bool {
        // Losing synced data violates Raft's assumptions. From then on, only panics and convergence are checked.
        (!self.disk_lost_data || violation.check == Check::I11)
            && !self.failed()
            && (violation.ends_world() || !self.has_missed(violation.check))
    }

    pub fn fail(&mut self, violation: Violation) {
        if self.is_new(&violation) {
            self.violations.push(violation);
        }
    }

    /// Records that a sentinel's disk lost data that it had reported as synced.
    pub fn record_disk_data_loss(&mut self) {
        self.disk_lost_data = true;
    }

    pub fn may_give_up(&self) -> bool {
        self.disk_lost_data
    }

    /// I1 (one promotion per epoch) and I3a (confirmed writes survive), checked at promotion.
    pub fn became_master(&mut self, node: usize, epoch: u64, data: &[u64], held: &Values) {
        if !self.bundled {
            return;
        }
        if let Some(&other) = self.masters.get(&epoch).filter(|&&other| other != node) {
            self.fail(violation!(I1, "epoch {epoch} made both node {other} and node {node} master"));
        }
        // The first command may be lost and another attempt aborted meanwhile, so the master can see a later
        // epoch.
        let stays = self.masters.range(..epoch).next_back().is_some_and(|(_, last)| *last == node);
        if let Some(exemption) = self.kept_at_risk.take().filter(|_| stays) {
            self.accepted_loss.exempt(epoch, exemption);
        }
        self.masters.insert(epoch, node);
        if !self.forgotten.is_empty() {
            self.promised.keep(held);
        }
        let on_master: Values = data.iter().copied().collect();
        if self.accepted_loss.is_accepted_by_operator(epoch..=epoch) {
            self.promised.keep(&on_master);
            self.loss_epoch = self.loss_epoch.max(epoch);
        } else {
            self.excused.extend(self.accepted_loss.destroyed_writes(epoch).without(&on_master));
            self.promised = self.promised.without(&self.excused).collect();
        }
        // A paused server may get a late command from an aborted epoch. It never gets a write lease for it.
        if self.masters.range(epoch + 1..).next().is_none() {
            self.holds_promised("promoted without", data, held);
        }
    }

    /// I4: no promotion while the old master holds a write lease, unless an operator accepts the loss.
    ///
    /// `old_epoch` is the old master's epoch. After such a promotion it keeps serving until it is demoted,
    /// however many epochs follow.
    pub fn still_leased(
        &mut self,
        (old, old_epoch): (usize, u64),
        successor: usize,
        epoch: u64,
        reason: &str,
    ) {
        if !self.accepted_loss.is_accepted_by_operator(old_epoch + 1..=epoch) {
            self.fail(violation!(
                I4,
                "node {successor} became master at epoch {epoch} while node {old} was vouched for ({reason})"
            ));
        }
    }

    fn holds_promised(&mut self, what: &str, data: &[u64], held: &Values) {
        if !self.bundled {
            return;
        }
        if let Some(lost) = self.promised.first_lost(held, &data.iter().copied().collect()) {
            self.fail(violation!(I3a, "{what} write {lost}, which WAIT had promised"));
        }
    }

    /// The last master before this epoch.
    pub fn master_before(&self, epoch: u64) -> Option<usize> {
        self.masters.range(..epoch).next_back().map(|(_, node)| *node)
    }

    /// I3c: a switchover loses no acknowledged write. `had` is the data of the old master when it was fenced
    /// for this epoch, and `has` is that of the new one.
    pub fn handed_over(&mut self, epoch: u64, had: &[u64], has: &[u64]) {
        if !self.bundled || !self.planned.contains(&epoch) {
            return;
        }
        let has: Values = has.iter().copied().collect();
        if let Some(lost) =
            had.iter().find(|value| self.acknowledged.contains(**value) && !has.contains(**value))
        {
            self.fail(violation!(
                I3c,
                "the planned switchover of epoch {epoch} lost acknowledged write {lost}"
            ));
        }
    }

    pub fn absent(&mut self, now_us: u64, node: usize) {
        self.absent_at_us.insert(node, now_us);
    }

    /// In `available` mode, a master may be empty if it reports the risk and the servers with data were absent since
    /// `since_us`.
    pub fn give_up_absent(&mut self, epoch: u64, since_us: u64) {
        if !self.safe && self.accepted_loss.is_accepted_by_operator(epoch..=epoch) {
            self.given_up
                .extend(self.absent_at_us.iter().filter(|(_, at)| **at >= since_us).map(|(node, _)| *node));
        }
    }

    /// I5: a full resync never drops a write that WAIT confirmed.
    pub fn resynced(&mut self, node: usize, before: &[u64], after: &Rc<Vec<u64>>) {
        if !self.bundled {
            return;
        }
        // Writes taken by an unsupervised server that lost its directory do not belong to this group.
        let held = before.iter().any(|value| self.acknowledged.contains(*value));
        let was_given_up = self.given_up.remove(&node);
        if held && !was_given_up && after.iter().all(|&entry| entry == 0) {
            self.fail(violation!(I5, "node {node} held {} writes and was wiped", before.len()));
        }
        let after: Values = after.iter().copied().collect();
        if let Some(lost) =
            before.iter().find(|value| self.promised.contains(**value) && !after.contains(**value))
        {
            self.fail(violation!(I5, "node {node} gave up promised write {lost} for a master without it"));
        }
    }

    /// I6: with equal replication IDs, the shorter data set is a prefix of the longer.
    pub fn same_replid(&mut self, a: usize, b: usize, one: &Rc<Vec<u64>>, other: &Rc<Vec<u64>>) {
        let shared = one.len().min(other.len());
        // Divergence almost always shows at the tail.
        let from = shared.saturating_sub(512);
        if !Rc::ptr_eq(one, other) && one[from..shared] != other[from..shared] {
            let at = (0..shared).find(|&at| one[at] != other[at]).unwrap_or(shared);
            let near = |data: &Vec<u64>| data[at.saturating_sub(2)..(at + 6).min(data.len())].to_vec();
            self.fail(violation!(
                I6,
                "nodes {a} and {b} are of one history and differ at offset {at} of {shared}: {:?} and {:?}",
                near(one),
                near(other)
            ));
        }
    }

    /// I4: nothing is acknowledged at an older epoch after the newer epoch's first acknowledgement.
    pub fn acknowledged(&mut self, now_us: u64, node: usize, epoch: u64, value: u64, reason: &str) {
        // A server that lost its directory restarts unsupervised. Until it is discovered, its replies do not
        // count as acknowledgements and no WAIT on it succeeds.
        if !self.bundled || epoch == 0 {
            return;
        }
        self.acknowledged.insert(value);
        self.acknowledged_at.insert(value, epoch);
        if self.acknowledged_at.len() > 256 {
            self.acknowledged_at.pop_first();
        }
        let newer = self.first_ack_us.range(epoch + 1..).next().map(|(newer, _)| *newer);
        // An operator may force a promotion while the old master holds a lease. That master serves until it
        // is demoted.
        let taken = |newer: u64| self.accepted_loss.is_accepted_by_operator(epoch + 1..=newer);
        if let Some(newer) = newer.filter(|newer| !taken(*newer)) {
            self.fail(violation!(I4, "node {node} acknowledged write {value} at epoch {epoch} after epoch {newer} had begun to ({reason})"
            ));
        }
        self.first_ack_us.entry(epoch).or_insert(now_us);
        // A server that acknowledges writes in an epoch is its master, whether promoted or discovered.
        let master = *self.masters.entry(epoch).or_insert(node);
        if master != node {
            self.fail(violation!(I1, "nodes {master} and {node} both serve in epoch {epoch}"));
        }
    }

    pub fn client_got_ack(&mut self, value: u64, acks: usize) {
        // A reply that was in flight when the loss was accepted guarantees nothing.
        let lost = self.acknowledged_at.get(&value).is_some_and(|epoch| *epoch < self.loss_epoch);
        if acks >= self.quorum && !lost && !self.excused.contains(value) {
            self.promised.insert(value);
        }
    }

    /// I7: starts a read, which must include every write confirmed so far.
    pub fn read_begins(&mut self) -> u64 {
        self.next_read += 1;
        self.reads.insert(self.next_read, self.promised.newest().take(64).collect());
        while self.reads.len() > 64 {
            self.reads.pop_first();
        }
        self.next_read
    }

    /// Fast path: completes the read if all required values are among the newest entries.
    pub fn read_shows(&mut self, read: u64, data: &[u64]) -> bool {
        let Some(wanted) = self.reads.get(&read).filter(|_| self.bundled) else { return true };
        let newest: Values = data[data.len().saturating_sub(512)..].iter().copied().collect();
        let shows = wanted.iter().all(|value| newest.contains(*value));
        if shows {
            self.reads.remove(&read);
        }
        shows
    }

    pub fn read_ends(&mut self, node: usize, read: u64, data: &[u64], held: &Values) {
        let Some(wanted) = self.reads.remove(&read) else { return };
        let shown: Values = data.iter().copied().collect();
        let still = |value: &&u64| self.promised.contains(**value) && held.contains(**value);
        if let Some(lost) = wanted.iter().filter(still).find(|value| !shown.contains(**value)) {
            self.fail(violation!(
                I7,
                "node {node} speaks for the group and does not show promised write {lost}"
            ));
        }
    }

    /// I1: one address per epoch.
    pub fn committed(&mut self, now_us: u64, _sentinel: usize, address: &Address, epoch: u64) {
        let known = &self.committed.entry(epoch).or_insert_with(|| (address.clone(), now_us)).0;
        if known != address {
            let text = violation!(I1, "epoch {epoch} names both {known} and {address}");
            self.fail(text);
        }
    }

    /// The group was removed, and another takes its name.
    pub fn forget_epochs(&mut self) {
        self.committed.clear();
    }

    /// I2: all clients get the same address per epoch.
    pub fn client_got_address(&mut self, address: &Address, epoch: u64) {
        let known = self.client_addresses.entry(epoch).or_insert_with(|| address.clone());
        if known != address {
            let text = violation!(I2, "clients were told {known} and {address}, both of epoch {epoch}");
            self.fail(text);
        }
    }

    /// P7: a sentinel gives a fresh answer or none.
    pub fn answered(&mut self, now_us: u64, sentinel: usize, address: &Address, epoch: u64) {
        let newer = self.committed.range(epoch + 1..).find(|(_, (_, since))| now_us > since + STALE_MAX_US);
        if let Some((newer, (master, since))) = newer {
            let late_ms = (now_us - since) / 1000;
            let text = violation!(
                P7,
                "s{} answers {address} of epoch {epoch}, though epoch {newer} named {master} {late_ms} ms ago",
                sentinel + 1
            );
            self.fail(text);
        }
    }

    /// I12: one persisted vote per term.
    pub fn persisted(&mut self, sentinel: usize, persist: &Persist) {
        let Some(state) = persist.hard_state.filter(|state| state.vote != 0) else { return };
        let vote = *self.votes.entry((sentinel, state.term)).or_insert(state.vote);
        if vote != state.vote {
            let text = violation!(
                I12,
                "s{} voted for {vote} and for {} in term {}",
                sentinel + 1,
                state.vote,
                state.term
            );
            self.fail(text);
        }
    }

    /// A new directory is a new Raft member. That no election counts both is checked by one leader per term.
    pub fn forget_votes(&mut self, sentinel: usize) {
        self.votes.retain(|(voter, _), _| *voter != sentinel);
    }

    /// I12: one leader per term.
    pub fn role_changed(&mut self, sentinel: usize, role: Role, term: u64) {
        if role == Role::Leader {
            let known = *self.leaders.entry(term).or_insert(sentinel);
            if known != sentinel {
                self.fail(violation!(I12, "s{} and s{} both lead in term {term}", known + 1, sentinel + 1));
            }
        }
    }

    /// I12: one state per index.
    pub fn applied(&mut self, sentinel: usize, index: u64, state: &[u8]) {
        let hash = hash(state);
        let known = *self.states.entry(index).or_insert(hash);
        if known != hash {
            self.fail(violation!(
                I12,
                "s{} has another state at index {index} than others had",
                sentinel + 1
            ));
        }
    }

    /// Whether no sentinel has emitted this event before. Call once per event.
    pub fn is_new_event(&mut self, event: &Event) -> bool {
        let news = event.id > self.last_event_id;
        self.last_event_id = self.last_event_id.max(event.id);
        news
    }

    /// I8: dense ids, one content per id. I14: refusals give their reason.
    pub fn event(&mut self, _sentinel: usize, event: &Event) {
        if let Some(known) = self.events.get(&event.id) {
            if known != event {
                let text = violation!(
                    I8,
                    "event {} is {known:?} to one sentinel and {event:?} to another",
                    event.id
                );
                self.fail(text);
            }
            return;
        }
        self.events.insert(event.id, event.clone());
        let detail =
            |name: &str| event.details.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str());
        let refusal = matches!(
            event.kind,
            EventKind::AbortNoGoodReplica | EventKind::AbortReplicaTimeout | EventKind::RolledBack
        );
        if refusal && detail("reason").is_none_or(str::is_empty) {
            self.fail(violation!(I14, "event {} refuses without a reason: {event:?}", event.id));
        }
        match (event.kind, &event.instance) {
            (EventKind::Replica, Some(instance)) => drop(self.forgotten.remove(instance)),
            (EventKind::ReplicaGone, Some(instance)) => drop(self.forgotten.insert(instance.clone())),
            _ => {}
        }
        if event.kind == EventKind::SwitchMaster {
            *match self.operator_requested {
                _ if self.disk_lost_data => &mut self.unchecked,
                true => &mut self.switchovers,
                false => &mut self.failovers,
            } += 1;
        }
        if event.kind == EventKind::TryFailover {
            self.operator_requested = matches!(detail("cause"), Some("forced" | "manual"));
            let attempt = event.epoch.max(self.newest_attempt());
            self.accepted_loss.begin_attempt(attempt, detail("cause") == Some("forced"));
            if detail("cause") == Some("manual") {
                self.planned.insert(attempt);
            }
        }
        if event.kind == EventKind::ODown {
            // If a quorum finds the master down, its remaining data is unavailable and the switchover becomes
            // an automatic failover.
            let attempt = self.newest_attempt();
            self.planned.remove(&attempt);
        }
        // For a master that keeps its role, the event reports data lost on every server. Still check that no
        // server had more. The exception is a server outside the sync set, which is not waited for and is
        // named in the event.
        if event.kind == EventKind::SyncSet {
            self.sync_set = detail("members").unwrap_or_default().to_owned();
        }
        let unread = detail("reason").and_then(|text| text.strip_suffix(" did not answer and may have more"));
        let given_up =
            unread.is_some_and(|names| names.split(", ").all(|name| !self.sync_set.contains(name)));
        let exemption = self.accepted_loss.current_exemption();
        let is_accepted = detail("kept").is_none() || exemption != Exemption::DestroyedCopies || given_up;
        if event.kind == EventKind::DataLossRisk && is_accepted {
            let attempt = event.epoch.max(self.newest_attempt());
            self.accepted_loss.exempt(attempt, exemption);
            self.kept_at_risk = detail("kept").map(|_| exemption);
        }
        let (first, last) = (self.events.keys().next(), self.events.keys().next_back());
        let span = last.zip(first).map_or(0, |(last, first)| last - first + 1);
        if self.events.len() as u64 != span && !self.allows_event_gap {
            let text = violation!(I8, "event ids have a gap: {} ids over {span}", self.events.len());
            self.fail(text);
        }
    }

    /// The epoch of the latest failover attempt, from its `+new-epoch` event.
    fn newest_attempt(&self) -> u64 {
        let news = self.events.values().rev().find(|event| event.kind == EventKind::NewEpoch);
        news.and_then(|event| event.payload.parse().ok()).unwrap_or(0)
    }

    /// Checks I3a on the final master, once all faults have healed and the system is idle.
    pub fn at_rest(&mut self, master_data: &[u64], held: &Values) {
        self.holds_promised("the final master lacks", master_data, held);
    }
}

/// Eight bytes at a time: states are long and compared often.
pub fn hash(bytes: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    let (words, rest) = bytes.as_chunks();
    let hash = words.iter().map(|word| u64::from_le_bytes(*word)).fold(bytes.len() as u64, mix);
    rest.iter().fold(hash, |hash, byte| mix(hash, u64::from(*byte)))
}
