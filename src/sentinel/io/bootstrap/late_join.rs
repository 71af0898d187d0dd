//! Joins an existing fleet when `bootstrap-expect` is set. The sentinel has no ID yet, so it requests one
//! from the leader and then joins like any other sentinel. Later starts read the ID from the Raft log.

use super::{Fatal, file, port};
use crate::base::config::sentinel::{PeerConfig, SentinelConfig};
use crate::base::model::{Address, NodeId};
use crate::sentinel::fleet::membership::{JoinRequest, JoinVerdict};
use crate::sentinel::io::peer_link::{self, PeerIdentity, PeerTransport, Secret};
use crate::sentinel::io::raft_log::{self, OpenError};
use std::path::Path;

/// The ID under which this directory joined, unless it took part in the bootstrap.
pub(super) fn stored_id(dir: &Path) -> Result<Option<NodeId>, Fatal> {
    if file::read(dir)?.is_none_or(|kept| kept.founded) || !raft_log::exists(dir) {
        return Ok(None);
    }
    // No log has ID 0, so opening with it fails with an error that contains the stored ID. Other errors are
    // reported when start-up opens the log.
    let Err(OpenError::OtherNode { found, .. }) = raft_log::open(dir, 0) else { return Ok(None) };
    let snapshot = raft_log::open(dir, found).ok().and_then(|(_, stored, _)| stored.snapshot);
    Ok(snapshot.filter(|snapshot| snapshot.index > 0).map(|_| found))
}

/// Sets the node ID and, if `host` is given, this sentinel's address. Otherwise the committed address is
/// kept.
pub(super) fn configure(config: &mut SentinelConfig, id: NodeId, host: Option<String>) {
    let own = host.map(|host| PeerConfig { id, address: Address::new(host, port(config)) });
    config.id = id;
    config.peers = own.into_iter().collect();
}

/// The assigned id, and the address of the leader that assigned it.
pub(super) async fn request_id(
    member: &Address,
    transport: &PeerTransport,
    identity: &PeerIdentity,
    secret: &Secret,
    announced: bool,
) -> Option<(NodeId, Address)> {
    let request = JoinRequest {
        id: 0,
        uuid: identity.uuid.clone(),
        run_id: identity.run_id.clone(),
        address: identity.address.clone()?,
        announced,
        empty_log: true,
    };
    let mut member = member.clone();
    // One redirect is enough, because the caller asks again.
    for _ in 0..2 {
        match peer_link::request_join(&member, transport, identity, secret, &request).await?.verdict {
            JoinVerdict::UseId(id) => return Some((id, member)),
            JoinVerdict::AskLeader(leader) => member = leader,
            _ => break,
        }
    }
    None
}
