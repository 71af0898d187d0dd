//! `VEDETTE RELEASE`: the server leaves its group and becomes an unsupervised server in its current role.
//!
//! Sentinels send it with the group's last epoch after `SENTINEL REMOVE`; an operator sends it without an
//! epoch. It takes effect in memory immediately, and the reply is sent after the state file has been removed.

use super::{Request, Supervisor};
use crate::base::model::{Address, Epoch, GroupId};
use crate::base::resp::{Protocol, Writer};
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::state::{Refusal, Supervision};
use crate::server::{Action, Level};
use bytes::Bytes;
use std::collections::BTreeMap;

/// How long delayed orders of the removed group are refused. They are not refused permanently, because a new
/// fleet starts at low epochs again and may derive the same group id.
const LATE_ORDER_WINDOW: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct RemovedGroup {
    name: String,
    id: Option<GroupId>,
    epoch: Epoch,
    until: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Releases {
    removed: Option<RemovedGroup>,
    /// Sessions that wait for the state file to be removed, by ticket.
    waiting: BTreeMap<u64, SessionId>,
}

impl Releases {
    /// Refuses an order that was sent before the release. It would make the server supervised again, with no
    /// sentinel to renew its lease.
    pub(super) fn check(
        &self,
        now: Instant,
        name: &str,
        id: Option<&GroupId>,
        epoch: Epoch,
    ) -> Result<(), Refusal> {
        match &self.removed {
            Some(old)
                if now < old.until && old.name == name && old.id.as_ref() == id && epoch <= old.epoch =>
            {
                Err(Refusal::Stale(old.epoch))
            }
            _ => Ok(()),
        }
    }
}

/// A release that has taken effect in memory.
pub(crate) struct Release {
    name: String,
    /// The master to follow from now on, or `None` to be a master.
    pub(crate) master: Option<Address>,
}

impl Supervisor {
    fn newest_epoch(&self, replication: &Replicator) -> Epoch {
        replication.supervision().epoch.max(self.orders.newest_pending_epoch())
    }

    pub(super) fn request_release(&self, replication: &Replicator, epoch: Option<Epoch>) -> Request {
        if self.newest_epoch(replication) == 0 { Request::Done } else { Request::Release(epoch) }
    }

    /// Ends supervision in memory. `epoch` is `None` when an operator sent the command.
    pub(crate) fn begin_release(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        now: Now,
        epoch: Option<Epoch>,
        is_script_busy: bool,
    ) -> Result<Release, CommandError> {
        let newest = self.newest_epoch(replication);
        // The group was monitored again since this release was sent.
        if epoch.is_some_and(|epoch| epoch < newest) {
            return Err(CommandError::Text(Refusal::Stale(newest).to_string()));
        }
        let name = replication.supervision().group.clone();
        if replication.is_awaiting_role() {
            // This server may have restarted with less data than its replicas, and would overwrite their data
            // as an unsupervised master.
            if epoch.is_some() {
                return Err(CommandError::Text(format!(
                    "NOROLE this server waits for a role; check its data, then send VEDETTE RELEASE {name}"
                )));
            }
            if is_script_busy {
                return Err("BUSY a script is running; repeat VEDETTE RELEASE when it has ended".into());
            }
        }
        let master = master_after_release(cx, replication);
        for id in self.orders.cancel_pending() {
            cx.unblock(id, Bytes::from_static(b"-ERR this server was released from its group\r\n"), None);
        }
        let node = replication.supervision().node.clone();
        let id = std::mem::replace(replication.supervision_mut(), Supervision::new(node)).group_id;
        let until = now.mono + LATE_ORDER_WINDOW;
        self.releases.removed = epoch.map(|epoch| RemovedGroup { name: name.clone(), id, epoch, until });
        self.fleets.expire_all();
        replication.open_gate();
        Ok(Release { name, master })
    }

    /// Blocks the session until the state file is removed.
    pub(crate) fn persist_release(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        Release { name, master }: Release,
    ) {
        cx.log(Level::Warning, format!("released from group '{name}': this server is no longer supervised"));
        let ticket = self.orders.new_ticket();
        self.releases.waiting.insert(ticket, session.id);
        cx.actions.push(Action::Release { ticket, master });
        cx.block(session);
    }

    /// Replies to the RELEASE with this ticket. Returns false if the ticket does not belong to a release.
    pub(super) fn complete_release(
        &mut self,
        cx: &mut Context,
        ticket: u64,
        result: &Result<(), String>,
    ) -> bool {
        let Some(session) = self.releases.waiting.remove(&ticket) else { return false };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, Protocol::Resp2);
        match result {
            Ok(()) => out.ok(),
            Err(reason) => {
                let text = format!(
                    "released only until the next restart: {reason}; remove vedette-PORT.state by hand"
                );
                out.error(&format!("ERR {}", crate::base::stdx::text::one_line(&text)));
                cx.log(Level::Error, text);
            }
        }
        cx.unblock(session, Bytes::from(reply), None);
        true
    }
}

/// The master to follow after the release, or `None` to be a master. A server without a role takes the
/// role that it had before its restart, or else the configured one.
fn master_after_release(cx: &Context, replication: &Replicator) -> Option<Address> {
    if !replication.is_awaiting_role() {
        return replication.upstream().map(|upstream| upstream.master.clone());
    }
    let supervision = replication.supervision();
    if supervision.was_master() {
        None
    } else {
        // The peer of a former replica is its master.
        let stored = supervision.peers.first().filter(|peer| !peer.is_placeholder());
        stored.or(cx.config.replicaof.as_ref()).cloned()
    }
}
