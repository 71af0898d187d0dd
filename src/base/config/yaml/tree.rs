//! A YAML document that can be changed and written again. Unlike `serde_yaml::Value` it keeps duplicate keys
//! and the exact text of scalars, so that `name: 007` stays `007`.

use super::events::{Anchor, Event, Parser};
use super::size;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

#[derive(Clone)]
pub(super) enum Node {
    Scalar(Scalar),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

#[derive(Clone, Default)]
pub(super) struct Scalar {
    pub(super) text: String,
    /// Without quotes, so that it may be read as a number, a boolean or null.
    is_plain: bool,
    /// It came from a variable, so references in it are not replaced.
    pub(super) is_final: bool,
}

impl Scalar {
    /// The value of a variable. It can be read as a number or a boolean, and is null only if it is empty.
    pub(super) fn from_variable(text: impl Into<String>) -> Self {
        let text = text.into();
        Scalar { is_plain: text != "~" && !text.eq_ignore_ascii_case("null"), is_final: true, text }
    }

    fn write(&self, out: &mut String) {
        let unsigned = self.text.strip_prefix(['-', '+']).unwrap_or(&self.text);
        let is_word = unsigned.starts_with(|c: char| c.is_ascii_alphanumeric())
            && unsigned.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
        // Any other plain scalar is a string, which quotes do not change.
        if self.is_plain && (is_word || self.text == "~") {
            out.push_str(&self.text);
            return;
        }
        out.push('"');
        for character in self.text.chars() {
            match character {
                '"' | '\\' => out.extend(['\\', character]),
                ' '..='~' => out.push(character),
                _ => out.push_str(&format!("\\U{:08x}", u32::from(character))),
            }
        }
        out.push('"');
    }
}

impl Node {
    pub(super) fn value(text: impl Into<String>) -> Self {
        Node::Scalar(Scalar::from_variable(text))
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Node::Scalar(scalar) => Some(&scalar.text),
            _ => None,
        }
    }

    pub(super) fn is_empty_value(&self) -> bool {
        matches!(self, Node::Scalar(scalar) if scalar.is_plain && scalar.text.is_empty())
    }

    /// An empty document counts as an empty map.
    pub(super) fn into_map(self) -> Option<Node> {
        match self {
            Node::Map(_) => Some(self),
            _ => self.is_empty_value().then(|| Node::Map(Vec::new())),
        }
    }

    pub(super) fn into_texts(self) -> Option<Vec<String>> {
        let Node::List(items) = self else { return None };
        items.iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    /// Calls `visit` for every scalar that is not a key.
    pub(super) fn for_each_value(&mut self, visit: &mut impl FnMut(&mut Scalar)) {
        match self {
            Node::Scalar(scalar) => visit(scalar),
            Node::List(items) => items.iter_mut().for_each(|item| item.for_each_value(visit)),
            Node::Map(entries) => entries.iter_mut().for_each(|(_, value)| value.for_each_value(visit)),
        }
    }

    pub(super) fn to_yaml(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut String) {
        match self {
            Node::Scalar(scalar) => scalar.write(out),
            Node::List(items) => {
                out.push('[');
                for item in items {
                    item.write(out);
                    out.push_str(",\n ");
                }
                out.push(']');
            }
            Node::Map(entries) => {
                out.push('{');
                for (key, value) in entries {
                    // A key without `?` is limited to 1,024 characters.
                    out.push_str("? ");
                    key.write(out);
                    out.push_str(" : ");
                    if !value.is_empty_value() {
                        value.write(out);
                    }
                    out.push_str(" ,\n ");
                }
                out.push('}');
            }
        }
    }
}

/// Parses one document and expands its aliases. The error does not quote the text.
pub(super) fn parse(text: &str) -> Result<Node, String> {
    size::measure(text).map_err(|error| error.message)?;
    serde_yaml::from_str::<IgnoredAny>(text).map_err(|error| {
        format!(
            "not valid YAML ({}); quote texts that contain punctuation",
            super::strip_location(&error, "")
        )
    })?;
    let mut anchors: BTreeMap<Anchor, Node> = BTreeMap::new();
    let mut open: Vec<(Option<Anchor>, bool, Vec<Node>)> = Vec::new();
    for (event, _) in Parser::new(text).into_iter().flatten() {
        let (anchor, node) = match event {
            Event::Scalar { anchor, text, is_plain, .. } => {
                (anchor, Node::Scalar(Scalar { text, is_plain, is_final: false }))
            }
            Event::CollectionStart { anchor, is_map, .. } => {
                open.push((anchor, is_map, Vec::new()));
                continue;
            }
            Event::CollectionEnd => match open.pop() {
                Some((anchor, true, children)) => (anchor, Node::Map(pairs(children))),
                Some((anchor, false, children)) => (anchor, Node::List(children)),
                None => continue,
            },
            Event::Alias(anchor) => (None, anchors.get(&anchor).cloned().ok_or("an alias has no anchor")?),
            Event::Other => continue,
        };
        if let Some(anchor) = anchor {
            anchors.insert(anchor, node.clone());
        }
        match open.last_mut() {
            Some((_, _, children)) => children.push(node),
            None => return Ok(node),
        }
    }
    Ok(Node::value(""))
}

fn pairs(children: Vec<Node>) -> Vec<(Node, Node)> {
    let mut children = children.into_iter();
    std::iter::from_fn(|| children.next().zip(children.next())).collect()
}
