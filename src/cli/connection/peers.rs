//! The reply to SENTINEL PEERS: the committed membership of the fleet.

use super::client::Client;
use crate::cli::Failure;
use crate::model::{Address, NodeId};
use crate::resp::Reply;

/// One line of SENTINEL PEERS.
#[derive(serde::Serialize)]
pub(in crate::cli) struct Peer {
    pub(in crate::cli) id: NodeId,
    pub(in crate::cli) address: Address,
    pub(in crate::cli) state: String,
    pub(in crate::cli) leader: bool,
    pub(in crate::cli) connected: bool,
    /// Newest log version that the peer can read, or 0 if unknown.
    pub(in crate::cli) log_version: u16,
    pub(in crate::cli) version: Option<String>,
}

pub(in crate::cli) fn peers(client: &mut Client) -> Result<Vec<Peer>, Failure> {
    Ok(parse(&client.call(&["SENTINEL", "PEERS"])?))
}

pub(in crate::cli) fn parse(reply: &Reply) -> Vec<Peer> {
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
