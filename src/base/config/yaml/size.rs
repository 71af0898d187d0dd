//! Measures a YAML text before it is loaded.
//!
//! serde_yaml first loads the whole document, which takes quadratic time for nested brackets, and then copies the
//! target of every alias. This pass reads the same parser's events one at a time and stops at the first limit.

use super::events::{Anchor, Event, Parser};
use crate::base::config::{ConfigError, limits};
use std::collections::BTreeMap;

/// The deepest valid key is at level six.
const DEPTH_MAX: usize = 32;
/// Keys, values, lists and maps, with aliases expanded.
const NODES_MAX: usize = 300_000;
/// Text in keys, values and tags, with aliases expanded.
pub(super) const EXPANDED_BYTES_MAX: usize = 16 << 20;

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
            Event::Scalar { anchor, bytes, .. } => {
                let size = Size { nodes: 1, bytes };
                self.define(anchor, Some(size))?;
                size
            }
            Event::CollectionStart { anchor, bytes, .. } => {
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
