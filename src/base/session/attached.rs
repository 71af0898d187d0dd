//! Attached links: connections on which a transparent proxy serves one of its clients.
//!
//! Any connection may attach. So an address that the server does not trust can only take rights away.

use super::auth::AuthResult;
use super::{Close, Hub, Refusal, Session, SessionId, is_loopback};
use crate::base::model::cluster::SlotSet;
use crate::base::resp::Batch;
use crate::base::resp::proxy::{self, ADDRESS_RIGHT, AddressTrust, Credentials, Notice};
use crate::base::resp::proxy_extensions::TIMEOUT_CHANGED;
use crate::base::stdx::time::Now;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

const KILLED_LINKS_MAX: usize = 16_384;

/// The state that a session has only as an attached link.
#[derive(Debug, Default)]
pub(crate) struct AttachedLink {
    /// A request was refused. Later ones are dropped until `VPROXY CONTINUE`, so that none overtakes it.
    pub(crate) is_halted: bool,
    /// The slots that the next command for all keys must cover.
    pub(crate) slots: Option<SlotSet>,
    /// The argument of `VPROXY DELAY`. Without it, no write waits for an `ACK`.
    pub(crate) read_bytes_max: Option<usize>,
    /// The request that was just tried is a write that must wait for an `ACK`.
    pub(crate) needs_ack: bool,
    pub(crate) delayed: DelayedRequests,
    /// The argument of `VPROXY UNRECORDED`.
    pub(crate) has_unrecorded_messages: bool,
    /// The `timeout` that the proxy of a cluster has been told.
    pub(crate) idle_timeout_s: u64,
    /// This session runs the commands of a script that an attached link has called.
    pub(crate) runs_proxied_script: bool,
    addresses: Option<Box<Addresses>>,
}

/// A write that waits for an `ACK`, and the requests behind it. They leave the connection's input, because the `ACK`
/// arrives behind them.
#[derive(Debug, Default)]
pub(crate) struct DelayedRequests {
    /// Each with the index of its next request.
    batches: VecDeque<(Batch, usize)>,
    bytes: usize,
}

impl DelayedRequests {
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push_back(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.bytes += batch.memory_bytes();
            self.batches.push_back((batch, 0));
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<(Batch, usize)> {
        self.batches.pop_front().inspect(|(batch, _)| self.bytes -= batch.memory_bytes())
    }

    /// Puts back the requests from `next` on.
    pub(crate) fn push_front(&mut self, batch: Batch, next: usize) {
        if next < batch.len() {
            self.bytes += batch.memory_bytes();
            self.batches.push_front((batch, next));
        }
    }
}

#[derive(Debug)]
struct Addresses {
    proxy: SocketAddr,
    /// As the proxy reported it, whether trusted or not.
    client: SocketAddr,
}

impl AttachedLink {
    pub(super) fn has_remote_client(&self) -> bool {
        self.addresses.as_ref().is_some_and(|addresses| !is_loopback(addresses.client.ip()))
    }

    pub(super) fn proxy_address(&self) -> Option<SocketAddr> {
        self.addresses.as_ref().map(|addresses| addresses.proxy)
    }
}

/// The most recently killed links, by client address. A full socket cannot take the notice of a kill, so the proxy
/// also learns of it when it attaches that client again.
#[derive(Debug, Default)]
pub(super) struct KilledLinks {
    ids: BTreeMap<SocketAddr, SessionId>,
    oldest_first: VecDeque<(SocketAddr, SessionId)>,
}

impl KilledLinks {
    pub(super) fn on_closed(&mut self, session: &Session) {
        let Some(addresses) = session.link.addresses.as_ref().filter(|_| session.outbox.is_killed()) else {
            return;
        };
        if self.oldest_first.len() == KILLED_LINKS_MAX
            && let Some((client, id)) = self.oldest_first.pop_front()
            && self.ids.get(&client) == Some(&id)
        {
            self.ids.remove(&client);
        }
        self.ids.insert(addresses.client, session.id);
        self.oldest_first.push_back((addresses.client, session.id));
    }
}

impl Hub {
    /// Makes the session an attached link for `client`. The credentials are checked, but log nobody in.
    pub(crate) fn attach(
        &mut self,
        now: Now,
        session: &mut Session,
        client: SocketAddr,
        credentials: Option<Credentials<'_>>,
    ) -> Result<AddressTrust, Refusal> {
        if self.is_protected_from(client) {
            self.connections_rejected += 1;
            return Err(Refusal::Protected);
        }
        let trust = match credentials {
            Some(credentials) if self.accepts_proxy(now, session, credentials) => AddressTrust::Trusted,
            Some(_) => AddressTrust::Rejected,
            None if session.authenticated && self.may_pass_addresses(&session.user) => AddressTrust::Trusted,
            None => AddressTrust::Untrusted,
        };
        session.link.addresses = Some(Box::new(Addresses { proxy: session.peer, client }));
        if trust == AddressTrust::Trusted {
            // A client on the proxy's machine is local only if the proxy is.
            let is_beside_remote_proxy = is_loopback(client.ip()) && !is_loopback(session.peer.ip());
            let ip = if is_beside_remote_proxy { session.peer.ip() } else { client.ip() };
            (session.peer, session.unix) = (SocketAddr::new(ip.to_canonical(), client.port()), None);
        }
        session.is_attached = true;
        session.outbox.announce_kills();
        Ok(trust)
    }

    fn accepts_proxy(&mut self, now: Now, session: &Session, credentials: Credentials<'_>) -> bool {
        let Credentials { user, password } = credentials;
        let result = self.auth.check(now.mono, session.remote_ip(), user, password);
        if result == AuthResult::Wrong {
            self.note_failed_login(session, now, user, proxy::COMMAND.as_bytes());
        }
        result == AuthResult::Right && self.may_pass_addresses(&String::from_utf8_lossy(user))
    }

    fn may_pass_addresses(&self, user: &str) -> bool {
        self.auth.acl.allows(user, ADDRESS_RIGHT)
    }

    /// Sends a cluster's `timeout` to the links that have another value, because their proxies apply it.
    pub(crate) fn announce_idle_timeout(&mut self, seconds: u64) {
        for session in self.sessions.values_mut().flatten() {
            if session.is_attached && session.link.idle_timeout_s != seconds {
                session.link.idle_timeout_s = seconds;
                let text = seconds.to_string();
                let notice = Notice::Other { kind: TIMEOUT_CHANGED, text: text.as_bytes() };
                session.outbox.push_at_once(notice.to_vec().into(), usize::MAX);
            }
        }
    }

    pub(crate) fn last_killed_link(&self, client: SocketAddr) -> Option<SessionId> {
        self.killed_links.ids.get(&client).copied()
    }

    /// Like [`Hub::close_where`], for a reason that concerns the client and not this server's role.
    pub(crate) fn kill_where(&self, mut which: impl FnMut(&Session) -> bool) -> usize {
        let mut count = 0;
        for session in self.others().filter(|session| which(session)) {
            session.outbox.kill(Close::Now);
            count += 1;
        }
        count
    }
}
