//! Key access for command handlers. Lazy expiry, hit and miss counts and idle times are handled only here.

use super::effects::Note;
use super::{CommandContext, CommandError};
use crate::data::store::{Entry, Hash, List, Place, PlaceHint, Set, Str, Stream, Value, ZSet};

impl CommandContext<'_> {
    pub(crate) fn now_ms(&self) -> u64 {
        self.now.wall.as_millis()
    }

    fn now_s(&self) -> u32 {
        (self.now.wall.as_millis() / 1000) as u32
    }

    /// Whether the entry is expired for this command. Commands from the replication stream or the AOF still
    /// see expired keys, because those sources delete keys explicitly.
    #[inline]
    pub(crate) fn hides(&self, entry: &Entry) -> bool {
        !self.obeys && entry.is_expired(self.now_ms())
    }

    /// Locates a key for writing. An expired key is deleted first, except on a replica, where the master's
    /// commands must see the same keys as on the master.
    #[inline]
    pub(crate) fn place(&mut self, key: &[u8]) -> Place {
        self.place_in(self.db, key)
    }

    #[inline(always)]
    pub(crate) fn place_in(&mut self, db: usize, key: &[u8]) -> Place {
        self.prepare_for_write(self.keyspace.locate(db, key), key)
    }

    /// Like `place`, for a prefetched key. Inlined for loops over many keys: returning a `Place` through
    /// memory costs as much as the lookup.
    #[inline(always)]
    pub(crate) fn place_near(&mut self, key: &[u8], seen: PlaceHint) -> Place {
        self.prepare_for_write(self.keyspace.locate_near(self.db, key, seen), key)
    }

    #[inline(always)]
    fn prepare_for_write(&mut self, place: Place, key: &[u8]) -> Place {
        let (db, now_s) = (place.db(), self.now_s());
        self.keyspace.set_clock(now_s);
        match self.keyspace.at(place) {
            Some(entry) if self.hides(entry) && !self.keep_expired => self.expire(db, key),
            Some(_) => {
                if !self.no_touch {
                    self.keyspace.touch(place, now_s);
                }
                place
            }
            None => place,
        }
    }

    /// Locates a key again after a call to `place`, without counting a second access.
    #[inline]
    pub(crate) fn place_again(&self, key: &[u8]) -> Place {
        self.keyspace.locate(self.db, key)
    }

    /// Deletes an expired key and returns the place where it would be inserted.
    #[cold]
    fn expire(&mut self, db: usize, key: &[u8]) -> Place {
        self.keyspace.remove_expired(db, key);
        self.effects.expired.push((db, key.into()));
        self.keyspace.locate(db, key)
    }

    /// Locates a key for reading. Returns `None` if it is missing or expired.
    #[inline]
    pub(crate) fn peek(&mut self, key: &[u8]) -> Option<Place> {
        let place = self.keyspace.locate(self.db, key);
        if self.hides(self.keyspace.at(place)?) {
            if !self.keep_expired && !self.keyspace.is_frozen(key) {
                self.expire(self.db, key);
            }
            return None;
        }
        Some(place)
    }

    /// Reads a value and counts a keyspace hit or miss.
    #[inline]
    pub(crate) fn read(&mut self, key: &[u8]) -> Option<&Value> {
        let place = self.read_place(key)?;
        self.keyspace.at(place).map(|entry| entry.value())
    }

    /// Like `read`, but returns the key's place.
    #[inline(always)]
    pub(super) fn read_place(&mut self, key: &[u8]) -> Option<Place> {
        let place = self.peek(key);
        self.count_read(key, place.is_some());
        let place = place?;
        if !self.no_touch {
            let now_s = self.now_s();
            self.keyspace.touch(place, now_s);
        }
        Some(place)
    }

    /// Locates a source key of a write command and counts a keyspace hit or miss.
    pub(crate) fn source(&mut self, key: &[u8]) -> Place {
        let place = self.place(key);
        self.count_read(key, place.is_found());
        place
    }

    /// Counts a keyspace hit or miss.
    #[inline]
    pub(crate) fn count_read(&mut self, key: &[u8], found: bool) {
        if found {
            self.effects.keyspace_hits += 1;
            return;
        }
        self.effects.keyspace_misses += 1;
        if self.effects.noting {
            self.effects.notes.push(Note::Missed(self.db, key.into()));
        }
    }

    /// Whether the key exists, using the lookup rules for writes.
    pub(crate) fn exists(&mut self, key: &[u8]) -> bool {
        self.place(key).is_found()
    }

    /// Returns the value at `place`.
    pub(crate) fn value_at(&self, place: Place) -> Option<&Value> {
        self.keyspace.at(place).map(|entry| entry.value())
    }

    /// Stores a value, replacing any existing one.
    pub(crate) fn store(&mut self, key: &[u8], value: Value, expire_at_ms: Option<u64>) {
        let place = self.place(key);
        match self.keyspace.value_mut(place) {
            Some(old) => {
                let old = std::mem::replace(old, value);
                self.keyspace.replaced(old);
                self.keyspace.note_format_needs(place);
                self.keyspace.set_expire(place, expire_at_ms);
            }
            None => {
                self.keyspace.insert_at(place, key, value, expire_at_ms);
                self.note_new(self.db, key);
            }
        }
    }

    /// Deletes a key and returns whether it existed.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        let place = self.place(key);
        let Some((value, _)) = self.keyspace.remove_at(place) else { return false };
        self.keyspace.deleted(value);
        if self.effects.noting {
            self.effects.notes.push(Note::Deleted(self.db, key.into()));
        }
        true
    }

    /// Like `delete`, but a large value is always freed in the background, regardless of the configuration.
    pub(crate) fn unlink(&mut self, key: &[u8]) -> bool {
        let place = self.place(key);
        let Some((value, _)) = self.keyspace.remove_at(place) else { return false };
        self.keyspace.discard_value(value);
        if self.effects.noting {
            self.effects.notes.push(Note::Deleted(self.db, key.into()));
        }
        true
    }

    /// Records a `new` keyspace event. Call this for every key that a command creates.
    #[inline]
    pub(crate) fn note_new(&mut self, db: usize, key: &[u8]) {
        if self.effects.noting {
            self.effects.notes.push(Note::New(db, key.into()));
        }
    }

    /// Records a consumer creation event if `is_new`. Call this from every command that may create a
    /// consumer.
    pub(crate) fn note_met(&mut self, key: &[u8], is_new: bool) {
        if is_new && self.effects.noting {
            self.effects.notes.push(Note::Met(key.into()));
        }
    }

    /// Deletes the key if its collection is empty, because no key may hold an empty collection.
    pub(crate) fn delete_if_empty(&mut self, place: Place) -> bool {
        let empty = self.value_at(place).is_some_and(Value::is_empty_collection);
        if empty {
            self.keyspace.remove_at(place);
        }
        empty
    }
}

/// Generates the accessors for one value type: read by key, modify at a place, and get or create.
macro_rules! typed_access {
    ($kind:ty, $variant:ident, $read:ident, $at:ident, $change:ident $(, $make_at:ident, $new:expr)?) => {
        impl CommandContext<'_> {
            #[inline]
            pub(crate) fn $read(&mut self, key: &[u8]) -> Result<Option<&$kind>, CommandError> {
                match self.read(key) {
                    None => Ok(None),
                    Some(Value::$variant(value)) => Ok(Some(value)),
                    Some(_) => Err(CommandError::WrongType),
                }
            }

            pub(crate) fn $at(&self, place: Place) -> Result<Option<&$kind>, CommandError> {
                match self.value_at(place) {
                    None => Ok(None),
                    Some(Value::$variant(value)) => Ok(Some(value)),
                    Some(_) => Err(CommandError::WrongType),
                }
            }

            pub(crate) fn $change(&mut self, place: Place) -> Result<Option<&mut $kind>, CommandError> {
                if self.$at(place)?.is_none() {
                    return Ok(None);
                }
                match self.keyspace.value_mut(place) {
                    Some(Value::$variant(value)) => Ok(Some(value)),
                    _ => Ok(None),
                }
            }

            $(
                /// Gets or creates the value of `key`, which is at `place`. Also returns the hash seed that collections need.
                #[inline]
                pub(crate) fn $make_at(
                    &mut self,
                    mut place: Place,
                    key: &[u8],
                ) -> Result<(&mut $kind, &HashSeed), CommandError> {
                    if !place.is_found() {
                        #[allow(clippy::redundant_closure_call)]
                        let value = ($new)(&*self.keyspace);
                        place = self.keyspace.insert_at(place, key, Value::$variant(value), None);
                        self.note_new(self.db, key);
                    }
                    self.$at(place)?;
                    match self.keyspace.value_and_seed_mut(place) {
                        Some((Value::$variant(value), seed)) => Ok((value, seed)),
                        // Inserted above.
                        _ => Err(CommandError::NoSuchKey),
                    }
                }
            )?
        }
    };
}

use crate::data::store::{HashSeed, Keyspace};
typed_access!(Str, Str, read_str, str_at, change_str);
typed_access!(List, List, read_list, list_at, change_list, make_list_at, |k: &Keyspace| Box::new(List::new(
    k.seed()
)));
typed_access!(Hash, Hash, read_hash, hash_at, change_hash, make_hash_at, |_: &Keyspace| { Hash::default() });
typed_access!(Set, Set, read_set, set_at, change_set, make_set_at, |_: &Keyspace| Set::default());
typed_access!(ZSet, ZSet, read_zset, zset_at, change_zset, make_zset_at, |_: &Keyspace| { ZSet::default() });
typed_access!(
    Stream,
    Stream,
    read_stream,
    stream_at,
    change_stream,
    make_stream_at,
    |k: &Keyspace| Box::new(Stream::with_settings(k.limits().stream_idempotence))
);
