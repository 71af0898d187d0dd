//! What a restore needs from its target. It is collected while the backup is verified.

use super::key::{Key, Selection, Selector};
use super::shared::SharedField;
use crate::base::model::cluster::{SLOT_COUNT, SlotSet, key_slot};
use crate::data::rdb::{self, Item, SkippedModules, display_key};
use crate::data::store::FormatNeeds;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct Requirements {
    pub(crate) expired_keys: u64,
    pub(crate) highest_db: u64,
    pub(crate) longest_string: usize,
    /// The commands that tell whether its large values have arrived whole.
    pub(crate) length_commands: BTreeSet<&'static str>,
    pub(crate) skipped_modules: SkippedModules,
    pub(crate) shared: SharedField,
    /// The names of libraries whose code differs between shards.
    pub(crate) conflicting_libraries: BTreeSet<String>,
    /// The code of each library, by name. The first shard that has a library provides it.
    libraries: BTreeMap<Vec<u8>, Vec<u8>>,
    formats: FormatNeeds,
    /// Keys and bytes of memory, for each slot. The target's slot map is applied later, because it may change.
    slots: Vec<(u64, u64)>,
}

impl Default for Requirements {
    fn default() -> Self {
        Requirements {
            expired_keys: 0,
            highest_db: 0,
            longest_string: 0,
            length_commands: BTreeSet::new(),
            skipped_modules: SkippedModules::default(),
            shared: SharedField::default(),
            conflicting_libraries: BTreeSet::new(),
            libraries: BTreeMap::new(),
            formats: FormatNeeds::default(),
            slots: vec![(0, 0); SLOT_COUNT],
        }
    }
}

impl Requirements {
    pub(crate) fn add(&mut self, item: Item, selector: &Selector, now_ms: u64) {
        match item {
            Item::Entry(entry) => match selector.select(entry, now_ms) {
                Selection::Unmatched => {}
                Selection::Expired => self.expired_keys += 1,
                Selection::Restore(key) => self.add_key(&key),
            },
            Item::Function(code) => {
                self.add_library(&code);
            }
            Item::Aux { .. } | Item::End => self.add_aux(&item),
        }
    }

    pub(super) fn add_aux<V>(&mut self, item: &Item<V>) {
        self.skipped_modules.note(item);
        self.shared.note(item);
    }

    /// Returns whether this is the first library of its name.
    pub(super) fn add_library(&mut self, code: &[u8]) -> bool {
        let name = library_name(code);
        let Some(first) = self.libraries.get(name) else {
            self.libraries.insert(name.to_vec(), code.to_vec());
            return true;
        };
        if first != code {
            self.conflicting_libraries.insert(display_key(name));
        }
        false
    }

    pub(super) fn count_key(&mut self, db: u64, slot: u16) {
        self.highest_db = self.highest_db.max(db);
        self.slots[usize::from(slot)].0 += 1;
    }

    fn add_key(&mut self, key: &Key) {
        let slot = key_slot(&key.name);
        self.count_key(key.db, slot);
        self.longest_string = self.longest_string.max(key.longest_string);
        if key.needs_several_commands() {
            self.length_commands.insert(key.length().0);
        }
        self.formats = self.formats | key.value.format_needs();
        self.slots[usize::from(slot)].1 += key.memory_bytes() as u64;
    }

    /// Fails if no cluster can hold the keys.
    pub(crate) fn check_cluster(&self) -> Result<(), String> {
        match self.highest_db {
            0 => Ok(()),
            db => Err(format!(
                "the backup has keys in database {db}, and a cluster has only database 0; restore it into a group"
            )),
        }
    }

    pub(crate) fn keys_in(&self, slots: &SlotSet) -> u64 {
        slots.iter().map(|slot| self.slots[usize::from(slot)].0).sum()
    }

    /// A lower bound.
    pub(crate) fn memory_bytes_in(&self, slots: &SlotSet) -> u64 {
        slots.iter().map(|slot| self.slots[usize::from(slot)].1).sum()
    }

    pub(crate) fn library_count(&self) -> usize {
        self.libraries.len()
    }

    pub(crate) fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.values().map(Vec::as_slice)
    }

    /// The argument of FUNCTION RESTORE.
    pub(crate) fn functions_payload(&self) -> Vec<u8> {
        rdb::dump_functions(self.libraries())
    }

    /// The commands that a server has if it can hold the data, each with a description of that data. Version
    /// numbers cannot tell, because Redis, Valkey and Vedette count differently.
    pub(crate) fn commands(&self) -> Vec<(&'static str, &'static str)> {
        let FormatNeeds { field_expiry, stream_idempotence, released_entries } = self.formats;
        let all = [
            (true, "function", "values in RDB version 10, which need Redis 7.0"),
            (field_expiry, "hpexpireat", "hash fields with an expiry time, which need Redis 7.4 or Valkey 9"),
            (stream_idempotence, "xcfgset", "streams with idempotence, which need Redis 8.6"),
            (released_entries, "xnack", "released stream entries, which need Redis 8.8"),
        ];
        all.into_iter().filter_map(|(is_used, command, data)| is_used.then_some((command, data))).collect()
    }
}

/// The name in a first line such as `#!lua name=mylib`, or else that whole line.
fn library_name(code: &[u8]) -> &[u8] {
    let line = code.split(|&byte| byte == b'\n').next().unwrap_or_default();
    line.split(u8::is_ascii_whitespace).find_map(|word| word.strip_prefix(b"name=")).unwrap_or(line)
}
