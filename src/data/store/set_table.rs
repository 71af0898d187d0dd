//! The hash table encoding of a set.
//!
//! A general entry takes 24 bytes, which is wasteful for numbers. A set that starts with many short members keeps
//! those in a second table with entries of 12 bytes. A member's length selects its table, so a lookup searches only
//! one, and a long member never forces a conversion of the whole set.

use super::bytes::SmallBytes;
use super::cow::Retained;
use super::defrag::{Cycle, Defrag};
use super::pieces::Piece;
use super::seed::HashSeed;
use super::table::{CowEntry, Keyed, Table};
use crate::base::stdx::Rng;

/// Enough for every 32-bit integer.
const SHORT_BYTES_MAX: usize = 11;
/// With fewer short members, a second table would save little or nothing.
const SHORT_MEMBERS_MIN: usize = 64;

#[derive(Clone)]
pub struct ShortMember {
    len: u8,
    data: [u8; SHORT_BYTES_MAX],
}

impl ShortMember {
    fn new(member: &[u8]) -> Self {
        let mut data = [0; SHORT_BYTES_MAX];
        data[..member.len()].copy_from_slice(member);
        ShortMember { len: member.len() as u8, data }
    }
}

impl Keyed for ShortMember {
    #[inline]
    fn key(&self) -> &[u8] {
        &self.data[..usize::from(self.len)]
    }
}

impl CowEntry for ShortMember {
    fn heap_bytes(&self) -> usize {
        0
    }
}

fn is_short(member: &[u8]) -> bool {
    member.len() <= SHORT_BYTES_MAX
}

#[derive(Clone)]
pub(super) struct SetTable {
    general: Table<SmallBytes>,
    /// If it exists, it has all short members.
    short: Option<Box<Table<ShortMember>>>,
}

impl SetTable {
    pub(super) fn new(seed: &HashSeed, members: &[impl std::ops::Deref<Target = [u8]>]) -> Self {
        let short_len = members.iter().filter(|member| is_short(member)).count();
        let short = (short_len >= SHORT_MEMBERS_MIN).then(|| Box::new(Table::with_capacity(seed, short_len)));
        let general = Table::with_capacity(seed, members.len() - if short.is_some() { short_len } else { 0 });
        let mut table = SetTable { general, short };
        members.iter().for_each(|member| _ = table.insert(member));
        table
    }

    pub(super) fn len(&self) -> usize {
        self.general.len() + self.short.as_ref().map_or(0, |short| short.len())
    }

    pub(super) fn contains(&self, member: &[u8]) -> bool {
        match &self.short {
            Some(short) if is_short(member) => short.get(member).is_some(),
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
        match &mut self.short {
            Some(short) if is_short(member) => insert_into(short, member, ShortMember::new),
            _ => insert_into(&mut self.general, member, SmallBytes::element),
        }
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.short {
            Some(short) if is_short(member) => short.remove_and_shrink(member).is_some(),
            _ => self.general.remove_and_shrink(member).is_some(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let short = self.short.iter().flat_map(|short| short.iter().map(Keyed::key));
        short.chain(self.general.iter().map(Keyed::key))
    }

    pub(super) fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8])) -> u64 {
        match self.short.as_deref().filter(|short| !short.is_empty()) {
            None => self.general.scan(cursor, count, |member| visit(member)),
            Some(short) if self.general.is_empty() => short.scan(cursor, count, |member| visit(member.key())),
            Some(short) => {
                let (short, general, next) = short.scan_with(&self.general, cursor, count);
                short.into_iter().map(Keyed::key).chain(general.into_iter().map(Keyed::key)).for_each(visit);
                next
            }
        }
    }

    pub(super) fn random(&self, rng: &mut Rng) -> Option<&[u8]> {
        match &self.short {
            Some(short) if self.general.is_empty() || rng.usize(..self.len()) < short.len() => {
                short.random(rng).map(Keyed::key)
            }
            _ => self.general.random(rng).map(Keyed::key),
        }
    }

    pub(super) fn pop_random(&mut self, rng: &mut Rng, mut take: impl FnMut(&[u8])) {
        let len = self.len();
        match &mut self.short {
            Some(short) if self.general.is_empty() || rng.usize(..len) < short.len() => {
                short.pop_random(rng).iter().for_each(|member| take(member.key()))
            }
            _ => self.general.pop_random(rng).iter().for_each(|member| take(member)),
        }
    }

    /// Whether the set is large enough to benefit from prefetching.
    pub(super) fn is_large(&self) -> bool {
        self.general.is_far() || self.short.as_ref().is_some_and(|short| short.is_far())
    }

    /// As [`Table::look_ahead`], in the table that has most members.
    pub(super) fn look_ahead<'k>(
        &self,
        members: impl Iterator<Item = (usize, &'k [u8])>,
        look: impl Fn(&[u8]),
    ) {
        match &self.short {
            Some(short) if short.len() > self.general.len() => {
                short.look_ahead(members, |_, _, member| look(member.key()))
            }
            _ => self.general.look_ahead(members, |_, _, member| look(member)),
        }
    }

    pub(super) fn lend(&mut self, retained: &Retained) -> Vec<Piece> {
        let short = self.short.iter_mut().flat_map(|short| short.lend(retained).map(Piece::ShortSet));
        short.chain(self.general.lend(retained).map(Piece::Set)).collect()
    }

    /// Heap memory, including that of the members.
    pub(super) fn heap_bytes(&self) -> usize {
        self.short.as_deref().map_or(0, |short| size_of_val(short) + short.total_bytes())
            + self.general.total_bytes()
    }
}

impl Defrag for SetTable {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.general, &mut self.short]);
    }
}

impl Defrag for ShortMember {
    fn defrag(&mut self, _: &mut Cycle) {}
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
    fn scans_snapshots_and_random_members_cover_both_tables() {
        let mut table = numbers(1500);
        (0..500).for_each(|n| assert!(table.insert(format!("{n:012}").as_bytes())));
        let all: BTreeSet<Vec<u8>> = table.iter().map(<[u8]>::to_vec).collect();
        assert_eq!(all.len(), 2000);
        let mut rng = Rng::with_seed(1);
        let long = (0..2000).filter(|_| !is_short(table.random(&mut rng).unwrap())).count();
        assert!((420..580).contains(&long), "{long}");
        let (pieces, mut cursor) = (table.lend(&Retained::default()), 0);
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
}
