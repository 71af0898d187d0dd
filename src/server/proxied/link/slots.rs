//! Commands for all keys on an attached link in a cluster. They are routed by the slots that they must cover, so
//! that the proxy neither misses a moved slot nor counts it twice.

use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::session::Session;
use crate::data::commands::scan::start_slot;
use crate::server::cluster::Cluster;
use crate::server::context::Context;

/// Whether `VPROXY SLOTS` applies to the command.
pub(crate) fn covers_all_keys(name: &str) -> bool {
    matches!(name, "keys" | "dbsize" | "randomkey" | "flushall" | "flushdb")
}

/// The slot by which a request without keys is routed: one that this server cannot serve now, if the request covers
/// any.
pub(crate) fn routing_slot(
    cx: &Context,
    cluster: &Cluster,
    session: &Session,
    name: &str,
    argv: &[&[u8]],
) -> Option<Slot> {
    let covered = match name {
        "scan" => {
            let first = start_slot(argv[1], cx.config.compatibility.has_latest_forms())?;
            &SlotSet::range(first, cx.keyspace.last_visible_slot_from(first))
        }
        _ => session.link.slots.as_ref().filter(|_| covers_all_keys(name))?,
    };
    let served = cluster.own_shard().map(|shard| shard.slots.difference(cluster.waiting_slots()));
    covered.difference(&served.unwrap_or_default()).iter().chain(covered.iter()).next()
}

/// The slots to hide during a command for `covered`, and afterwards. `None` unless the shard has gained slots that
/// the proxy has asked another shard for.
pub(crate) fn hidden_during_and_after(cluster: &Cluster, covered: &SlotSet) -> Option<(SlotSet, SlotSet)> {
    let own = &cluster.own_shard()?.slots;
    (own != covered).then(|| (own.intersection(covered).complement(), own.complement()))
}
