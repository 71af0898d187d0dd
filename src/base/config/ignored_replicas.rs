//! The group setting `ignore-replicas`. An entry is `HOST:PORT`, or a host, which matches every port.

use crate::base::model::Address;
use std::collections::BTreeSet;

pub(crate) const IGNORE_REPLICAS: &str = "ignore-replicas";
const IGNORED_MAX: usize = 64;

/// Parses the output of [`to_text`]. An empty string gives an empty list.
pub(crate) fn from_text(text: &str) -> Option<BTreeSet<String>> {
    let entries: BTreeSet<String> =
        text.split(',').filter(|entry| !entry.is_empty()).map(str::to_owned).collect();
    check(&entries).is_ok().then_some(entries)
}

pub(crate) fn to_text(entries: &BTreeSet<String>) -> String {
    Vec::from_iter(entries.iter().map(String::as_str)).join(",")
}

pub(crate) fn check(entries: &BTreeSet<String>) -> Result<(), String> {
    if entries.len() > IGNORED_MAX {
        return Err(format!("no more than {IGNORED_MAX} entries are allowed; a host covers all its ports"));
    }
    match entries.iter().find(|entry| !is_entry(entry)) {
        Some(entry) => Err(format!("{entry:?} is neither HOST nor HOST:PORT")),
        None => Ok(()),
    }
}

pub(crate) fn matches(entries: &BTreeSet<String>, address: &Address) -> bool {
    entries.contains(&address.host)
        || entries.iter().any(|entry| entry.parse::<Address>().is_ok_and(|entry| entry == *address))
}

/// A pattern or a subnet is refused, because it would silently match nothing.
fn is_entry(entry: &str) -> bool {
    let host = entry.parse::<Address>().map_or_else(|_| entry.to_owned(), |address| address.host);
    Address::is_valid_host(&host) && !host.contains(['*', '/'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_matches_every_port_and_an_address_only_its_own() {
        let entries = from_text("10.0.0.1,10.0.0.2:6379,::1,[::2]:6379").unwrap();
        assert_eq!(from_text(&to_text(&entries)).as_ref(), Some(&entries));
        for (address, expected) in [
            ("10.0.0.1:1", true),
            ("10.0.0.10:1", false),
            ("10.0.0.2:6379", true),
            ("10.0.0.2:6380", false),
            ("[::1]:1", true),
            ("[::2]:6379", true),
        ] {
            assert_eq!(matches(&entries, &address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn invalid_entries_are_rejected() {
        assert_eq!(from_text(""), Some(BTreeSet::new()));
        for bad in ["a b", "a:0", "a:x", ":1", "10.0.0.*", "10.0.0.0/8"] {
            assert_eq!(from_text(bad), None, "{bad}");
        }
        assert!(
            check(&BTreeSet::from_iter((0..=IGNORED_MAX).map(|number| format!("host-{number}")))).is_err()
        );
    }
}
