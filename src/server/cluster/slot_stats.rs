//! CLUSTER SLOT-STATS: the key count and the request counters of the slots of this server's shard.

use crate::base::model::cluster::{SLOT_COUNT, Shard, Slot};
use crate::base::resp::Writer;
use crate::base::session::client::wrong_subcommand;
use crate::base::stdx::number::parse_i64;
use crate::data::commands::CommandError;
use crate::server::context::Context;

const DEFAULT_LIMIT: usize = 16;

#[derive(Clone, Copy)]
struct Metric {
    name: &'static str,
    read: fn(&Context, Slot) -> u64,
}

fn enabled_metrics(cx: &Context) -> Vec<Metric> {
    let config = cx.config.slot_stats;
    let mut metrics = vec![Metric { name: "key-count", read: |cx, slot| cx.keyspace.slot_len(slot) as u64 }];
    if config.cpu {
        metrics.push(Metric {
            name: "cpu-usec",
            read: |cx, slot| cx.metrics.stats.slots.of(slot).cpu_nanos / 1000,
        });
    }
    if config.network {
        metrics.push(Metric {
            name: "network-bytes-in",
            read: |cx, slot| cx.metrics.stats.slots.of(slot).input_bytes,
        });
        metrics.push(Metric {
            name: "network-bytes-out",
            read: |cx, slot| cx.metrics.stats.slots.of(slot).output_bytes,
        });
    }
    metrics
}

fn is(arg: &[u8], name: &str) -> bool {
    arg.eq_ignore_ascii_case(name.as_bytes())
}

pub(super) fn slot_stats(
    cx: &Context,
    shard: Option<&Shard>,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    let metrics = enabled_metrics(cx);
    let mut slots: Vec<Slot> = shard.iter().flat_map(|shard| shard.slots.iter()).collect();
    match &argv[2..] {
        [form, first, last] if is(form, "slotsrange") => {
            let (first, last) = (parse_slot(first)?, parse_slot(last)?);
            if first > last {
                return Err(CommandError::Text(format!(
                    "ERR Start slot number {first} is greater than end slot number {last}"
                )));
            }
            slots.retain(|slot| (first..=last).contains(slot));
        }
        [form, name, options @ ..] if is(form, "orderby") => {
            let metric = metrics.iter().find(|metric| is(name, metric.name));
            let metric = metric.ok_or("ERR Unrecognized sort metric for ORDERBY.")?;
            let (limit, is_ascending) = parse_order(options)?;
            // The sort is stable, so equal values stay in slot order in both directions.
            slots.sort_by_cached_key(|&slot| {
                let value = (metric.read)(cx, slot);
                if is_ascending { value } else { u64::MAX - value }
            });
            slots.truncate(limit);
        }
        _ => return Err(wrong_subcommand("cluster", argv).into()),
    }
    out.array(slots.len());
    for slot in slots {
        out.array(2);
        out.integer(i64::from(slot));
        out.map(metrics.len());
        for metric in &metrics {
            out.bulk(metric.name.as_bytes());
            out.integer((metric.read)(cx, slot) as i64);
        }
    }
    Ok(())
}

fn parse_slot(arg: &[u8]) -> Result<Slot, &'static str> {
    parse_i64(arg).and_then(super::commands::to_slot).ok_or("ERR Invalid or out of range slot")
}

/// Parses `[LIMIT count] [ASC | DESC]` into the limit and whether the order is ascending.
fn parse_order(options: &[&[u8]]) -> Result<(usize, bool), CommandError> {
    let (mut limit, mut is_ascending) = (None, None);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        let is_repeated = if is(option, "limit") {
            let count = parse_i64(options.next().ok_or(CommandError::Syntax)?);
            let count = count.filter(|count| (1..=SLOT_COUNT as i64).contains(count));
            let count =
                count.ok_or("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).")?;
            limit.replace(count as usize).is_some()
        } else if is(option, "asc") || is(option, "desc") {
            is_ascending.replace(is(option, "asc")).is_some()
        } else {
            return Err(CommandError::Syntax);
        };
        if is_repeated {
            return Err("ERR Multiple filters of the same type are disallowed.".into());
        }
    }
    Ok((limit.unwrap_or(DEFAULT_LIMIT), is_ascending.unwrap_or(false)))
}
