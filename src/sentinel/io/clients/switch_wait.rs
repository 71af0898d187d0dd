//! Delays queries for a master's address while a stock master hands over its role. Its clients are disconnected
//! before the switch is committed, and one that got the old address again would be answered with READONLY.

use super::request::Waiting;
use super::{ClientRequest, Clients, Source};
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant, Now};
use std::collections::VecDeque;

/// Long enough for a commit. A switchover that waits for its standby takes longer, and the old master serves reads then.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The clients of other groups wait too, and redis-py's examples give a sentinel 100 ms.
const LIST_WAIT_MAX: Duration = Duration::from_millis(50);

/// How long a request may wait. One without a group's name, as `SENTINEL MASTERS`, concerns every group.
pub(super) fn wait_max(argv: &[&[u8]], source: &dyn Source) -> Duration {
    if argv.len() <= 2 && source.ledger().groups.len() > 1 { LIST_WAIT_MAX } else { WAIT_MAX }
}

#[derive(Default)]
pub(super) struct SwitchWait {
    /// The clients with their deadlines, oldest first.
    clients: VecDeque<(Instant, SessionId)>,
    /// The ledger's newest event when the queries last ran. A switch and a rollback each add one.
    last_event_id: u64,
}

impl SwitchWait {
    pub(super) fn hold(&mut self, id: SessionId, deadline: Instant) {
        self.clients.push_back((deadline, id));
    }
}

impl Clients {
    pub(in crate::sentinel::io) fn next_switch_deadline(&self) -> Option<Instant> {
        self.switch_wait.clients.front().map(|(deadline, _)| *deadline)
    }

    /// Reruns the queries whose wait may be over.
    pub(super) fn answer_after_switch(
        &mut self,
        now: Now,
        source: &mut dyn Source,
        requests: &mut Vec<ClientRequest>,
    ) {
        let (wait, event_id) = (&mut self.switch_wait, source.ledger().last_event_id);
        let has_news = std::mem::replace(&mut wait.last_event_id, event_id) != event_id;
        let due = wait.clients.iter().take_while(|(deadline, _)| has_news || *deadline <= now.mono).count();
        for (_, id) in Vec::from_iter(wait.clients.drain(..due)) {
            let Some(client) = self.clients.get_mut(&id) else { continue };
            if client.waiting.take_if(|waiting| matches!(waiting, Waiting::Switch)).is_some() {
                self.waiting -= 1;
                self.run(now, id, source, requests);
            }
        }
    }
}
