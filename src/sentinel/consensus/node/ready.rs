//! Turns the raft crate's `Ready` batches into actions.
//!
//! Safety depends on the order within a batch: first the messages that need no write (a leader's appends, so
//! that its disk and its followers' disks work in parallel), then one durable write, then the messages that
//! depend on it (votes and acknowledgements), then the committed entries. The caller executes actions in this
//! order and exits if a write fails, so a batch counts as done once its actions are pushed.
//!
//! With background writes, a batch is done only when the caller reports the write as complete. Until then its
//! votes and acknowledgements are held, and its entries neither count for this node nor are applied.
//!
//! A new commit index alone does not cause a write. It is stored with the next one, and a restarted node
//! learns the rest from the leader. Membership changes are the exception.

use super::Consensus;
use crate::base::model::NodeId;
use crate::sentinel::consensus::members::{self, Members};
use crate::sentinel::consensus::mirror::{record_from_entry, record_from_snapshot};
use crate::sentinel::consensus::writes::Contents;
use crate::sentinel::consensus::{Action, HardState, Persist, SnapshotRecord, codec};
use raft::SnapshotStatus;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

impl Consensus {
    /// Turns all pending `Ready` batches into actions.
    pub(super) fn process_ready(&mut self, actions: &mut Vec<Action>) {
        while !self.ended && self.node.has_ready() {
            let mut ready = self.node.ready();
            let mut snapshots_to = Vec::new();
            let mut held = ready.take_messages();
            if !self.must_hold_messages() {
                self.send(std::mem::take(&mut held), &mut snapshots_to, actions);
            }
            let entries = ready.take_entries();
            let snapshot = Some(ready.snapshot()).filter(|s| !s.is_empty()).map(record_from_snapshot);
            if ready.must_sync() {
                let truncate_from = match &snapshot {
                    // Local entries after the leader's snapshot may conflict with it.
                    Some(snapshot) => Some(snapshot.index + 1),
                    None => {
                        entries.first().map(|entry| entry.index).filter(|&i| i <= self.node.store().last())
                    }
                };
                let hard_state = Some(self.hard_state()).filter(|state| *state != self.stored);
                let entries = entries.iter().map(record_from_entry).collect();
                let snapshot = snapshot.clone();
                self.commit(Persist { snapshot, truncate_from, entries, hard_state }, actions);
            }
            held.extend(ready.take_persisted_messages());
            if self.writes.any_pending() {
                // A heartbeat response acknowledges no entries, and the leader steps down without it.
                let silent = self.must_hold_messages();
                let is_exempt =
                    |m: &mut Message| !silent && m.get_msg_type() == MessageType::MsgHeartbeatResponse;
                let exempt = held.extract_if(.., is_exempt).collect();
                self.send(exempt, &mut snapshots_to, actions);
                self.writes.hold(ready.number(), held);
            } else {
                self.send(held, &mut snapshots_to, actions);
            }
            if let Some(SnapshotRecord { index, state, .. }) = snapshot {
                self.applied = index;
                self.members = Members::of_conf(&self.node.raft.prs().conf().to_conf_state());
                self.members_since = index;
                actions.push(Action::Restore { index, state });
            }
            self.apply(ready.take_committed_entries(), actions);
            if self.writes.any_pending() {
                self.node.advance_append_async(ready);
            } else {
                let mut light = self.node.advance_append(ready);
                self.send(light.take_messages(), &mut snapshots_to, actions);
                self.apply(light.take_committed_entries(), actions);
            }
            self.finish_batch(snapshots_to);
            self.refresh_election_timeout();
            self.report_role_change(actions);
        }
    }

    /// The first `count` writes are durable.
    pub(super) fn persisted(&mut self, count: u64, actions: &mut Vec<Action>) {
        let (ready, messages) = self.writes.complete(self.now, count);
        self.node.on_persist_ready(ready);
        let mut snapshots_to = Vec::new();
        self.send(messages, &mut snapshots_to, actions);
        self.finish_batch(snapshots_to);
    }

    fn finish_batch(&mut self, snapshots_to: Vec<NodeId>) {
        // The crate rejects an applied index beyond what is durable.
        if !self.writes.snapshot_pending() {
            self.node.advance_apply();
        }
        // Assume that the snapshot was delivered. If it was not, the follower rejects the next append and the
        // snapshot is sent again, so a lost snapshot cannot stall replication.
        for peer in snapshots_to {
            self.node.report_snapshot(peer, SnapshotStatus::Finish);
        }
    }

    /// Whether messages must be held. Nothing is sent in a term that a crash could still erase. A node with a
    /// hung disk sends nothing either, so that the others elect a leader without it.
    fn must_hold_messages(&self) -> bool {
        let vote_unsaved = self.changes_vote(self.hard_state()) || self.writes.vote_pending();
        self.writes.in_background() && (vote_unsaved || self.writes.is_stalled(self.now))
    }

    fn changes_vote(&self, state: HardState) -> bool {
        (state.term, state.vote) != (self.stored.term, self.stored.vote)
    }

    pub(super) fn commit(&mut self, persist: Persist, actions: &mut Vec<Action>) {
        let contents = Contents {
            term_or_vote: persist.hard_state.is_some_and(|state| self.changes_vote(state)),
            snapshot: persist.snapshot.as_ref().is_some_and(|snapshot| snapshot.index > self.applied),
            last_index: persist.entries.last().map(|entry| entry.index),
        };
        self.writes.issue(self.now, contents);
        self.node.mut_store().apply(&persist);
        self.stored = persist.hard_state.unwrap_or(self.stored);
        actions.push(Action::Persist(persist));
    }

    fn apply(&mut self, entries: Vec<Entry>, actions: &mut Vec<Action>) {
        for entry in entries {
            self.applied = entry.index;
            let Entry { index, term, .. } = entry;
            let data = match entry.get_entry_type() {
                EntryType::EntryNormal => entry.data.to_vec(),
                _ => {
                    self.persist_commit(index, actions);
                    self.apply_change(index, &entry.context)
                }
            };
            if !data.is_empty() {
                actions.push(Action::Apply { index, term, data });
            }
        }
    }

    /// A membership change takes effect when it is applied, so a restart must apply it again without a leader. Otherwise
    /// a promoted learner would come back without its vote, which the next election may need.
    fn persist_commit(&mut self, index: u64, actions: &mut Vec<Action>) {
        if self.stored.commit < index {
            let hard_state = Some(HardState { commit: index, ..self.stored });
            self.commit(Persist { hard_state, ..Persist::default() }, actions);
        }
    }

    /// Applies a membership change and returns the caller's data. Deterministic: a change that the crate
    /// rejects is rejected on every node.
    fn apply_change(&mut self, index: u64, bytes: &[u8]) -> Vec<u8> {
        // Every log entry was validated on receipt or at startup.
        let Ok((change, data)) = members::decode(bytes) else { return Vec::new() };
        match self.node.apply_conf_change(&change) {
            Ok(conf) => {
                let before = std::mem::replace(&mut self.members, Members::of_conf(&conf));
                self.node.mut_store().note_added(self.members.learners.difference(&before.learners).copied());
                self.members_since = index;
                if !self.members.learners.is_empty() {
                    // A new learner cannot start from an older snapshot.
                    self.node.mut_store().want_snapshot();
                }
                data
            }
            Err(error) => {
                slog::warn!(self.logger, "a committed membership change was rejected and has no effect"; "why" => %error);
                Vec::new()
            }
        }
    }

    fn report_role_change(&mut self, actions: &mut Vec<Action>) {
        let role_state = self.current_role_state();
        if role_state != self.role_state {
            self.role_state = role_state;
            let (role, term, leader) = role_state;
            actions.push(Action::RoleChanged { role, term, leader });
        }
    }

    fn send(&mut self, messages: Vec<Message>, snapshots_to: &mut Vec<NodeId>, actions: &mut Vec<Action>) {
        for message in messages {
            let Some(bytes) = codec::encode_message(&message) else { continue };
            match message.get_msg_type() {
                MessageType::MsgSnapshot => snapshots_to.push(message.to),
                MessageType::MsgRequestVote => self.timeouts.vote_requested(self.now, message.term),
                _ => {}
            }
            actions.push(Action::Send { to: message.to, bytes });
        }
    }
}
