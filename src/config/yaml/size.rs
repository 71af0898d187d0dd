//! Measures a YAML text before it is loaded.
//!
//! serde_yaml first loads the whole document, which takes quadratic time for nested brackets, and then copies the
//! target of every alias. This pass reads the same parser's events one at a time and stops at the first limit.

#![allow(unsafe_code, reason = "libyaml's event parser has only an unsafe API")]

use crate::config::{ConfigError, limits};
use libyaml_rs as yaml;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;

/// The deepest valid key is at level six.
const DEPTH_MAX: usize = 32;
/// Keys, values, lists and maps, with aliases expanded.
const NODES_MAX: usize = 300_000;
/// Text in keys, values and tags, with aliases expanded.
const EXPANDED_BYTES_MAX: usize = 16 << 20;

/// The size of a node and everything below it, with aliases expanded.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    nodes: usize,
    bytes: usize,
}

impl Size {
    /// How many errors to look for. Each costs another pass over the text, so a large file gets fewer.
    pub(super) fn passes(self) -> usize {
        let affordable = (2 * NODES_MAX / self.nodes.max(1)).min(EXPANDED_BYTES_MAX / self.bytes.max(1));
        affordable.clamp(2, limits::ERRORS_MAX)
    }
}

/// A syntax error ends the measurement without an error, because the loader reports it with more detail.
pub(super) fn measure(text: &str) -> Result<Size, ConfigError> {
    limits::check_file_size(text)?;
    let mut meter = Meter::default();
    for (event, at) in Parser::new(text).into_iter().flatten() {
        meter.add(event).map_err(|message| ConfigError { at: Some(at), key: String::new(), message })?;
    }
    // Comments are not nodes, but every pass reads them.
    Ok(Size { bytes: meter.total.bytes.max(text.len()), ..meter.total })
}

type Anchor = Vec<u8>;

enum Event {
    Scalar { anchor: Option<Anchor>, bytes: usize },
    CollectionStart { anchor: Option<Anchor>, bytes: usize },
    CollectionEnd,
    Alias(Anchor),
    Other,
}

#[derive(Default)]
struct Meter {
    total: Size,
    /// Each open list or map, with the total before it began.
    open: Vec<(Option<Anchor>, Size)>,
    /// `None` while the anchored node is open.
    anchors: BTreeMap<Anchor, Option<Size>>,
    anchor_redefined: bool,
}

impl Meter {
    fn add(&mut self, event: Event) -> Result<(), String> {
        let added = match event {
            Event::Scalar { anchor, bytes } => {
                let size = Size { nodes: 1, bytes };
                self.define(anchor, Some(size))?;
                size
            }
            Event::CollectionStart { anchor, bytes } => {
                if self.open.len() >= DEPTH_MAX {
                    return Err(format!(
                        "lists and maps are nested deeper than the limit of {DEPTH_MAX} levels; check the brackets"
                    ));
                }
                self.define(anchor.clone(), None)?;
                self.open.push((anchor, self.total));
                Size { nodes: 1, bytes }
            }
            Event::CollectionEnd => {
                if let Some((Some(anchor), before)) = self.open.pop() {
                    let size = Size {
                        nodes: self.total.nodes - before.nodes,
                        bytes: self.total.bytes - before.bytes,
                    };
                    // An anchor of the same name inside the collection is the later definition.
                    self.anchors.entry(anchor).or_default().get_or_insert(size);
                }
                return Ok(());
            }
            Event::Alias(anchor) => match self.anchors.get(&anchor) {
                Some(Some(size)) => *size,
                Some(None) => {
                    return Err("an alias refers to a list or map that contains it; remove it".to_owned());
                }
                // The loader reports an unknown anchor.
                None => return Ok(()),
            },
            Event::Other => return Ok(()),
        };
        self.total.nodes += added.nodes;
        self.total.bytes += added.bytes;
        if self.total.nodes > NODES_MAX {
            return Err(format!(
                "more than the limit of {NODES_MAX} keys and values, with aliases expanded; use fewer or smaller aliases"
            ));
        }
        if self.total.bytes > EXPANDED_BYTES_MAX {
            return Err(format!(
                "aliases and tags expand the file past the limit of {} MiB; use fewer or smaller aliases",
                EXPANDED_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }

    fn define(&mut self, anchor: Option<Anchor>, size: Option<Size>) -> Result<(), String> {
        let Some(anchor) = anchor else { return Ok(()) };
        // serde_yaml gives a redefined anchor the same id as the next anchor, and would resolve aliases wrongly.
        if self.anchor_redefined {
            return Err("an anchor above this one is defined twice; give each anchor its own name".to_owned());
        }
        self.anchor_redefined = self.anchors.insert(anchor, size).is_some();
        Ok(())
    }
}

/// libyaml's event parser over a borrowed text. Yields each event with its line and column, counted from 1.
struct Parser<'text> {
    /// Initialized. It points to itself, so it lives on the heap and is accessed only through this pointer.
    raw: *mut yaml::yaml_parser_t,
    text: PhantomData<&'text str>,
}

impl<'text> Parser<'text> {
    fn new(text: &'text str) -> Option<Self> {
        let raw = Box::into_raw(Box::<yaml::yaml_parser_t>::new_uninit());
        // SAFETY: `raw` is a live allocation of the right type, and it is freed here only if no `Parser` owns it.
        // The text outlives the parser by the lifetime parameter.
        unsafe {
            if yaml::yaml_parser_initialize(raw.cast()).fail {
                drop(Box::from_raw(raw));
                return None;
            }
            yaml::yaml_parser_set_encoding(raw.cast(), yaml::YAML_UTF8_ENCODING);
            yaml::yaml_parser_set_input_string(raw.cast(), text.as_ptr(), text.len() as u64);
        }
        Some(Parser { raw: raw.cast(), text: PhantomData })
    }
}

impl Iterator for Parser<'_> {
    type Item = (Event, (usize, usize));

    fn next(&mut self) -> Option<Self::Item> {
        let mut raw = MaybeUninit::<yaml::yaml_event_t>::uninit();
        // SAFETY: the parser is initialized. A successful call initializes the event, whose type selects the union
        // field that is read. Its strings are null or NUL-terminated, and are copied before the event is deleted.
        unsafe {
            if yaml::yaml_parser_parse(self.raw, raw.as_mut_ptr()).fail {
                return None;
            }
            let raw = raw.assume_init_mut();
            let string =
                |start: *mut u8| (!start.is_null()).then(|| CStr::from_ptr(start.cast()).to_bytes().to_vec());
            let length = |start: *mut u8| string(start).map_or(0, |bytes| bytes.len());
            let event = match raw.type_ {
                yaml::YAML_NO_EVENT | yaml::YAML_STREAM_END_EVENT => None,
                yaml::YAML_SCALAR_EVENT => {
                    let scalar = raw.data.scalar;
                    let bytes = scalar.length as usize + length(scalar.tag);
                    Some(Event::Scalar { anchor: string(scalar.anchor), bytes })
                }
                yaml::YAML_SEQUENCE_START_EVENT => {
                    let start = raw.data.sequence_start;
                    Some(Event::CollectionStart { anchor: string(start.anchor), bytes: length(start.tag) })
                }
                yaml::YAML_MAPPING_START_EVENT => {
                    let start = raw.data.mapping_start;
                    Some(Event::CollectionStart { anchor: string(start.anchor), bytes: length(start.tag) })
                }
                yaml::YAML_SEQUENCE_END_EVENT | yaml::YAML_MAPPING_END_EVENT => Some(Event::CollectionEnd),
                yaml::YAML_ALIAS_EVENT => {
                    Some(Event::Alias(string(raw.data.alias.anchor).unwrap_or_default()))
                }
                _ => Some(Event::Other),
            };
            let at = (raw.start_mark.line as usize + 1, raw.start_mark.column as usize + 1);
            yaml::yaml_event_delete(raw);
            Some((event?, at))
        }
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated the parser as this box and initialized it; nothing uses it afterwards.
        unsafe {
            yaml::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<yaml::yaml_parser_t>>()));
        }
    }
}
