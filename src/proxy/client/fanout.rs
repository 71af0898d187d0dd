//! Runs a request that goes to several shards. It is the client's only request until its parts are answered.

use super::links::Links;
use crate::proxy::Topology;
use crate::proxy::cluster::{Fanout, Merged, Target};
use crate::proxy::context::{Context, PartReply, Source};
use crate::proxy::framing::with_argv;
use crate::proxy::request::{Delivery, Request, Route};
use crate::proxy::topology::HOME;

pub(super) struct RunningFanout {
    plan: Box<Fanout>,
    request: Request,
}

impl RunningFanout {
    pub(super) fn start(cx: &mut Context, links: &mut Links, plan: Box<Fanout>, request: Request) -> Self {
        let mut fanout = RunningFanout { plan, request };
        fanout.send_round(cx, links);
        fanout
    }

    /// Returns whether the client has its reply.
    pub(super) fn poll(&mut self, cx: &mut Context, links: &mut Links) -> bool {
        while links.are_idle() {
            let mut parts = std::mem::take(&mut cx.parts);
            let skipped = Vec::from_iter(parts.extract_if(.., |part| part.reply.is_empty()));
            if parts.is_empty() && !skipped.is_empty() {
                // No shard can run the request, so it waits like any other.
                let mut request = self.request.clone();
                request.delivery = Delivery::Part(0);
                links.route(cx, request);
                self.plan.note_missing_shards(skipped.len() - 1);
                continue;
            }
            self.plan.note_missing_shards(skipped.len());
            let is_answered = |part: &PartReply| part.source != Source::Proxy;
            if parts.iter().any(|part| is_answered(part) && self.plan.is_satisfied_by(&part.reply)) {
                parts.retain(is_answered);
            }
            // A part that timed out has not run, so it counts like one that a server rejected.
            parts.sort_by_key(|part| (part.part, part.shard));
            let replies = Vec::from_iter(parts.into_iter().map(|part| part.reply));
            let mut reply = Vec::new();
            if let Merged::Done = self.plan.merge(&replies, &cx.shared.scripts, &mut reply) {
                drop(replies);
                cx.replies.complete(self.request.sequence, &reply);
                return true;
            }
            self.send_round(cx, links);
        }
        false
    }

    fn send_round(&mut self, cx: &mut Context, links: &mut Links) {
        for (index, part) in (0..).zip(self.plan.take_parts()) {
            let mut request = self.request.clone();
            request.command = with_argv(&part.request, |argv| cx.shared.commands.classify(argv));
            (request.bytes, request.delivery) = (part.request.into(), Delivery::Part(index));
            let shards;
            (request.route, shards) = match part.target {
                Target::Slot(slot) => (Route::Slot(slot), Vec::new()),
                Target::Owners(slots) => (Route::Slots(Box::new(slots)), Vec::new()),
                Target::AllShards => (Route::Shard, (0..cx.topology.shards().len()).collect()),
                Target::Available => {
                    let shards = available_shards(&cx.topology);
                    request.details_mut().is_optional =
                        shards.iter().any(|&it| !cx.topology.is_master_down(&cx.topology.shards()[it].name));
                    self.plan.note_missing_shards(cx.topology.shards().len() - shards.len());
                    (Route::Shard, shards)
                }
                Target::Home => (Route::Home, Vec::new()),
                Target::Written => (Route::Shard, unconfirmed_shards(cx, links, &request)),
            };
            if request.route == Route::Shard {
                shards.into_iter().for_each(|shard| links.get_or_create(cx, shard).push(request.clone()));
            } else {
                links.route(cx, request);
            }
        }
    }
}

/// The shards that must run this WAIT. One that has already confirmed the client's writes contributes that reply, so
/// that its later failure does not affect writes to other shards.
fn unconfirmed_shards(cx: &mut Context, links: &mut Links, wait: &Request) -> Vec<usize> {
    let written = links.written_shards();
    let (mut confirmed, mut unconfirmed) = (Vec::new(), Vec::new());
    for &shard in &written {
        match links.get_or_create(cx, shard).confirmation(wait) {
            Some(reply) => {
                confirmed.push(PartReply { part: 0, reply: reply.to_vec(), shard, source: Source::Record })
            }
            None => unconfirmed.push(shard),
        }
    }
    // A WAIT without new writes asks for the current counts.
    if unconfirmed.is_empty() {
        return if written.is_empty() { vec![HOME] } else { written };
    }
    cx.parts.extend(confirmed);
    unconfirmed
}

/// The shards whose master is neither down nor unreachable. If there is none, the request waits for all.
fn available_shards(topology: &Topology) -> Vec<usize> {
    let all = 0..topology.shards().len();
    let available =
        Vec::from_iter(all.clone().filter(|&it| topology.is_master_available(&topology.shards()[it].name)));
    if available.is_empty() { all.collect() } else { available }
}
