//! Reading ahead for requests that came together from several clients. Changes nothing, and decides nothing.

use super::Server;
use crate::resp::glance::first_words;
use crate::session::SessionId;
use crate::store::AHEAD_MAX;

/// A name, a key, and a member that may stand behind its score.
const WORDS: usize = 4;

impl Server {
    /// Asks for the memory that the first request in each of `inputs` is likely to need. They may be any bytes, and
    /// are all taken to mean the database of the session `first`.
    pub fn look_ahead(&self, first: SessionId, inputs: &[&[u8]]) {
        let Some(session) = self.hub.session(first) else { return };
        let mut requests = [[None; WORDS]; AHEAD_MAX];
        for (request, input) in requests.iter_mut().zip(inputs) {
            for (place, word) in request.iter_mut().zip(first_words(input)) {
                *place = Some(word);
            }
        }
        let count = inputs.len().min(AHEAD_MAX);
        self.keyspace.look_ahead(session.db, count, |request, word| *requests.get(request)?.get(word)?);
    }
}
