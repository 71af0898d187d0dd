//! The queue of slot moves and their attempts. A move stays open through any number of aborted attempts, until
//! it is committed, cancelled or refused by its servers.

use super::{Cluster, NewMove};
use crate::base::model::cluster::status::MoveState;
use crate::base::model::cluster::{MoveAttempt, SlotSet};
use crate::base::model::event::EventKind;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::events::{EventWriter, detail};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const ENDED_MOVES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub id: u64,
    pub slots: SlotSet,
    pub source: String,
    pub target: String,
    pub origin: MoveOrigin,
    /// `Queued` until the move ends. The progress of an attempt is not replicated.
    pub state: MoveState,
    /// The number of the running attempt, which the map lists.
    pub attempt: Option<u64>,
    /// Attempts begun so far.
    pub attempts: u32,
    /// Why the last attempt was aborted, or why the move ended without a commit.
    pub reason: Option<String>,
    /// Keys and bytes that the committed attempt sent.
    pub keys: u64,
    pub bytes: u64,
    pub queued_ms: u64,
    pub ended_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveOrigin {
    /// `MOVE`.
    #[default]
    Manual,
    /// `REBALANCE` or `DRAIN-SHARD`.
    Rebalance,
    /// A shard was added with `rebalance auto`.
    Automatic,
}

impl Move {
    pub(crate) fn involves(&self, shard: &str) -> bool {
        self.source == shard || self.target == shard
    }
}

impl Cluster {
    pub(super) fn end_rebalance(&self, was_rebalancing: bool, writer: &mut EventWriter<'_>) {
        if was_rebalancing && !self.is_rebalancing() {
            self.emit(EventKind::RebalanceDone, "", "", writer);
        }
    }

    pub(super) fn is_rebalancing(&self) -> bool {
        self.open_moves.iter().any(|open| open.origin != MoveOrigin::Manual)
    }

    pub(super) fn queue_moves(
        &mut self,
        moves: &[NewMove],
        origin: MoveOrigin,
        writer: &mut EventWriter<'_>,
    ) {
        if origin != MoveOrigin::Manual && !moves.is_empty() {
            let slots: usize = moves.iter().map(|new| new.slots.len()).sum();
            let text = format!("moves {} slots {slots}", moves.len());
            detail(self.emit(EventKind::RebalanceStarted, "", &text, writer), "moves", moves.len());
        }
        for NewMove { slots, source, target } in moves.iter().cloned() {
            self.open_moves.push(Move {
                id: self.next_move_id,
                slots,
                source,
                target,
                origin,
                state: MoveState::Queued,
                attempt: None,
                attempts: 0,
                reason: None,
                keys: 0,
                bytes: 0,
                queued_ms: writer.at_ms,
                ended_ms: None,
            });
            self.next_move_id += 1;
        }
    }

    pub(super) fn start_attempt(
        &mut self,
        id: u64,
        groups: &BTreeMap<String, Group>,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(index) = self.open_moves.iter().position(|open| open.id == id) else { return };
        let attempt = self.next_revision();
        let open = &mut self.open_moves[index];
        open.attempt = Some(attempt);
        open.attempts = open.attempts.saturating_add(1);
        let open = open.clone();
        self.require_current_map(&open.source);
        self.require_current_map(&open.target);
        self.emit_move(EventKind::MoveStarted, &open, None, writer);
        let Move { slots, source, target, .. } = open;
        let acks = groups.get(&target).map_or(0, Group::import_acks);
        self.map.moves.push(MoveAttempt { attempt, slots, source, target, acks, rate: self.move_rate });
    }

    pub(super) fn commit_attempt(
        &mut self,
        attempt: u64,
        keys: u64,
        bytes: u64,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(open) = self.remove_attempt(attempt) else { return };
        (open.keys, open.bytes) = (keys, bytes);
        let Move { id, slots, source, target, .. } = open.clone();
        let config_epoch = self.next_config_epoch();
        for shard in &mut self.map.shards {
            if shard.name == source {
                shard.slots = shard.slots.difference(&slots);
            } else if shard.name == target {
                shard.slots = shard.slots.union(&slots);
                shard.config_epoch = config_epoch;
            }
        }
        self.map.version.layout = self.map.version.layout.saturating_add(1);
        self.end_move(id, MoveState::Committed, None, writer);
    }

    /// Ends an attempt and leaves its move open.
    pub(super) fn abort_attempt(&mut self, attempt: u64, reason: &str, writer: &mut EventWriter<'_>) {
        let Some(open) = self.remove_attempt(attempt) else { return };
        open.reason = Some(reason.to_owned());
        let open = open.clone();
        self.attempts_aborted += 1;
        self.emit_move(EventKind::MoveAborted, &open, Some(reason), writer);
    }

    pub(super) fn abort_all_attempts(&mut self, reason: &str, writer: &mut EventWriter<'_>) {
        let attempts: Vec<u64> = self.map.moves.iter().map(|running| running.attempt).collect();
        for attempt in attempts {
            self.abort_attempt(attempt, reason, writer);
        }
    }

    pub(super) fn fail_attempt(&mut self, attempt: u64, reason: &str, writer: &mut EventWriter<'_>) {
        if let Some(id) = self.remove_attempt(attempt).map(|open| open.id) {
            self.end_move(id, MoveState::Failed, Some(reason), writer);
        }
    }

    pub(super) fn cancel_move(&mut self, id: u64, reason: Option<&str>, writer: &mut EventWriter<'_>) {
        if let Some(attempt) = self.open_move(id).and_then(|open| open.attempt) {
            self.remove_attempt(attempt);
        }
        self.end_move(id, MoveState::Cancelled, reason, writer);
    }

    /// Removes an attempt from the map, and returns its move.
    fn remove_attempt(&mut self, attempt: u64) -> Option<&mut Move> {
        let index = self.map.moves.iter().position(|running| running.attempt == attempt)?;
        let removed = self.map.moves.remove(index);
        self.next_revision();
        self.require_current_map(&removed.source);
        self.require_current_map(&removed.target);
        let open = self.open_moves.iter_mut().find(|open| open.attempt == Some(attempt))?;
        open.attempt = None;
        Some(open)
    }

    /// Ends a move that has no running attempt.
    pub(super) fn end_move(
        &mut self,
        id: u64,
        state: MoveState,
        reason: Option<&str>,
        writer: &mut EventWriter<'_>,
    ) {
        let Some(index) = self.open_moves.iter().position(|open| open.id == id) else { return };
        let mut ended = self.open_moves.remove(index);
        ended.state = state;
        ended.reason = reason.map(str::to_owned);
        ended.ended_ms = Some(writer.at_ms);
        let kind = match state {
            MoveState::Committed => EventKind::MoveCommitted,
            MoveState::Failed => EventKind::MoveFailed,
            _ => EventKind::MoveCancelled,
        };
        self.moves_committed += u64::from(state == MoveState::Committed);
        self.moves_failed += u64::from(state == MoveState::Failed);
        self.emit_move(kind, &ended, reason, writer);
        self.ended_moves.push_back(ended);
        if self.ended_moves.len() > ENDED_MOVES_MAX {
            self.ended_moves.pop_front();
        }
    }

    fn emit_move(&self, kind: EventKind, of: &Move, reason: Option<&str>, writer: &mut EventWriter<'_>) {
        let Move { id, slots, source, target, .. } = of;
        let suffix = reason.map(|reason| format!(" #reason {reason}")).unwrap_or_default();
        let text = format!("move {id} slots {slots} from {source} to {target}{suffix}");
        let event = self.emit(kind, source, &text, writer);
        detail(event, "move", id);
        detail(event, "slots", slots);
        detail(event, "source", source);
        detail(event, "target", target);
        if let Some(reason) = reason {
            detail(event, "reason", reason);
        }
    }
}
