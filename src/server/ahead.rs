//! Reading ahead for requests that came together from several clients, in a pipeline or from a master. Changes nothing, and decides nothing.

use super::Server;
use crate::resp::Batch;
use crate::resp::glance::first_words;
use crate::session::SessionId;
use crate::store::AHEAD_MAX;

/// A name, a key, and a member that may stand behind its score.
const WORDS: usize = 4;

/// A pipeline of fewer requests is run as it comes.
const PIPELINE_MIN: usize = 3;

/// These ask for all their keys at once, which takes no longer for the first one's being near.
fn reads_ahead_itself(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"mset") || name.eq_ignore_ascii_case(b"mget")
}

impl Server {
    /// To be called before each request of a batch: now and then it asks for what the next ones need.
    #[inline]
    pub(in crate::server) fn look_ahead_in(&self, db: usize, batch: &Batch, next: usize, buffer: &[u8]) {
        let left = batch.len() - next;
        if next.is_multiple_of(AHEAD_MAX) && left >= PIPELINE_MIN {
            let word = |request, word| batch.word(next + request, word, buffer);
            self.keyspace.look_ahead(db, left.min(AHEAD_MAX), word);
        }
    }

    /// Asks for the memory that the first request in each of `inputs` is likely to need. They may be any bytes, and
    /// are all taken to mean the database of the session `first`.
    pub fn look_ahead(&self, first: SessionId, inputs: &[&[u8]]) {
        let Some(session) = self.hub.session(first) else { return };
        let mut requests = [[None; WORDS]; AHEAD_MAX];
        let mut count = 0;
        for input in inputs.iter().take(AHEAD_MAX) {
            let mut words = first_words(input);
            if words.next().is_some_and(|name| !reads_ahead_itself(name)) {
                for (place, word) in requests[count][1..].iter_mut().zip(words) {
                    *place = Some(word);
                }
                count += 1;
            }
        }
        self.keyspace.look_ahead(session.db, count, |request, word| *requests.get(request)?.get(word)?);
    }
}
