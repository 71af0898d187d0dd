//! The metrics reference, from the collectors that the sentinel and the transparent proxy register.
//!
//! The arguments of a block are prefixes. A metric goes into the block with the longest prefix of its name.

use super::{Page, code, code_list, sentence, table};
use crate::monitoring::status::prometheus::{self as sentinel, EventCounts};
use crate::monitoring::status::sample;
use crate::proxy::io::transparent::metrics::reference as proxy;
use prometheus::proto::MetricFamily;
use std::collections::BTreeMap;

fn row(family: &MetricFamily, labels: String) -> (String, [String; 4]) {
    let kind = format!("{:?}", family.get_field_type()).to_lowercase();
    (family.name().to_owned(), [code(family.name()), kind, labels, family.help().to_owned()])
}

/// The rows by the name of their metric.
fn rows() -> BTreeMap<String, [String; 4]> {
    let (status, events) = (sample::synchronous(), EventCounts::default());
    let mut rows = BTreeMap::new();
    // A scrape has the metrics that are built without a collector.
    for family in sentinel::families(&status, &events).unwrap().iter().chain(&proxy::families()) {
        rows.extend([row(family, code_list(family.get_metric()[0].get_label().iter().map(|it| it.name())))]);
    }
    // The collectors also have those that lack a series in this state.
    for collector in sentinel::collectors(&status, &events).unwrap() {
        rows.extend([row(&collector.collect()[0], code_list(&collector.desc()[0].variable_labels))]);
    }
    rows
}

#[test]
fn metrics_page_is_current() {
    const CLOSE_REASONS: &str = "close reasons";
    let page = Page::read("docs/reference/metrics.md");
    let prefixes =
        Vec::from_iter(page.blocks().filter(|it| *it != CLOSE_REASONS).flat_map(str::split_whitespace));
    let mut by_prefix: BTreeMap<&str, Vec<[String; 4]>> = BTreeMap::new();
    for (name, cells) in rows() {
        let prefix = prefixes.iter().copied().filter(|it| name.starts_with(it)).max_by_key(|it| it.len());
        let prefix = prefix.unwrap_or_else(|| panic!("{name} has no table; add its prefix to a block"));
        by_prefix.entry(prefix).or_default().push(cells);
    }
    page.check(|block| {
        if block == CLOSE_REASONS {
            let rows = proxy::close_reasons().map(|(name, explanation)| [code(name), sentence(explanation)]);
            return table(["`reason`", "Meaning"], rows);
        }
        let rows = block.split_whitespace().flat_map(|prefix| {
            by_prefix.remove(prefix).unwrap_or_else(|| panic!("no metric has the prefix {prefix}"))
        });
        table(["Name", "Type", "Labels", "Help"], rows)
    });
}
