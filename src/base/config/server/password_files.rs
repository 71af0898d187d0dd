//! Directives that name password files. The daemon reads the files and reloads them when they change.

use super::directives::{Directive, path_text, start};
use super::values::maybe;
use std::path::PathBuf;

pub(super) const ROWS: &[Directive] = &[
    start(
        "requirepass-file",
        |c| path_text(&c.requirepass_file),
        |c, w| maybe(w).map(|v| c.requirepass_file = v.map(PathBuf::from)),
    ),
    start(
        "requirepass-extra-file",
        |c| path_text(&c.requirepass_extra_file),
        |c, w| maybe(w).map(|v| c.requirepass_extra_file = v.map(PathBuf::from)),
    ),
    start(
        "masterauth-file",
        |c| path_text(&c.masterauth_file),
        |c, w| maybe(w).map(|v| c.masterauth_file = v.map(PathBuf::from)),
    ),
];
