//! Relays leases. When the leader cannot reach a bundled master but a peer can, the peer forwards the
//! leader's LEASE and returns the reply.
//!
//! Invariant: a relayed lease is as safe as a direct one. It starts at the master's own timestamp, which the
//! leader dates by the time it *received* it, however long the relay took. It is also shortened by the age of
//! the majority's confirmation. The relay changes nothing and forwards only to the committed master process.

use super::{LeaseReply, reply_timeout};
use crate::model::{Address, NodeId};
use crate::resp::Reply;
use crate::sentinel::Action;
use crate::sentinel::fleet::peer::PeerMessage;
use crate::sentinel::group::Work;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::probe;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Instant};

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

impl Work<'_> {
    /// A path to the committed master that works or is worth trying. `None` if there is none, or if the
    /// master's state differs from the ledger.
    pub(crate) fn lease_path(&self, lease: Duration) -> Option<Path> {
        let address = &self.group.master;
        let facts =
            self.registry.get(address).and_then(|master| Some((master.generation, master.current()?)));
        if facts.is_some_and(|(_, f)| !f.is_master() || f.awaiting() || f.run_id != self.group.run_id) {
            return None;
        }
        let direct = facts.map(|(generation, _)| Path::Direct { generation });
        let tracker = &self.runtime.lease;
        let Some((_, path)) = tracker.holder.as_ref().filter(|(holder, _)| holder == address) else {
            return direct.or_else(|| self.next_relay(None));
        };
        let answers =
            tracker.is_responsive(self.now, reply_timeout(lease) + self.runtime.lease_extension.wanted());
        match path {
            Path::Direct { generation } => match direct {
                Some(Path::Direct { generation: now }) if now != *generation => direct,
                Some(_) if answers => direct,
                _ => self.next_relay(None).or(direct),
            },
            Path::Via { peer, .. } => {
                let back = facts.is_some_and(|(_, facts)| facts.asked_at > tracker.path_since);
                if back {
                    direct
                } else if answers {
                    Some(*path)
                } else {
                    self.next_relay(Some(*peer)).or(direct)
                }
            }
        }
    }

    /// The next peer, round robin, that does not report the master as down or refusing.
    fn next_relay(&self, after: Option<NodeId>) -> Option<Path> {
        let fit = |id: &NodeId| {
            self.peers.get(id).is_some_and(|peer| {
                let blind = peer.views.iter().any(|view| {
                    view.group == self.group.name
                        && view.instance == self.group.master
                        && (view.sdown || view.refused_ms.is_some())
                });
                peer.connected && !peer.rejected && !blind
            })
        };
        let turn = self.peers.keys().filter(|id| after.is_none_or(|after| **id > after));
        let peer = turn.chain(self.peers.keys()).copied().find(|id| fit(id))?;
        Some(Path::Via { peer, generation: None })
    }

    pub(crate) fn send_lease(&mut self, path: Path, request: Request) {
        let master = self.group.master.clone();
        match path {
            Path::Direct { .. } => {
                self.send(&master, request);
            }
            Path::Via { peer, generation } => {
                let Some(run_id) = &self.group.run_id else { return };
                let message = PeerMessage::RelayLease {
                    group: self.group.name.clone(),
                    run_id: run_id.to_string(),
                    generation: generation.unwrap_or(0),
                    argv: request.words(),
                };
                self.actions.push(Action::SendPeer { to: peer, message });
            }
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

impl Sentinel {
    /// As relay: forwards the leader's LEASE only if both sentinels have the same committed master.
    pub(crate) fn relay_lease(
        &mut self,
        now: Instant,
        from: NodeId,
        relay: RelayRequest<'_>,
        actions: &mut Vec<Action>,
    ) {
        let is_lease = relay.argv.len() == 9
            && relay.argv[0] == b"VEDETTE"
            && relay.argv[1] == b"LEASE"
            && relay.argv[2] == relay.group.as_bytes();
        if self.consensus.leader() != Some(from) || !is_lease {
            return;
        }
        let Some(group) = self.ledger.group(relay.group) else { return };
        let same_master = group.run_id.as_ref().is_some_and(|run_id| run_id.to_string() == relay.run_id);
        let Some(instance) = self.registry.get_mut(&group.master).filter(|_| same_master) else { return };
        let sound = instance
            .current()
            .is_some_and(|facts| facts.is_master() && !facts.awaiting() && facts.run_id == group.run_id);
        let same = relay.generation == 0 || relay.generation == instance.generation;
        if sound && same {
            let request = Request::RelayedLease { to: from, argv: relay.argv };
            let master = group.master.clone();
            probe::send(instance, &master, now, request, group, &mut self.next_request, actions);
        }
    }

    /// As relay: returns the master's reply to the leader.
    pub(crate) fn relay_answer(
        &self,
        to: NodeId,
        group: &str,
        address: &Address,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let Some(stamped) = LeaseReply::read(reply) else { return };
        let generation = self.registry.get(address).map_or(0, |instance: &Instance| instance.generation);
        let message = PeerMessage::Relayed {
            group: group.to_owned(),
            instance: address.clone(),
            generation,
            stamp: stamped.stamp,
            vouched: stamped.vouched,
            version: stamped.version,
        };
        actions.push(Action::SendPeer { to, message });
    }
}
