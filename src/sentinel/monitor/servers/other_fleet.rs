//! Sentinels of another fleet among a server's clients. Vedette and Redis Sentinel both name a connection
//! `sentinel-<first 8 characters of the run id>-<purpose>`, so CLIENT LIST shows them at once; their hello messages would
//! take up to 10 seconds to arrive.

use std::collections::BTreeSet;

/// How many different sentinels are connected whose run id is not among `ours`.
pub(super) fn count(client_list: &str, ours: &[&str]) -> usize {
    let names = client_list.split_ascii_whitespace().filter_map(|field| field.strip_prefix("name=sentinel-"));
    let prefixes = names.filter_map(|name| name.strip_suffix("-cmd")).filter(|prefix| prefix.len() == 8);
    let others = prefixes.filter(|prefix| !ours.iter().any(|run_id| run_id.starts_with(prefix)));
    others.collect::<BTreeSet<_>>().len()
}

/// Whether the sentinel with this run id is connected.
pub(super) fn lists(client_list: &str, run_id: &str) -> bool {
    run_id.get(..8).is_some_and(|prefix| client_list.contains(&format!("name=sentinel-{prefix}-cmd")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_unknown_sentinel_once() {
        let list = "id=1 name=sentinel-aaaaaaaa-cmd age=1\nid=2 name=sentinel-bbbbbbbb-cmd age=1\n\
                    id=3 name=sentinel-bbbbbbbb-cmd age=0\nid=4 name=sentinel-exporter age=9\nid=5 name= age=2\n";
        assert_eq!(count(list, &["aaaaaaaa0123"]), 1);
        assert_eq!(count(list, &["aaaaaaaa0123", "bbbbbbbb0123"]), 0);
        assert_eq!(count("", &[]), 0);
    }
}
