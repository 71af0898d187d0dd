//! Evaluates a drill record into a scorecard: the write gap, the failover steps and the checks.

use super::record::{Attempt, Holding, Record};
use super::{application, figure};
use crate::base::model::Address;
use crate::base::model::drill::{Check, Lane, Scorecard, Slot, Step, Verdict, WriteCounts};
use crate::base::model::event::EventKind;
use std::collections::{BTreeMap, BTreeSet};

/// Minimum number of confirmed writes before the fault. With fewer, the drill proves nothing.
const CONFIRMED_MIN: usize = 20;
const SLOTS: u64 = 160;
/// Time shown before the fault and after the last step if there is no gap to zoom in on.
const MARGIN_US: i64 = 600_000;
/// A shorter gap is drawn as if it were this long.
const FOCUS_US_MIN: i64 = 20_000;
const EVENTS_MAX: usize = 40;
const ERRORS_MAX: usize = 12;
const TEXT_MAX: usize = 160;

/// `further_checks` count toward the verdict too. `may_evict` says that the group has a
/// memory limit and an eviction policy.
pub(crate) fn evaluate(record: &Record, further_checks: Vec<Check>, may_evict: bool) -> Scorecard {
    let is_evicted = may_evict && record.holdings.iter().any(lacks_a_key);
    let gap = Gap::measure(record);
    let steps = steps(record, &gap);
    let (writes, lost) = count(record, is_evicted);
    let checks = match record.error {
        Some(_) => Vec::new(),
        None => [checks(record, &gap, &writes, &lost, is_evicted), further_checks].concat(),
    };
    let (verdict, summary) = verdict(record, &gap, &writes, &checks, is_evicted);
    Scorecard {
        id: record.id,
        name: record.name.clone(),
        group: record.group.clone(),
        scenario: record.scenario,
        live: record.live,
        verdict,
        summary,
        started_ms: record.started_ms,
        fault_ms: record.fault_us.map(|us| record.started_ms + us / 1000),
        ended_ms: record.started_ms + record.ended_us / 1000,
        gap_us: gap.any,
        gap_from_us: gap
            .any
            .zip(record.fault_us)
            .map(|(length, fault)| gap.ended_us.saturating_sub(length) as i64 - fault as i64),
        promised_gap_us: gap.promised,
        slo_gap_ms: record.slo_gap_ms,
        old_master: Some(record.old_master.clone()),
        new_master: master(record).cloned(),
        lane: lane(record, &gap, &steps),
        steps,
        writes,
        errors: errors(record),
        checks,
        events: events(record),
        down_after_ms: record.down_after_ms,
        sync_quorum: record.sync_quorum,
        durability: record.durability,
        replicas: record.replicas,
        sentinels: record.sentinels,
        version: record.version.clone(),
    }
}

/// The canary's set is created with the member 0, so one without it was deleted and written again.
fn lacks_a_key(holding: &Holding) -> bool {
    holding.baseline == Some(0) || holding.numbers.as_ref().is_some_and(|numbers| !numbers.contains(&0))
}

/// The final master, if all sentinels report the same one.
fn master(record: &Record) -> Option<&Address> {
    let first = record.named.first()?.1.as_ref()?;
    record.named.iter().all(|(_, named)| named.as_ref() == Some(first)).then_some(first)
}

/// The longest interval without an acknowledged write that ended after the fault, and the time of the first
/// write acknowledged by a server other than the old master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Gap {
    any: Option<u64>,
    ended_us: u64,
    promised: Option<u64>,
    first_write_us: Option<u64>,
}

impl Gap {
    fn measure(record: &Record) -> Self {
        let Some(fault) = record.fault_us else { return Gap::default() };
        let any = longest(record.attempts.iter().filter_map(|a| a.acknowledged_us), fault);
        let promised =
            longest(record.attempts.iter().filter_map(|a| record.loss_rule().confirmed_us(a)), fault);
        let elsewhere =
            record.attempts.iter().filter(|a| record.servers.get(a.server) != Some(&record.old_master));
        Gap {
            any: any.map(|(length, _)| length),
            ended_us: any.map_or(0, |(_, end)| end),
            promised: promised.map(|(length, _)| length),
            first_write_us: elsewhere.filter_map(|a| a.acknowledged_us).find(|at| *at > fault),
        }
    }
}

/// Length and end of the longest interval between consecutive times that ends after `fault`. `None` if there
/// is no time after the fault.
pub(super) fn longest(moments: impl Iterator<Item = u64>, fault: u64) -> Option<(u64, u64)> {
    let mut moments: Vec<u64> = moments.collect();
    moments.sort_unstable();
    let pairs = moments.windows(2).filter(|pair| pair[1] > fault);
    pairs.map(|pair| (pair[1] - pair[0], pair[1])).max_by_key(|(length, _)| *length)
}

fn steps(record: &Record, gap: &Gap) -> Vec<Step> {
    let Some(fault) = record.fault_us else { return Vec::new() };
    let fault_ms = (record.started_ms + fault / 1000) as i64;
    let after = |kind: EventKind, about_master: bool| {
        record
            .events
            .iter()
            .filter(|event| event.kind == kind)
            .filter(|event| !about_master || event.instance.as_ref() == Some(&record.old_master))
            // Timestamps are whole milliseconds, so an event just after the fault may appear to precede it.
            .map(|event| event.at_ms as i64 - fault_ms)
            .find(|at| *at >= -2)
            .map(|at| at.max(0) * 1000)
    };
    let relative = |us: u64| us as i64 - fault as i64;
    let named = [
        ("fault", Some(0)),
        ("suspected", after(EventKind::SDown, true)),
        ("agreed", after(EventKind::ODown, true)),
        ("begun", after(EventKind::TryFailover, false)),
        ("chosen", after(EventKind::SelectedReplica, false)),
        ("promoted", after(EventKind::PromotedReplica, false)),
        ("published", after(EventKind::SwitchMaster, false)),
        ("first-write", gap.first_write_us.map(relative)),
        ("in-sync", record.in_sync_us.map(relative)),
    ];
    named.into_iter().filter_map(|(name, at)| at.map(|at_us| Step { name: name.to_owned(), at_us })).collect()
}

/// Returns the write counts and the confirmed writes that are missing on the master. Evicted ones are not lost.
fn count(record: &Record, is_evicted: bool) -> (WriteCounts, Vec<u64>) {
    let on_master = master(record)
        .and_then(|master| record.servers.iter().position(|server| server == master))
        .and_then(|index| record.holdings.iter().find(|holding| holding.server == index))
        .and_then(|holding| holding.numbers.as_ref())
        .filter(|_| !is_evicted);
    let gone = |attempt: &Attempt| on_master.is_some_and(|numbers| !numbers.contains(&attempt.number));
    let mut writes = WriteCounts { attempted: record.attempts.len() as u64, ..WriteCounts::default() };
    let mut lost = Vec::new();
    for attempt in &record.attempts {
        if attempt.acknowledged_us.is_none() {
            writes.failed += 1;
            continue;
        }
        writes.acknowledged += 1;
        if record.loss_rule().confirmed_us(attempt).is_some() {
            writes.promised += 1;
            if gone(attempt) {
                lost.push(attempt.number);
            }
        } else if gone(attempt) {
            writes.lost_unpromised += 1;
        }
    }
    writes.lost = lost.len() as u64;
    (writes, lost)
}

fn checks(record: &Record, gap: &Gap, writes: &WriteCounts, lost: &[u64], is_evicted: bool) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut check = |name: &str, passed: bool, detail: String| {
        checks.push(Check { name: name.to_owned(), passed, detail });
    };
    let confirmed = record.loss_rule().adjective();
    let promised = record.attempts.iter().filter_map(|a| record.loss_rule().confirmed_us(a));
    let before = promised.filter(|at| record.fault_us.is_some_and(|fault| *at <= fault)).count();
    check(
        "enough-writes",
        before >= CONFIRMED_MIN,
        format!("{before} writes were {confirmed} before the fault; a valid drill needs {CONFIRMED_MIN}"),
    );
    let readable = master(record).is_some_and(|master| {
        let index = record.servers.iter().position(|server| server == master);
        record.holdings.iter().any(|h| Some(h.server) == index && h.numbers.is_some())
    });
    check(
        "no-loss",
        readable && lost.is_empty(),
        match (readable, lost) {
            (false, _) => "the master could not be read, so data loss cannot be ruled out".to_owned(),
            _ if is_evicted => {
                "the cache evicted the drill's keys, so only the incident records count".to_owned()
            }
            (true, []) => format!("all {} {confirmed} writes are on the master", writes.promised),
            (true, lost) => format!(
                "{} of {} {confirmed} writes are lost (numbers {})",
                lost.len(),
                writes.promised,
                abbreviated_list(lost.iter())
            ),
        },
    );
    let back = gap.any.filter(|_| gap.first_write_us.is_some() || !record.scenario.row().switches);
    check(
        "writes-came-back",
        back.is_some(),
        match back {
            Some(us) => format!("clients were without an acknowledged write for {}", figure(us)),
            None => "no write was acknowledged by a new master".to_owned(),
        },
    );
    let named = master(record);
    check(
        "sentinels-agree",
        named.is_some(),
        match named {
            Some(address) => format!("all {} sentinels report {address}", record.named.len()),
            None => format!(
                "the sentinels report {}",
                abbreviated_list(record.named.iter().map(|(sentinel, named)| {
                    format!(
                        "{} (by {sentinel})",
                        named.as_ref().map_or("no master".to_owned(), Address::to_string)
                    )
                }))
            ),
        },
    );
    one_master(record, named, &mut check);
    moved(record, &mut check);
    same_data(record, &mut check);
    if record.baseline > 0 && !is_evicted {
        let short: Vec<String> = record
            .holdings
            .iter()
            .filter(|holding| holding.baseline != Some(record.baseline))
            .map(|holding| {
                let kept = holding.baseline.map_or("cannot be read".to_owned(), |kept| format!("has {kept}"));
                format!("{} {kept}", server(record, holding.server))
            })
            .collect();
        check(
            "nobody-wiped",
            short.is_empty(),
            match short.as_slice() {
                [] => format!("every server still holds the {} baseline keys", record.baseline),
                short => {
                    format!("of the {} baseline keys, {}", record.baseline, abbreviated_list(short.iter()))
                }
            },
        );
    }
    if let Some(late) = record.late_acknowledged {
        check(
            "old-master-silent",
            late == 0,
            match late {
                0 => "the old master acknowledged nothing after its successor was published".to_owned(),
                late => {
                    format!("the old master acknowledged {late} writes after its successor was published")
                }
            },
        );
    }
    check(
        "came-to-rest",
        record.in_sync_us.is_some(),
        match (record.in_sync_us, record.fault_us) {
            (Some(at), Some(fault)) => {
                format!("all replicas were in sync {} after the fault", figure(at.saturating_sub(fault)))
            }
            _ if record.doubts.is_empty() => "the fleet did not recover in time".to_owned(),
            _ => format!("the fleet did not recover in time: {}", record.doubts.join("; ")),
        },
    );
    if let Some(returned) = &record.returned {
        let detail = match returned {
            Ok(()) => format!("{} is the master again", record.old_master),
            Err(why) => format!("{} did not become master again: {why}", record.old_master),
        };
        check("returned", returned.is_ok(), detail);
    }
    if let Some(slo) = record.slo_gap_ms {
        let met = gap.any.is_some_and(|us| us <= slo * 1000);
        let measured = gap.any.map_or("unbounded".to_owned(), figure);
        check("slo-gap", met, format!("the gap was {measured}; the objective is {}", figure(slo * 1000)));
    }
    checks
}

fn one_master(record: &Record, named: Option<&Address>, check: &mut impl FnMut(&str, bool, String)) {
    let masters: Vec<&Address> =
        record.holdings.iter().filter(|h| h.is_master).map(|h| server(record, h.server)).collect();
    let only = masters.len() == 1 && masters.first().copied() == named;
    let detail = match masters.as_slice() {
        [] => "no server reports the master role".to_owned(),
        [one] if only => format!("only {one} reports the master role"),
        some => format!("servers that report the master role: {}", abbreviated_list(some.iter())),
    };
    check("one-master", only, detail);
}

fn moved(record: &Record, check: &mut impl FnMut(&str, bool, String)) {
    let switches = record.events.iter().filter(|event| event.kind == EventKind::SwitchMaster).count();
    let (name, right, detail) = if record.scenario.row().switches {
        ("master-moved", switches > 0, format!("master switches committed: {switches}"))
    } else {
        let detail = match switches {
            0 => "no replica was promoted, as expected".to_owned(),
            n => format!("unnecessary master switches committed: {n}"),
        };
        ("master-stayed", switches == 0, detail)
    };
    check(name, right, detail);
}

/// After recovery, every server must hold the same data as the master.
fn same_data(record: &Record, check: &mut impl FnMut(&str, bool, String)) {
    let master = master(record).and_then(|m| record.servers.iter().position(|server| server == m));
    let held =
        |index: usize| record.holdings.iter().find(|h| h.server == index).and_then(|h| h.numbers.as_ref());
    let Some(reference) = master.and_then(held) else { return };
    let different: Vec<String> = record
        .holdings
        .iter()
        .filter(|holding| holding.numbers.as_ref() != Some(reference))
        .map(|holding| match &holding.numbers {
            None => format!("{} cannot be read", server(record, holding.server)),
            Some(numbers) => format!(
                "{} lacks {} and has {} more",
                server(record, holding.server),
                reference.difference(numbers).count(),
                numbers.difference(reference).count()
            ),
        })
        .collect();
    check(
        "same-data",
        different.is_empty(),
        match different.as_slice() {
            [] => format!("all {} servers hold the same {} writes", record.holdings.len(), reference.len()),
            different => abbreviated_list(different.iter()),
        },
    );
}

fn server(record: &Record, index: usize) -> &Address {
    record.servers.get(index).unwrap_or(&record.old_master)
}

/// Lists the first 5 items and counts the rest.
pub(super) fn abbreviated_list(items: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let count = items.len();
    let mut text = items.take(5).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    if count > 5 {
        text.push_str(&format!(" and {} more", count - 5));
    }
    text
}

fn verdict(
    record: &Record,
    gap: &Gap,
    writes: &WriteCounts,
    checks: &[Check],
    is_evicted: bool,
) -> (Verdict, String) {
    if let Some(error) = &record.error {
        return (Verdict::Aborted, format!("did not finish: {error}"));
    }
    let broken: Vec<&Check> =
        checks.iter().filter(|check| !check.passed && check.name != "slo-gap").collect();
    if !broken.is_empty() {
        let texts: Vec<&str> = broken.iter().map(|check| check.detail.as_str()).collect();
        return (Verdict::Failed, texts.join("; "));
    }
    let kept = match is_evicted {
        true => application::NO_LOSS.to_owned(),
        false => format!("none of {} {} writes was lost", writes.promised, record.loss_rule().adjective()),
    };
    let back = gap.any.map_or(String::new(), |us| format!("writes resumed after {}", figure(us)));
    match checks.iter().find(|check| !check.passed) {
        Some(missed) => (Verdict::SloMissed, format!("{}; {kept}", missed.detail)),
        None => (Verdict::Passed, format!("{back}, {kept}")),
    }
}

/// Buckets the writes into equal time slots: around the gap, or over the whole drill if the master did not
/// change.
fn lane(record: &Record, gap: &Gap, steps: &[Step]) -> Lane {
    let Some(fault) = record.fault_us else { return Lane::default() };
    let relative = |us: u64| us as i64 - fault as i64;
    let whole = (-MARGIN_US, steps.iter().map(|step| step.at_us).max().unwrap_or(0) + MARGIN_US);
    let (from, to) = match (gap.any, gap.first_write_us) {
        (Some(length), Some(first)) if record.scenario.row().switches => {
            let length = (length as i64).max(FOCUS_US_MIN);
            let begin = (relative(gap.ended_us) - length).min(0);
            (begin - length / 4, relative(gap.ended_us.max(first)) + length * 2 / 5)
        }
        _ => whole,
    };
    let from = from.max(relative(0));
    let to = to.min(relative(record.ended_us)).max(from + 1000);
    let slot_us = ((to - from) as u64).div_ceil(SLOTS).max(1);
    let mut slots = vec![Slot::default(); ((to - from) as u64).div_ceil(slot_us) as usize];
    for attempt in &record.attempts {
        let at = relative(attempt.acknowledged_us.unwrap_or(attempt.sent_us));
        let index = usize::try_from((at - from).div_euclid(slot_us as i64)).ok();
        let Some(slot) = index.and_then(|index| slots.get_mut(index)) else { continue };
        match attempt.acknowledged_us {
            None => slot.failed += 1,
            Some(_) => {
                slot.acknowledged += 1;
                slot.promised += u32::from(record.loss_rule().confirmed_us(attempt).is_some());
            }
        }
    }
    Lane { from_us: from, slot_us, slots }
}

fn errors(record: &Record) -> Vec<(String, u64)> {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for error in record.attempts.iter().filter_map(|attempt| attempt.error.as_deref()) {
        *counts.entry(error).or_default() += 1;
    }
    let mut counts: Vec<(String, u64)> = counts.into_iter().map(|(text, n)| (clip(text), n)).collect();
    counts.sort_by(|one, other| other.1.cmp(&one.1).then_with(|| one.0.cmp(&other.0)));
    counts.truncate(ERRORS_MAX);
    counts
}

fn events(record: &Record) -> Vec<(i64, String, String)> {
    let Some(fault) = record.fault_us else { return Vec::new() };
    let fault_ms = (record.started_ms + fault / 1000) as i64;
    let mut seen = BTreeSet::new();
    record
        .events
        .iter()
        .filter(|event| seen.insert(event.id))
        .map(|event| (event.at_ms as i64 - fault_ms, event))
        .filter(|(at, _)| *at >= -2)
        .take(EVENTS_MAX)
        .map(|(at, event)| (at * 1000, event.kind.name().to_owned(), clip(&event.payload)))
        .collect()
}

fn clip(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(TEXT_MAX).collect()
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
pub(super) mod tests;
