//! A sorted set value: a packed sorted list while small, otherwise a hash table of scores and a tree of
//! ranks.

use super::defrag::{Cycle, Defrag};
use super::footprint::SAMPLES;
use super::listpack::Element;
use super::packed::{self, ElementBytes, Encoded, PAIRS_MAX, Packed};
use super::score_table::ScoreTable;
use super::seed::HashSeed;
use super::tree::{Scored, Tree};
use super::unaligned::UnalignedBox;
use crate::base::stdx::Rng;
use crate::base::stdx::number::exact_integer;
use std::cmp::Ordering;
use std::ops::Range;

/// A sorted set in 15 bytes. The seed and limits needed for the large encoding are passed in.
#[derive(Clone, Default)]
pub struct ZSet(Repr);

#[derive(Clone)]
enum Repr {
    /// Members with their scores, sorted.
    Small(Packed),
    Large(UnalignedBox<Large>),
}

/// The table and the tree point to the same copy of each long member.
struct Large {
    scores: ScoreTable,
    tree: Tree,
}

impl Large {
    fn with_capacity<'a>(seed: &HashSeed, len: usize, members: impl Iterator<Item = Element<'a>>) -> Self {
        let texts =
            members.filter_map(|member| if let Element::Text(text) = member { Some(text) } else { None });
        Large { scores: ScoreTable::with_capacity(seed, len, texts), tree: Tree::default() }
    }

    /// Returns the previous score.
    fn insert(&mut self, score: f64, member: &[u8]) -> Option<f64> {
        self.scores.insert(&mut self.tree, score, member)
    }
}

impl Clone for Large {
    fn clone(&self) -> Self {
        let tree = self.tree.clone();
        Large { scores: self.scores.clone_for(&tree), tree }
    }
}

/// Encodes a score as an integer if it is integral, and otherwise as its 8 bytes.
fn encode_score(score: f64) -> Encoded {
    exact_integer(score + 0.0)
        .map_or_else(|| packed::encode_bytes(&score.to_le_bytes()), packed::encode_integer)
}

#[inline]
fn decode_score(element: Element<'_>) -> f64 {
    match element {
        Element::Integer(value) => value as f64,
        Element::Text(bytes) => bytes.first_chunk().map_or(0.0, |bytes| f64::from_le_bytes(*bytes)),
    }
}

/// A member and score with their offsets in the packed encoding.
struct Pair<'a> {
    at: usize,
    end: usize,
    member: Element<'a>,
    score: f64,
}

impl Pair<'_> {
    #[inline]
    fn order(&self, score: f64, member: &[u8]) -> Ordering {
        let by_score = self.score.partial_cmp(&score).unwrap_or(Ordering::Equal);
        by_score.then_with(|| self.member.bytes(&mut itoa::Buffer::new()).cmp(member))
    }

    fn to_scored(&self) -> Scored {
        Scored { score: self.score, member: ElementBytes::from(self.member).to_small() }
    }
}

/// A named iterator, because the `next` of `iter::from_fn` is not inlined with a closure of this size.
struct Pairs<'a> {
    small: &'a Packed,
    at: usize,
}

impl<'a> Iterator for Pairs<'a> {
    type Item = Pair<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Pair<'a>> {
        let (member, next) = self.small.element(self.at)?;
        let (score, end) = self.small.element(next)?;
        let at = std::mem::replace(&mut self.at, end);
        Some(Pair { at, end, member, score: decode_score(score) })
    }
}

#[inline]
fn pairs(small: &Packed, at: usize) -> Pairs<'_> {
    Pairs { small, at }
}

fn nth(small: &Packed, rank: usize) -> Option<Pair<'_>> {
    pairs(small, small.skip(Packed::FIRST, 2 * rank)?).next()
}

/// The packed encoding of sorted members, if they are distinct and fit it.
fn pack(seed: &HashSeed, members: &[(Element<'_>, f64)], allows_long: bool) -> Option<Packed> {
    let limits = seed.limits().get();
    if members.len() > (limits.zset_entries as usize).min(PAIRS_MAX) {
        return None;
    }
    let members = Vec::from_iter(
        members.iter().map(|&(member, score)| (ElementBytes::from(member), score.to_le_bytes())),
    );
    let fits = allows_long || members.iter().all(|(member, _)| member.len() <= limits.zset_bytes as usize);
    (fits && seed.are_distinct(members.iter().map(|(member, _)| &**member))).then(|| {
        Packed::from_tuples(members.iter().map(|(member, score)| {
            [
                Element::parse(member),
                exact_integer(f64::from_le_bytes(*score) + 0.0)
                    .map_or(Element::Text(score), Element::Integer),
            ]
        }))
    })
}

impl Default for Repr {
    fn default() -> Self {
        Repr::Small(Packed::default())
    }
}

/// Sorts members by score and then by their bytes.
pub(crate) fn sort_members(members: &mut [(Element<'_>, f64)]) {
    members.sort_by(|(one, one_score), (other, other_score)| {
        (one_score + 0.0)
            .total_cmp(&(other_score + 0.0))
            .then_with(|| one.bytes(&mut itoa::Buffer::new()).cmp(other.bytes(&mut itoa::Buffer::new())))
    });
}

impl ZSet {
    /// Builds a sorted set in about linear time. With `was_packed`, long members do not make it a table.
    pub(crate) fn from_members(
        seed: &HashSeed,
        mut members: Vec<(Element<'_>, f64)>,
        was_packed: bool,
    ) -> Self {
        sort_members(&mut members);
        if let Some(small) = pack(seed, &members, was_packed) {
            return ZSet(Repr::Small(small));
        }
        let entries =
            members.into_iter().map(|(member, score)| Scored::new(score, &ElementBytes::from(member)));
        ZSet::from_sorted(seed, entries.collect())
    }

    /// For members that are too many to be held twice. It takes over their allocations.
    pub(crate) fn from_entries(seed: &HashSeed, mut entries: Vec<Scored>) -> Self {
        entries.sort_unstable_by(|one, other| one.order(other.score, &other.member));
        ZSet::from_sorted(seed, entries)
    }

    fn from_sorted(seed: &HashSeed, mut entries: Vec<Scored>) -> Self {
        let members = entries.iter().map(|entry| Element::Text(&entry.member));
        let mut large = Large::with_capacity(seed, entries.len(), members);
        entries.retain(|entry| large.scores.add(entry));
        large.tree = Tree::from_sorted(entries);
        ZSet(Repr::Large(UnalignedBox::new(large)))
    }

    /// Like [`ZSet::visit`] or [`ZSet::visit_back`], but copies no member.
    #[inline]
    pub(crate) fn visit_members<'a>(
        &'a self,
        range: Range<usize>,
        is_reversed: bool,
        mut visit: impl FnMut(Element<'a>, f64),
    ) {
        match &self.0 {
            Repr::Small(_) if range.is_empty() => {}
            Repr::Small(small) => {
                let Some(from) = small.skip(Packed::FIRST, 2 * range.start) else { return };
                let members = pairs(small, from).take(range.len()).map(|pair| (pair.member, pair.score));
                if is_reversed {
                    let mut all = Vec::with_capacity(range.len().min(self.len()));
                    all.extend(members);
                    all.into_iter().rev().for_each(|(member, score)| visit(member, score));
                } else {
                    members.for_each(|(member, score)| visit(member, score));
                }
            }
            Repr::Large(large) => {
                let mut visit = |entry: &'a Scored| visit(Element::Text(&entry.member), entry.score);
                if is_reversed {
                    large.tree.visit_back(range, &mut visit)
                } else {
                    large.tree.visit(range, &mut visit)
                }
            }
        }
    }

    /// The ranks after the members that satisfy `before`, up to the last that satisfies `within`. Each must hold for a
    /// prefix of the order.
    #[inline]
    pub(crate) fn ranks(
        &self,
        before: impl Fn(Element<'_>, f64) -> bool,
        within: impl Fn(Element<'_>, f64) -> bool,
    ) -> Range<usize> {
        let (mut start, mut end) = (0, 0);
        match &self.0 {
            Repr::Small(small) => {
                for pair in pairs(small, Packed::FIRST) {
                    if !within(pair.member, pair.score) {
                        break;
                    }
                    start += usize::from(start == end && before(pair.member, pair.score));
                    end += 1;
                }
            }
            Repr::Large(large) => {
                start = large.tree.count_while(|entry| before(Element::Text(&entry.member), entry.score));
                end = large.tree.count_while(|entry| within(Element::Text(&entry.member), entry.score));
            }
        }
        start..end.max(start)
    }

    /// The ranks must exist.
    pub(crate) fn remove_ranks(&mut self, range: Range<usize>) {
        match &mut self.0 {
            Repr::Small(small) => {
                if let Some(from) = small.skip(Packed::FIRST, 2 * range.start)
                    && let Some(to) = small.skip(from, 2 * range.len())
                {
                    small.replace(from, to, &[], -2 * range.len() as isize);
                }
            }
            Repr::Large(large) => {
                let Large { scores, tree } = &mut **large;
                tree.drain(range, &mut |entry| _ = scores.remove(&entry.member));
            }
        }
    }

    /// Like [`ZSet::remove_ranks`], but returns the members in order.
    pub(crate) fn take_ranks(&mut self, range: Range<usize>) -> Vec<Scored> {
        let mut taken = Vec::with_capacity(range.len());
        let Repr::Small(small) = &mut self.0 else {
            self.visit(range.clone(), &mut |entry| taken.push(entry.share()));
            self.remove_ranks(range);
            return taken;
        };
        // A rank is found by reading from the front, so that is done only once.
        let Some(from) = small.skip(Packed::FIRST, 2 * range.start) else { return taken };
        let mut to = from;
        for pair in pairs(small, from).take(range.len()) {
            taken.push(pair.to_scored());
            to = pair.end;
        }
        small.replace(from, to, &[], -2 * taken.len() as isize);
        taken
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Repr::Small(small) => small.len() / 2,
            Repr::Large(large) => large.tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the score table if it is large enough to benefit from prefetching.
    pub(super) fn large_table(&self) -> Option<&ScoreTable> {
        match &self.0 {
            Repr::Large(large) if large.scores.is_large() => Some(&large.scores),
            _ => None,
        }
    }

    /// Mutable access for copy-on-write sharing only. The contents must not be changed.
    pub(super) fn table_mut(&mut self) -> Option<&mut ScoreTable> {
        match &mut self.0 {
            Repr::Large(large) => Some(&mut large.scores),
            Repr::Small(_) => None,
        }
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.0 {
            Repr::Small(small) => {
                let (at, _) = small.find_pair(&packed::encode(member))?;
                pairs(small, at).next().map(|pair| pair.score)
            }
            Repr::Large(large) => large.scores.get(member),
        }
    }

    /// Sets a member's score, which must not be NaN, and returns the previous score.
    pub fn insert(&mut self, seed: &HashSeed, score: f64, member: &[u8]) -> Option<f64> {
        let is_small = matches!(self.0, Repr::Small(_));
        if is_small && member.len() > seed.limits().get().zset_bytes as usize && self.score(member).is_none()
        {
            self.grow(seed);
        }
        self.insert_as_it_is(seed, score, member)
    }

    /// Like `insert`, but a long member does not trigger conversion to the large encoding. This matches how
    /// Redis loads a listpack.
    pub(crate) fn insert_as_it_is(&mut self, seed: &HashSeed, score: f64, member: &[u8]) -> Option<f64> {
        match &mut self.0 {
            Repr::Small(small) => {
                // Redis stores integral scores of small sets as integers, so -0 becomes 0.
                let score = score + 0.0;
                let encoded = packed::encode(member);
                let found = small.find_pair(&encoded);
                let found = found.and_then(|(at, _)| pairs(small, at).next());
                let found = found.map(|pair| (pair.at, pair.end, pair.score));
                let old = found.map(|(_, _, old)| old);
                if old == Some(score) {
                    return old;
                }
                if let Some((at, end, _)) = found {
                    small.replace(at, end, &[], -2);
                }
                let place = pairs(small, Packed::FIRST)
                    .find(|pair| pair.order(score, member) != Ordering::Less)
                    .map_or(small.end(), |pair| pair.at);
                small.replace(place, place, &[&encoded, &encode_score(score)], 2);
                let pairs_max = (seed.limits().get().zset_entries as usize).min(PAIRS_MAX);
                if old.is_none() && small.len() / 2 > pairs_max {
                    self.grow(seed);
                }
                old
            }
            Repr::Large(large) => large.insert(score, member),
        }
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        match &mut self.0 {
            Repr::Small(small) => {
                let (at, _) = small.find_pair(&packed::encode(member))?;
                let (end, score) = pairs(small, at).next().map(|pair| (pair.end, pair.score))?;
                small.replace(at, end, &[], -2);
                Some(score)
            }
            Repr::Large(large) => {
                let score = large.scores.remove(member)?;
                large.tree.remove(score, member);
                Some(score)
            }
        }
    }

    /// Converts to the large encoding.
    pub(crate) fn grow(&mut self, seed: &HashSeed) {
        if let Repr::Small(small) = &self.0 {
            let members = pairs(small, Packed::FIRST).map(|pair| pair.member);
            let mut large = Large::with_capacity(seed, small.len() / 2, members);
            pairs(small, Packed::FIRST)
                .for_each(|pair| _ = large.insert(pair.score, &ElementBytes::from(pair.member)));
            self.0 = Repr::Large(UnalignedBox::new(large));
        }
    }

    pub(crate) fn members(&self, range: Range<usize>) -> Vec<(Element<'_>, f64)> {
        let mut members = Vec::with_capacity(range.len());
        self.visit_members(range, false, |member, score| members.push((member, score)));
        members
    }

    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        match &self.0 {
            Repr::Small(small) => small.find_pair(&packed::encode(member)).map(|(_, number)| number),
            Repr::Large(large) => large.scores.get(member).map(|score| large.tree.rank(score, member)),
        }
    }

    pub(crate) fn get(&self, rank: usize) -> Option<Scored> {
        match &self.0 {
            Repr::Small(small) => nth(small, rank).map(|pair| pair.to_scored()),
            Repr::Large(large) => large.tree.get(rank).map(Scored::share),
        }
    }

    /// Visits a range of ranks in order.
    pub(crate) fn visit(&self, range: Range<usize>, visit: &mut impl FnMut(&Scored)) {
        match &self.0 {
            Repr::Small(small) => {
                let count = range.end.min(self.len()).saturating_sub(range.start);
                let from = if count > 0 { small.skip(Packed::FIRST, 2 * range.start) } else { None };
                if let Some(from) = from {
                    pairs(small, from).take(count).for_each(|pair| visit(&pair.to_scored()));
                }
            }
            Repr::Large(large) => large.tree.visit(range, visit),
        }
    }

    /// The same, from the last to the first.
    pub(crate) fn visit_back(&self, range: Range<usize>, visit: &mut impl FnMut(&Scored)) {
        match &self.0 {
            Repr::Small(_) => {
                let mut entries = Vec::new();
                self.visit(range, &mut |entry| entries.push(entry.clone()));
                entries.iter().rev().for_each(visit);
            }
            Repr::Large(large) => large.tree.visit_back(range, visit),
        }
    }

    /// Like [`ZSet::scan`], but copies no member.
    pub(crate) fn scan_members(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8], f64)) -> u64 {
        match &self.0 {
            Repr::Small(small) => {
                pairs(small, Packed::FIRST)
                    .for_each(|pair| visit(pair.member.bytes(&mut itoa::Buffer::new()), pair.score));
                0
            }
            Repr::Large(large) => large.scores.scan(cursor, count, visit),
        }
    }

    pub(crate) fn random(&self, rng: &mut Rng) -> Option<Scored> {
        if self.is_empty() { None } else { self.get(rng.usize(..self.len())) }
    }

    /// Approximate number of allocations.
    pub(crate) fn parts(&self) -> usize {
        match &self.0 {
            Repr::Small(_) => 1,
            Repr::Large(large) => large.tree.len(),
        }
    }

    /// Heap memory in bytes. It needs no samples.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Small(small) => small.heap_bytes(),
            Repr::Large(large) => {
                size_of_val(&**large) + large.scores.heap_bytes() + large.tree.sampled_bytes(SAMPLES)
            }
        }
    }

    /// The packed members and scores if they are encoded as in Redis, which stores other scores than integers as text.
    pub(crate) fn packed_as_in_redis(&self) -> Option<&Packed> {
        let Repr::Small(small) = &self.0 else { return None };
        let mut elements = small.elements();
        while let (Some(_member), Some(score)) = (elements.next(), elements.next()) {
            score.integer()?;
        }
        Some(small)
    }

    /// Whether the set uses the packed encoding.
    pub(crate) fn is_small(&self) -> bool {
        matches!(self.0, Repr::Small(_))
    }

    pub(crate) fn encoding(&self) -> &'static str {
        match self.0 {
            Repr::Small(_) => "listpack",
            Repr::Large(_) => "skiplist",
        }
    }
}

impl std::fmt::Debug for ZSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut list = f.debug_list();
        self.visit(0..self.len(), &mut |e| {
            list.entry(&(e.member.clone(), e.score));
        });
        list.finish()
    }
}

impl Defrag for ZSet {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::Small(packed) => packed.defrag(cycle),
            Repr::Large(large) => large.defrag(cycle),
        }
    }
}

impl Defrag for Large {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.each(3, |cycle, part| match part {
            0 => self.scores.defrag_members(&mut self.tree, cycle),
            1 => self.scores.defrag(cycle),
            _ => self.tree.defrag(cycle),
        });
    }
}

const _: () = assert!(size_of::<ZSet>() == 15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_encodings_behave_the_same() {
        let seed = HashSeed::new(4);
        for count in [10, 128, 129, 1000] {
            let mut zset = ZSet::default();
            for n in 0..count {
                assert_eq!(zset.insert(&seed, f64::from(n % 7), format!("m{n}").as_bytes()), None);
            }
            assert_eq!(zset.encoding(), if count <= 128 { "listpack" } else { "skiplist" });
            assert_eq!(zset.insert(&seed, 100.0, b"m3"), Some(3.0));
            assert_eq!(zset.rank(b"m3"), Some(count as usize - 1));
            assert_eq!(zset.remove(b"m3"), Some(100.0));
            let mut seen = 0;
            zset.visit(0..usize::MAX, &mut |_| seen += 1);
            assert_eq!(seen, zset.len());
            for rank in 0..zset.len() {
                let member = zset.get(rank).unwrap().member.clone();
                assert_eq!(zset.rank(&member), Some(rank));
            }
        }
    }

    #[test]
    fn score_ranges_give_the_same_ranks_in_both_encodings() {
        for len in [20, 200] {
            let members = Vec::from_iter((0..len).map(|n| (Element::Integer(n), n as f64 / 2.0)));
            let zset = ZSet::from_members(&HashSeed::new(4), members, false);
            let ranks = |low: f64, high: f64| zset.ranks(|_, score| score < low, |_, score| score <= high);
            assert_eq!([ranks(1.5, 4.0), ranks(-1.0, f64::INFINITY)], [3..9, 0..zset.len()]);
            assert!(ranks(4.0, 1.5).is_empty());
        }
    }

    #[test]
    fn taken_ranks_are_returned_in_order_and_removed() {
        let owned = |entry: &Scored| (entry.member.to_vec(), entry.score);
        for len in [20, 200] {
            let members = Vec::from_iter((0..len).map(|n| (Element::Integer(n), n as f64 / 2.0)));
            let mut zset = ZSet::from_members(&HashSeed::new(4), members, false);
            let mut model = Vec::from_iter((0..len).map(|n| (n.to_string().into_bytes(), n as f64 / 2.0)));
            let end = model.len();
            for range in [end - 1..end, 0..2, 5..9, 0..end - 7] {
                assert!(zset.take_ranks(range.clone()).iter().map(owned).eq(model.drain(range)));
                assert_eq!(zset.len(), model.len());
            }
        }
    }
}
