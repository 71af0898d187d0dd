//! Drops the tombstones of deleted users that no server's files define. Only the servers know their files, so the
//! leader asks them.

use super::context::{Context, Member, members};
use crate::base::model::Address;
use crate::base::model::shared_state::{PartSize, Revision, SharedState, TombstoneQuery};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::shared_state::{Scope, SharedChange};
use crate::sentinel::monitor::shared_state::SharedRequest;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Between two passes. Unless room is short, a tombstone lasts at least this long.
const INTERVAL: Duration = Duration::from_secs(3);
/// Keeps the cost constant if files go on defining many deleted users.
const PAUSE_PER_KEPT: Duration = Duration::from_millis(1);
const REPLY_WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The revision at the start of the last pass. The next pass covers the tombstones up to it.
    horizon: Revision,
    /// The revision of the newest tombstone that this pass covers.
    up_to: Revision,
    /// `None` if the state had no tombstone at `horizon`.
    next_pass: Option<Instant>,
    /// The names that this pass has yet to ask about.
    candidates: Vec<String>,
    batch: Option<Batch>,
}

#[derive(Debug)]
struct Batch {
    query: Arc<TombstoneQuery>,
    unneeded: BTreeSet<String>,
    awaited: BTreeSet<Address>,
    since: Instant,
}

impl Sweep {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let end =
            |batch: &Batch| if batch.awaited.is_empty() { batch.since } else { batch.since + REPLY_WAIT_MAX };
        self.batch.as_ref().map(end).or(self.next_pass)
    }

    pub(super) fn on_reply(&mut self, address: &Address, query: &Arc<TombstoneQuery>, reply: &Reply) {
        let Some(batch) = self.batch.as_mut().filter(|batch| Arc::ptr_eq(&batch.query, query)) else {
            return;
        };
        let Some(needed) = reply.as_array() else { return };
        batch.awaited.remove(address);
        let count =
            needed.iter().filter_map(Reply::as_str).filter(|name| batch.unneeded.remove(*name)).count();
        self.next_pass = self.next_pass.map(|at| at + PAUSE_PER_KEPT * count as u32);
    }

    /// Makes the next pass due, for all present tombstones.
    pub(super) fn hurry(&mut self, context: &Context<'_>, scope: &Scope) {
        if let Some(record) = context.ledger.shared_record(scope) {
            (self.horizon, self.next_pass) = (record.state.revision, Some(context.now));
        }
    }

    /// Returns a change to propose.
    pub(super) fn advance(&mut self, context: &mut Context<'_>, scope: &Scope) -> Option<SharedChange> {
        let state = &context.ledger.shared_record(scope)?.state;
        if let Some(batch) = self.batch.take() {
            if batch.awaited.is_empty() && !batch.unneeded.is_empty() {
                return Some(SharedChange::Forget {
                    names: Vec::from_iter(batch.unneeded),
                    up_to: self.up_to,
                });
            } else if !batch.awaited.is_empty() && context.now.since(batch.since) < REPLY_WAIT_MAX {
                self.batch = Some(batch);
                return None;
            }
        }
        match self.next_pass {
            Some(at) if at <= context.now && self.candidates.is_empty() => self.begin_pass(context, state),
            None if self.horizon != state.revision => {
                (self.horizon, self.next_pass) = (state.revision, Some(context.now + INTERVAL));
            }
            _ => {}
        }
        if !self.candidates.is_empty() {
            self.ask(context, scope);
        }
        None
    }

    fn begin_pass(&mut self, context: &Context<'_>, state: &SharedState) {
        let tombstones = Vec::from_iter(state.users.iter().filter(|(_, entry)| entry.is_tombstone()));
        self.next_pass = (!tombstones.is_empty()).then(|| context.now + INTERVAL);
        self.up_to = 0;
        for (name, entry) in tombstones.into_iter().filter(|(_, entry)| entry.revision <= self.horizon) {
            self.candidates.push(name.clone());
            self.up_to = self.up_to.max(entry.revision);
        }
        self.horizon = state.revision;
    }

    fn ask(&mut self, context: &mut Context<'_>, scope: &Scope) {
        let can_answer = |member: &Member<'_>| {
            context.is_responsive(*member)
                && context.unknown_revision(*member).is_none()
                && context.revision(*member) >= Some(self.up_to)
        };
        let is_alias = |member| context.instance(member).is_some_and(|server| server.ownership.is_alias());
        let (asked, absent): (Vec<Member<'_>>, Vec<Member<'_>>) = members(context.ledger, scope)
            .filter(|member| !context.is_unsupported(*member) && !is_alias(*member))
            .partition(can_answer);
        if asked.is_empty() {
            return self.candidates.clear();
        }
        let mut size = PartSize::default();
        let count = self.candidates.iter().take_while(|name| size.add_name(name)).count();
        let names = Vec::from_iter(self.candidates.drain(..count));
        let unneeded = BTreeSet::from_iter(names.iter().cloned());
        let query = Arc::new(TombstoneQuery { names, has_absent_servers: !absent.is_empty() });
        for member in &asked {
            context.send(*member, SharedRequest::NeededTombstones(Arc::clone(&query)));
        }
        let awaited = asked.iter().map(|member| member.address.clone()).collect();
        self.batch = Some(Batch { query, unneeded, awaited, since: context.now });
    }
}
