//! The reply to SENTINEL PEERS: the committed membership of the fleet.

use super::client::Client;
use crate::base::model::{Address, NodeId};
use crate::base::resp::Reply;
use crate::client::Failure;

/// One line of SENTINEL PEERS.
#[derive(serde::Serialize)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) address: Address,
    pub(crate) state: String,
    pub(crate) leader: bool,
    pub(crate) connected: bool,
    /// Newest log version that the peer can read, or 0 if unknown.
    pub(crate) log_version: u16,
    pub(crate) version: Option<String>,
}

pub(crate) fn peers(client: &mut Client) -> Result<Vec<Peer>, Failure> {
    Ok(parse(&client.call(&["SENTINEL", "PEERS"])?))
}

pub(crate) fn parse(reply: &Reply) -> Vec<Peer> {
    reply.as_array().unwrap_or_default().iter().filter_map(peer).collect()
}

fn peer(map: &Reply) -> Option<Peer> {
    let items = map.as_array()?;
    let field = |name: &str| {
        let at = items.iter().step_by(2).position(|key| key.as_str() == Some(name))?;
        items.get(at * 2 + 1)?.as_str()
    };
    Some(Peer {
        id: field("id")?.parse().ok()?,
        address: field("address")?.parse().ok()?,
        state: field("state")?.to_owned(),
        leader: field("leader") == Some("yes"),
        connected: field("connected") == Some("yes"),
        log_version: field("log-version").and_then(|version| version.parse().ok()).unwrap_or(0),
        version: None,
    })
}
