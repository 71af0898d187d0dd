//! The hash table encoding of a set.
//!
//! A general entry takes 24 bytes, which is wasteful for numbers and for members on the heap. A set with many such
//! members keeps them in a second table with entries of 12 bytes. A member's length selects its table, so a lookup
//! searches only one, and no member forces a conversion of a large set.

use super::bytes::{INLINE_BYTES_MAX, SHARED_ELEMENT_BYTES_MIN, SmallBytes};
use super::cow::Retained;
use super::defrag::{Cycle, Defrag};
use super::pieces::Piece;
use super::seed::HashSeed;
use super::table::{CowEntry, Keyed, Table};
use super::unaligned::UnalignedBytes;
use crate::base::stdx::Rng;

/// Enough for every 32-bit integer.
const SHORT_BYTES_MAX: usize = 11;
/// With fewer compact members, a second table would save little or nothing.
const COMPACT_MEMBERS_MIN: usize = 64;
/// A set that became a table while it was small gets the second table at this length.
const REVIEW_LEN: usize = 128;

/// The unused values of this byte mark a member on the heap.
#[derive(Clone, Copy)]
#[repr(u8)]
#[rustfmt::skip]
enum ShortLen { L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11 }

#[derive(Clone)]
pub(crate) struct CompactMember(Repr);

#[derive(Clone)]
enum Repr {
    Short { data: [u8; SHORT_BYTES_MAX], len: ShortLen },
    Heap(UnalignedBytes<1>),
}

const _: () = assert!(size_of::<CompactMember>() == 12);

impl CompactMember {
    #[inline]
    fn new(member: &[u8]) -> Self {
        use ShortLen::{L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11};
        const LENGTHS: [ShortLen; SHORT_BYTES_MAX + 1] = [L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11];
        let Some(&len) = LENGTHS.get(member.len()) else { return CompactMember(Repr::Heap(member.into())) };
        let mut data = [0; SHORT_BYTES_MAX];
        data[..member.len()].copy_from_slice(member);
        CompactMember(Repr::Short { data, len })
    }
}

impl Keyed for CompactMember {
    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }

    #[inline]
    fn key(&self) -> &[u8] {
        match &self.0 {
            Repr::Short { data, len } => &data[..*len as usize],
            Repr::Heap(bytes) => bytes,
        }
    }
}

impl CowEntry for CompactMember {
    #[inline]
    fn heap_bytes(&self) -> usize {
        if let Repr::Heap(bytes) = &self.0 { bytes.len() } else { 0 }
    }
}

/// The others are either inline only in a general entry, or long enough for a snapshot to share.
#[inline]
fn is_compact(member: &[u8]) -> bool {
    member.len() <= SHORT_BYTES_MAX
        || (INLINE_BYTES_MAX + 1..SHARED_ELEMENT_BYTES_MIN).contains(&member.len())
}

#[derive(Clone)]
pub(super) struct SetTable {
    general: Table<SmallBytes>,
    /// If it exists, it has all compact members.
    compact: Option<Box<Table<CompactMember>>>,
}

impl SetTable {
    pub(super) fn new(seed: &HashSeed, members: &[impl std::ops::Deref<Target = [u8]>]) -> Self {
        let compact_len = members.iter().filter(|member| is_compact(member)).count();
        let compact =
            (compact_len >= COMPACT_MEMBERS_MIN).then(|| Box::new(Table::with_capacity(seed, compact_len)));
        let general =
            Table::with_capacity(seed, members.len() - if compact.is_some() { compact_len } else { 0 });
        let mut table = SetTable { general, compact };
        members.iter().for_each(|member| _ = table.insert(member));
        table
    }

    pub(super) fn len(&self) -> usize {
        self.general.len() + self.compact.as_ref().map_or(0, |compact| compact.len())
    }

    pub(super) fn contains(&self, member: &[u8]) -> bool {
        match &self.compact {
            Some(compact) if is_compact(member) => compact.get(member).is_some(),
            _ => self.general.get(member).is_some(),
        }
    }

    /// Whether the member is new.
    pub(super) fn insert(&mut self, member: &[u8]) -> bool {
        fn insert_into<T: Keyed>(table: &mut Table<T>, member: &[u8], entry: impl Fn(&[u8]) -> T) -> bool {
            let spot = table.locate(member);
            if spot.bucket.is_none() {
                table.insert_at(spot, entry(member));
            }
            spot.bucket.is_none()
        }
        match &mut self.compact {
            Some(compact) if is_compact(member) => insert_into(compact, member, CompactMember::new),
            Some(_) => insert_into(&mut self.general, member, SmallBytes::element),
            None => {
                let is_new = insert_into(&mut self.general, member, SmallBytes::element);
                if is_new && self.general.len() == REVIEW_LEN {
                    self.add_compact_table();
                }
                is_new
            }
        }
    }

    #[cold]
    fn add_compact_table(&mut self) {
        if self.iter().filter(|member| is_compact(member)).count() >= COMPACT_MEMBERS_MIN {
            *self = SetTable::new(self.general.seed(), &Vec::from_iter(self.iter()));
        }
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.compact {
            Some(compact) if is_compact(member) => compact.remove_and_shrink(member).is_some(),
            _ => self.general.remove_and_shrink(member).is_some(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let compact = self.compact.iter().flat_map(|compact| compact.iter().map(Keyed::key));
        compact.chain(self.general.iter().map(Keyed::key))
    }

    /// Visits the members until `visit` returns false. A segment is in about the order of insertion, so it is read in
    /// strides, which mixes old and new members from the start.
    pub(super) fn visit_spread_while<'a>(&'a self, mut visit: impl FnMut(&'a [u8]) -> bool) {
        const STRIDE: usize = 16;
        fn all<'t, T: Keyed>(table: &'t Table<T>, visit: &mut impl FnMut(&'t [u8]) -> bool) -> bool {
            (0..table.segment_count()).map(|number| table.segment(number)).all(|segment| {
                let mut order = (0..STRIDE).flat_map(|first| (first..segment.len()).step_by(STRIDE));
                order.all(|at| segment.get(at).is_none_or(|member| visit(member.key())))
            })
        }
        if self.compact.as_deref().is_none_or(|compact| all(compact, &mut visit)) {
            all(&self.general, &mut visit);
        }
    }

    pub(super) fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8])) -> u64 {
        match self.compact.as_deref().filter(|compact| !compact.is_empty()) {
            None => self.general.scan(cursor, count, |member| visit(member)),
            Some(compact) if self.general.is_empty() => {
                compact.scan(cursor, count, |member| visit(member.key()))
            }
            Some(compact) => {
                let (compact, general, next) = compact.scan_with(&self.general, cursor, count);
                compact
                    .into_iter()
                    .map(Keyed::key)
                    .chain(general.into_iter().map(Keyed::key))
                    .for_each(visit);
                next
            }
        }
    }

    pub(super) fn random(&self, rng: &mut Rng) -> Option<&[u8]> {
        match &self.compact {
            Some(compact) if self.general.is_empty() || rng.usize(..self.len()) < compact.len() => {
                compact.random(rng).map(Keyed::key)
            }
            _ => self.general.random(rng).map(Keyed::key),
        }
    }

    pub(super) fn pop_random(&mut self, rng: &mut Rng, mut take: impl FnMut(&[u8])) {
        let len = self.len();
        match &mut self.compact {
            Some(compact) if self.general.is_empty() || rng.usize(..len) < compact.len() => {
                compact.pop_random(rng).iter().for_each(|member| take(member.key()))
            }
            _ => self.general.pop_random(rng).iter().for_each(|member| take(member)),
        }
    }

    /// Whether the set is large enough to benefit from prefetching.
    pub(super) fn is_large(&self) -> bool {
        self.general.is_far() || self.compact.as_ref().is_some_and(|compact| compact.is_far())
    }

    /// As [`Table::look_ahead`], in the table that has most members.
    pub(super) fn look_ahead<'k>(
        &self,
        members: impl Iterator<Item = (usize, &'k [u8])>,
        look: impl Fn(&[u8]),
    ) {
        match &self.compact {
            Some(compact) if compact.len() > self.general.len() => {
                compact.look_ahead(members, |_, _, member| look(member.key()))
            }
            _ => self.general.look_ahead(members, |_, _, member| look(member)),
        }
    }

    pub(super) fn share(&mut self, retained: &Retained) -> Vec<Piece> {
        let compact =
            self.compact.iter_mut().flat_map(|compact| compact.share(retained).map(Piece::ShortSet));
        compact.chain(self.general.share(retained).map(Piece::Set)).collect()
    }

    /// Heap memory, including that of the members.
    pub(super) fn heap_bytes(&self) -> usize {
        self.compact.as_deref().map_or(0, |compact| size_of_val(compact) + compact.total_bytes())
            + self.general.total_bytes()
    }
}

impl Defrag for SetTable {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.general, &mut self.compact]);
    }
}

impl Defrag for CompactMember {
    fn defrag(&mut self, cycle: &mut Cycle) {
        if let Repr::Heap(bytes) = &mut self.0 {
            bytes.defrag(cycle);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn numbers(count: u32) -> SetTable {
        SetTable::new(
            &HashSeed::new(1),
            &Vec::from_iter((0..count).map(|n| (u32::MAX - n).to_string().into_bytes())),
        )
    }

    #[test]
    fn numbers_stay_compact_beside_a_long_member() {
        let mut table = numbers(20_000);
        table.insert(b"a member that is not short");
        assert!(table.heap_bytes() < 18 * table.len(), "{}", table.heap_bytes());
    }

    #[test]
    fn a_set_that_starts_small_gets_compact_entries_for_members_on_the_heap() {
        let (mut table, member) = (numbers(0), |n: usize| format!("{n:036}").into_bytes());
        assert!((0..5000).all(|n| table.insert(&member(n))));
        assert!(table.heap_bytes() < (36 + 18) * 5000, "{}", table.heap_bytes());
        assert!((0..300).all(|len| table.insert(&vec![b'x'; len])));
        assert!((0..300).all(|len| table.remove(&vec![b'x'; len])));
        assert!(table.len() == 5000 && (0..5000).all(|n| table.contains(&member(n))));
    }

    #[test]
    fn scans_snapshots_and_random_members_cover_both_tables() {
        let mut table = numbers(1500);
        (0..500).for_each(|n| assert!(table.insert(format!("{n:012}").as_bytes())));
        let all: BTreeSet<Vec<u8>> = table.iter().map(<[u8]>::to_vec).collect();
        assert_eq!(all.len(), 2000);
        let mut rng = Rng::with_seed(1);
        let long = (0..2000).filter(|_| !is_compact(table.random(&mut rng).unwrap())).count();
        assert!((420..580).contains(&long), "{long}");
        let (pieces, mut cursor) = (table.share(&Retained::default()), 0);
        loop {
            let mut page = Vec::new();
            cursor = table.scan(cursor, 20, |member| page.push(member.to_vec()));
            assert!(page.iter().all(|member| table.contains(member) && table.remove(member)));
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(table.len(), 0);
        assert!(all == pieces.iter().flat_map(Piece::set_members).map(<[u8]>::to_vec).collect());
    }

    #[test]
    fn spread_visit_covers_both_tables_and_can_stop_early() {
        let mut table = numbers(1500);
        (0..500).for_each(|n| assert!(table.insert(format!("{n:012}").as_bytes())));
        for wanted in [1, 1500, 1501, 2001] {
            let mut seen = BTreeSet::new();
            table.visit_spread_while(|member| {
                assert!(table.contains(member) && seen.insert(member));
                seen.len() < wanted
            });
            assert_eq!(seen.len(), wanted.min(2000));
        }
    }
}
