//! `TRIMSLOTS`, the record that deletes all keys of some slots on replicas and in the AOF.

use crate::commands::CommandError;
use crate::model::cluster::{SLOT_COUNT, Slot, SlotSet, key_slot};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::{Server, ServerRow};
use crate::session::Session;
use crate::stdx::number::parse_i64;
use crate::stdx::time::Now;

impl Server {
    /// Deletes all keys of these slots and propagates one record for them. Returns the number of keys.
    pub(crate) fn trim_slots(&mut self, _now: Now, slots: &SlotSet) -> usize {
        if slots.is_empty() {
            return 0;
        }
        let dropped = self.cx.keyspace.drop_slots(slots);
        self.cx.metrics.stats.dirty += dropped as u64;
        self.propagation.writes += 1;
        self.transactions.touch_matching(|db, key| db == 0 && slots.contains(key_slot(key)));
        if dropped > 0 && self.cx.hub.tracking.is_on() {
            self.cx.hub.invalidate_where(|key| slots.contains(key_slot(key)));
        }
        let mut words = vec!["TRIMSLOTS".to_owned(), "RANGES".to_owned(), slots.ranges().len().to_string()];
        words.extend(slots.ranges().flat_map(|range| [range.start().to_string(), range.end().to_string()]));
        self.feed(0, &Vec::from_iter(words.iter().map(String::as_bytes)));
        dropped
    }
}

/// Parses `RANGES <count> <first> <last> ...`.
fn parse_ranges(args: &[&[u8]]) -> Option<SlotSet> {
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

fn trimslots(
    server: &mut Server,
    _: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    if !server.propagation.obeys {
        return Err("ERR TRIMSLOTS is accepted only from the master or the append-only file".into());
    }
    let slots = parse_ranges(&argv[1..]).ok_or(
        "ERR expected RANGES, the number of ranges, and a first and last slot (0 to 16383) for each",
    )?;
    server.trim_slots(now, &slots);
    out.ok();
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("trimslots", AtLeast(5), WRITE | ADMIN | NO_SCRIPT | NO_MULTI,
        "Deletes the keys of hash slots. Only in the replication stream and the append-only file.")
        .extension("@dangerous")
        .run(trimslots),
];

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
