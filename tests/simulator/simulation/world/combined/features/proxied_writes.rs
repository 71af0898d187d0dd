//! The client behind the proxy, and its checks I44 and I45. Each write appends one byte to a new key, so the length of
//! the value is the number of its executions. Confirmed writes go to the same checker as those of direct clients.

use crate::simulation::combined::features::{Bug, FeatureCount};
use crate::simulation::values::Values;
use crate::simulation::world::World;
use crate::simulation::world::processes::parse_replies;
use vedette::base::resp::{Reply, encode};
use vedette::base::stdx::Rng;
use vedette::proxy::CloseReason;

/// The mean number of turns between two pipelines.
const TURNS_PER_PIPELINE: u32 = 6;

struct Pipeline {
    /// Each with the group that owned its slot when it was sent.
    writes: Vec<(u64, usize)>,
    sent_us: u64,
    ends_with_wait: bool,
}

pub(super) struct ProxiedWrites {
    rng: Rng,
    has_short_wait: bool,
    pending: Option<Pipeline>,
    unparsed: Vec<u8>,
    refused: Vec<u64>,
    /// Writes whose slot moved while they were in doubt, in a shard that could lose their record.
    may_repeat: Values,
}

impl ProxiedWrites {
    pub(super) fn new(rng: Rng, has_short_wait: bool) -> Self {
        let (pending, unparsed, refused, may_repeat) = Default::default();
        ProxiedWrites { rng, has_short_wait, pending, unparsed, refused, may_repeat }
    }

    pub(super) fn unanswered(&self) -> Values {
        self.pending.iter().flat_map(|pipeline| &pipeline.writes).map(|(id, _)| *id).collect()
    }

    /// Returns the requests to send.
    pub(super) fn take_turn(&mut self, world: &mut World, can_send: bool) -> Option<Vec<u8>> {
        self.follow_slot_moves(world);
        if self.pending.is_some() || !can_send || self.rng.u32(..TURNS_PER_PIPELINE) > 0 {
            return None;
        }
        let (mut writes, mut bytes) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.u32(1..=3) {
            let key = self.rng.usize(..world.cluster().plan.keys);
            let id = world.begin_client_write(key);
            encode::command(&mut bytes, &["APPEND", &world.key_of_write(id), "v"]);
            writes.push((id, world.combined().checker.owners[key]));
        }
        let ends_with_wait = !world.is_synchronous_since(world.now_us);
        if ends_with_wait {
            encode::command(&mut bytes, &["WAIT", &world.confirming_replicas().to_string(), "200"]);
        }
        self.pending = Some(Pipeline { writes, sent_us: world.now_us, ends_with_wait });
        Some(bytes)
    }

    fn follow_slot_moves(&mut self, world: &mut World) {
        let Some(pipeline) = &self.pending else { return };
        for &(id, group) in &pipeline.writes {
            world.note_write_during_move(id);
            let checker = &world.combined().checker;
            let has_crashed = |node| world.combined().crashed_us.get(&node) >= Some(&pipeline.sent_us);
            let may_lose_record = checker.accepts_loss(group)
                || (!world.is_synchronous_since(pipeline.sent_us)
                    && world.cluster().plan.nodes_of(group).all(has_crashed));
            if checker.owners[checker.key_of(id)] != group && may_lose_record {
                self.may_repeat.insert(id);
            }
        }
    }

    pub(super) fn receive(&mut self, world: &mut World, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        self.follow_slot_moves(world);
        self.unparsed.extend_from_slice(bytes);
        let (replies, _) = parse_replies(&self.unparsed);
        let expected = self.pending.as_ref().map_or(0, |it| it.writes.len() + usize::from(it.ends_with_wait));
        if replies.len() > expected {
            world.checkers.fail(violation!(I44, "{expected} proxied requests get the replies {replies:?}"));
        } else if replies.len() == expected {
            self.complete(world);
        }
    }

    fn complete(&mut self, world: &mut World) {
        let (mut replies, _) = parse_replies(&std::mem::take(&mut self.unparsed));
        let Some(Pipeline { writes, sent_us, .. }) = self.pending.take() else { return };
        if world.has_bug(Bug::ProxyInventsError) {
            replies.fill(Reply::Error("MASTERDOWN".into()));
        }
        let acks = replies.get(writes.len()).and_then(Reply::as_integer).unwrap_or(0) as usize;
        let is_confirmed = world.is_synchronous_since(sent_us) || acks >= world.confirming_replicas();
        for ((id, _), reply) in writes.into_iter().zip(replies) {
            match reply {
                Reply::Integer(1) if is_confirmed => {
                    world.checker().confirm(id);
                    world.count_feature(FeatureCount::ProxiedWrites, 1);
                }
                Reply::Integer(1) => {}
                Reply::Integer(2..) => self.on_repeat(world, id),
                Reply::Error(_) => self.refused.push(id),
                other => world.checkers.fail(violation!(I44, "the proxied write {id} returns {other:?}")),
            }
        }
    }

    fn on_repeat(&self, world: &mut World, id: u64) {
        if self.may_repeat.contains(id) {
            world.count_feature(FeatureCount::RepeatedWritesExempt, 1);
        } else {
            world.checkers.fail(violation!(I44, "the proxied write {id} has run more than once"));
        }
    }

    pub(super) fn on_close(&mut self, world: &mut World, reason: CloseReason) {
        world.note(format!("proxy: closes its client: {reason:?}"));
        self.complete(world);
        let is_covered = world.is_synchronous_since(0) && !world.combined().has_fault && !self.has_short_wait;
        if is_covered && reason != CloseReason::RepeatLimit {
            world
                .checkers
                .fail(violation!(I45, "the proxy closes its client with {reason:?} before any fault"));
        }
    }

    /// Also finds a write that ran again after its reply, or after its client was closed.
    pub(super) fn check_servers(&self, world: &mut World) {
        for node in 0..world.plan.nodes {
            let Some(process) = world.process_on(node) else { continue };
            let (held, repeated) = (process.writes_in_memory(), process.repeated_writes());
            repeated.newest().for_each(|id| self.on_repeat(world, id));
            if let Some(id) =
                self.refused.iter().find(|id| held.contains(**id) && !self.may_repeat.contains(**id))
            {
                world.checkers.fail(violation!(
                    I44,
                    "n{} has the proxied write {id} after an error reply",
                    node + 1
                ));
            }
        }
    }
}
