//! Limits on connections that have not authenticated. One is closed early only if `maxclients` or their memory
//! budget is reached, so a burst of valid clients is served, and idle connections cannot keep a client out.

use super::{Close, Hub, Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};

/// Buffers of all unauthenticated connections together. They count towards `maxmemory`.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// A younger connection is not replaced, or clients that compete for the last slots would close each other
/// before any of them logs in.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
/// With this many unauthenticated connections, or a quarter of `maxclients`, there is no grace period.
const GRACE_CONNECTIONS_MAX: usize = 1000;

impl Hub {
    /// Unauthenticated sessions in ID order, each with the time since which it has had to log in.
    fn awaiting_login(&self) -> impl Iterator<Item = (&Session, Instant)> {
        let sessions =
            self.unauthenticated.iter().filter_map(|(&id, &since)| Some((self.session(id)?, since)));
        sessions.filter(|(session, _)| !session.authenticated)
    }

    /// Closes the oldest unauthenticated connection in favour of a new one. Returns whether there was one.
    pub(super) fn displace_unauthenticated(&mut self, now: Instant) -> bool {
        let has_grace = self.unauthenticated.len() < GRACE_CONNECTIONS_MAX.min(self.settings.clients_max / 4);
        let oldest = self.awaiting_login().find(|&(_, since)| !has_grace || now.since(since) >= GRACE_PERIOD);
        let Some(id) = oldest.map(|(session, _)| session.id) else { return false };
        self.reject(id);
        true
    }

    /// Closes the unauthenticated connections with the largest buffers until the rest fit the budget.
    pub(crate) fn limit_unauthenticated_memory(&mut self) {
        let mut sizes: Vec<_> =
            self.awaiting_login().map(|(session, _)| (session.outbox.memory_bytes(), session.id)).collect();
        sizes.sort_unstable();
        let mut total = 0;
        for (bytes, id) in sizes {
            total += bytes;
            if total > BUFFER_BYTES_MAX {
                self.reject(id);
            }
        }
    }

    /// Closes the connections that have not logged in within `timeout` of connecting or of RESET.
    pub(crate) fn close_late_logins(&self, now: Instant, timeout: Duration) {
        let late = self.awaiting_login().filter(|&(_, since)| now.since(since) > timeout);
        late.for_each(|(session, _)| session.outbox.close(Close::Now));
    }

    fn reject(&mut self, id: SessionId) {
        self.unauthenticated.remove(&id);
        self.connections_rejected += 1;
        if let Some(session) = self.session(id) {
            session.outbox.close(Close::Now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::{Protocol, Writer};
    use crate::base::session::{HubSettings, PortCallbacks, Refusal, find};
    use crate::base::stdx::time::Now;

    const CLIENTS_MAX: usize = 40;

    fn full_hub() -> (Hub, Vec<SessionId>) {
        let settings = HubSettings {
            mode: "standalone",
            version: String::new(),
            protected_mode: false,
            clients_max: CLIENTS_MAX,
            output_bytes_max: [0; 3],
            output_soft: Default::default(),
            databases: 1,
            port: PortCallbacks::default(),
        };
        let mut hub = Hub::new(settings, Some(b"secret".to_vec()));
        let ids = (0..CLIENTS_MAX).map(|_| connect(&mut hub, 0).unwrap()).collect();
        (hub, ids)
    }

    fn connect(hub: &mut Hub, ms: u64) -> Result<SessionId, Refusal> {
        let address = ([10, 0, 0, 1], 5).into();
        hub.open(Now::at_millis(ms), address, address, Default::default())
    }

    fn run(hub: &mut Hub, id: SessionId, ms: u64, argv: &[&[u8]]) {
        let (mut session, mut out) = (hub.take(id).unwrap(), Vec::new());
        let mut writer = Writer::new(&mut out, Protocol::Resp2);
        (find(argv[0]).unwrap().handler)(hub, &mut session, Now::at_millis(ms), argv, &mut writer).unwrap();
        hub.put_back(session);
    }

    fn closed(hub: &Hub) -> Vec<SessionId> {
        hub.others().filter(|session| session.outbox.is_closed_now()).map(|session| session.id).collect()
    }

    #[test]
    fn oldest_is_replaced_only_at_maxclients() {
        let (mut hub, ids) = full_hub();
        run(&mut hub, ids[0], 0, &[b"AUTH", b"secret"]);
        connect(&mut hub, 0).unwrap();
        assert_eq!((closed(&hub), hub.connections_rejected), (vec![ids[1]], 1));
    }

    #[test]
    fn client_in_the_last_slot_has_time_to_log_in() {
        let (mut hub, ids) = full_hub();
        ids[1..].iter().for_each(|&id| run(&mut hub, id, 0, &[b"AUTH", b"secret"]));
        assert_eq!(connect(&mut hub, 999), Err(Refusal::TooMany));
        connect(&mut hub, 1000).unwrap();
        assert_eq!(closed(&hub), [ids[0]]);
    }

    #[test]
    fn largest_buffers_are_closed_above_the_budget() {
        let (mut hub, ids) = full_hub();
        run(&mut hub, ids[0], 0, &[b"AUTH", b"secret"]);
        for (&id, bytes) in ids.iter().zip([BUFFER_BYTES_MAX, 100, BUFFER_BYTES_MAX, BUFFER_BYTES_MAX / 2]) {
            hub.session(id).unwrap().outbox.note_input(bytes);
        }
        hub.limit_unauthenticated_memory();
        assert_eq!(closed(&hub), [ids[2]]);
    }

    #[test]
    fn reset_starts_a_new_login_period() {
        let (mut hub, ids) = full_hub();
        run(&mut hub, ids[0], 0, &[b"AUTH", b"secret"]);
        run(&mut hub, ids[0], 60_000, &[b"RESET"]);
        hub.close_late_logins(Now::at_millis(61_000).mono, Duration::from_secs(10));
        assert_eq!(closed(&hub), ids[1..]);
        hub.close_late_logins(Now::at_millis(71_000).mono, Duration::from_secs(10));
        assert_eq!(closed(&hub), ids);
    }
}
