//! A deserializer wrapper that tracks the current key path, skips selected keys and accepts quoted numbers. It is
//! transparent to the deserialized types.

use super::number::MaybeQuoted;
use serde::de::value::StringDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

#[derive(Default)]
pub(super) struct Watch {
    /// Full paths of the keys being read. After an error, the last one is the key that failed.
    open: RefCell<Vec<String>>,
    skipped: BTreeSet<String>,
    /// Full paths of all keys that were read.
    pub(super) keys: RefCell<BTreeSet<String>>,
}

impl Watch {
    pub(super) fn read<T: DeserializeOwned>(&self, text: &str) -> Result<T, serde_yaml::Error> {
        self.open.borrow_mut().clear();
        T::deserialize(Watched { inner: serde_yaml::Deserializer::from_str(text), watch: self })
    }

    /// The current path, such as `masters[0].name`. Empty at the top level.
    pub(super) fn current_path(&self) -> String {
        self.open.borrow().last().cloned().unwrap_or_default()
    }

    pub(super) fn skip(&mut self, path: String) {
        self.skipped.insert(path);
    }

    pub(super) fn is_skipped(&self, place: &str, key: &str) -> bool {
        self.skipped.contains(&child_path(place, key))
    }

    fn enter(&self, path: String) {
        self.open.borrow_mut().push(path);
    }

    fn leave(&self) {
        self.open.borrow_mut().pop();
    }
}

pub(super) fn child_path(place: &str, key: &str) -> String {
    if place.is_empty() { key.to_owned() } else { format!("{place}.{key}") }
}

/// Wraps a serde deserializer, visitor, seed or map access so that it updates the current path.
struct Watched<'w, T> {
    inner: T,
    watch: &'w Watch,
}

macro_rules! pass_on {
    ($($method:ident($($argument:ident: $kind:ty),*);)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($argument,)* visitor)
        }
    )*};
}

macro_rules! watch_on {
    ($($method:ident($($argument:ident: $kind:ty),*);)*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($argument,)* Watched { inner: visitor, watch: self.watch })
        }
    )*};
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.inner.deserialize_any(MaybeQuoted(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watched<'_, D> {
    type Error = D::Error;

    watch_on! {
        deserialize_option();
        deserialize_newtype_struct(name: &'static str);
        deserialize_seq();
        deserialize_map();
        deserialize_struct(name: &'static str, fields: &'static [&'static str]);
    }

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32 deserialize_f64
    }

    pass_on! {
        deserialize_any();
        deserialize_bool();
        deserialize_char();
        deserialize_str();
        deserialize_string();
        deserialize_bytes();
        deserialize_byte_buf();
        deserialize_unit();
        deserialize_unit_struct(name: &'static str);
        deserialize_tuple(length: usize);
        deserialize_tuple_struct(name: &'static str, length: usize);
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
        deserialize_identifier();
        deserialize_ignored_any();
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watched<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Watched { inner, watch: self.watch })
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(Watched { inner, watch: self.watch })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(Items { inner, watch: self.watch, next: 0 })
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(Watched { inner, watch: self.watch })
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watched<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(Watched { inner, watch: self.watch })
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watched<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.inner.next_key::<String>()? {
            let path = child_path(&self.watch.current_path(), &key);
            if self.watch.skipped.contains(&path) {
                self.inner.next_value::<IgnoredAny>()?;
                continue;
            }
            self.watch.keys.borrow_mut().insert(path.clone());
            // Enter the key before deserializing it, so that an unknown key is reported at its own path.
            self.watch.enter(path);
            return seed.deserialize(StringDeserializer::new(key)).map(Some);
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let value = self.inner.next_value_seed(Watched { inner: seed, watch: self.watch })?;
        self.watch.leave();
        Ok(value)
    }
}

struct Items<'w, A> {
    inner: A,
    watch: &'w Watch,
    next: usize,
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Items<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        loop {
            let path = format!("{}[{}]", self.watch.current_path(), self.next);
            self.next += 1;
            if !self.watch.skipped.contains(&path) {
                self.watch.enter(path);
                let item = self.inner.next_element_seed(Watched { inner: seed, watch: self.watch })?;
                self.watch.leave();
                return Ok(item);
            }
            if self.inner.next_element::<IgnoredAny>()?.is_none() {
                return Ok(None);
            }
        }
    }
}
