//! Parts of the page that the reader can open and close. The page's script remembers each choice under the
//! fold's id, so that it survives live updates.

use crate::monitoring::status::view::{Element, el};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

/// A stable attribute value for a name. It is a hash, so that untrusted names appear only as text.
pub(super) fn id(name: &str) -> String {
    STANDARD.encode(&Sha256::digest(name.as_bytes())[..9])
}

/// `name` must be unique on the page. `is_open` applies until the reader chooses.
pub(super) fn new(name: &str, summary: Element, is_open: bool) -> Element {
    let fold = el("details", "").attr("data-fold", id(name)).child(summary);
    if is_open { fold.attr("open", "").attr("data-open", "") } else { fold }
}

pub(super) fn closed(name: &str, label: String) -> Element {
    new(name, el("summary", "").text(label), false)
}

/// A list whose rows after the first `shown` are folded. `noun` labels the fold, as in `3 older events`.
pub(super) fn list(name: &str, noun: &str, mut rows: Vec<Element>, shown: usize) -> Element {
    let rest = rows.split_off(shown.min(rows.len()));
    let folded = (!rest.is_empty())
        .then(|| closed(name, super::counted(rest.len() as u64, noun)).child(el("ul", "").children(rest)));
    el("div", "list").child(el("ul", "").children(rows)).children(folded)
}
