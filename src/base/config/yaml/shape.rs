//! Finds what a configuration type expects at a key path, by deserializing from a source that follows the path
//! and records the request that it gets there. New keys therefore work as variables without a second table.

use crate::base::config::environment::Step;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use std::cell::Cell;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Scalar,
    /// A type that decides by the value, such as `bind`.
    ScalarOrList,
    List,
    /// A map with keys of the user's choice and scalar values.
    Map,
    Keys(&'static [&'static str]),
}

/// `None` if the type has nothing at this path.
pub(super) fn at<T: DeserializeOwned>(path: &[Step]) -> Option<Shape> {
    let found = Cell::new(None);
    // The probe always ends with an error, because it has no values to give.
    let _ = T::deserialize(Probe { path, found: &found });
    found.get()
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [Step],
    found: &'a Cell<Option<Shape>>,
}

impl Probe<'_> {
    fn stop<T>(self, shape: Shape) -> Result<T, Error> {
        let found = match (shape, self.path) {
            (_, []) => Some(shape),
            (Shape::Map, [Step::Key(_)]) | (Shape::ScalarOrList, [Step::Position(_)]) => Some(Shape::Scalar),
            _ => None,
        };
        self.found.set(found);
        Err(Error::custom("end of the path"))
    }

    fn next(self) -> Self {
        Probe { path: self.path.get(1..).unwrap_or_default(), ..self }
    }
}

macro_rules! scalars {
    ($($method:ident($($kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $kind,)* _: V) -> Result<V::Value, Error> {
            self.stop(Shape::Scalar)
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.stop(Shape::ScalarOrList)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.path.first() {
            Some(Step::Position(_)) => visitor.visit_seq(self),
            _ => self.stop(Shape::List),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.stop(Shape::Map)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        keys: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.path.first() {
            Some(Step::Key(key)) if keys.contains(&key.as_str()) => visitor.visit_map(self),
            _ => self.stop(Shape::Keys(keys)),
        }
    }

    scalars! {
        deserialize_bool() deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_f32() deserialize_f64()
        deserialize_char() deserialize_str() deserialize_string()
        deserialize_enum(&'static str, &'static [&'static str])
    }

    serde::forward_to_deserialize_any! { bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any }
}

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(self.next()).map(Some)
    }
}

impl<'de> MapAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(Step::Key(key)) = self.path.first() else { return Ok(None) };
        seed.deserialize(StrDeserializer::<Error>::new(key)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.next())
    }
}
