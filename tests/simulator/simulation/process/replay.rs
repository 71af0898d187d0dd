//! Rebuilds data from archived objects in a replica's core, as `archive/replay` does. That module allocates 65,536
//! databases, which would take longer than the rest of a world.

use super::Options;
use super::contents::writes_of;
use crate::simulation::values::Values;
use vedette::base::model::{Address, ReplId};
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::Now;
use vedette::data::rdb;
use vedette::server::{Action, Input, Server};

pub fn replayed_writes(
    now: Now,
    is_clustered: bool,
    snapshot: &[u8],
    stream: &[u8],
) -> Result<Values, Box<dyn std::error::Error>> {
    let config = Options { is_clustered, ..Options::default() }.config(1, Some(&Address::new("archive", 1)));
    let (mut server, mut actions) = (Server::new(config, 0, now), Vec::new());
    server.take_up_role(now, None);
    server.handle(now, Input::Tick, &mut actions);
    let generation = actions.into_iter().find_map(|action| match action {
        Action::Follow { generation } => Some(generation),
        _ => None,
    });
    let generation = generation.expect("a server with `replicaof` follows its master");
    let loaded = rdb::load(snapshot, server.link_seed(), None)?;
    server.link_install_snapshot(now, generation, loaded, ReplId::random(&mut Rng::with_seed(0)), 0)?;
    if server.link_stream(now, generation, stream)?.consumed < stream.len() {
        return Err("the stream ends inside a transaction".into());
    }
    Ok(writes_of(server.keyspace()))
}
