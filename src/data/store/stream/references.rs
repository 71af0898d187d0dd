//! The first entries that consumer groups still need. XADD with ACKED asks for them at every call, and must not visit
//! thousands of groups each time.

use super::group::Group;
use super::id::StreamId;
use crate::data::store::bytes::SmallBytes;
use crate::data::store::sorted_map::SortedMap;

/// With fewer groups, visiting them is cheap and nothing is stored.
const CACHED_GROUPS_MIN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    /// Every group has read the entries up to this ID.
    pub(super) read_by_all: StreamId,
    /// No group has a pending entry before this ID.
    pub(super) first_pending: StreamId,
}

impl Bounds {
    pub(super) const NONE: Bounds = Bounds { read_by_all: StreamId::MAX, first_pending: StreamId::MAX };
}

#[derive(Clone, Default)]
pub(super) struct BoundsCache(Option<Box<Cached>>);

#[derive(Clone)]
struct Cached {
    /// `None` once any group may have changed.
    bounds: Option<Bounds>,
    /// The group that had read least. It usually still holds the stream back after others have changed.
    slowest: Box<[u8]>,
}

/// The cache is not part of the value.
impl PartialEq for BoundsCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl BoundsCache {
    pub(super) const EMPTY: BoundsCache = BoundsCache(None);

    /// Must be called before a group is changed, added or removed.
    #[inline]
    pub(super) fn invalidate(&mut self) {
        if let Some(cached) = &mut self.0 {
            cached.bounds = None;
        }
    }

    /// Returns `None` if a group has not read `first_id`, so that no entry can be removed.
    pub(super) fn get(
        &mut self,
        groups: &SortedMap<SmallBytes, Group>,
        first_id: StreamId,
    ) -> Option<Bounds> {
        let bounds = match self.0.as_deref() {
            Some(&Cached { bounds: Some(bounds), .. }) => bounds,
            Some(Cached { slowest, .. })
                if groups.get(&slowest[..]).is_some_and(|it| it.last_id < first_id) =>
            {
                return None;
            }
            _ => self.compute(groups),
        };
        (bounds.read_by_all >= first_id).then_some(bounds)
    }

    fn compute(&mut self, groups: &SortedMap<SmallBytes, Group>) -> Bounds {
        let (mut bounds, mut slowest) = (Bounds::NONE, &[][..]);
        for (name, group) in groups.iter() {
            if group.last_id < bounds.read_by_all {
                (bounds.read_by_all, slowest) = (group.last_id, name.as_slice());
            }
            if let Some(&id) = group.pending_entries().first_key() {
                bounds.first_pending = bounds.first_pending.min(id);
            }
        }
        self.0 = (groups.len() >= CACHED_GROUPS_MIN)
            .then(|| Box::new(Cached { bounds: Some(bounds), slowest: slowest.into() }));
        bounds
    }
}

#[cfg(test)]
mod tests {
    use super::super::group::Pending;
    use super::super::node::NodeLimits;
    use super::super::{Keep, Stream, Trim};
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn trimming_removes_exactly_the_unreferenced_entries_while_groups_change() {
        let (mut rng, mut stream, mut total) = (Rng::with_seed(1), Stream::default(), 0);
        let limits = NodeLimits { bytes: 0, entries: 4 };
        for ms in 20..3000 {
            stream.push(StreamId::new(ms, 0), &[b"f", b"v"], limits);
            let (name, near) =
                ([rng.u8(..2 * CACHED_GROUPS_MIN as u8)], StreamId::new(ms - rng.u64(..20), 0));
            match rng.u8(..12) {
                0 => _ = stream.remove_group(&name),
                1..=3 => _ = stream.add_group(&name, Group::new(near, None)),
                4 => stream.group_mut(&name).into_iter().for_each(|group| group.last_id = near),
                5 => stream.group_mut(&name).into_iter().for_each(|it| it.assign(near, Pending::released(1))),
                6 => stream
                    .groups_mut()
                    .for_each(|(_, group)| *group = Group::new(StreamId::new(ms + 5, 0), None)),
                _ => {}
            }
            let ids = stream.range(StreamId::ZERO, StreamId::MAX).map(|entry| entry.id);
            let expected = Vec::from_iter(ids.filter(|&id| !stream.is_referenced(id)));
            let mut removed = Vec::new();
            let trim = Trim { keep: Keep::Len(0), approximate: false, limit: 0 };
            stream.trim_entries(trim, true, |id| removed.push(id));
            assert_eq!(removed, expected, "{ms}");
            total += removed.len();
        }
        assert!(total > 2000, "{total}");
    }
}
