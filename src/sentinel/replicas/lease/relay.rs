//! Relays leases. When the leader cannot reach a bundled master but a peer can, the peer forwards the
//! leader's LEASE and returns the reply.
//!
//! Invariant: a relayed lease is as safe as a direct one. It starts at the master's own timestamp, which the
//! leader dates by the time it *received* it, however long the relay took. It is also shortened by the age of
//! the majority's confirmation. The relay changes nothing and forwards only to the committed master process.

use super::LeaseTracker;
use super::{LeaseReply, reply_timeout};
use crate::base::model::{Address, NodeId};
use crate::base::resp::Reply;
use crate::base::stdx::time::Duration;
use crate::sentinel::Action;
use crate::sentinel::fleet::peer::PeerMessage;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

/// The route of a lease. A timestamp received on one path is never echoed on another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Direct {
        /// The connection.
        generation: u64,
    },
    Via {
        peer: NodeId,
        /// The peer's connection, once it is known.
        generation: Option<u64>,
    },
}

impl LeaseTracker {
    /// A path to the committed master that works or is worth trying. `None` if there is none, or if the
    /// master's state differs from the ledger.
    pub(super) fn lease_path(&self, view: &GroupView, lease: Duration) -> Option<Path> {
        let address = &view.group.master;
        let info =
            view.registry.get(address).and_then(|master| Some((master.generation, master.current_info()?)));
        if info.is_some_and(|(_, f)| !f.is_master() || f.awaiting() || f.run_id != view.group.run_id) {
            return None;
        }
        let direct = info.map(|(generation, _)| Path::Direct { generation });

        let Some((_, path)) = self.holder.as_ref().filter(|(holder, _)| holder == address) else {
            return direct.or_else(|| next_relay(view, None));
        };
        let answers = self.is_responsive(view.now, reply_timeout(lease) + self.extension.wanted());
        match path {
            Path::Direct { generation } => match direct {
                Some(Path::Direct { generation: now }) if now != *generation => direct,
                Some(_) if answers => direct,
                _ => next_relay(view, None).or(direct),
            },
            Path::Via { peer, .. } => {
                let back = info.is_some_and(|(_, info)| info.asked_at > self.path_since);
                if back {
                    direct
                } else if answers {
                    Some(*path)
                } else {
                    next_relay(view, Some(*peer)).or(direct)
                }
            }
        }
    }
}

/// The next peer, round robin, that does not report the master as down or refusing.
fn next_relay(view: &GroupView, after: Option<NodeId>) -> Option<Path> {
    let is_usable = |id: &NodeId| {
        view.peers.get(id).is_some_and(|peer| {
            let cannot_reach = peer.views.iter().any(|report| {
                report.group == view.group.name
                    && report.instance == view.group.master
                    && (report.sdown || report.absent_ms.is_some())
            });
            peer.connected && !peer.rejected && !cannot_reach
        })
    };
    let later_peers = view.peers.keys().filter(|id| after.is_none_or(|after| **id > after));
    let peer = later_peers.chain(view.peers.keys()).copied().find(|id| is_usable(id))?;
    Some(Path::Via { peer, generation: None })
}

pub(super) fn send_lease(view: &GroupView, out: &mut Output, path: Path, request: Request) {
    let master = &view.group.master;
    match path {
        Path::Direct { .. } => {
            out.send(view, master, request);
        }
        Path::Via { peer, generation } => {
            let Some(run_id) = &view.group.run_id else { return };
            let message = PeerMessage::RelayLease {
                group: view.group.name.clone(),
                run_id: run_id.to_string(),
                generation: generation.unwrap_or(0),
                argv: request.words(),
            };
            out.push_action(Action::SendPeer { to: peer, message });
        }
    }
}

/// A leader's request to relay a LEASE.
pub(crate) struct RelayRequest<'a> {
    pub group: &'a str,
    pub run_id: &'a str,
    /// The relay's connection to the master. 0: not known yet.
    pub generation: u64,
    pub argv: Vec<Vec<u8>>,
}

impl RelayRequest<'_> {
    /// As relay: the request to send to the group's master for the leader `from`. `None` unless it is a LEASE and
    /// both sentinels have the same committed master.
    pub(crate) fn accept(self, from: NodeId, ledger: &Ledger, registry: &Registry) -> Option<Request> {
        let has_durability = self.argv.len() == 13 && self.argv[9] == b"DURABILITY";
        let is_lease = (self.argv.len() == 9 || has_durability)
            && self.argv[0] == b"VEDETTE"
            && self.argv[1] == b"LEASE"
            && self.argv[2] == self.group.as_bytes();
        if !is_lease {
            return None;
        }
        let group = ledger.group(self.group)?;
        let same_master = group.run_id.as_ref().is_some_and(|run_id| run_id.to_string() == self.run_id);
        let instance = registry.get(&group.master).filter(|_| same_master)?;
        let sound = instance
            .current_info()
            .is_some_and(|info| info.is_master() && !info.awaiting() && info.run_id == group.run_id);
        let same = self.generation == 0 || self.generation == instance.generation;
        (sound && same).then_some(Request::RelayedLease { to: from, argv: self.argv })
    }
}

/// As relay: the message that returns the master's reply to the leader.
pub(crate) fn relayed_reply(
    registry: &Registry,
    group: &str,
    address: &Address,
    reply: &Reply,
) -> Option<PeerMessage> {
    let stamped = LeaseReply::read(reply)?;
    Some(PeerMessage::Relayed {
        group: group.to_owned(),
        instance: address.clone(),
        generation: registry.get(address).map_or(0, |instance| instance.generation),
        stamp: stamped.stamp,
        has_lease: stamped.has_lease,
        version: stamped.version,
    })
}
