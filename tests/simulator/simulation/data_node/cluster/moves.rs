//! Models both sides of a slot move: the export on the source and the import on the target.
//!
//! The network can lose single messages of the link. They are numbered, so that the target detects a gap where
//! a real connection would break.

use super::{BYTES_PER_VALUE, Bugs, ClusterState, entry};
use crate::simulation::cluster::{Key, Observation, Step};
use crate::simulation::data_node::{DataNode, Output, ReplMessage};
use vedette::base::model::Address;
use vedette::base::model::cluster::{ExportPhase, ExportReport, MoveAttempt, Slot};

/// Interval between copied keys, and between attempts to open the link.
const STEP_US: u64 = 15_000;
/// The source gives up after this long without an answer. It stays frozen if it was.
const LINK_TIMEOUT_US: u64 = 5_000_000;
/// Used only by the bug `resumes_on_timeout`.
const FREEZE_TIMEOUT_US: u64 = 300_000;

#[derive(Clone, Debug)]
pub enum MoveMessage {
    Open,
    Accepted,
    /// Values to append to a key: its copy, or a later write.
    Data {
        number: u64,
        key: Key,
        values: Vec<u64>,
    },
    Received {
        number: u64,
    },
    /// The source is frozen and has this many keys in the slots.
    Finish {
        number: u64,
        keys: usize,
    },
    Confirmed,
    Failed(&'static str),
}

fn send(to: &Address, attempt: &MoveAttempt, message: MoveMessage, out: &mut Vec<Output>) {
    out.push(Output::Repl {
        to: to.clone(),
        message: ReplMessage::Move { attempt: attempt.attempt, message },
    });
}

pub(super) struct Export {
    attempt: MoveAttempt,
    target: Address,
    phase: ExportPhase,
    error: Option<&'static str>,
    frozen_since_us: Option<u64>,
    /// Keys that are not copied yet, whether or not they exist.
    remaining: Vec<Key>,
    /// The numbers of the last message sent, of the last one of the copy, and of the last one received.
    sent: u64,
    copy_end: u64,
    received: u64,
    heard_us: u64,
    next_step_us: u64,
    keys_sent: u64,
    keys_total: u64,
    bytes_sent: u64,
}

impl Export {
    pub(super) fn report(&self) -> ExportReport {
        ExportReport {
            attempt: self.attempt.attempt,
            phase: self.phase,
            keys_sent: self.keys_sent,
            keys_total: self.keys_total,
            bytes_sent: self.bytes_sent,
            error: self.error.map(str::to_owned),
        }
    }

    pub(super) fn is_frozen_for(&self, slot: Slot, now_us: u64, bugs: &Bugs) -> bool {
        let lasts = |since_us: u64| !bugs.resumes_on_timeout || now_us < since_us + FREEZE_TIMEOUT_US;
        self.frozen_since_us.is_some_and(lasts) && self.attempt.slots.contains(slot)
    }

    fn is_running(&self) -> bool {
        !matches!(self.phase, ExportPhase::Sealed | ExportPhase::Failed)
    }

    fn enter(&mut self, phase: ExportPhase, out: &mut Vec<Output>) {
        self.phase = phase;
        out.extend(Step::of(phase).map(|step| Output::Observed(Observation::Reached(step))));
        if !self.is_running() {
            out.push(Output::MoveChanged);
        }
    }

    fn fail(&mut self, reason: &'static str, out: &mut Vec<Output>) {
        if self.is_running() {
            self.error = Some(reason);
            self.enter(ExportPhase::Failed, out);
        }
    }

    fn send_values(&mut self, key: Key, values: Vec<u64>, out: &mut Vec<Output>) {
        self.sent += 1;
        self.bytes_sent += values.len() as u64 * BYTES_PER_VALUE;
        send(&self.target, &self.attempt, MoveMessage::Data { number: self.sent, key, values }, out);
    }

    fn receive(&mut self, now_us: u64, message: MoveMessage, out: &mut Vec<Output>) {
        self.heard_us = now_us;
        match (message, self.phase) {
            (MoveMessage::Accepted, ExportPhase::Connecting) => self.enter(ExportPhase::Copying, out),
            (MoveMessage::Received { number }, _) => self.received = number,
            (MoveMessage::Confirmed, ExportPhase::Frozen) => self.enter(ExportPhase::Sealed, out),
            (MoveMessage::Failed(reason), _) => self.fail(reason, out),
            _ => {}
        }
    }
}

pub(super) struct Import {
    attempt: MoveAttempt,
    source: Address,
    received: u64,
    /// The log position that the replicas must acknowledge. Set when the source has finished.
    end: Option<u64>,
    /// Confirmed or failed. The attempt is not accepted a second time.
    is_over: bool,
}

impl Import {
    pub(super) fn is_sealed_for(&self, slot: Slot) -> bool {
        self.end.is_some() && self.attempt.slots.contains(slot)
    }

    fn end_with(&mut self, message: MoveMessage, out: &mut Vec<Output>) {
        self.is_over = true;
        send(&self.source, &self.attempt, message, out);
    }
}

impl ClusterState {
    /// Ends the attempts that a new map no longer lists, and begins an export that it lists.
    pub(super) fn update_attempts(
        &mut self,
        node: &DataNode,
        now_us: u64,
        is_first_map: bool,
        out: &mut Vec<Output>,
    ) {
        let listed = self.own_move().cloned();
        let is_listed =
            |attempt: &MoveAttempt| listed.as_ref().is_some_and(|own| own.attempt == attempt.attempt);
        self.export.take_if(|export| !is_listed(&export.attempt));
        self.import.take_if(|import| !is_listed(&import.attempt));
        let Some(attempt) =
            listed.filter(|attempt| attempt.source == node.group.name && self.export.is_none())
        else {
            return;
        };
        let target = self.map.as_ref().and_then(|map| map.shard(&attempt.target));
        let remaining: Vec<Key> = self.plan.keys_in(&attempt.slots).collect();
        let mut export = Export {
            target: target.expect("a valid map has both shards of a move").master.address.clone(),
            attempt,
            phase: ExportPhase::Connecting,
            error: None,
            frozen_since_us: None,
            keys_total: remaining.iter().filter(|key| self.keys.contains_key(key)).count() as u64,
            remaining,
            sent: 0,
            copy_end: 0,
            received: 0,
            heard_us: now_us,
            next_step_us: now_us,
            keys_sent: 0,
            bytes_sent: 0,
        };
        if is_first_map || !self.is_acting_master(node) {
            // An earlier process or an earlier master may have sealed this attempt.
            export.frozen_since_us = Some(now_us);
            export.fail("the attempt began before this server could export", out);
        } else {
            export.enter(ExportPhase::Connecting, out);
        }
        self.export = Some(export);
    }

    pub(super) fn advance_export(&mut self, node: &DataNode, now_us: u64, out: &mut Vec<Output>) {
        if !self.export.as_ref().is_some_and(Export::is_running) {
            return;
        }
        let is_acting_master = self.is_acting_master(node);
        let Some(export) = &mut self.export else { return };
        if !is_acting_master {
            return export.fail("the source is no longer master", out);
        }
        if now_us > export.heard_us + LINK_TIMEOUT_US {
            return export.fail("the target does not answer", out);
        }
        match export.phase {
            ExportPhase::Streaming if export.received >= export.copy_end => {
                export.frozen_since_us = Some(now_us);
                export.enter(ExportPhase::Frozen, out);
                let keys = self.plan.keys_in(&export.attempt.slots).filter(|key| self.keys.contains_key(key));
                let finish = MoveMessage::Finish { number: export.sent + 1, keys: keys.count() };
                send(&export.target, &export.attempt, finish, out);
            }
            _ if now_us < export.next_step_us => {}
            ExportPhase::Connecting => {
                export.next_step_us = now_us + STEP_US;
                send(&export.target, &export.attempt, MoveMessage::Open, out);
            }
            ExportPhase::Copying => {
                export.next_step_us = now_us + STEP_US;
                if let Some((key, values)) =
                    export.remaining.pop().and_then(|key| self.keys.get_key_value(&key))
                {
                    export.keys_sent += 1;
                    export.send_values(*key, values.clone(), out);
                }
                if export.remaining.is_empty() {
                    export.copy_end = export.sent;
                    export.enter(ExportPhase::Streaming, out);
                }
            }
            _ => {}
        }
    }

    /// Sends a write to the target if its key is already copied.
    pub(super) fn forward(&mut self, key: Key, value: u64, out: &mut Vec<Output>) {
        let Some(export) = self.export.as_mut().filter(|export| export.is_running()) else { return };
        let is_copied =
            export.attempt.slots.contains(self.plan.slot_of(key)) && !export.remaining.contains(&key);
        if is_copied && !self.plan.bugs.forwards_nothing {
            export.send_values(key, vec![value], out);
        }
    }

    pub(super) fn advance_import(&mut self, node: &DataNode, out: &mut Vec<Output>) {
        if self.import.as_ref().is_none_or(|import| import.is_over) {
            return;
        }
        let is_acting_master = self.is_acting_master(node);
        let Some(import) = &mut self.import else { return };
        let acks = if self.plan.bugs.seals_without_acks { 0 } else { import.attempt.acks };
        if !is_acting_master {
            import.end_with(MoveMessage::Failed("the target is no longer master"), out);
        } else if import.end.is_some_and(|end| node.counted_acks(end) >= acks) {
            import.end_with(MoveMessage::Confirmed, out);
        }
    }

    /// The source repeats `Open` until the target has a map that lists the attempt.
    fn open_import(&mut self, node: &DataNode, from: &Address, id: u64, out: &mut Vec<Output>) {
        let listed =
            self.own_move().filter(|attempt| attempt.attempt == id && attempt.target == node.group.name);
        let Some(attempt) = listed.filter(|_| self.import.is_none() && self.is_acting_master(node)).cloned()
        else {
            return;
        };
        send(from, &attempt, MoveMessage::Accepted, out);
        self.import = Some(Import { attempt, source: from.clone(), received: 0, end: None, is_over: false });
    }

    fn import(
        &mut self,
        node: &mut DataNode,
        now_us: u64,
        id: u64,
        message: MoveMessage,
        out: &mut Vec<Output>,
    ) {
        let is_acting_master = self.is_acting_master(node);
        let is_open =
            |import: &&mut Import| import.attempt.attempt == id && !import.is_over && is_acting_master;
        let Some(import) = self.import.as_mut().filter(is_open) else { return };
        match message {
            MoveMessage::Data { .. } if node.disk_full => {
                import.end_with(MoveMessage::Failed("the disk of the target is full"), out);
            }
            MoveMessage::Data { number, key, values } if number == import.received + 1 => {
                import.received = number;
                for value in values {
                    node.append(now_us, entry(key, value), out);
                }
                send(&import.source, &import.attempt, MoveMessage::Received { number }, out);
            }
            MoveMessage::Finish { number, keys } if number == import.received + 1 => {
                let own = self.plan.keys_in(&import.attempt.slots).filter(|key| self.keys.contains_key(key));
                if own.count() == keys {
                    import.end = Some(node.offset());
                } else {
                    import.end_with(MoveMessage::Failed("the key counts differ"), out);
                }
            }
            _ => import.end_with(MoveMessage::Failed("the link broke"), out),
        }
    }
}

impl DataNode {
    pub(in crate::simulation::data_node) fn on_move_message(
        &mut self,
        now_us: u64,
        from: &Address,
        attempt: u64,
        message: MoveMessage,
        out: &mut Vec<Output>,
    ) {
        self.with_cluster(|cluster, node| match message {
            MoveMessage::Open => cluster.open_import(node, from, attempt, out),
            MoveMessage::Data { .. } | MoveMessage::Finish { .. } => {
                cluster.import(node, now_us, attempt, message, out);
            }
            answer => {
                if let Some(export) = cluster.export.as_mut().filter(|own| own.attempt.attempt == attempt) {
                    export.receive(now_us, answer, out);
                }
            }
        });
    }
}
