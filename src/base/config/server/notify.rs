//! `notify-keyspace-events`: conversion between the flag letters and a bit set.

/// A bit set of event classes and the two channel types.
pub(crate) type Classes = u32;

/// `__keyspace@<db>__:<key>` and `__keyevent@<db>__:<event>`.
pub(crate) const KEYSPACE: Classes = 1;
pub(crate) const KEYEVENT: Classes = 1 << 1;
pub(crate) const GENERIC: Classes = 1 << 2;
pub(crate) const STRING: Classes = 1 << 3;
pub(crate) const LIST: Classes = 1 << 4;
pub(crate) const SET: Classes = 1 << 5;
pub(crate) const HASH: Classes = 1 << 6;
pub(crate) const ZSET: Classes = 1 << 7;
pub(crate) const EXPIRED: Classes = 1 << 8;
pub(crate) const EVICTED: Classes = 1 << 9;
pub(crate) const STREAM: Classes = 1 << 10;
pub(crate) const MISSED: Classes = 1 << 11;
pub(crate) const MODULE: Classes = 1 << 12;
pub(crate) const NEW: Classes = 1 << 13;
/// There are no arrays, so this class has no events.
const ARRAY: Classes = 1 << 14;
const ALL: Classes = GENERIC | STRING | LIST | SET | HASH | ZSET | EXPIRED | EVICTED | STREAM | MODULE;

/// Classes and channels of Redis 8 that are not published. Subscribers would wait for them in vain.
const UNSUPPORTED: [char; 6] = ['o', 'c', 'S', 'T', 'I', 'V'];

/// In display order. Redis omits `n` when it shows `A`.
const LETTERS: [(char, Classes); 15] = [
    ('g', GENERIC),
    ('$', STRING),
    ('l', LIST),
    ('s', SET),
    ('h', HASH),
    ('z', ZSET),
    ('x', EXPIRED),
    ('e', EVICTED),
    ('t', STREAM),
    ('d', MODULE),
    ('a', ARRAY),
    ('n', NEW),
    ('K', KEYSPACE),
    ('E', KEYEVENT),
    ('m', MISSED),
];

pub(crate) fn parse(text: &str) -> Result<Classes, String> {
    let bit = |letter: char| match letter {
        'A' => Some(ALL),
        _ => LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, bit)| *bit),
    };
    let bits: Option<Vec<Classes>> = text.chars().map(bit).collect();
    let bits = bits.ok_or_else(|| {
        let reason = match text.contains(UNSUPPORTED) {
            true => " The overwritten (o), type-changed (c) and subkey (STIV) events are not published.",
            false => "",
        };
        format!("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.{reason}")
    })?;
    Ok(bits.into_iter().fold(0, |all, bit| all | bit))
}

pub(crate) fn text(classes: Classes) -> String {
    let has_all = classes & ALL == ALL;
    let shown =
        |&&(_, bit): &&(char, Classes)| classes & bit != 0 && !(has_all && (ALL | ARRAY | NEW) & bit != 0);
    let letters = LETTERS.iter().filter(shown).map(|(letter, _)| *letter);
    has_all.then_some('A').into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_formatted_in_redis_order() {
        for (given, shown) in
            [("", ""), ("KEA", "AKE"), ("mEx$", "$xEm"), ("KEg$lshzxetd", "AKE"), ("E", "E")]
        {
            assert_eq!(text(parse(given).unwrap()), shown);
        }
        assert!(parse("KQ").is_err());
    }
}
