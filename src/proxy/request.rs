//! A client's request, with all that is needed to send it again, to the same shard or another.

use super::commands::{self, Class, Signal};
use super::replies::Sequence;
use super::topology::{HOME, Topology};
use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::stdx::time::Instant;
use bytes::Bytes;

/// A period in which a server keeps a connection's WATCH and MULTI. A refusal or a new connection ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Generation(pub(super) u64);

#[derive(Clone)]
pub(super) struct Request {
    pub(super) bytes: Bytes,
    pub(super) command: commands::Request,
    pub(super) sequence: Sequence,
    pub(super) received_at: Instant,
    pub(super) route: Route,
    pub(super) effect: Effect,
    pub(super) step: Step,
    pub(super) delivery: Delivery,
    details: Option<Box<Details>>,
}

/// What few requests need.
#[derive(Clone, Default)]
pub(super) struct Details {
    /// For WATCH, MULTI and EXEC: when the client's first watched key was registered.
    pub(super) watch: Option<Generation>,
    /// A request to send directly before this one.
    pub(super) prefix: Option<&'static [u8]>,
    /// Replaces the server's reply.
    pub(super) reply: Option<Vec<u8>>,
    /// The script that the server has if this request succeeds.
    pub(super) script: Option<commands::Digest>,
    /// The IDs at which an XREAD first blocked.
    pub(super) stream_ids: Vec<Vec<u8>>,
    /// A failover may have lost this write's record after a slot move had copied its effect.
    pub(super) must_stay_on_shard: bool,
    /// This part of a fan-out gets an empty reply if its master is down or refuses it for lack of replicas or disk.
    pub(super) is_optional: bool,
    /// A read-only master refused this request or its session, so it gets one attempt as a read.
    pub(super) was_tried_as_read: bool,
    /// A read-only plain master has stopped this script at its first write.
    pub(super) needs_write_check: bool,
}

#[derive(Clone, PartialEq)]
pub(super) enum Route {
    Home,
    Slot(Slot),
    /// Part of a fan-out, for the owner of these slots.
    Slots(Box<SlotSet>),
    /// Part of a fan-out, for the shard in whose queue it is.
    Shard,
}

/// What a request may have done if its reply does not arrive.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    #[default]
    None,
    /// A session's completion records show whether it ran.
    Recorded,
    Unrecorded,
}

/// The place of a request in a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Outside,
    Multi,
    Queued,
    Exec,
    Discard,
    /// A DISCARD that replaces an EXEC whose WATCH was lost.
    AbortedExec,
}

/// Where the reply goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Client,
    /// To the client, after the proxy has updated the client's state from it.
    Inspected,
    /// To the fan-out, as the part with this index.
    Part(u32),
    /// Nowhere: the request restores a transaction, and the client has had its reply.
    Dropped,
}

impl Request {
    #[inline]
    pub(super) fn new(bytes: Bytes, command: commands::Request, sequence: Sequence, now: Instant) -> Self {
        let effect = match command.class {
            Class::Write | Class::BlockingWrite => Effect::Recorded,
            Class::NeverRepeated => Effect::Unrecorded,
            _ => Effect::None,
        };
        Request {
            bytes,
            command,
            sequence,
            received_at: now,
            route: Route::Home,
            effect,
            step: Step::Outside,
            delivery: Delivery::Client,
            details: None,
        }
    }

    pub(super) fn details(&self) -> &Details {
        static NONE: Details = Details {
            watch: None,
            prefix: None,
            reply: None,
            script: None,
            stream_ids: Vec::new(),
            must_stay_on_shard: false,
            is_optional: false,
            was_tried_as_read: false,
            needs_write_check: false,
        };
        self.details.as_deref().unwrap_or(&NONE)
    }

    pub(super) fn details_mut(&mut self) -> &mut Details {
        self.details.get_or_insert_default()
    }

    pub(super) fn may_block(&self) -> bool {
        self.step == Step::Outside && self.command.class.is_blocking()
    }

    /// Whether this is a PUBLISH or SPUBLISH outside a transaction.
    pub(super) fn is_message(&self) -> bool {
        self.step == Step::Outside && self.command.signal() == Some(Signal::Message)
    }

    /// Whether this refused request is sent as a read.
    #[inline]
    pub(super) fn is_read_attempt(&self) -> bool {
        self.details().was_tried_as_read && self.effect == Effect::None
    }

    /// Undoes what only suited a read-only master, because the next attempt may reach one that accepts writes.
    pub(super) fn into_unsent(mut self) -> Self {
        if self.is_message() || self.is_read_attempt() {
            self.effect = Effect::Recorded;
        }
        self
    }

    /// Turns this into a request that only makes the open transaction fail.
    pub(super) fn replace_with_failure(&mut self) {
        self.bytes = Bytes::from_static(commands::FAILING_REQUEST);
        self.command.class = Class::Invalid;
        self.effect = Effect::None;
    }
}

impl Route {
    /// The shard for `Home` or `Slot`. The home shard refuses a slot without an owner, which makes the request wait.
    #[inline]
    pub(super) fn shard(&self, topology: &Topology) -> usize {
        match self {
            Route::Slot(slot) => topology.owner(*slot).unwrap_or(HOME),
            _ => HOME,
        }
    }

    /// Whether a request that is at the shard `name` belongs there in `topology`.
    pub(super) fn stays_on(&self, name: &str, topology: &Topology) -> bool {
        topology.position(name).is_some_and(|index| match self {
            Route::Home | Route::Slot(_) => self.shard(topology) == index,
            Route::Slots(slots) => slots.is_subset(&topology.shards()[index].slots),
            Route::Shard => true,
        })
    }
}
