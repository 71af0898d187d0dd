//! Blocked clients in cluster mode. They get MOVED when their slot or the master role leaves this server, and
//! stay blocked, without being served, until the new owner is known.

use super::{Blocking, Kind};
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::session::{Close, Hub, Session, SessionId};
use crate::server::cluster::routing::{Access, CLUSTER_DOWN};
use crate::server::context::Context;

impl Kind {
    pub(crate) fn writes(self) -> bool {
        self != Kind::Read { group: false }
    }
}

impl Blocking {
    /// The slot and the access that each blocked client needs. Routing has checked that its keys are in one slot.
    pub(crate) fn slots<'a>(&'a self, hub: &'a Hub) -> impl Iterator<Item = (&'a Session, Slot, Access)> {
        self.waits.iter().filter_map(|(&id, wait)| {
            let session = hub.session(id)?;
            Some((session, key_slot(wait.keys.first()?), Access::of(session, wait.command.kind.writes())))
        })
    }

    /// Sends each client in `unserved` its redirection, and retries all other clients. Those without a
    /// redirection wait until `has_timed_out`. Returns whether any of them still waits.
    pub(crate) fn reroute(
        &mut self,
        cx: &mut Context,
        unserved: Vec<(SessionId, Option<String>)>,
        has_timed_out: bool,
    ) -> bool {
        let mut stalled = Vec::new();
        for (id, redirection) in unserved {
            match redirection {
                Some(error) => self.refuse_wait(cx, id, &error),
                None => stalled.push(id),
            }
        }
        if has_timed_out {
            for id in stalled.drain(..) {
                self.refuse_wait(cx, id, CLUSTER_DOWN);
                if let Some(session) = cx.hub.session(id) {
                    session.outbox.close(Close::AfterFlush);
                }
            }
        }
        if !self.is_empty() {
            // Signals for clients that could not be served were dropped.
            self.signal_all();
            self.needs_wakeup = true;
        }
        !stalled.is_empty()
    }
}
