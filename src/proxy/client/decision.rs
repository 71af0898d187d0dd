//! Decides where a request goes, and whether it is a barrier.
//!
//! A barrier starts when all earlier requests are answered, and later ones wait for its reply. Everything that changes
//! the connection's state is one, so all requests in flight run under the same state and can be repeated under it.

use super::reader::NextRequest;
use super::transaction::Transaction;
use crate::base::model::cluster::Slot;
use crate::proxy::cluster::{self, Fanout, Plan, PlanOptions};
use crate::proxy::commands::{self, Class};
use crate::proxy::context::Context;
use crate::proxy::framing::RequestFramer;
use crate::proxy::subscriptions::IN_MULTI_ERROR;

const CROSS_SLOT: &[u8] = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n";
const NOT_IN_MULTI: &[u8] = b"-ERR Command not allowed inside a transaction\r\n";
/// How many requests behind a MULTI are searched for its first key.
const LOOKAHEAD_REQUESTS: usize = 4;

pub(super) enum Decision {
    /// To the slot's owner, or else the home shard.
    Forward(Option<Slot>),
    /// The first key of a transaction that was opened on the home shard.
    MoveTransaction(Slot),
    Fanout(Box<Fanout>),
    /// For subscriptions or tracking.
    Pushes,
    /// The proxy answers. In a transaction, this is an error and makes EXEC fail.
    Reply(Vec<u8>),
    Quit,
}

impl Decision {
    #[inline]
    pub(super) fn new(
        cx: &Context,
        transaction: &Transaction,
        command: commands::Request,
        next: &NextRequest<'_>,
    ) -> Self {
        match command.class {
            Class::Quit => Self::Quit,
            Class::Refused => {
                let mut reply = Vec::new();
                commands::write_refusal(&next.argv, &mut reply);
                Self::Reply(reply)
            }
            Class::Subscription | Class::Tracking if transaction.is_open() => {
                Self::Reply(IN_MULTI_ERROR.to_vec())
            }
            Class::ClientReply(_) | Class::Monitor | Class::Notifications if transaction.is_open() => {
                Self::Reply(NOT_IN_MULTI.to_vec())
            }
            Class::Subscription | Class::Tracking => Self::Pushes,
            _ if cx.topology.is_cluster() => Self::in_cluster(cx, transaction, command, next),
            _ => Self::Forward(None),
        }
    }

    fn in_cluster(
        cx: &Context,
        transaction: &Transaction,
        command: commands::Request,
        next: &NextRequest<'_>,
    ) -> Self {
        let (in_multi, fixed) = (transaction.is_open(), transaction.slot());
        match command.class {
            Class::Reset => return Self::Forward(None),
            Class::Multi if !in_multi => {
                return Self::Forward(fixed.or_else(|| first_slot(cx, next.following)));
            }
            Class::Unwatch => return Self::Forward(fixed),
            _ => {}
        }
        match cluster::plan(command, &next.argv, plan_options(cx, in_multi)) {
            Plan::Slot(slot) if in_multi || command.class == Class::Watch => match fixed {
                Some(fixed) if fixed != slot => Self::Reply(CROSS_SLOT.to_vec()),
                None if in_multi => Self::MoveTransaction(slot),
                _ => Self::Forward(Some(slot)),
            },
            Plan::Slot(slot) => Self::Forward(Some(slot)),
            Plan::Home => Self::Forward(fixed.filter(|_| in_multi)),
            // The home shard comes first, and changes when it fails.
            Plan::AnyOwner => {
                Self::Forward(cx.topology.shards().iter().find_map(|it| it.slots.iter().next()))
            }
            Plan::Reply(reply) => Self::Reply(reply),
            Plan::Fanout(fanout) => Self::Fanout(fanout),
        }
    }

    #[inline]
    pub(super) fn is_barrier(&self, command: commands::Request, transaction: &Transaction) -> bool {
        match command.class {
            _ if matches!(self, Self::MoveTransaction(_) | Self::Fanout(_)) => true,
            Class::Read | Class::Write | Class::Invalid | Class::Caching => command.flushes_scripts(),
            // Whether a MULTI is nested depends on the reply to the earlier one.
            Class::Multi => transaction.is_open(),
            Class::Exec => transaction.changes_state(),
            _ => true,
        }
    }
}

fn plan_options(cx: &Context, in_multi: bool) -> PlanOptions {
    PlanOptions {
        splits: cx.shared.settings.splits_cross_slot,
        in_multi,
        is_authenticated: !cx.lacks_login(),
    }
}

/// The slot of a pipelined transaction, which saves opening it on the home shard first.
fn first_slot(cx: &Context, mut input: &[u8]) -> Option<Slot> {
    let mut framer = RequestFramer::default();
    for _ in 0..LOOKAHEAD_REQUESTS {
        let (len, argv) = framer.next(input, true).ok()?.filter(|(_, argv)| !argv.is_empty())?;
        let command = cx.shared.commands.classify(&argv);
        if command.bypasses_queue() {
            return None;
        }
        if let Plan::Slot(slot) = cluster::plan(command, &argv, plan_options(cx, true)) {
            return Some(slot);
        }
        input = &input[len..];
    }
    None
}
