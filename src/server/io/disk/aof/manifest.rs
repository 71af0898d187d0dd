//! The AOF manifest, which lists the AOF's files in order. The format is that of Redis 7, so each server can
//! read the other's manifest.

use crate::base::stdx::split_args::split_words;

/// Larger than any real manifest. Redis limits each line to 1024 bytes.
pub(crate) const BYTES_MAX: u64 = 1 << 20;

/// Version of Vedette's annotations (`#G`, `#H:`, `#P:`) in the files that a manifest lists. A manifest
/// without the marker has version 1, so that version is never written and the text stays Redis' own.
pub(super) const VERSION: u64 = 1;
/// A comment, which Redis skips. It is in the manifest so that it is read before any file is deleted or
/// truncated.
const VERSION_MARKER: &str = "#vedette-aof-version ";

/// The version that the manifest declares, if it is newer than [`VERSION`].
pub(super) fn newer_version(text: &str) -> Option<u64> {
    let declared = text.lines().find_map(|line| line.strip_prefix(VERSION_MARKER))?;
    declared.trim().parse().ok().filter(|version| *version > VERSION)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub name: String,
    pub seq: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub base: Option<Part>,
    /// Sorted by sequence number.
    pub increments: Vec<Part>,
    /// Replaced files that are waiting to be deleted.
    pub history: Vec<Part>,
}

impl Manifest {
    pub fn parse(text: &str) -> Result<Manifest, String> {
        let mut manifest = Manifest::default();
        for (index, line) in text.lines().enumerate() {
            let bad = |what: &str| Err(format!("line {} {what}", index + 1));
            if line.starts_with('#') {
                continue;
            }
            let Some(args) = split_words(line.trim().as_bytes()) else { return bad("has an open quote") };
            let args: Vec<String> =
                args.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
            let (mut name, mut seq, mut kind) = (None, None, None);
            for pair in args.chunks(2) {
                match pair {
                    [key, value] if key.eq_ignore_ascii_case("file") => name = Some(value.clone()),
                    [key, value] if key.eq_ignore_ascii_case("seq") => seq = value.parse::<u64>().ok(),
                    [key, value] if key.eq_ignore_ascii_case("type") => kind = Some(value.clone()),
                    [_, _] => {}
                    _ => return bad("is not a list of key-value pairs"),
                }
            }
            let (Some(name), Some(seq), Some(kind)) = (name, seq.filter(|&seq| seq > 0), kind) else {
                return bad("is not `file <name> seq <number> type <b|i|h>`");
            };
            if name.is_empty() || name.contains('/') || name == ".." {
                return bad("names a file outside the directory");
            }
            let part = Part { name, seq };
            match kind.as_str() {
                "b" if manifest.base.is_some() => return bad("is a second base"),
                "b" => manifest.base = Some(part),
                "i" if manifest.increments.last().is_some_and(|last| last.seq >= part.seq) => {
                    return bad("has a number that is not greater than the one before it");
                }
                "i" => manifest.increments.push(part),
                "h" => manifest.history.push(part),
                _ => return bad("has a type other than b, i and h"),
            }
        }
        if manifest.base.is_none() && manifest.increments.is_empty() {
            return Err("names no file of an AOF".into());
        }
        Ok(manifest)
    }

    pub fn text(&self) -> String {
        let mut text = String::new();
        let base = self.base.iter().map(|part| (part, 'b'));
        let history = self.history.iter().map(|part| (part, 'h'));
        for (part, kind) in base.chain(history).chain(self.increments.iter().map(|part| (part, 'i'))) {
            let name = quoted(&part.name);
            text.push_str(&format!("file {name} seq {} type {kind}\n", part.seq));
        }
        text
    }

    /// The files to load, in order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.base.iter().chain(&self.increments)
    }

    pub(crate) fn next_base(&self) -> u64 {
        self.base.as_ref().map_or(0, |base| base.seq) + 1
    }

    pub(crate) fn next_increment(&self) -> u64 {
        self.increments.last().map_or(0, |last| last.seq) + 1
    }

    /// The manifest after `base` replaces the old base and all incremental files before sequence number
    /// `kept`.
    pub(crate) fn with_base(&self, base: Part, kept: u64) -> Manifest {
        let mut history = self.history.clone();
        history.extend(self.base.clone());
        let (old, increments): (Vec<Part>, _) =
            self.increments.iter().cloned().partition(|part| part.seq < kept);
        history.extend(old);
        Manifest { base: Some(base), increments, history }
    }
}

/// Formats a file name as a manifest token, quoted if necessary.
fn quoted(name: &str) -> String {
    if !name.contains(|c: char| c.is_ascii_whitespace() || c.is_ascii_control() || "\"\\'".contains(c)) {
        return name.to_owned();
    }
    let mut text = String::from("\"");
    for c in name.chars() {
        match c {
            '"' | '\\' => text.extend(['\\', c]),
            // A raw control character would end the line or be trimmed.
            c if c.is_ascii_control() => text.push_str(&format!("\\x{:02x}", u32::from(c))),
            c => text.push(c),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "file appendonly.aof.2.base.rdb seq 2 type b\nfile appendonly.aof.1.incr.aof seq 1 type h\nfile appendonly.aof.4.incr.aof seq 4 type i\nfile \"a b.5.incr.aof\" seq 5 type i\n";

    #[test]
    fn reads_what_it_writes_and_what_redis_writes() {
        let manifest = Manifest::parse(TEXT).unwrap();
        assert_eq!(manifest.text(), TEXT);
        assert_eq!((manifest.next_base(), manifest.next_increment()), (3, 6));
        assert!(Manifest::parse("# by hand\nfile appendonly.aof seq 1 type b\n").is_ok());
    }

    #[test]
    fn new_base_moves_older_files_to_history() {
        let part = |seq| Part { name: format!("{seq}"), seq };
        let old =
            Manifest { base: Some(part(1)), increments: vec![part(1), part(2), part(3)], history: vec![] };
        let new = old.with_base(part(2), 3);
        assert_eq!(
            new,
            Manifest {
                base: Some(part(2)),
                increments: vec![part(3)],
                history: vec![part(1), part(1), part(2)]
            }
        );
    }

    #[test]
    fn errors_include_the_line_number() {
        for (text, what) in [
            ("", "names no file"),
            ("file a seq 0 type b", "line 1"),
            ("file a seq 1 type x", "type other"),
            ("file ../a seq 1 type b", "outside"),
            ("file a seq 1 type b\nfile b seq 2 type b", "line 2 is a second base"),
            ("file a seq 2 type i\nfile b seq 1 type i", "not greater"),
            ("file a seq 1 type", "pairs"),
            ("file \"a seq 1 type b", "quote"),
        ] {
            let error = Manifest::parse(text).unwrap_err();
            assert!(error.contains(what), "{text}: {error}");
        }
    }
}
