//! Parses the list of this process's memory mappings.

use std::ops::Range;

pub(super) const PATH: &str = "/proc/self/maps";

pub(super) struct Mapping<'a> {
    pub(super) range: Range<usize>,
    /// For example `r-xp`.
    pub(super) permissions: &'a str,
    pub(super) has_file: bool,
    /// The first word of the path, a name such as `[stack]`, or empty.
    pub(super) name: &'a str,
}

pub(super) fn parse(text: &str) -> impl Iterator<Item = Mapping<'_>> {
    text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        let (permissions, inode) = (fields.next()?, fields.nth(2)?);
        Some(Mapping { range, permissions, has_file: inode != "0", name: fields.next().unwrap_or_default() })
    })
}
