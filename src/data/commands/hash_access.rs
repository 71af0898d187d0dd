//! Hash access for command handlers. Lazy expiry of fields is handled only here.
//!
//! The rules are those for keys. A command first removes the expired fields among those that it names. Where
//! that is not allowed, reads hide them. Commands from the master or the AOF still see them.

use super::{CommandContext, CommandError};
use crate::base::stdx::Rng;
use crate::data::store::{ElementBytes, Hash, Place, SmallBytes, Value};

/// Maximum number of expired fields that a command removes without naming them.
const UNNAMED_FIELDS_MAX: usize = 1000;

type Pair<'a> = (ElementBytes<'a>, ElementBytes<'a>);

/// A hash without its expired fields.
#[derive(Clone, Copy)]
pub(super) struct VisibleHash<'a> {
    hash: &'a Hash,
    /// Fields with an earlier time are hidden. 0 if there are none.
    now_ms: u64,
}

impl<'a> VisibleHash<'a> {
    #[inline]
    pub(super) fn get(self, name: &[u8]) -> Option<ElementBytes<'a>> {
        match self.now_ms {
            0 => self.hash.get(name),
            _ => self.get_with_expiry(name).map(|(value, _)| value),
        }
    }

    pub(super) fn get_with_expiry(self, name: &[u8]) -> Option<(ElementBytes<'a>, Option<u64>)> {
        self.hash.get_with_expiry(name).filter(|&(_, at_ms)| self.shows(at_ms))
    }

    fn shows(self, at_ms: Option<u64>) -> bool {
        at_ms.is_none_or(|at_ms| at_ms >= self.now_ms)
    }

    /// Takes time proportional to the number of hidden fields.
    pub(super) fn len(self) -> usize {
        match self.now_ms {
            0 => self.hash.len(),
            now_ms => self.hash.len() - self.hash.expired_fields(now_ms).count(),
        }
    }

    pub(super) fn iter(self) -> Box<dyn Iterator<Item = Pair<'a>> + 'a> {
        if self.now_ms == 0 {
            return self.hash.iter();
        }
        let fields = self.hash.iter_with_expiry().filter(move |&(_, _, at_ms)| self.shows(at_ms));
        Box::new(fields.map(|(name, value, _)| (name, value)))
    }

    pub(super) fn scan(self, cursor: u64, count: usize, visit: impl FnMut(&[u8], &[u8])) -> u64 {
        self.hash.scan_unexpired(cursor, count, self.now_ms, visit)
    }

    /// `count` is the number of picks, with either sign.
    pub(super) fn sampler(self, count: i64) -> Sampler<'a> {
        let len = self.len();
        let is_mostly_hidden = len * 16 < self.hash.len();
        let is_listed = is_mostly_hidden || super::sample::lists_first(self.hash.is_small(), count);
        Sampler { hash: self, len, listed: is_listed.then(|| self.iter().collect()) }
    }
}

/// Picks uniformly among the fields that have not expired.
pub(super) struct Sampler<'a> {
    hash: VisibleHash<'a>,
    len: usize,
    /// The visible fields, if they are too rare to find by retrying, or many are picked from a packed hash.
    listed: Option<Vec<Pair<'a>>>,
}

impl<'a> Sampler<'a> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn pick(&self, rng: &mut Rng) -> Option<Pair<'a>> {
        if let Some(listed) = &self.listed {
            return listed.get(rng.usize(..listed.len().max(1))).cloned();
        }
        let mut picks = std::iter::from_fn(|| self.hash.hash.random(rng));
        picks.find(|(name, _)| self.hash.now_ms == 0 || self.hash.get(name).is_some())
    }
}

impl CommandContext<'_> {
    /// Whether this command may remove fields because their time has passed.
    pub(super) fn expires_fields(&self) -> bool {
        !self.keep_expired && !self.obeys
    }

    #[inline]
    fn has_expired_fields(&self, hash: &Hash) -> bool {
        hash.earliest_expiry().is_some_and(|at_ms| at_ms < self.now_ms() && !self.obeys)
    }

    /// The hash at `place` if it has expired fields that this command may remove.
    #[inline]
    fn hash_to_expire(&self, place: Place) -> Option<&Hash> {
        match self.value_at(place)? {
            Value::Hash(hash) if self.has_expired_fields(hash) && self.expires_fields() => Some(hash),
            _ => None,
        }
    }

    /// Removes the expired fields among `names` and returns the key's place afterwards.
    #[inline]
    pub(super) fn expire_named_fields<'n>(
        &mut self,
        place: Place,
        key: &[u8],
        names: impl IntoIterator<Item = &'n &'n [u8]>,
    ) -> Place {
        let Some(hash) = self.hash_to_expire(place) else { return place };
        let is_expired = |name: &[u8]| hash.expiry(name).is_some_and(|at_ms| at_ms < self.now_ms());
        let names = names.into_iter().filter(|name| is_expired(name)).map(|name| SmallBytes::new(name));
        let names = names.collect();
        self.remove_expired_fields(place, key, names)
    }

    #[cold]
    fn remove_expired_fields(&mut self, place: Place, key: &[u8], names: Vec<SmallBytes>) -> Place {
        self.effects.expired_fields.extend(self.keyspace.remove_expired_fields(place, names));
        self.place_again(key)
    }

    /// Locates a key for a write to these fields.
    #[inline]
    pub(super) fn place_for_fields<'n>(
        &mut self,
        key: &[u8],
        names: impl IntoIterator<Item = &'n &'n [u8]>,
    ) -> Place {
        let place = self.place(key);
        self.expire_named_fields(place, key, names)
    }

    #[inline]
    fn visible_hash_at(&self, place: Place) -> Result<Option<VisibleHash<'_>>, CommandError> {
        let now_ms = |hash| if self.has_expired_fields(hash) { self.now_ms() } else { 0 };
        Ok(self.hash_at(place)?.map(|hash| VisibleHash { hash, now_ms: now_ms(hash) }))
    }

    /// Reads a hash after removing the expired fields among `names`.
    #[inline]
    pub(super) fn read_fields(
        &mut self,
        key: &[u8],
        names: &[&[u8]],
    ) -> Result<Option<VisibleHash<'_>>, CommandError> {
        let Some(place) = self.read_place(key) else { return Ok(None) };
        let place = self.expire_named_fields(place, key, names);
        self.visible_hash_at(place)
    }

    /// Reads a hash after removing a bounded number of its expired fields.
    pub(super) fn read_any_fields(&mut self, key: &[u8]) -> Result<Option<VisibleHash<'_>>, CommandError> {
        let Some(mut place) = self.read_place(key) else { return Ok(None) };
        if let Some(hash) = self.hash_to_expire(place) {
            let names = hash.expired_fields(self.now_ms()).take(UNNAMED_FIELDS_MAX);
            let names = names.map(|name| name.to_small()).collect();
            place = self.remove_expired_fields(place, key, names);
        }
        self.visible_hash_at(place)
    }
}
