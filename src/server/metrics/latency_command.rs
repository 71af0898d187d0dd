//! LATENCY: reports latency spikes as samples, graphs, histograms and advice.

use super::Recorder;
use super::latency::Series;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::unknown_subcommand;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use std::fmt::Write;

type Done = Result<(), CommandError>;

const OFF: &str = "Latency monitoring is disabled: latency-monitor-threshold is 0. Enable it with CONFIG SET \
     latency-monitor-threshold <milliseconds>.\n";
const NO_SPIKES: &str =
    "No event has reached latency-monitor-threshold since it was set, or since LATENCY RESET.\n";
const GRAPH_COLUMNS: usize = 80;
const GRAPH_ROWS: u64 = 4;

pub(crate) fn latency(recorder: &mut Recorder<'_>, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"latest" => {
            out.array(recorder.metrics.latency.events.len());
            for (name, series) in &recorder.metrics.latency.events {
                let (second, ms) = series.samples.back().copied().unwrap_or_default();
                out.array(4);
                out.bulk(name.as_bytes());
                [second, ms, series.max_ms].into_iter().for_each(|value| out.integer(value as i64));
            }
        }
        b"history" => {
            let samples = find(recorder, argv[2]).map(|(_, series)| &series.samples);
            out.array(samples.map_or(0, |samples| samples.len()));
            for (second, ms) in samples.into_iter().flatten() {
                out.array(2);
                out.integer(*second as i64);
                out.integer(*ms as i64);
            }
        }
        b"graph" => {
            let (name, series) = find(recorder, argv[2]).ok_or_else(|| {
                CommandError::Text(format!(
                    "ERR No samples available for event '{}'",
                    String::from_utf8_lossy(argv[2])
                ))
            })?;
            out.verbatim("txt", graph(name, series, now));
        }
        b"doctor" => {
            let text = if recorder.config.latency.threshold_ms == 0 {
                OFF.to_owned()
            } else if recorder.metrics.latency.events.is_empty() {
                NO_SPIKES.to_owned()
            } else {
                diagnosis(recorder)
            };
            out.verbatim("txt", text);
        }
        b"reset" => {
            let before = recorder.metrics.latency.events.len();
            if argv.len() == 2 {
                recorder.metrics.latency.events.clear();
            } else {
                let named =
                    |name: &str| argv[2..].iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
                recorder.metrics.latency.events.retain(|name, _| !named(name));
            }
            out.integer((before - recorder.metrics.latency.events.len()) as i64);
        }
        b"histogram" => histogram(recorder, &argv[2..], out),
        b"help" => help::write(out, "latency", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("latency", argv).into()),
    }
    Ok(())
}

fn find<'a>(recorder: &'a Recorder<'_>, name: &[u8]) -> Option<(&'static str, &'a Series)> {
    let found =
        recorder.metrics.latency.events.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name));
    found.map(|(name, series)| (*name, series))
}

fn histogram(recorder: &Recorder<'_>, names: &[&[u8]], out: &mut Writer<'_>) {
    let ids: Vec<usize> = if names.is_empty() {
        (0..recorder.table.slots()).collect()
    } else {
        names.iter().flat_map(|name| recorder.table.slots_named(&String::from_utf8_lossy(name))).collect()
    };
    let shown: Vec<_> =
        ids.into_iter().filter_map(|id| Some((id, recorder.metrics.latency.histogram_of(id)?))).collect();
    out.map(shown.len());
    for (id, histogram) in shown {
        out.bulk(recorder.table.name_of(id).as_bytes());
        out.map(2);
        out.bulk(b"calls");
        out.integer(histogram.total as i64);
        out.bulk(b"histogram_usec");
        let bounds = histogram.doubling();
        out.map(bounds.len());
        for (bound, count) in bounds {
            out.integer(bound as i64);
            out.integer(count as i64);
        }
    }
}

/// Draws one bar per sample, newest on the right, with each sample's age written vertically below it.
fn graph(name: &str, series: &Series, now: Now) -> String {
    let skip = series.samples.len().saturating_sub(GRAPH_COLUMNS);
    let shown: Vec<(u64, u64)> = series.samples.iter().skip(skip).copied().collect();
    let (low, high) = shown.iter().fold((u64::MAX, 0), |(low, high), (_, ms)| (low.min(*ms), high.max(*ms)));
    let mut text = format!("{name} - high {high} ms, low {low} ms (all time high {} ms)\n", series.max_ms);
    text.push_str(&"-".repeat(GRAPH_COLUMNS));
    text.push('\n');
    let height = |ms: u64| (ms - low) * (GRAPH_ROWS * 2) / (high - low).max(1);
    for row in (0..GRAPH_ROWS).rev() {
        for (_, ms) in &shown {
            let above = height(*ms).saturating_sub(row * 2);
            text.push(match above {
                0 => {
                    if row == 0 {
                        '_'
                    } else {
                        ' '
                    }
                }
                1 => 'o',
                _ => {
                    if above == 2 || row + 1 == GRAPH_ROWS {
                        '#'
                    } else {
                        '|'
                    }
                }
            });
        }
        text.push('\n');
    }
    text.push('\n');
    let labels: Vec<Vec<char>> = shown
        .iter()
        .map(|(second, _)| {
            let ago = (now.wall.as_millis() / 1000).saturating_sub(*second);
            let label = match ago {
                0..60 => format!("{ago}s"),
                60..3600 => format!("{}m", ago / 60),
                3600..86_400 => format!("{}h", ago / 3600),
                _ => format!("{}d", ago / 86_400),
            };
            label.chars().collect()
        })
        .collect();
    for row in 0..labels.iter().map(Vec::len).max().unwrap_or(0) {
        text.extend(labels.iter().map(|label| label.get(row).copied().unwrap_or(' ')));
        text.push('\n');
    }
    text
}

fn diagnosis(recorder: &Recorder<'_>) -> String {
    let mut text = "These events reached latency-monitor-threshold:\n\n".to_owned();
    for (index, (name, series)) in recorder.metrics.latency.events.iter().enumerate() {
        let count = series.samples.len() as u64;
        let sum: u64 = series.samples.iter().map(|(_, ms)| ms).sum();
        let mean = sum / count.max(1);
        let deviation = series.samples.iter().map(|(_, ms)| ms.abs_diff(mean)).sum::<u64>() / count.max(1);
        let span = match (series.samples.front(), series.samples.back()) {
            (Some((first, _)), Some((last, _))) => last - first,
            _ => 0,
        };
        let _ = writeln!(
            text,
            "{}. {name}: {count} latency spikes (average {mean}ms, mean deviation {deviation}ms, period {:.2} sec). Worst all time event {}ms.",
            index + 1,
            span as f64 / count.max(1) as f64,
            series.max_ms
        );
    }
    text.push_str(
        "\nAdvice: use SLOWLOG GET to find the slow commands. Replace commands that read whole collections \
         (KEYS, SMEMBERS, LRANGE 0 -1, SORT) with incremental ones such as SCAN. Check for long-running \
         scripts, and split large collections.\n",
    );
    text
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("latency|doctor", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Explains the recorded latency spikes and suggests remedies.")
        .docs(DocGroup::Server, "2.8.13", "O(1)")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    Command::new("latency|graph", Exactly(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Draws the spikes of an event as text.")
        .docs(DocGroup::Server, "2.8.13", "O(1)").args("event")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    Command::new("latency|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "2.8.13", "O(1)"),
    Command::new("latency|histogram", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the cumulative latency distribution of the named commands, or of all.")
        .docs(DocGroup::Server, "7.0.0", "O(N)").args("[command...]")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    Command::new("latency|history", Exactly(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the time and duration of each recorded spike of an event.")
        .docs(DocGroup::Server, "2.8.13", "O(1)").args("event")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    Command::new("latency|latest", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the latest and the longest spike of each event.")
        .docs(DocGroup::Server, "2.8.13", "O(1)")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    Command::new("latency|reset", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Discards the spikes of the named events, or of all.")
        .docs(DocGroup::Server, "2.8.13", "O(1)").args("[event...]")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
];

#[rustfmt::skip]
pub(crate) const LATENCY: Command =
    Command::new("latency", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE, "Reports latency spikes.")
        .docs(DocGroup::Server, "2.8.13", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);
