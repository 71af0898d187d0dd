//! A set value: an intset while all members are integers, then packed strings while small, then a hash table.

use super::bytes::SmallBytes;
use super::defrag::{Cycle, Defrag};
use super::ints::Ints;
use super::listpack::Element;
use super::packed::{ElementBytes, Packed, encode};
use super::seed::HashSeed;
use super::set_table::SetTable;
use super::table::{CowEntry, Keyed};
use super::unaligned::UnalignedBox;
use crate::base::stdx::Rng;
use crate::base::stdx::number::parse_i64;

impl Keyed for SmallBytes {
    #[inline]
    fn counted_bytes(&self) -> usize {
        self.heap_bytes()
    }

    #[inline]
    fn key(&self) -> &[u8] {
        self
    }
}

impl CowEntry for SmallBytes {
    fn share(&self) -> Self {
        SmallBytes::share(self)
    }

    fn heap_bytes(&self) -> usize {
        SmallBytes::heap_bytes(self)
    }
}

/// A set in 15 bytes. The seed and limits needed to convert it to a table are passed in.
#[derive(Clone, Default)]
pub struct Set(Repr);

#[derive(Clone)]
enum Repr {
    Ints(Ints),
    Few(Packed),
    Many(UnalignedBox<SetTable>),
}

/// Hard limit on packed members regardless of the configuration, because lookups are linear.
const FEW_MAX: usize = 1024;

/// Whether a member of length `bytes` may be added to `len` packed members.
fn fits(seed: &HashSeed, len: usize, bytes: usize) -> bool {
    let limits = seed.limits().get();
    len < (limits.set_entries as usize).min(FEW_MAX) && bytes <= limits.set_bytes as usize
}

fn table_of(seed: &HashSeed, members: impl Iterator<Item = SmallBytes>) -> UnalignedBox<SetTable> {
    UnalignedBox::new(SetTable::new(seed, &Vec::from_iter(members)))
}

fn int_bytes(value: i64) -> SmallBytes {
    SmallBytes::new(itoa::Buffer::new().format(value).as_bytes())
}

impl Default for Repr {
    fn default() -> Self {
        Repr::Ints(Ints::default())
    }
}

impl Set {
    /// Builds a set in about linear time. Members may repeat.
    pub(crate) fn from_members<'a>(
        seed: &HashSeed,
        members: impl ExactSizeIterator<Item = Element<'a>> + Clone,
    ) -> Self {
        let integer = |member| match member {
            Element::Integer(value) => Some(value),
            Element::Text(text) => parse_i64(text),
        };
        if members.len() <= seed.limits().get().set_ints as usize
            && let Some(mut values) = members.clone().map(integer).collect::<Option<Vec<i64>>>()
        {
            values.sort();
            values.dedup();
            return Set(Repr::Ints(Ints::from_sorted(&values)));
        }
        let members = Vec::from_iter(members.map(ElementBytes::from));
        let longest = members.iter().map(|member| member.len()).max().unwrap_or(0);
        Set(
            if fits(seed, members.len() - 1, longest)
                && seed.are_distinct(members.iter().map(|member| &**member))
            {
                Repr::Few(Packed::from_tuples(members.iter().map(|member| [Element::parse(member)])))
            } else {
                Repr::Many(UnalignedBox::new(SetTable::new(seed, &members)))
            },
        )
    }

    /// Visits the members without copying them, until `visit` returns false.
    #[inline]
    pub(crate) fn visit_while<'a>(&'a self, visit: impl FnMut(Element<'a>) -> bool) {
        match &self.0 {
            Repr::Ints(ints) => ints.iter().map(Element::Integer).all(visit),
            Repr::Few(few) => few.elements().all(visit),
            Repr::Many(table) => table.iter().map(Element::Text).all(visit),
        };
    }

    /// Like [`Set::visit_while`], but in a large set the first members are not the oldest ones.
    pub(crate) fn visit_spread_while<'a>(&'a self, mut visit: impl FnMut(Element<'a>) -> bool) {
        match &self.0 {
            Repr::Many(table) => table.visit_spread_while(|member| visit(Element::Text(member))),
            Repr::Ints(_) | Repr::Few(_) => self.visit_while(visit),
        }
    }

    #[inline]
    pub(crate) fn visit(&self, mut visit: impl FnMut(&[u8])) {
        self.visit_while(|member| {
            visit(member.bytes(&mut itoa::Buffer::new()));
            true
        });
    }

    #[inline]
    pub(crate) fn contains_element(&self, member: Element<'_>) -> bool {
        match (&self.0, member) {
            (Repr::Ints(ints), Element::Integer(value)) => ints.contains(value),
            _ => self.contains(member.bytes(&mut itoa::Buffer::new())),
        }
    }

    /// Removes `count` uniformly chosen members, at most all, and passes them to `take`.
    pub(crate) fn pop_random(&mut self, count: usize, rng: &mut Rng, mut take: impl FnMut(&[u8])) {
        let (mut left, mut wanted) = (self.len(), count.min(self.len()));
        // A compact set is rebuilt in one pass, which takes each member with the right probability.
        let mut keeps = |member: Element<'_>| {
            let is_taken = rng.usize(..left) < wanted;
            (left, wanted) = (left - 1, wanted - usize::from(is_taken));
            if is_taken {
                take(member.bytes(&mut itoa::Buffer::new()));
            }
            !is_taken
        };
        match &mut self.0 {
            Repr::Ints(ints) if count > 1 => {
                *ints = Ints::from_sorted(&Vec::from_iter(
                    ints.iter().filter(|&value| keeps(Element::Integer(value))),
                ))
            }
            Repr::Few(few) if count > 1 => {
                *few =
                    Packed::from_tuples(few.elements().filter(|&member| keeps(member)).map(|member| [member]))
            }
            Repr::Many(table) => (0..wanted).for_each(|_| table.pop_random(rng, &mut take)),
            _ => {
                if let Some(member) = self.random(rng).filter(|_| count > 0) {
                    self.remove(&member);
                    take(&member);
                }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Repr::Ints(ints) => ints.len(),
            Repr::Few(few) => few.len(),
            Repr::Many(table) => table.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        match &self.0 {
            Repr::Ints(ints) => parse_i64(member).is_some_and(|value| ints.contains(value)),
            Repr::Few(few) => few.find(&encode(member)).is_some(),
            Repr::Many(table) => table.contains(member),
        }
    }

    /// Returns the table if it is large enough to benefit from prefetching.
    pub(super) fn large_table(&self) -> Option<&SetTable> {
        match &self.0 {
            Repr::Many(table) if table.is_large() => Some(table),
            _ => None,
        }
    }

    /// Mutable access for copy-on-write sharing only. The contents must not be changed.
    pub(super) fn table_mut(&mut self) -> Option<&mut SetTable> {
        match &mut self.0 {
            Repr::Many(table) => Some(table),
            Repr::Ints(_) | Repr::Few(_) => None,
        }
    }

    /// Whether the member is new.
    pub fn insert(&mut self, seed: &HashSeed, member: &[u8]) -> bool {
        match &mut self.0 {
            Repr::Ints(ints) => {
                let Some(value) = parse_i64(member) else {
                    self.grow(seed, member.len());
                    return self.insert(seed, member);
                };
                let is_new = ints.insert(value);
                if is_new && ints.len() > seed.limits().get().set_ints as usize {
                    self.grow(seed, 0);
                }
                is_new
            }
            Repr::Few(few) => {
                let word = encode(member);
                if few.find(&word).is_some() {
                    return false;
                }
                if fits(seed, few.len(), member.len()) {
                    let end = few.end();
                    few.replace(end, end, &[&word], 1);
                } else {
                    let members = few.words(Packed::FIRST).map(|word| word.to_small());
                    self.0 = Repr::Many(table_of(seed, members.chain([SmallBytes::new(member)])));
                }
                true
            }
            Repr::Many(table) => table.insert(member),
        }
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        match &mut self.0 {
            Repr::Ints(ints) => parse_i64(member).is_some_and(|value| ints.remove(value)),
            Repr::Few(few) => {
                let word = encode(member);
                let Some(at) = few.find(&word) else { return false };
                few.replace(at, at + word.len(), &[], -1);
                true
            }
            Repr::Many(table) => table.remove(member),
        }
    }

    /// Converts an intset to packed strings if a member of length `bytes` would still fit, and otherwise to a
    /// table.
    fn grow(&mut self, seed: &HashSeed, bytes: usize) {
        if let Repr::Ints(ints) = &self.0 {
            self.0 = if fits(seed, ints.len(), bytes) {
                Repr::Few(Packed::from_tuples(ints.iter().map(|value| [Element::Integer(value)])))
            } else {
                Repr::Many(table_of(seed, ints.iter().map(int_bytes)))
            };
        }
    }

    /// Iterates over the members. An intset yields them in ascending order.
    pub fn iter(&self) -> Box<dyn Iterator<Item = SmallBytes> + '_> {
        match &self.0 {
            Repr::Ints(ints) => Box::new(ints.iter().map(int_bytes)),
            Repr::Few(few) => Box::new(few.words(Packed::FIRST).map(|word| word.to_small())),
            Repr::Many(table) => Box::new(table.iter().map(SmallBytes::new)),
        }
    }

    pub(crate) fn scan(&self, cursor: u64, count: usize, visit: impl FnMut(&[u8])) -> u64 {
        match &self.0 {
            Repr::Many(table) => table.scan(cursor, count, visit),
            _ => {
                self.visit(visit);
                0
            }
        }
    }

    pub(crate) fn random(&self, rng: &mut Rng) -> Option<SmallBytes> {
        match &self.0 {
            _ if self.is_empty() => None,
            Repr::Ints(ints) => ints.get(rng.usize(..ints.len())).map(int_bytes),
            Repr::Few(few) => {
                let at = few.skip(Packed::FIRST, rng.usize(..few.len()))?;
                few.get(at).map(|(word, _)| word.to_small())
            }
            Repr::Many(table) => table.random(rng).map(SmallBytes::new),
        }
    }

    /// Approximate number of allocations.
    pub(crate) fn parts(&self) -> usize {
        match &self.0 {
            Repr::Many(table) => table.len(),
            _ => 1,
        }
    }

    /// Heap memory in bytes. It needs no samples.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Ints(ints) => ints.heap_bytes(),
            Repr::Few(few) => few.heap_bytes(),
            Repr::Many(table) => size_of::<SetTable>() + table.heap_bytes(),
        }
    }

    /// Whether the set holds packed strings, which Redis 7.2 and later call `listpack`.
    pub(crate) fn is_packed(&self) -> bool {
        matches!(self.0, Repr::Few(_))
    }

    /// The encoding name in Redis 7.0, which has no packed sets. Redis 7.2 would report `listpack` for them.
    pub(crate) fn encoding(&self) -> &'static str {
        match self.0 {
            Repr::Ints(_) => "intset",
            Repr::Few(_) | Repr::Many(_) => "hashtable",
        }
    }
}

impl std::fmt::Debug for Set {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl Defrag for Set {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::Ints(ints) => ints.defrag(cycle),
            Repr::Few(packed) => packed.defrag(cycle),
            Repr::Many(table) => table.defrag(cycle),
        }
    }
}

const _: () = assert!(size_of::<Set>() == 15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ints_become_a_table_and_stay_one() {
        let (mut set, seed) = (Set::default(), HashSeed::new(1));
        for n in 0..512 {
            assert!(set.insert(&seed, format!("{n}").as_bytes()));
        }
        assert!(!set.insert(&seed, b"7"));
        assert!(!set.contains(b"007"));
        assert_eq!(set.encoding(), "intset");
        assert!(set.insert(&seed, b"007"));
        assert_eq!((set.encoding(), set.len()), ("hashtable", 513));
        assert!(set.remove(b"007") && set.contains(b"511"));
        assert_eq!(set.encoding(), "hashtable");
    }

    #[test]
    fn matches_btree_set_in_every_encoding() {
        let (mut rng, seed) = (Rng::with_seed(5), HashSeed::new(1));
        for variety in [10, 100, 400] {
            let (mut set, mut model) = (Set::default(), std::collections::BTreeSet::<Vec<u8>>::new());
            for turn in 0..4000 {
                let number = rng.u32(..variety);
                let member = match rng.u32(..3) {
                    0 if turn > 100 => format!("word:{number}").into_bytes(),
                    1 if turn > 1000 => vec![b'x'; 60 + number as usize % 9],
                    _ => number.to_string().into_bytes(),
                };
                if rng.u32(..3) == 0 {
                    assert_eq!(set.remove(&member), model.remove(&member));
                } else {
                    assert_eq!(set.insert(&seed, &member), model.insert(member.clone()));
                }
                assert_eq!((set.len(), set.contains(&member)), (model.len(), model.contains(&member)));
                assert!(set.random(&mut rng).is_none_or(|member| model.contains(&*member)));
            }
            let mut seen: Vec<Vec<u8>> = set.iter().map(|member| member.to_vec()).collect();
            seen.sort();
            assert!(seen.iter().eq(model.iter()));
        }
    }

    #[test]
    fn small_sets_stay_packed_up_to_the_limits() {
        let seed = HashSeed::new(1);
        let few = Set::is_packed;
        let mut set = Set::default();
        (0..128).for_each(|n| assert!(set.insert(&seed, format!("m{n}").as_bytes())));
        assert!(few(&set) && set.parts() == 1);
        assert!(set.insert(&seed, b"one more") && !few(&set) && set.len() == 129);
        let mut set = Set::default();
        assert!(set.insert(&seed, b"7") && set.insert(&seed, &[b'x'; 64]) && few(&set));
        assert!(set.insert(&seed, &[b'x'; 65]) && !few(&set) && set.contains(b"7"));
    }
}
