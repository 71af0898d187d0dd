//! `TRIMSLOTS`, the record that deletes all keys of some slots on replicas and in the AOF.

use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet};
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_i64;

pub(crate) fn record(slots: &SlotSet) -> Vec<String> {
    let mut args = vec!["TRIMSLOTS".to_owned(), "RANGES".to_owned(), slots.ranges().len().to_string()];
    args.extend(slots.ranges().flat_map(|range| [range.start().to_string(), range.end().to_string()]));
    args
}

/// Parses `RANGES <count> <first> <last> ...`.
pub(crate) fn parse_ranges(args: &[&[u8]]) -> Option<SlotSet> {
    let [keyword, count, bounds @ ..] = args else { return None };
    let (pairs, []) = bounds.as_chunks::<2>() else { return None };
    if !keyword.eq_ignore_ascii_case(b"ranges") || usize::try_from(parse_i64(count)?) != Ok(pairs.len()) {
        return None;
    }
    let slot = |word| Slot::try_from(parse_i64(word)?).ok().filter(|&slot| usize::from(slot) < SLOT_COUNT);
    let ranges =
        pairs.iter().map(|&[first, last]| slot(first).zip(slot(last)).filter(|(first, last)| first <= last));
    ranges.collect::<Option<Vec<_>>>().map(SlotSet::from_ranges)
}

#[rustfmt::skip]
pub(crate) const TRIMSLOTS: Command =
    Command::new("trimslots", AtLeast(5), WRITE | ADMIN | NO_SCRIPT | NO_MULTI,
        "Deletes the keys of hash slots. Only in the replication stream and the append-only file.")
        .extension("@dangerous");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_ranges_are_accepted() {
        let parse = |line: &str| parse_ranges(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        assert_eq!(parse("ranges 2 16383 16383 0 5"), "0-5,16383".parse().ok());
        for line in [
            "SLOTS 1 0 5",
            "RANGES 2 0 5",
            "RANGES 1 0 5 6",
            "RANGES 1 5 0",
            "RANGES 1 0 16384",
            "RANGES 1 -1 5",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
