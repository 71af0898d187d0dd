//! The top-level keys of a YAML file, for edits that keep its comments.

use super::place;
use super::tree::{self, Node};
use std::ops::Range;

fn entries(text: &str) -> Option<Vec<(Node, Node)>> {
    match tree::parse(text).ok()?.into_map()? {
        Node::Map(entries) => Some(entries),
        _ => None,
    }
}

pub(in crate::base::config) fn scalar(text: &str, key: &str) -> Option<String> {
    let (_, value) = entries(text)?.into_iter().find(|(name, _)| name.text() == Some(key))?;
    value.text().filter(|_| !value.is_empty_value()).map(str::to_owned)
}

/// The indexes of the line of `key` and of the indented lines that continue its value.
pub(in crate::base::config) fn lines(text: &str, key: &str) -> Range<usize> {
    // `entries` also applies the limits on size, which the search does not.
    let found = entries(text).and_then(|_| place::find(text, key, 0));
    let Some((number, _)) = found else { return 0..0 };
    let is_continued = |line: &&str| line.starts_with(' ') && !line.trim_start().starts_with('#');
    number.saturating_sub(1)..number + text.lines().skip(number).take_while(is_continued).count()
}

/// Whether both texts are valid, and differ at most in `keys`.
pub(in crate::base::config) fn is_rest_equal(old: &str, new: &str, keys: &[&str]) -> bool {
    let rest = |text: &str| {
        let mut entries = entries(text)?;
        entries.retain(|(name, _)| name.text().is_none_or(|name| !keys.contains(&name)));
        Some(Node::Map(entries).to_yaml())
    };
    rest(old).is_some_and(|old| Some(old) == rest(new))
}
