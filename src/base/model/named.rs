//! [`Named`]: a value that a reply carries as its name.

use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// An enum whose variants have stable names.
pub trait Name: Copy + PartialEq + 'static {
    const ALL: &'static [Self];

    fn name(self) -> &'static str;

    fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|value| value.name() == name)
    }
}

/// The name is read once, when the reply arrives. Code compares the values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String", bound = "T: Name")]
pub enum Named<T> {
    Known(T),
    /// From another release. It is shown and passed on unchanged.
    Other(String),
}

impl<T: Name> Named<T> {
    pub fn known(&self) -> Option<T> {
        match self {
            Named::Known(value) => Some(*value),
            Named::Other(_) => None,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Named::Known(value) => value.name(),
            Named::Other(name) => name,
        }
    }
}

impl<T> Default for Named<T> {
    fn default() -> Self {
        Named::Other(String::new())
    }
}

impl<T: Name> From<&str> for Named<T> {
    fn from(name: &str) -> Self {
        T::named(name).map_or_else(|| Named::Other(name.to_owned()), Named::Known)
    }
}

impl<T: Name> From<String> for Named<T> {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl<T: Name> PartialEq<T> for Named<T> {
    fn eq(&self, value: &T) -> bool {
        self.known() == Some(*value)
    }
}

impl<T: Name> fmt::Display for Named<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl<T: Name> Serialize for Named<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::problems::ProblemKind;

    #[test]
    fn a_name_of_another_release_is_passed_on() {
        for (json, known) in [(r#""master-down""#, Some(ProblemKind::MasterDown)), (r#""later""#, None)] {
            let read: Named<ProblemKind> = serde_json::from_str(json).unwrap();
            assert_eq!((read.known(), serde_json::to_string(&read).unwrap().as_str()), (known, json));
        }
    }
}
