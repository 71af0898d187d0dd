//! MULTI and WATCH as the client sees them, up to its last dispatched request. In a cluster, the watched keys and the
//! transaction's keys must share one slot, because any two slots can be moved apart.
//!
//! MULTI succeeds without a master, because the commands pipelined behind it would otherwise run outside a
//! transaction.

use crate::base::model::cluster::Slot;
use crate::proxy::commands::Class;
use crate::proxy::context::{InspectedReply, Source};
use crate::proxy::framing::is_error;
use crate::proxy::replies::Sequence;
use crate::proxy::request::{Delivery, Effect, Generation, Request, Route, Step};
use bytes::Bytes;

#[derive(Default)]
pub(super) struct Transaction {
    multi: Option<Multi>,
    watch: Option<(Generation, Option<Slot>)>,
    /// Queued commands that change the connection's state, each with its index in the reply to EXEC.
    state_changes: Vec<(usize, Bytes)>,
}

struct Multi {
    sequence: Sequence,
    slot: Option<Slot>,
    effect: Effect,
    queued: usize,
    bytes: usize,
}

impl Transaction {
    pub(super) fn is_open(&self) -> bool {
        self.multi.is_some()
    }

    /// From WATCH or MULTI on.
    pub(super) fn is_in_progress(&self) -> bool {
        self.is_open() || self.watch.is_some()
    }

    pub(super) fn slot(&self) -> Option<Slot> {
        self.multi.as_ref().map_or(self.watch.and_then(|(_, slot)| slot), |multi| multi.slot)
    }

    /// The memory that a link needs to queue the commands again.
    pub(super) fn bytes(&self) -> usize {
        self.multi.as_ref().map_or(0, |multi| multi.bytes)
    }

    pub(super) fn changes_state(&self) -> bool {
        !self.state_changes.is_empty()
    }

    pub(super) fn take_state_changes(&mut self) -> Vec<(usize, Bytes)> {
        std::mem::take(&mut self.state_changes)
    }

    /// Gives a request its place in the transaction. MULTI is assumed to succeed, so that it can be pipelined.
    #[inline]
    pub(super) fn add(&mut self, request: &mut Request, bytes: usize) {
        let class = request.command.class;
        if let (Some((generation, _)), Class::Watch | Class::Multi | Class::Exec) = (self.watch, class) {
            request.details_mut().watch = Some(generation);
        }
        let Some(multi) = &mut self.multi else {
            if class == Class::Multi {
                request.step = Step::Multi;
                let (sequence, slot) = (request.sequence, slot_of(request));
                self.multi = Some(Multi { sequence, slot, effect: Effect::None, queued: 0, bytes });
            }
            return;
        };
        match class {
            Class::Reset => {}
            Class::Discard => request.step = Step::Discard,
            Class::Exec => {
                (request.step, request.effect) = (Step::Exec, multi.effect);
                (self.multi, self.watch) = (None, None);
                if self.changes_state() {
                    request.delivery = Delivery::Inspected;
                }
            }
            _ => {
                (request.step, request.delivery) = (Step::Queued, Delivery::Client);
                if matches!(class, Class::State | Class::Login) {
                    self.state_changes.push((multi.queued, request.bytes.clone()));
                }
                multi.slot = slot_of(request);
                multi.effect = multi.effect.max(request.effect);
                multi.queued += usize::from(!request.command.bypasses_queue());
                multi.bytes += bytes + size_of::<Request>();
            }
        }
    }

    pub(super) fn on_reply(&mut self, InspectedReply { request, reply, source, .. }: &InspectedReply) {
        match (request.command.class, *source) {
            (Class::Multi, _) => drop(self.multi.take_if(|multi| multi.sequence == request.sequence)),
            (Class::Unwatch, Source::Proxy) => self.watch = None,
            _ if is_error(reply) => {}
            (Class::Watch, Source::Connection(generation)) => {
                self.watch.get_or_insert((generation, slot_of(request)));
            }
            (Class::Unwatch | Class::Discard | Class::Reset, _) => *self = Self::default(),
            _ => {}
        }
    }
}

fn slot_of(request: &Request) -> Option<Slot> {
    if let Route::Slot(slot) = request.route { Some(slot) } else { None }
}
