//! Prefetches keyspace memory for requests that arrive together: from several clients, in a pipeline, from
//! a master or from an AOF. It has no effect on state or results.

use crate::base::resp::Batch;
use crate::base::resp::peek::{self, first_args};
use crate::base::session::SessionId;
use crate::data::store::AHEAD_MAX;
use crate::server::context::Context;
use smallvec::SmallVec;

/// Arguments inspected: the command name, the key, and a member that may follow its score.
const PREFETCH_ARGS: usize = 4;

/// Shorter pipelines run without prefetching.
const PIPELINE_MIN: usize = 3;

/// These commands prefetch all their keys at once, so prefetching the first key gains nothing.
fn prefetches_own_keys(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"mset") || name.eq_ignore_ascii_case(b"mget")
}

/// Call before each request of a batch. Every `AHEAD_MAX` requests, it prefetches for the next ones.
#[inline]
pub(crate) fn prefetch_batch(cx: &Context, db: usize, batch: &Batch, next: usize, buffer: &[u8]) {
    let left = batch.len() - next;
    if next.is_multiple_of(AHEAD_MAX) && left >= PIPELINE_MIN {
        let word = |request, word| batch.word(next + request, word, buffer);
        cx.keyspace.look_ahead(db, left.min(AHEAD_MAX), word);
    }
}

/// Prefetches the memory that the first request in each of `inputs` is likely to need. The inputs may be
/// arbitrary bytes. All are assumed to use the database of session `first`.
pub(crate) fn look_ahead(cx: &Context, first: SessionId, inputs: &[&[u8]]) {
    let Some(session) = cx.hub.session(first) else { return };
    let mut requests = [[None; PREFETCH_ARGS]; AHEAD_MAX];
    let mut count = 0;
    for input in inputs.iter().take(AHEAD_MAX) {
        let mut words = first_args(input);
        if words.next().is_some_and(|name| !prefetches_own_keys(name)) {
            for (place, word) in requests[count][1..].iter_mut().zip(words) {
                *place = Some(word);
            }
            count += 1;
        }
    }
    cx.keyspace.look_ahead(session.db, count, |request, word| *requests.get(request)?.get(word)?);
}

/// Call before each replayed command. Every `AHEAD_MAX` commands, it prefetches for those in `following`.
#[inline]
pub(crate) fn prefetch_replay(cx: &Context, db: usize, replayed: u64, following: &[u8]) {
    if replayed.is_multiple_of(AHEAD_MAX as u64) {
        let requests: SmallVec<[_; PREFETCH_ARGS], AHEAD_MAX> =
            peek::requests(following).take(AHEAD_MAX).collect();
        cx.keyspace.look_ahead(db, requests.len(), |request, word| *requests.get(request)?.get(word)?);
    }
}
