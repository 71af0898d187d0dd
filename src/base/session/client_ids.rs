//! Stable client IDs. A client of the transparent proxy has the same ID on every server, so that `CLIENT TRACKING
//! REDIRECT`, `CLIENT UNBLOCK` and `CLIENT KILL` still find it after a failover and from another proxy.

use super::{Close, Hub, Outbox, Session, SessionId};
use crate::base::resp::proxy::SessionToken;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// No connection counter reaches these IDs, and a JavaScript number holds them exactly.
const STABLE_CLIENT_IDS: Range<u64> = 1 << 52..1 << 53;

pub(crate) fn is_stable(client_id: u64) -> bool {
    STABLE_CLIENT_IDS.contains(&client_id)
}

#[derive(Debug, Default)]
pub(crate) struct ClientIds {
    stable_ids: BTreeMap<SessionId, u64>,
    /// The newest link of each client.
    links: BTreeMap<u64, (SessionId, Arc<Outbox>)>,
}

impl ClientIds {
    pub(crate) fn has_stable_id(&self, session: SessionId) -> bool {
        self.stable_ids.contains_key(&session)
    }

    /// The ID that clients see.
    pub(crate) fn client_id(&self, session: SessionId) -> u64 {
        self.stable_ids.get(&session).copied().unwrap_or(session)
    }

    /// The session that a client ID names. It may not exist.
    pub(crate) fn session_id(&self, client_id: u64) -> SessionId {
        self.links.get(&client_id).map_or(client_id, |(session, _)| *session)
    }

    pub(super) fn outbox(&self, stable_id: u64) -> Option<&Arc<Outbox>> {
        self.links.get(&stable_id).map(|(_, outbox)| outbox)
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        if let Some(id) = self.stable_ids.remove(&session)
            && self.session_id(id) == session
        {
            self.links.remove(&id);
        }
    }
}

impl Hub {
    /// The ID is a hash of the secret, so that a client cannot take over an ID that it has seen in `CLIENT LIST`.
    pub(crate) fn set_stable_id(&mut self, session: &Session, secret: SessionToken) {
        let hash = Sha256::digest(secret.0.to_be_bytes());
        let hash = u64::from_be_bytes(std::array::from_fn(|at| hash[at]));
        let id = STABLE_CLIENT_IDS.start + hash % (STABLE_CLIENT_IDS.end - STABLE_CLIENT_IDS.start);
        let ids = &mut self.client_ids;
        ids.forget(session.id);
        // The request of an abandoned link can arrive late.
        if ids.links.get(&id).is_some_and(|(newest, _)| *newest > session.id) {
            return;
        }
        ids.stable_ids.insert(session.id, id);
        if let Some((abandoned, outbox)) = ids.links.insert(id, (session.id, session.outbox.clone()))
            && self.session(abandoned).is_some_and(Session::is_subscribed)
        {
            // PUBLISH would count the client twice.
            outbox.close(Close::Now);
        }
        self.on_redirect_target_connected(id);
    }
}
