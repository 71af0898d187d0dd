//! Reads a number with or without quotes, which templates often add.

use serde::de::{Error, Visitor};
use serde_yaml::Number;
use std::fmt;

/// The number that `text` would be without its quotes.
pub(in crate::base::config) fn quoted_number(text: &str) -> Option<Number> {
    text.trim().parse().ok()
}

/// Wraps the visitor of a numeric type.
pub(super) struct MaybeQuoted<V>(pub(super) V);

impl<'de, V: Visitor<'de>> Visitor<'de> for MaybeQuoted<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<V::Value, E> {
        self.0.visit_u64(number)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<V::Value, E> {
        self.0.visit_i64(number)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<V::Value, E> {
        self.0.visit_f64(number)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        match quoted_number(text) {
            Some(number) => serde::Deserializer::deserialize_any(number, self.0).map_err(E::custom),
            None => self.0.visit_str(text),
        }
    }
}
