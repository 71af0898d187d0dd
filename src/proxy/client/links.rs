//! A client's links, one for each shard that it uses, and the switch from one slot map to the next.
//!
//! All unanswered requests for a slot are on one link. A new map therefore takes effect only when no request is in
//! flight or in doubt, and the unsent ones then move together.

use crate::base::stdx::time::Instant;
use crate::proxy::context::Context;
use crate::proxy::link::Link;
use crate::proxy::ordering::SendLimits;
use crate::proxy::replies::Sequence;
use crate::proxy::request::{Request, Route};
use crate::proxy::topology::HOME;
use crate::proxy::{CloseReason, LinkId, Outcome, Topology};
use std::sync::Arc;

pub(super) struct Links {
    /// In the order of the shards of the context's topology.
    by_shard: Vec<Option<Box<Link>>>,
    /// A newer topology with another layout.
    next: Option<Arc<Topology>>,
    /// The newest request that adds an element or publishes a message.
    last_signal: Sequence,
}

impl Links {
    pub(super) fn new(topology: &Topology) -> Self {
        Links { by_shard: topology.shards().iter().map(|_| None).collect(), next: None, last_signal: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Link> {
        self.by_shard.iter().filter_map(Option::as_deref)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.by_shard.iter_mut().filter_map(Option::as_deref_mut)
    }

    pub(super) fn find(&self, id: LinkId) -> Option<&Link> {
        self.iter().find(|link| link.id() == id)
    }

    pub(super) fn find_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.iter_mut().find(|link| link.id() == id)
    }

    /// The shards that have run a write.
    pub(super) fn written_shards(&self) -> Vec<usize> {
        (0..self.by_shard.len())
            .filter(|&shard| self.by_shard[shard].as_deref().is_some_and(Link::has_written))
            .collect()
    }

    pub(super) fn linked_shards(&self) -> Vec<usize> {
        (0..self.by_shard.len()).filter(|&shard| self.by_shard[shard].is_some()).collect()
    }

    pub(super) fn are_idle(&self) -> bool {
        self.iter().all(|link| link.oldest_request().is_none())
    }

    pub(super) fn is_rerouting(&self) -> bool {
        self.next.is_some()
    }

    #[inline]
    pub(super) fn get_or_create(&mut self, cx: &mut Context, shard: usize) -> &mut Link {
        self.by_shard[shard].get_or_insert_with(|| {
            let mut link = Box::new(Link::new(cx, shard));
            if let Some(next) = &self.next {
                link.follow(cx.now, next);
            }
            link
        })
    }

    /// Queues a request at the shard of its route, or at each owner of its slots.
    #[inline]
    pub(super) fn route(&mut self, cx: &mut Context, request: Request) {
        if request.command.signal().is_some() {
            self.last_signal = self.last_signal.max(request.sequence);
        }
        let Route::Slots(slots) = &request.route else {
            let shard = request.route.shard(&cx.topology);
            return self.get_or_create(cx, shard).push(request);
        };
        for shard in 0..self.by_shard.len() {
            let owned = slots.intersection(&cx.topology.shards()[shard].slots);
            if !owned.is_empty() {
                let mut part = request.clone();
                part.route = Route::Slots(Box::new(owned));
                self.get_or_create(cx, shard).push(part);
            }
        }
    }

    /// Gives the open transaction a new route. All of its requests must have been answered.
    pub(super) fn move_transaction(&mut self, cx: &mut Context, route: &Route) {
        for mut request in Vec::from_iter(self.iter_mut().flat_map(|link| link.take_transaction(cx))) {
            request.route = route.clone();
            self.route(cx, request);
        }
    }

    pub(super) fn poll(&mut self, cx: &mut Context) -> Outcome {
        let may_send = !self.is_rerouting();
        let (waiting, pending) = (self.first_waiting_write(cx.now), self.pending_writes(cx));
        for shard in 0..self.by_shard.len() {
            if self.by_shard[shard].is_some() || cx.pushes.wants_link(cx.link_info(shard)) {
                let others = pending.iter().filter(|(other, _)| *other != shard).map(|(_, limits)| *limits);
                cx.send_limits = others.fold(SendLimits::up_to(waiting), SendLimits::min);
                self.get_or_create(cx, shard).poll(cx, may_send)?;
            }
        }
        cx.needs_another_pass |= waiting != Sequence::MAX && self.first_waiting_write(cx.now) > waiting;
        Ok(())
    }

    /// The limits that each busy shard puts on the others. Empty if no request could have to wait for them.
    #[inline]
    fn pending_writes(&self, cx: &Context) -> Vec<(usize, SendLimits)> {
        if cx.replies.is_next(self.last_signal) || !cx.topology.is_cluster() {
            return Vec::new();
        }
        let links =
            self.by_shard.iter().enumerate().filter_map(|(shard, link)| Some((shard, link.as_deref()?)));
        let busy = links.filter(|(_, link)| link.oldest_request().is_some());
        busy.map(|(shard, link)| (shard, SendLimits::behind(link.requests()))).collect()
    }

    /// No request overtakes a write that waits for a connection or a master.
    #[inline]
    fn first_waiting_write(&self, now: Instant) -> Sequence {
        self.iter().filter_map(|link| link.waiting_write(now)).min().unwrap_or(Sequence::MAX)
    }

    /// Makes one attempt to connect to each shard that has no link yet.
    pub(super) fn connect_all(&mut self, cx: &mut Context) {
        for shard in 0..self.by_shard.len() {
            if self.by_shard[shard].is_none() {
                self.get_or_create(cx, shard).connect(cx);
            }
        }
    }

    pub(super) fn set_topology(&mut self, cx: &mut Context, topology: Arc<Topology>) -> Outcome {
        if !topology.is_known() {
            return Ok(());
        }
        if cx.topology.is_known() && cx.topology.is_cluster() != topology.is_cluster() {
            return Err(CloseReason::StateLost);
        }
        self.iter_mut().for_each(|link| link.follow(cx.now, &topology));
        if topology.has_same_layout(&cx.topology) {
            cx.pushes.on_topology(&topology);
            (cx.topology, self.next) = (topology, None);
        } else {
            self.next = Some(topology);
        }
        Ok(())
    }

    /// Switches to the newest slot map if every link allows it.
    pub(super) fn maybe_reroute(&mut self, cx: &mut Context) -> Outcome {
        let Some(next) = self.next.clone() else { return Ok(()) };
        if !self.iter_mut().all(|link| link.allows_rerouting(cx, &next)) {
            return Ok(());
        }
        let requests = self.take_requests(cx, &next)?;
        for link in self.iter_mut().filter(|link| next.position(link.name()).is_none()) {
            link.disconnect(cx)?;
        }
        for mut link in std::mem::replace(self, Links::new(&next)).by_shard.into_iter().flatten() {
            if let Some(shard) = next.position(link.name()) {
                link.set_shard(shard);
                self.by_shard[shard] = Some(link);
            }
        }
        if cx.topology.position(&next.shards()[HOME].name) != Some(HOME) {
            cx.pushes.on_home_changed();
        }
        cx.pushes.on_topology(&next);
        cx.topology = next;
        for (request, shard) in requests {
            match (&request.route, shard) {
                (Route::Shard, Some(shard)) => self.get_or_create(cx, shard).push(request),
                (Route::Shard, None) => {}
                _ => self.route(cx, request),
            }
        }
        Ok(())
    }

    /// Removes all unsent requests, in the client's order, each with the index that its present shard has in `next`.
    fn take_requests(&mut self, cx: &mut Context, next: &Topology) -> Outcome<Vec<(Request, Option<usize>)>> {
        let oldest =
            self.iter().flat_map(|link| link.transaction_start().into_iter().chain(link.oldest_request()));
        let oldest = oldest.map(|request| request.sequence).min();
        let mut requests = Vec::new();
        for link in self.iter_mut() {
            let shard = next.position(link.name());
            // An older request that moves to this link must not end up inside its open transaction.
            let moves =
                |multi: &Request| oldest < Some(multi.sequence) || !multi.route.stays_on(link.name(), next);
            if link.transaction_start().is_some_and(moves) {
                requests.extend(link.take_transaction(cx).into_iter().map(|request| (request, shard)));
            }
            while let Some(request) = link.pop_unsent() {
                if request.details().must_stay_on_shard && !request.route.stays_on(link.name(), next) {
                    return Err(CloseReason::OutcomeUnknown);
                }
                requests.push((request, shard));
            }
        }
        requests.sort_by_key(|(request, _)| request.sequence);
        Ok(requests)
    }
}
