//! Fuzzes the parser for the reply to `CLUSTER NODES`, which `vedette cluster import` reads from Redis.

use super::{Target, Verdict};
use vedette::base::model::Address;
use vedette::base::model::cluster::nodes::parse_nodes;
use vedette::base::stdx::Rng;

fn node_list(input: &[u8], _: &mut Rng) -> Verdict {
    let Ok(nodes) = parse_nodes(&String::from_utf8_lossy(input), "127.0.0.1") else { return Ok(()) };
    let is_usable =
        |address: &Address| address.port != 0 && address.host.bytes().all(|b| b.is_ascii_graphic());
    match nodes.iter().filter_map(|node| node.address.as_ref()).find(|address| !is_usable(address)) {
        Some(address) => Err(format!("the address {address:?} was accepted")),
        None => Ok(()),
    }
}

#[test]
fn cluster_nodes() {
    Target { name: "cluster_nodes", mutations: 500, memory_max: 4 << 20, judge: node_list }.run();
}
