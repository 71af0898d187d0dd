//! Serves attached links, on which a transparent proxy runs the requests of one client. See
//! `docs/internals/proxy-and-archive.md#attached-links`.
//!
//! Invariant: a request gets a refusal notice only if it has not run, and nothing runs after it until the proxy
//! continues. A request that has run gets its reply or a closed connection.

pub(crate) mod slots;

use crate::base::resp::Writer;
use crate::base::resp::proxy::{Attached, Credentials, Notice};
use crate::base::resp::proxy_extensions::{ACK_WANTED, Extensions};
use crate::base::session::{Class, Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::{CommandError, CommandResult};
use crate::server::context::Context;
use crate::server::supervision::state::Supervision;
use std::net::SocketAddr;

pub(crate) const NOT_MASTER: &str = "READONLY This server is not the master.";

/// `VPROXY ATTACH`.
pub(crate) fn attach(
    cx: &mut Context,
    supervision: &Supervision,
    now: Now,
    session: &mut Session,
    client: SocketAddr,
    credentials: Option<Credentials<'_>>,
    out: &mut Writer<'_>,
) -> CommandResult {
    if session.is_attached || session.class != Class::Normal || session.multi.is_some() {
        return Err("ERR VPROXY ATTACH must be the first command of a connection".into());
    }
    let address = match cx.hub.attach(now, session, client, credentials) {
        Ok(trust) => trust,
        Err(refusal) => {
            out.raw(refusal.to_string().as_bytes());
            session.close = true;
            return Ok(());
        }
    };
    session.link.idle_timeout_s = cx.config.timeout_s;
    let attached = Attached {
        client_id: session.id,
        address,
        needs_login: !session.authenticated,
        bulk_bytes_max: cx.config.proto_max_bulk_bytes,
        idle_timeout_s: Some(cx.config.timeout_s).filter(|&seconds| seconds > 0 && cx.config.cluster.enabled),
        killed_id: cx.hub.last_killed_link(client),
        group: Some(supervision.group.clone()).filter(|name| !name.is_empty()),
        group_id: supervision.group_id.as_ref().map(ToString::to_string),
    };
    let mut reply = Vec::new();
    attached.encode(&mut reply);
    Extensions { has_keyspace_events: cx.config.notify_events != 0 }.append_to(&mut reply);
    out.raw(&reply);
    Ok(())
}

/// Refuses a request of an attached link that has not run.
pub(crate) fn refuse(session: &mut Session, error: &CommandError, out: &mut Writer<'_>) {
    out.raw(&halt(session, &error.to_string()));
}

/// Asks the proxy to confirm its replies, because the next write waits for that.
pub(crate) fn request_ack(session: &mut Session, out: &mut Vec<u8>) {
    session.link.needs_ack = true;
    Notice::Other { kind: ACK_WANTED, text: &[] }.encode(out);
}

fn halt(session: &mut Session, error: &str) -> Vec<u8> {
    session.link.is_halted = true;
    Notice::Refused(error.as_bytes()).to_vec()
}

/// Refuses the blocked request of an attached link. Returns false, and does nothing, for any other session.
pub(crate) fn refuse_blocked(cx: &mut Context, id: SessionId, error: &str) -> bool {
    let Some(session) = cx.hub.session_mut(id).filter(|session| session.is_attached) else { return false };
    let notice = halt(session, error);
    cx.unblock(id, notice.into(), None);
    true
}

/// Reports the IDs at which an XREAD waits, because `$` would mean a later entry if the request were sent again.
pub(crate) fn report_stream_ids(session: &Session, ids: &[Box<[u8]>]) {
    session.outbox.push(Notice::Blocked(&ids.join(&b' ')).to_vec().into(), usize::MAX);
}

/// Whether `timeout` must spare a link whose client may not be idle: it waits for a master, or uses other shards.
pub(crate) fn is_exempt_from_timeout(cx: &Context, session: &Session) -> bool {
    session.link.is_halted || (session.is_attached && cx.config.cluster.enabled)
}
