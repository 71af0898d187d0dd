//! Finds the position of a key in YAML text. The parser reports positions only in errors, so the search walks
//! to the key and fails there on purpose.

use super::watch::child_path;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::cell::Cell;
use std::fmt;

/// The 1-based line and column of a key or list item, such as `masters[0].name`. Skips the first `passed`
/// occurrences of a repeated key.
pub(super) fn find(text: &str, wanted: &str, passed: usize) -> Option<(usize, usize)> {
    if wanted.is_empty() {
        return None;
    }
    let (passed, found) = (Cell::new(passed), Cell::new(false));
    let walk = Walk { wanted, here: String::new(), passed: &passed, found: &found };
    let error = walk.deserialize(serde_yaml::Deserializer::from_str(text)).err()?;
    error.location().filter(|_| found.get()).map(|location| (location.line(), location.column()))
}

struct Walk<'a> {
    wanted: &'a str,
    here: String,
    passed: &'a Cell<usize>,
    found: &'a Cell<bool>,
}

impl Walk<'_> {
    fn to(&self, here: String) -> Self {
        Walk { here, ..*self }
    }

    /// Whether the wanted key is below the current path.
    fn is_ancestor_of_wanted(&self) -> bool {
        self.wanted.strip_prefix(self.here.as_str()).is_some_and(|rest| rest.starts_with(['.', '[']))
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

/// Scalars have no visitor method here, so serde fails at their position by default.
impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.wanted)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        if self.found.get() {
            return Err(A::Error::custom("here"));
        }
        while let Some(here) = map.next_key_seed(Key(&self))? {
            let next = self.to(here);
            if next.is_ancestor_of_wanted() {
                map.next_value_seed(next)?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if self.found.get() {
            return Err(A::Error::custom("here"));
        }
        for index in 0.. {
            let next = self.to(format!("{}[{index}]", self.here));
            self.found.set(next.here == self.wanted);
            let more = if self.found.get() || next.is_ancestor_of_wanted() {
                items.next_element_seed(next)?.is_some()
            } else {
                items.next_element::<IgnoredAny>()?.is_some()
            };
            if !more {
                self.found.set(false);
                break;
            }
        }
        Ok(())
    }
}

/// Deserializes a key into its full path.
struct Key<'a, 'w>(&'a Walk<'w>);

impl<'de> DeserializeSeed<'de> for Key<'_, '_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_, '_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<String, E> {
        let here = child_path(&self.0.here, key);
        if here == self.0.wanted {
            let Some(passed) = self.0.passed.get().checked_sub(1) else {
                self.0.found.set(true);
                return Err(E::custom("here"));
            };
            self.0.passed.set(passed);
        }
        Ok(here)
    }
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn finds_positions_of_keys_and_items() {
        let text = "a: 1\nb:\n  - c: 2\n    d: { e: [3, { f: 4 }] }\n  - 5\na: 6\n";
        for (wanted, passed, at) in [
            ("a", 0, Some((1, 1))),
            ("a", 1, Some((6, 1))),
            ("a", 2, None),
            ("b", 0, Some((2, 1))),
            ("b[0]", 0, Some((3, 5))),
            ("b[0].d", 0, Some((4, 5))),
            ("b[0].d.e[0]", 0, Some((4, 14))),
            ("b[0].d.e[1].f", 0, Some((4, 19))),
            ("b[1]", 0, Some((5, 5))),
            ("b[2]", 0, None),
            ("b[1].c", 0, None),
            ("a.c", 0, None),
            ("c", 0, None),
            ("", 0, None),
        ] {
            assert_eq!(find(text, wanted, passed), at, "{wanted}");
        }
        assert_eq!(find("port 26379\n", "port", 0), None, "not a YAML mapping");
    }
}
