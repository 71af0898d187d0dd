//! Serde `with` adapter for booleans. Accepts `yes` and `no` as in Redis, and YAML's `true` and `false`, with or
//! without quotes.

use serde::{Deserialize, Deserializer, Serializer};

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected yes or no")]
enum Either {
    Bool(bool),
    Text(String),
}

pub(crate) fn parse(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "yes" | "true" => Some(true),
        "no" | "false" => Some(false),
        _ => None,
    }
}

fn read<E: serde::de::Error>(either: Either) -> Result<bool, E> {
    match either {
        Either::Bool(value) => Ok(value),
        Either::Text(text) => {
            parse(&text).ok_or_else(|| E::custom(format!("expected yes or no, not '{text}'")))
        }
    }
}

#[allow(clippy::trivially_copy_pass_by_ref)]
pub(crate) fn serialize<S: Serializer>(value: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(if *value { "yes" } else { "no" })
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    read(Either::deserialize(deserializer)?)
}

/// The same for optional keys.
pub(crate) mod option {
    use super::{Either, read};
    use serde::{Deserialize, Deserializer, Serializer};

    #[allow(clippy::trivially_copy_pass_by_ref)]
    pub(crate) fn serialize<S: Serializer>(value: &Option<bool>, serializer: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => super::serialize(value, serializer),
            None => serializer.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
        Option::<Either>::deserialize(deserializer)?.map(read).transpose()
    }
}
