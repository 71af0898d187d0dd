//! Fields of the replies of a single server or sentinel.

use crate::support::Wire;
use vedette::base::model::cluster::ServerReport;
use vedette::base::model::info::Info;
use vedette::base::resp::Reply;

/// A field of an instance map, RESP2 shape.
pub(crate) fn field(map: &Reply, name: &str) -> Option<String> {
    let items = map.as_array()?;
    let at = items.iter().step_by(2).position(|key| key.as_str() == Some(name))?;
    items.get(at * 2 + 1)?.as_str().map(str::to_owned)
}

/// ID, address and state of every sentinel, from `SENTINEL PEERS` on `port`.
pub(crate) fn peers(port: u16) -> Vec<(u64, String, String)> {
    let Some(reply) = Wire::once(port, &["SENTINEL", "PEERS"]) else { return Vec::new() };
    let one =
        |map: &Reply| Some((field(map, "id")?.parse().ok()?, field(map, "address")?, field(map, "state")?));
    reply.as_array().map_or_else(Vec::new, |maps| maps.iter().filter_map(one).collect())
}

/// `None` if the process does not answer or has no such field.
pub(crate) fn info_field(port: u16, field: &str) -> Option<String> {
    let reply = Wire::try_connect(port)?.try_ask(&["INFO"])?;
    Info::parse(reply.as_str()?).get(field).map(str::to_owned)
}

pub(crate) fn report(port: u16) -> Option<ServerReport> {
    ServerReport::decode(&info_field(port, "vedette_cluster")?)
}
