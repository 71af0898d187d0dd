//! Lease requests. A master whose write lease rests on replica acknowledgements asks a sentinel for a lease
//! before they expire, so a healthy group needs no sentinel renewals.
//!
//! The request is a push message to the connection that sent the last `LEASE ... CALL`. It carries the
//! current LEASE reply, so that the grant has a fresh timestamp to echo. It is repeated until the lease is extended.

use super::Replicator;
use crate::base::model::lease;
use crate::base::resp::{Protocol, Writer};
use crate::base::session::Class;
use crate::base::stdx::time::Instant;
use crate::server::context::Context;
use bytes::Bytes;

/// The first element of the push message.
pub(crate) const CALL: &str = "vedette-lease-wanted";

/// The push message of a master that begins a clean shutdown.
const STOPPING: &[u8] = b">1\r\n$16\r\nvedette-stopping\r\n";

impl Replicator {
    /// Notifies the sentinels of a clean shutdown, so that they can distinguish it from a crash.
    pub(crate) fn announce_stopping(&self, cx: &mut Context) {
        if !self.is_supervised() || self.is_replica() {
            return;
        }
        self.push_to_supervisors(cx, STOPPING);
    }

    pub(crate) fn push_to_supervisors(&self, cx: &mut Context, message: &'static [u8]) {
        let bytes_max = cx.hub.settings.output_bytes_max(Class::Normal);
        for &id in &self.supervision.supervisors {
            if let Some(session) = cx.hub.session_mut(id) {
                session.outbox.push_at_once(Bytes::from_static(message), bytes_max);
            }
        }
    }

    /// Requests a lease if the current one is about to expire. Runs with every request for acknowledgements.
    pub(crate) fn request_lease_if_due(&self, cx: &mut Context, now: Instant) {
        let Some(lessor) = self.supervision.lessor else { return };
        let remaining = self.lease_end().since(now);
        if self.is_replica()
            || remaining
                >= lease::lease_request_threshold_in(self.supervision.durability, self.supervision.ttl)
        {
            return;
        }
        let Some(session) = cx.hub.session_mut(lessor) else { return };
        let outbox = session.outbox.clone();
        let mut bytes = Vec::new();
        let mut out = Writer::new(&mut bytes, Protocol::Resp3);
        out.push(5);
        out.bulk(CALL.as_bytes());
        self.write_lease_status(now, &mut out);
        outbox.push_at_once(Bytes::from(bytes), cx.hub.settings.output_bytes_max(Class::Normal));
    }

    /// Writes the timestamp, the epoch, the lease state (0: none, 1: held, 2: backed by replicas) and the
    /// sync set version.
    pub(crate) fn write_lease_status(&self, now: Instant, out: &mut Writer<'_>) {
        let supervision = &self.supervision;
        out.integer(now.as_millis() as i64);
        out.integer(supervision.epoch as i64);
        let by_replicas = now < supervision.by_replicas(&self.fresh_members());
        let has_lease = by_replicas || now < self.lease_end();
        out.integer(i64::from(has_lease) + i64::from(by_replicas));
        out.integer(supervision.set_version as i64);
    }
}
