//! Keeps the hidden keys of lost slots until their new owner has stored the slot map.
//!
//! `vedette recover` can lose a commit that the target has not stored. The target then deletes its copy, so the
//! source's shard must still have one. The owner's master must confirm. Its replicas are asked too, because any one
//! server may answer for the shard in a recovery, but they are skipped after a timeout.

use super::protocol::{RESPONSE_BYTES_MAX, STORED_LAYOUT};
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::resp::{Reply, encode, reply};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::cluster::Cluster;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId};
use crate::server::cluster::topology::Topology;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::{Action, Level};

const POLL_PERIOD: Duration = Duration::from_millis(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PERIOD: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Retention {
    /// Lost slots whose keys must not be deleted yet. A replica tracks them in case it is promoted.
    pub(crate) slots: SlotSet,
    /// The slots that this shard had in the previous map.
    owned: SlotSet,
    round: Option<Round>,
    is_delay_logged: bool,
    pub(super) due: Option<Instant>,
}

/// Asks the servers of one shard.
struct Round {
    slots: SlotSet,
    layout: u64,
    deadline: Instant,
    /// The master is first.
    queries: Vec<Query>,
}

struct Query {
    address: Address,
    link: LinkId,
    input: Vec<u8>,
    state: QueryState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum QueryState {
    Due,
    Sent,
    Stored,
    Failed,
}

impl Retention {
    /// Call it after every change of the map or the role.
    pub(super) fn update(&mut self, now: Instant, topology: Option<&Topology>) {
        let owned =
            topology.and_then(Topology::own_shard).map(|shard| shard.slots.clone()).unwrap_or_default();
        self.slots = match topology {
            None => SlotSet::default(),
            // The previous process may have been waiting for any slot.
            Some(topology) if !topology.is_confirmed() => owned.complement(),
            Some(_) => self.slots.union(&self.owned).difference(&owned),
        };
        if let Some(attempt) = topology.and_then(Topology::own_move) {
            self.slots = self.slots.difference(&attempt.slots);
        }
        self.owned = owned;
        if let Some(round) = &mut self.round {
            round.slots = round.slots.intersection(&self.slots);
        }
        self.due = (self.round.is_some() || !self.slots.is_empty()).then_some(now);
    }

    pub(super) fn on_link_event(&mut self, event: &LinkEvent) {
        let Some(round) = &mut self.round else { return };
        let Some(query) = round.queries.iter_mut().find(|query| query.link == event.link()) else { return };
        match event {
            LinkEvent::Received { bytes, .. } if query.state == QueryState::Sent => {
                query.receive(bytes, round.layout)
            }
            LinkEvent::Closed { .. } if query.is_open() => query.state = QueryState::Failed,
            _ => {}
        }
    }
}

impl Query {
    fn is_open(&self) -> bool {
        matches!(self.state, QueryState::Due | QueryState::Sent)
    }

    fn receive(&mut self, bytes: &[u8], layout: u64) {
        self.input.extend_from_slice(bytes);
        self.state = match reply::parse(&self.input, RESPONSE_BYTES_MAX) {
            Ok(None) => return,
            Ok(Some((Reply::Integer(stored), _))) => match u64::try_from(stored) {
                Ok(stored) if stored >= layout => QueryState::Stored,
                _ => QueryState::Due,
            },
            _ => QueryState::Failed,
        };
        self.input.clear();
    }
}

impl Cluster {
    pub(super) fn tick_retention(&mut self, cx: &mut Context, replication: &Replicator, now: Instant) {
        let retention = &mut self.moves.retention;
        if retention.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        let Some(mut round) =
            retention.round.take().or_else(|| self.begin_retention_round(cx, replication, now))
        else {
            return;
        };
        let cluster_id = self.master_topology(replication).map(|topology| topology.map().id.to_string());
        let is_open = now < round.deadline && round.queries.iter().any(Query::is_open);
        let Some(cluster_id) = cluster_id.filter(|_| is_open) else {
            return self.end_retention_round(cx, now, round);
        };
        for query in round.queries.iter_mut().filter(|query| query.state == QueryState::Due) {
            let mut request = Vec::new();
            encode::command(&mut request, &["REPLCONF", STORED_LAYOUT, "CLUSTER", &cluster_id]);
            cx.actions.push(Action::Link(LinkAction::Send { link: query.link, bytes: request.into() }));
            query.state = QueryState::Sent;
        }
        let retention = &mut self.moves.retention;
        (retention.round, retention.due) = (Some(round), Some(now + POLL_PERIOD));
    }

    fn begin_retention_round(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Instant,
    ) -> Option<Round> {
        self.master_topology(replication)?;
        let slots = self.moves.retention.slots.intersection(&cx.keyspace.occupied_slots());
        self.moves.retention.slots = slots.clone();
        // Random, so that a shard that is down does not delay the others for ever.
        let slot = slots.iter().nth(cx.rng.usize(..slots.len().max(1)))?;
        let topology = self.topology.as_ref()?;
        let owner = topology.owner(slot);
        let servers = std::iter::once(&owner.master).chain(owner.replicas.iter().filter(|node| !node.failed));
        let mut queries = Vec::new();
        for address in servers.map(|node| node.address.clone()) {
            let link = self.link_ids.next();
            cx.actions.push(Action::Link(LinkAction::Open { link, address: address.clone() }));
            queries.push(Query { address, link, input: Vec::new(), state: QueryState::Due });
        }
        let (slots, layout) = (slots.intersection(&owner.slots), topology.map().version.layout);
        Some(Round { slots, layout, deadline: now + QUERY_TIMEOUT, queries })
    }

    fn end_retention_round(&mut self, cx: &mut Context, now: Instant, round: Round) {
        cx.actions
            .extend(round.queries.iter().map(|query| Action::Link(LinkAction::Close { link: query.link })));
        let retention = &mut self.moves.retention;
        if let Some(master) = round.queries.first().filter(|master| master.state != QueryState::Stored) {
            retention.due = Some(now + RETRY_PERIOD);
            if !std::mem::replace(&mut retention.is_delay_logged, true) {
                let (count, address) = (round.slots.len(), &master.address);
                let line = format!(
                    "keeping the keys of {count} moved slots until {address} has stored the slot map"
                );
                cx.log(Level::Warning, line);
            }
        } else {
            retention.slots = retention.slots.difference(&round.slots);
            (retention.due, retention.is_delay_logged) = (Some(now + POLL_PERIOD), false);
            self.ownership.is_trim_due = true;
        }
    }
}
