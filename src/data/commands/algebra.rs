//! Unions, intersections and differences, for both sets and sorted sets. Results borrow their members from the inputs.

use crate::data::store::listpack::Element;
use crate::data::store::{HashSeed, Set, ZSet};
use hashbrown::hash_table::{Entry, HashTable};

/// A packed input is searched linearly, so for more lookups than this it is indexed first.
const PACKED_LOOKUPS_MAX: usize = 16;

pub(super) type Member<'a> = (Element<'a>, f64);

/// Members of a plain set have the score 1.
#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Sorted(&'a ZSet),
    Plain(&'a Set),
}

impl<'a> Input<'a> {
    pub(super) fn len(self) -> usize {
        match self {
            Input::Sorted(zset) => zset.len(),
            Input::Plain(set) => set.len(),
        }
    }

    fn needs_index(self, lookups: usize) -> bool {
        lookups > PACKED_LOOKUPS_MAX
            && match self {
                Input::Sorted(zset) => zset.is_small(),
                Input::Plain(set) => set.is_packed(),
            }
    }

    #[inline]
    fn score(self, member: Element<'_>) -> Option<f64> {
        match self {
            Input::Sorted(zset) => zset.score(member.bytes(&mut itoa::Buffer::new())),
            Input::Plain(set) => set.contains_element(member).then_some(1.0),
        }
    }

    /// Visits members until `visit` returns false. As in Redis, a sorted set starts with its highest scores.
    fn visit_while(self, visit: &mut dyn FnMut(Element<'a>, f64) -> bool) {
        /// Number of members visited between checks for an early stop.
        const STRIDE: usize = 64;
        match self {
            Input::Sorted(zset) => {
                let (mut end, mut more) = (zset.len(), true);
                while more && end > 0 {
                    let start = if zset.is_small() { 0 } else { end.saturating_sub(STRIDE) };
                    zset.visit_members(start..end, true, |member, score| more = more && visit(member, score));
                    end = start;
                }
            }
            Input::Plain(set) => set.visit_while(|member| visit(member, 1.0)),
        }
    }
}

/// Distinct members in the order of their insertion.
pub(super) struct Union<'a> {
    seed: &'a HashSeed,
    members: Vec<Member<'a>>,
    /// The hash and position of each member.
    index: HashTable<(u64, usize)>,
}

impl<'a> Union<'a> {
    pub(super) fn new(seed: &'a HashSeed) -> Self {
        Union { seed, members: Vec::new(), index: HashTable::new() }
    }

    /// `join` gets a member's score so far, if it has one, and its score in `input`.
    pub(super) fn add(&mut self, input: Input<'a>, join: impl Fn(Option<f64>, f64) -> f64) {
        self.index.reserve(input.len(), |&(hash, _)| hash);
        self.members.reserve(input.len());
        input.visit_while(&mut |member, score| {
            let mut digits = itoa::Buffer::new();
            let bytes = member.bytes(&mut digits);
            let hash = self.seed.hash(bytes);
            match self.index.entry(hash, |&(_, at)| self.members[at].0.equals(bytes), |&(hash, _)| hash) {
                Entry::Occupied(entry) => {
                    let old = &mut self.members[entry.get().1].1;
                    *old = join(Some(*old), score);
                }
                Entry::Vacant(entry) => {
                    entry.insert((hash, self.members.len()));
                    self.members.push((member, join(None, score)));
                }
            }
            true
        });
    }

    fn score(&self, member: Element<'_>) -> Option<f64> {
        let mut digits = itoa::Buffer::new();
        let bytes = member.bytes(&mut digits);
        self.index
            .find(self.seed.hash(bytes), |&(_, at)| self.members[at].0.equals(bytes))
            .map(|&(_, at)| self.members[at].1)
    }

    pub(super) fn into_members(self) -> Vec<Member<'a>> {
        self.members
    }
}

/// Up to `limit` members of the first input, which should be the smallest, that all others have too. `join` gets the
/// index of an input, a member's score so far, and its score in that input.
pub(super) fn intersection<'a>(
    seed: &'a HashSeed,
    inputs: &[Input<'a>],
    limit: usize,
    join: impl Fn(usize, Option<f64>, f64) -> f64,
) -> Vec<Member<'a>> {
    let Some((&first, others)) = inputs.split_first() else { return Vec::new() };
    // The number of lookups in each input, and its index once they justify one.
    let mut states: Vec<(usize, Option<Union<'a>>)> = others.iter().map(|_| (0, None)).collect();
    let mut common = Vec::with_capacity(first.len().min(128));
    let mut visit = |member: Element<'a>, score: f64| {
        let mut joined = join(0, None, score);
        for (at, (&other, (lookups, index))) in others.iter().zip(&mut states).enumerate() {
            *lookups += 1;
            if index.is_none() && other.needs_index(*lookups) {
                index.insert(Union::new(seed)).add(other, |_, score| score);
            }
            let Some(score) = index.as_ref().map_or_else(|| other.score(member), |index| index.score(member))
            else {
                return true;
            };
            joined = join(at + 1, Some(joined), score);
        }
        common.push((member, joined));
        common.len() < limit
    };
    match first {
        // The common members are often all old or all new, and a mixed order reaches the limit early in both cases.
        Input::Plain(set) if limit < set.len() => set.visit_spread_while(|member| visit(member, 1.0)),
        _ => first.visit_while(&mut visit),
    }
    common
}

/// Each subtracted input costs about its own size or that of `first`, whichever is less.
pub(super) fn difference<'a>(
    seed: &'a HashSeed,
    first: Input<'a>,
    mut others: Vec<Input<'a>>,
) -> Vec<Member<'a>> {
    let mut left = Vec::with_capacity(first.len());
    first.visit_while(&mut |member, score| {
        left.push((member, score));
        true
    });
    others.sort_by_key(|other| std::cmp::Reverse(other.len()));
    let mut small = Union::new(seed);
    for (at, &other) in others.iter().enumerate() {
        if other.len() < left.len() / 2 || other.needs_index(left.len()) {
            small.add(other, |_, score| score);
        } else {
            left.retain(|&(member, _)| other.score(member).is_none());
        }
        // Subtracting in between bounds the memory by the size of the first input.
        if !small.members.is_empty() && (small.members.len() > 2 * left.len() || at + 1 == others.len()) {
            left.retain(|&(member, _)| small.score(member).is_none());
            small = Union::new(seed);
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    type Model = std::collections::BTreeSet<Vec<u8>>;

    #[test]
    fn results_match_a_model_for_all_encodings() {
        let (seed, mut rng) = (HashSeed::new(1), Rng::with_seed(1));
        for _ in 0..200 {
            let models: Vec<Model> = (0..rng.usize(1..8))
                .map(|_| {
                    let (len, has_text) = ([5, 100, 1500][rng.usize(..3)], rng.bool());
                    (0..len)
                        .map(|_| {
                            format!("{}{}", if has_text && rng.bool() { "m" } else { "" }, rng.usize(..len))
                                .into_bytes()
                        })
                        .collect()
                })
                .collect();
            let sets = Vec::from_iter(
                models
                    .iter()
                    .map(|model| Set::from_members(&seed, model.iter().map(|member| Element::Text(member)))),
            );
            let zsets = Vec::from_iter(models.iter().map(|model| {
                ZSet::from_members(
                    &seed,
                    model.iter().map(|member| (Element::Text(member), 1.0)).collect(),
                    false,
                )
            }));
            let inputs = Vec::from_iter(
                sets.iter()
                    .zip(&zsets)
                    .map(|(set, zset)| if rng.bool() { Input::Plain(set) } else { Input::Sorted(zset) }),
            );
            let check = |found: Vec<Member<'_>>, combine: fn(&Model, &Model) -> Model| {
                let mut found = Vec::from_iter(
                    found.iter().map(|(member, _)| member.bytes(&mut itoa::Buffer::new()).to_vec()),
                );
                found.sort();
                assert_eq!(
                    found,
                    Vec::from_iter(
                        models[1..].iter().fold(models[0].clone(), |all, next| combine(&all, next))
                    )
                );
            };
            let mut union = Union::new(&seed);
            inputs.iter().for_each(|&input| union.add(input, |_, score| score));
            check(union.into_members(), |a, b| a | b);
            check(intersection(&seed, &inputs, usize::MAX, |_, _, score| score), |a, b| a & b);
            let common = |limit| intersection(&seed, &inputs, limit, |_, _, score| score).len();
            assert_eq!([common(3), common(600)], [3, 600].map(|limit| common(usize::MAX).min(limit)));
            check(difference(&seed, inputs[0], inputs[1..].to_vec()), |a, b| a - b);
        }
    }
}
