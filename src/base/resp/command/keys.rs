//! Redis key specs, which describe where a command's keys are and how it uses them, and the allocation-free
//! iterator over the keys of one request.

use super::acl::{self, Access};
use crate::base::resp::spec::{Keys, NO_KEYS};
use crate::base::stdx::number::parse_i64;
use flags::*;
use std::ops::Range;

pub(crate) type KeyFlags = u16;

/// A key spec has one of the first four flags, and any of the others.
pub(crate) mod flags {
    use super::KeyFlags;

    /// The key is only read.
    pub(crate) const RO: KeyFlags = 1;
    /// The value is read and modified.
    pub(crate) const RW: KeyFlags = 1 << 1;
    /// The value is overwritten without being read.
    pub(crate) const OW: KeyFlags = 1 << 2;
    /// The key is removed.
    pub(crate) const RM: KeyFlags = 1 << 3;
    /// The reply depends on the stored data, so the user needs read permission.
    pub(crate) const ACCESS: KeyFlags = 1 << 4;
    /// Existing data may change.
    pub(crate) const UPDATE: KeyFlags = 1 << 5;
    /// Data is only added.
    pub(crate) const INSERT: KeyFlags = 1 << 6;
    /// Data is removed.
    pub(crate) const DELETE: KeyFlags = 1 << 7;
    /// The argument is a shard channel, which is routed like a key.
    pub(crate) const NOT_KEY: KeyFlags = 1 << 8;
    /// The spec may miss some keys.
    pub(crate) const INCOMPLETE: KeyFlags = 1 << 9;
    /// The flags depend on the options of the request.
    pub(crate) const VARIABLE_FLAGS: KeyFlags = 1 << 10;
}

const FLAG_NAMES: &[(KeyFlags, &str)] = &[
    (RO, "RO"),
    (RW, "RW"),
    (OW, "OW"),
    (RM, "RM"),
    (ACCESS, "access"),
    (UPDATE, "update"),
    (INSERT, "insert"),
    (DELETE, "delete"),
    (NOT_KEY, "not_key"),
    (INCOMPLETE, "incomplete"),
    (VARIABLE_FLAGS, "variable_flags"),
];

pub(crate) fn flag_names(flags: KeyFlags) -> impl Iterator<Item = &'static str> + Clone {
    FLAG_NAMES.iter().filter(move |(flag, _)| flags & flag != 0).map(|(_, name)| *name)
}

/// The permission that a user needs for a key with these flags.
pub(super) fn required_access(flags: KeyFlags) -> Access {
    let read = if flags & ACCESS != 0 { acl::R } else { 0 };
    read | if flags & (UPDATE | INSERT | DELETE) != 0 { acl::W } else { 0 }
}

/// Where the search for keys begins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Begin {
    Index(u8),
    /// After the keyword, which is searched from this index. A negative index searches backwards from the end.
    Keyword(&'static str, i8),
    Unknown,
}

/// Which arguments are keys, counted from the beginning of the search.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Find {
    /// A negative `last` counts from the end of the request. With a `limit` of 2, only the first half of the
    /// remaining arguments are keys.
    Range {
        last: i8,
        step: u8,
        limit: u8,
    },
    /// A key count, followed by that many keys, `step` arguments apart.
    Counted {
        step: u8,
    },
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct KeySpec {
    pub flags: KeyFlags,
    pub begin: Begin,
    pub find: Find,
}

impl KeySpec {
    /// One key at this index.
    pub(crate) const fn at(index: u8, flags: KeyFlags) -> Self {
        KeySpec { flags, begin: Begin::Index(index), find: Find::Range { last: 0, step: 1, limit: 0 } }
    }

    /// Every argument from this index on.
    pub(crate) const fn all_from(index: u8, flags: KeyFlags) -> Self {
        KeySpec::at(index, flags).range(-1, 1, 0)
    }

    /// A key count at this index, followed by the keys.
    pub(crate) const fn counted(index: u8, flags: KeyFlags) -> Self {
        KeySpec { flags, begin: Begin::Index(index), find: Find::Counted { step: 1 } }
    }

    /// A key count at this index, followed by pairs of key and value.
    pub(crate) const fn counted_pairs(index: u8, flags: KeyFlags) -> Self {
        KeySpec { flags, begin: Begin::Index(index), find: Find::Counted { step: 2 } }
    }

    /// One key after a keyword. See [`Begin::Keyword`].
    pub(crate) const fn after(keyword: &'static str, search_from: i8, flags: KeyFlags) -> Self {
        KeySpec { begin: Begin::Keyword(keyword, search_from), ..KeySpec::at(0, flags) }
    }

    /// Keys whose position a key spec cannot express.
    pub(crate) const fn unknown(flags: KeyFlags) -> Self {
        KeySpec { flags, begin: Begin::Unknown, find: Find::Unknown }
    }

    /// Extends one key to several. See [`Find::Range`].
    pub(crate) const fn range(self, last: i8, step: u8, limit: u8) -> Self {
        KeySpec { find: Find::Range { last, step, limit }, ..self }
    }

    pub(crate) const fn has(&self, flags: KeyFlags) -> bool {
        self.flags & flags != 0
    }

    /// Whether the positions depend on the values of the arguments.
    pub(crate) fn is_movable(&self) -> bool {
        !matches!((self.begin, self.find), (Begin::Index(_), Find::Range { .. }))
    }

    /// The permission that a user needs for these keys.
    pub(crate) fn access(&self) -> Access {
        required_access(self.flags)
    }

    /// The index of the key count, if there is one.
    pub(crate) fn count_index(&self) -> Option<usize> {
        match (self.begin, self.find) {
            (Begin::Index(index), Find::Counted { .. }) => Some(index.into()),
            _ => None,
        }
    }

    /// Whether the request has a key count that is not a plain integer, such as `02`.
    pub(crate) fn has_malformed_count(&self, argv: &[&[u8]]) -> bool {
        self.count_index().and_then(|at| argv.get(at)).is_some_and(|count| parse_i64(count).is_none())
    }

    /// The keys that this spec alone finds, as a cluster client would. `None` if it cannot determine them.
    pub(crate) fn positions(&self, argv: &[&[u8]]) -> Option<KeyPositions> {
        let argc = argv.len() as i64;
        let begin = match self.begin {
            Begin::Index(index) => i64::from(index),
            Begin::Keyword(keyword, from) => {
                let from = i64::from(from);
                let is = |at: &i64| argv[*at as usize].eq_ignore_ascii_case(keyword.as_bytes());
                let found = if from > 0 { (from..argc).find(is) } else { (1..=argc + from).rev().find(is) };
                match found {
                    Some(at) => at + 1,
                    None => return Some(KeyPositions::new(None, 0..0)),
                }
            }
            Begin::Unknown => return None,
        };
        let (first, last, step) = match self.find {
            Find::Range { last, step, limit } => {
                let last = match (i64::from(last), i64::from(limit)) {
                    (last @ 0.., _) => begin + last,
                    (last, 0 | 1) => argc + last,
                    (last, limit) => begin + (argc - begin) / limit + last,
                };
                (begin, last, step)
            }
            Find::Counted { step } => {
                let count = i64::try_from(leading_number(argv.get(begin as usize)?)).ok()?;
                (begin + 1, (count - 1).checked_mul(step.into())?.checked_add(begin + 1)?, step)
            }
            Find::Unknown => return None,
        };
        let range = first as usize..usize::try_from(last.checked_add(1)?).ok()?;
        (last < argc).then_some(KeyPositions { first: None, range, step: step.into() })
    }
}

/// The first key, last key and step that COMMAND INFO reports: the leading specs with fixed positions, merged.
pub(crate) const fn fixed_range(mut specs: &[KeySpec]) -> Keys {
    let mut keys = NO_KEYS;
    while let [KeySpec { begin: Begin::Index(index), find: Find::Range { last, step, .. }, .. }, rest @ ..] =
        specs
    {
        if keys.first == 0 {
            (keys.first, keys.step) = (*index as usize, *step as usize);
        } else {
            assert!(*index as isize == keys.last + 1, "fixed key positions must be adjacent");
        }
        keys.last = if *last < 0 { *last as isize } else { *index as isize + *last as isize };
        specs = rest;
    }
    keys
}

/// The indexes of a request's keys: an optional single key, then a range. Every command fits this shape.
#[derive(Clone, Debug)]
pub(crate) struct KeyPositions {
    first: Option<usize>,
    range: Range<usize>,
    step: usize,
}

impl KeyPositions {
    pub(crate) fn new(first: Option<usize>, range: Range<usize>) -> Self {
        KeyPositions { first, range, step: 1 }
    }

    /// The first argument, and the destination of a STORE option if there is one.
    pub(crate) fn source_and_destination(argv: &[&[u8]], destination: Option<usize>) -> Self {
        KeyPositions::new((argv.len() > 1).then_some(1), destination.map_or(0..0, |at| at..at + 1))
    }

    pub(super) fn fixed(keys: Keys, argc: usize) -> Self {
        KeyPositions { first: None, range: keys.first..keys.end(argc), step: keys.step.max(1) }
    }

    pub(super) fn counted(
        destination: Option<usize>,
        count_index: usize,
        step: usize,
        argv: &[&[u8]],
    ) -> Self {
        let count = argv.get(count_index).map_or(0, |count| leading_number(count));
        let first = count_index + 1;
        let end = first.saturating_add(count.saturating_mul(step)).min(argv.len());
        KeyPositions { first: destination, range: first..end, step }
    }
}

impl Iterator for KeyPositions {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        self.first.take().or_else(|| {
            let at = self.range.next()?;
            self.range.start = at + self.step;
            Some(at)
        })
    }
}

/// Parses a key count as Redis does, with C's `atoi`: anything after the digits is ignored. The command
/// itself is stricter.
fn leading_number(arg: &[u8]) -> usize {
    let digits = arg.trim_ascii_start();
    let digits = digits.strip_prefix(b"+").unwrap_or(digits);
    let value = digits.iter().take_while(|byte| byte.is_ascii_digit());
    value.fold(0usize, |number, digit| number.saturating_mul(10).saturating_add(usize::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(spec: KeySpec, line: &str) -> Option<Vec<usize>> {
        let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        spec.positions(&argv).map(Iterator::collect)
    }

    #[test]
    fn a_spec_finds_its_keys() {
        assert_eq!(find(KeySpec::at(1, RO), "GET k"), Some(vec![1]));
        assert_eq!(find(KeySpec::at(1, OW).range(-1, 2, 0), "MSET a 1 b 2"), Some(vec![1, 3]));
        assert_eq!(find(KeySpec::counted(2, RO), "ZUNIONSTORE to 2 a b WEIGHTS 1 2"), Some(vec![3, 4]));
        assert_eq!(find(KeySpec::counted(2, RO), "ZUNIONSTORE to 99999999999 a"), None);
        assert_eq!(find(KeySpec::counted_pairs(1, OW), "MSETEX 2 a 1 b 2 EX 9"), Some(vec![2, 4]));
        let streams = KeySpec::after("STREAMS", 1, RO).range(-1, 1, 2);
        assert_eq!(find(streams, "XREAD COUNT 1 STREAMS a b 0 0"), Some(vec![4, 5]));
        assert_eq!(find(KeySpec::unknown(OW), "SORT l STORE to"), None);
    }
}
