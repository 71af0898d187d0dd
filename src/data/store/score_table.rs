//! The scores of a large sorted set, by member.
//!
//! An entry with an inline member takes 32 bytes. A longer member is on the heap, where the tree shares it, and needs
//! only 20. A member's length selects one of two tables, each of which is allocated on first use.

use super::bytes::{INLINE_BYTES_MAX, SmallBytes};
use super::cow::Retained;
use super::defrag::{Block, Cycle, Defrag};
use super::pieces::Piece;
use super::seed::HashSeed;
use super::table::{CowEntry, Keyed, Table};
use super::tree::{Scored, Tree};
use super::unaligned::UnalignedArc;

fn is_long(member: &[u8]) -> bool {
    (INLINE_BYTES_MAX + 1..=UnalignedArc::LEN_MAX).contains(&member.len())
}

/// An entry of either table.
trait ScoreEntry: Keyed {
    /// An entry that points to the same member.
    fn sharing(scored: &Scored) -> Self;

    fn to_scored(&self) -> Scored;

    fn score(&self) -> f64;

    fn set_score(&mut self, score: f64);
}

impl Keyed for Scored {
    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }

    #[inline]
    fn key(&self) -> &[u8] {
        &self.member
    }
}

impl CowEntry for Scored {
    fn share(&self) -> Self {
        Scored::share(self)
    }

    fn heap_bytes(&self) -> usize {
        self.member.heap_bytes()
    }
}

impl ScoreEntry for Scored {
    #[inline]
    fn sharing(scored: &Scored) -> Self {
        scored.share()
    }

    #[inline]
    fn to_scored(&self) -> Scored {
        self.share()
    }

    #[inline]
    fn score(&self) -> f64 {
        self.score
    }

    #[inline]
    fn set_score(&mut self, score: f64) {
        self.score = score;
    }
}

/// A clone shares the member.
#[derive(Clone)]
pub(crate) struct LongScored {
    score: [u8; 8],
    member: UnalignedArc,
}

const _: () = assert!(size_of::<LongScored>() == 12 + size_of::<usize>());

impl LongScored {
    pub(super) fn parts(&self) -> (&[u8], f64) {
        (&self.member, self.score())
    }
}

impl Keyed for LongScored {
    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }

    #[inline]
    fn key(&self) -> &[u8] {
        &self.member
    }
}

impl CowEntry for LongScored {
    fn heap_bytes(&self) -> usize {
        SmallBytes::shared_bytes(self.member.len())
    }
}

impl ScoreEntry for LongScored {
    #[inline]
    fn sharing(scored: &Scored) -> Self {
        LongScored { score: scored.score.to_ne_bytes(), member: scored.member.to_arc().into() }
    }

    #[inline]
    fn to_scored(&self) -> Scored {
        Scored { score: self.score(), member: SmallBytes::from_arc(self.member.to_arc()) }
    }

    #[inline]
    fn score(&self) -> f64 {
        f64::from_ne_bytes(self.score)
    }

    #[inline]
    fn set_score(&mut self, score: f64) {
        self.score = score.to_ne_bytes();
    }
}

/// See [`ScoreTable::defrag_members`].
impl Defrag for LongScored {
    fn defrag(&mut self, _: &mut Cycle) {}
}

type LazyTable<T> = Option<Box<Table<T>>>;

#[inline]
fn allocated<'t, T: Keyed>(table: &'t mut LazyTable<T>, seed: &HashSeed) -> &'t mut Table<T> {
    table.get_or_insert_with(|| Box::new(Table::new(seed.clone())))
}

pub(super) struct ScoreTable {
    /// A scan needs both tables in the same order.
    seed: HashSeed,
    general: LazyTable<Scored>,
    long: LazyTable<LongScored>,
}

impl ScoreTable {
    /// Creates a table with room for `len` members. `texts` must include the long ones.
    pub(super) fn with_capacity<'a>(
        seed: &HashSeed,
        len: usize,
        texts: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        ScoreTable::with_lengths(seed, len, texts.filter(|text| is_long(text)).count())
    }

    fn with_lengths(seed: &HashSeed, len: usize, long_len: usize) -> Self {
        ScoreTable {
            seed: seed.clone(),
            general: (len > long_len).then(|| Box::new(Table::with_capacity(seed, len - long_len))),
            long: (long_len > 0).then(|| Box::new(Table::with_capacity(seed, long_len))),
        }
    }

    /// The table for a copy of this table's tree.
    pub(super) fn clone_for(&self, tree: &Tree) -> Self {
        let mut copy = ScoreTable::with_lengths(&self.seed, tree.len(), self.lengths().1);
        tree.visit(0..tree.len(), &mut |scored| _ = copy.add(scored));
        copy
    }

    fn lengths(&self) -> (usize, usize) {
        (self.general.as_deref().map_or(0, Table::len), self.long.as_deref().map_or(0, Table::len))
    }

    #[inline]
    pub(super) fn get(&self, member: &[u8]) -> Option<f64> {
        match is_long(member) {
            true => self.long.as_ref()?.get(member).map(ScoreEntry::score),
            false => self.general.as_ref()?.get(member).map(ScoreEntry::score),
        }
    }

    /// Adds an entry that shares this member, unless the member exists. Returns whether it did.
    pub(super) fn add(&mut self, scored: &Scored) -> bool {
        fn add_to<T: ScoreEntry>(table: &mut Table<T>, scored: &Scored) -> bool {
            let spot = table.locate(&scored.member);
            if spot.bucket.is_none() {
                table.insert_at(spot, T::sharing(scored));
            }
            spot.bucket.is_none()
        }
        match is_long(&scored.member) {
            true => add_to(allocated(&mut self.long, &self.seed), scored),
            false => add_to(allocated(&mut self.general, &self.seed), scored),
        }
    }

    /// Sets a score here and in the tree, and returns the previous one.
    #[inline]
    pub(super) fn insert(&mut self, tree: &mut Tree, score: f64, member: &[u8]) -> Option<f64> {
        fn insert_into<T: ScoreEntry>(
            table: &mut Table<T>,
            tree: &mut Tree,
            score: f64,
            member: &[u8],
        ) -> Option<f64> {
            let spot = table.locate(member);
            if let Some(entry) = table.at_mut(spot) {
                let old = entry.score();
                // 0 and -0 compare equal, so neither replaces the other.
                if old != score {
                    entry.set_score(score);
                    tree.remove(old, member);
                    tree.insert(entry.to_scored());
                }
                return Some(old);
            }
            let scored = Scored { score, member: SmallBytes::shareable(member) };
            table.insert_at(spot, T::sharing(&scored));
            tree.insert(scored);
            None
        }
        match is_long(member) {
            true => insert_into(allocated(&mut self.long, &self.seed), tree, score, member),
            false => insert_into(allocated(&mut self.general, &self.seed), tree, score, member),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match is_long(member) {
            true => self.long.as_mut()?.remove_and_shrink(member).map(|entry| entry.score()),
            false => self.general.as_mut()?.remove_and_shrink(member).map(|entry| entry.score),
        }
    }

    pub(super) fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8], f64)) -> u64 {
        let general = self.general.as_deref().filter(|table| !table.is_empty());
        match (general, self.long.as_deref().filter(|table| !table.is_empty())) {
            (None, None) => 0,
            (Some(general), None) => general.scan(cursor, count, |entry| visit(entry.key(), entry.score)),
            (None, Some(long)) => long.scan(cursor, count, |entry| visit(entry.key(), entry.score())),
            (Some(general), Some(long)) => {
                let (general, long, next) = general.scan_with(long, cursor, count);
                general.into_iter().for_each(|entry| visit(entry.key(), entry.score));
                long.into_iter().for_each(|entry| visit(entry.key(), entry.score()));
                next
            }
        }
    }

    /// Whether a table is large enough to benefit from prefetching.
    pub(super) fn is_large(&self) -> bool {
        self.general.as_deref().is_some_and(Table::is_far) || self.long.as_deref().is_some_and(Table::is_far)
    }

    /// As [`Table::look_ahead`], in the table that has most members.
    pub(super) fn look_ahead<'k>(
        &self,
        members: impl Iterator<Item = (usize, &'k [u8])>,
        look: impl Fn(&[u8]),
    ) {
        let (general_len, long_len) = self.lengths();
        match (&self.general, &self.long) {
            (_, Some(long)) if long_len > general_len => {
                long.look_ahead(members, |_, _, entry| look(entry.key()))
            }
            (Some(general), _) => general.look_ahead(members, |_, _, entry| look(entry.key())),
            _ => {}
        }
    }

    pub(super) fn share(&mut self, retained: &Retained) -> Vec<Piece> {
        let general = self.general.iter_mut().flat_map(|table| table.share(retained).map(Piece::ZSet));
        general
            .chain(self.long.iter_mut().flat_map(|table| table.share(retained).map(Piece::LongZSet)))
            .collect()
    }

    /// Heap memory, including that of the members.
    pub(super) fn heap_bytes(&self) -> usize {
        self.general.as_deref().map_or(0, |table| size_of_val(table) + table.total_bytes())
            + self.long.as_deref().map_or(0, |table| size_of_val(table) + table.total_bytes())
    }

    /// Neither the table nor the tree can move a member by itself.
    pub(super) fn defrag_members(&mut self, tree: &mut Tree, cycle: &mut Cycle) {
        let Some(table) = &mut self.long else { return };
        cycle.each(table.segment_count(), |cycle, segment| {
            let Some(entries) = table.unshared_entries(segment) else { return };
            cycle.each(entries.len(), |cycle, at| {
                let Some(entry) = entries.get_mut(at) else { return };
                let reallocate = |entry: &mut LongScored| {
                    let copy = Scored { score: entry.score(), member: SmallBytes::shareable(entry.key()) };
                    tree.share_member(&copy);
                    *entry = LongScored::sharing(&copy);
                };
                cycle.block(
                    entry,
                    |entry| Block { bytes: entry.heap_bytes(), ..Block::of(entry.key()) },
                    reallocate,
                );
            });
        });
    }
}

impl Defrag for ScoreTable {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.general, &mut self.long]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use std::collections::BTreeMap;

    #[test]
    fn scans_snapshots_and_copies_cover_both_tables() {
        let (mut table, mut tree) = (ScoreTable::with_lengths(&HashSeed::new(1), 0, 0), Tree::default());
        let (mut model, mut rng) = (BTreeMap::new(), Rng::with_seed(1));
        for _ in 0..4000 {
            let width = INLINE_BYTES_MAX + rng.usize(..2);
            let (member, score) = (format!("{:0width$}", rng.u32(..1000)).into_bytes(), rng.f64());
            assert_eq!(table.insert(&mut tree, score, &member), model.insert(member, score));
        }
        let (pieces, copy, mut cursor) =
            (table.share(&Retained::default()), table.clone_for(&tree.clone()), 0);
        loop {
            let mut page = Vec::new();
            cursor = table.scan(cursor, 20, |member, score| page.push((member.to_vec(), score)));
            for (member, score) in page {
                assert!(table.remove(&member) == Some(score) && tree.remove(score, &member));
            }
            if cursor == 0 {
                break;
            }
        }
        assert!(table.lengths() == (0, 0) && tree.is_empty());
        assert!(model.iter().all(|(member, &score)| copy.get(member) == Some(score)));
        let shared =
            pieces.iter().flat_map(Piece::scored_members).map(|(member, score)| (member.to_vec(), score));
        assert!(model == shared.collect());
    }
}
