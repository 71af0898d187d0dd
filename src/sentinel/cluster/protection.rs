//! Compares how well the source and the target of a move protect its keys. A weaker durability mode is refused in
//! `durability`. Weaker persistence holds every move, because a server has no AOF by default. The other differences
//! were chosen, so they hold only an automatic move, and are a warning for an operator's command.

use super::view::ClusterView;
use super::warnings::sentence;
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::PlannedMove;
use crate::base::model::persistence::Persistence;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{Cluster, MOVE_RANGES_MAX, NewMove};
use std::collections::BTreeSet;

/// Below this, a snapshot is so short that small moves, which pause fewer keys, are better.
const SHARED_SNAPSHOT_BYTES_MIN: u64 = 64 << 20;

fn persistence(view: ClusterView<'_>, address: &Address) -> Option<Persistence> {
    view.registry.get(address)?.last_known_info.as_ref()?.bundled.as_ref()?.persistence
}

/// What the target lacks of the source's persistence, and the setting that provides it.
pub(super) fn weaker_persistence(
    view: ClusterView<'_>,
    source: &Group,
    target: &Group,
) -> Option<(&'static str, &'static str)> {
    let best = |group: &Group| group.instances().filter_map(|address| persistence(view, address)).max();
    let needed = best(source)?;
    let lack = match best(target).filter(|kind| *kind < needed)? {
        Persistence::None => "no persistence",
        _ => "no append-only file",
    };
    Some((lack, if needed == Persistence::Aof { "appendonly yes" } else { "save 'SECONDS CHANGES'" }))
}

/// What the target has that is weaker than in the source.
pub(super) fn weakness(view: ClusterView<'_>, source: &Group, target: &Group) -> Option<&'static str> {
    let continues = |group: &Group| !group.settings.when_degraded.is_refuse();
    match weaker_persistence(view, source, target) {
        Some((lack, _)) => Some(lack),
        None if target.replicas.is_empty() && !source.replicas.is_empty() => Some("no replica"),
        None if source.settings.safe() && !target.settings.safe() => Some("mode available"),
        None if !source.settings.durability.is_async() && continues(target) && !continues(source) => {
            Some("when-degraded continue")
        }
        None => None,
    }
}

pub(super) fn warning(view: ClusterView<'_>, moves: &[PlannedMove]) -> Option<String> {
    let describe = |planned: &PlannedMove| {
        let weakness =
            weakness(view, view.ledger.group(&planned.source)?, view.ledger.group(&planned.target)?)?;
        Some(format!("{} ({weakness})", planned.target))
    };
    let targets: BTreeSet<String> = moves.iter().filter_map(describe).collect();
    sentence("Targets protect keys less than their sources do", targets.iter(), "configure the shards alike")
}

/// Joins consecutive moves between the same shards if each would cost the target a large snapshot.
pub(super) fn share_snapshots(
    view: ClusterView<'_>,
    cluster: &Cluster,
    mut moves: Vec<NewMove>,
) -> Vec<NewMove> {
    let is_costly = |new: &NewMove| {
        let (source, target) = (view.ledger.group(&new.source)?, view.ledger.group(&new.target)?);
        let bytes = view.report(&source.master)?.data_bytes.max(view.report(&target.master)?.data_bytes);
        let saves = target.instances().any(|at| persistence(view, at) == Some(Persistence::Snapshots));
        Some(saves && bytes >= SHARED_SNAPSHOT_BYTES_MIN)
    };
    // A cache cannot evict the keys of a running move, so one move must not fill it.
    let is_too_large = |new: &NewMove, slots: &SlotSet| {
        let target = view.report(&view.ledger.group(&new.target)?.master)?;
        let capacity = target.free_bytes?.saturating_add(target.data_bytes);
        Some(view.estimate_bytes(cluster, &new.source, slots)? > capacity / 2)
    };
    moves.dedup_by(|next, kept| {
        let joined = kept.slots.union(&next.slots);
        let joins = (&next.source, &next.target) == (&kept.source, &kept.target)
            && joined.ranges().len() <= MOVE_RANGES_MAX
            && is_costly(kept) == Some(true)
            && is_too_large(kept, &joined) != Some(true);
        if joins {
            kept.slots = joined;
        }
        joins
    });
    moves
}
