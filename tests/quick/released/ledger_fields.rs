//! What the feature levels from 8 on changed in existing records.

use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

/// The value of `field` in the snapshot after each entry, or "" where it is omitted.
fn stored_values(entries: &str, field: &str) -> Vec<String> {
    let (mut ledger, mut values) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(entries.lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
        let snapshot = String::from_utf8(ledger.encode()).unwrap();
        assert_eq!(Ledger::decode(snapshot.as_bytes()).unwrap(), ledger);
        let rest = snapshot.split_once(&format!("\"{field}\":")).map_or("", |(_, rest)| rest);
        values.push(rest.split([',', '}']).next().unwrap().trim_matches('"').to_owned());
    }
    values
}

/// An operator lowers `sync` to `async`, and then the group is imported from a file with `sync-disk`.
#[test]
fn an_overridden_durability_is_stored_only_from_feature_level_8() {
    let entries = include_str!("../../released/level-8/overridden-durability.bin");
    assert_eq!(stored_values(entries, "overridden_durability"), ["", "", "sync", "sync-disk"]);
    let earlier = entries.replace(r#""level":8"#, r#""level":7"#);
    assert_eq!(stored_values(&earlier, "overridden_durability"), [""; 4]);
}

#[test]
fn duplicate_node_records_keep_their_bytes_and_their_effect() {
    let values = stored_values(include_str!("../../released/level-8/duplicate-node.bin"), "duplicate");
    assert_eq!(values, ["", "", "", &"2".repeat(40), ""]);
}

#[test]
fn chained_replica_records_keep_their_bytes_and_their_effect() {
    assert_eq!(
        stored_values(include_str!("../../released/level-8/chained-replica.bin"), "chained"),
        ["", "", "", "true", ""]
    );
}

#[test]
fn ignored_replicas_and_unused_wait_keep_their_bytes_and_their_effect() {
    let entries = include_str!("../../released/level-9/ignored-replicas.bin");
    assert_eq!(stored_values(entries, "wait_unused"), ["", "", "", "true", "", "", ""]);
    let (host, address) = (r#"["10.0.0.9"]"#, r#"["10.0.0.2:6379"]"#);
    assert_eq!(stored_values(entries, "ignore_replicas"), ["", host, host, host, host, address, ""]);
}

#[test]
fn former_sync_sets_are_stored_only_from_feature_level_9() {
    let entries = include_str!("../../released/level-9/former-sets.bin");
    assert_eq!(stored_values(entries, "former_sets"), ["", "", "", "", r#"{"since_ms":1800000004000"#, ""]);
    let earlier = entries.replace(r#""level":9"#, r#""level":8"#);
    assert_eq!(stored_values(&earlier, "former_sets"), [""; 6]);
}

#[test]
fn zones_and_standby_sentinels_keep_their_bytes_and_their_effect() {
    let entries = include_str!("../../released/level-9/zones.bin");
    for (field, value) in [("zone", "west"), ("standby_zone", "west"), ("return_to_zone_after_ms", "1000")] {
        assert_eq!(stored_values(entries, field), ["", "", "", value, value, value]);
    }
    assert_eq!(stored_values(entries, "standby"), ["", "", "", "", "[2]", ""]);
}

#[test]
fn tolerant_sizes_keep_their_bytes_and_their_effect() {
    let entries = include_str!("../../released/level-10/tolerant-size.bin");
    assert_eq!(stored_values(entries, "tolerant_size"), ["", "", r#"{"servers":2"#, ""]);
}

#[test]
fn a_raised_sync_quorum_is_an_event_only_below_feature_level_11() {
    let entries = include_str!("../../released/level-11/raised-quorum.bin");
    let snapshot = |entries: &str| {
        let mut ledger = Ledger::default();
        for (index, line) in (1..).zip(entries.lines()) {
            ledger.apply(index, &Entry::decode(line.as_bytes()).unwrap());
        }
        assert_eq!(ledger.groups["orders"].sync_set().quorum, 2);
        String::from_utf8(ledger.encode()).unwrap()
    };
    assert!(!snapshot(entries).contains("sync-quorum-raised"));
    assert!(snapshot(&entries.replace(r#""level":11"#, r#""level":10"#)).contains("sync-quorum-raised"));
}

#[test]
fn start_roles_keep_their_bytes_and_their_effect() {
    let entries = include_str!("../../released/level-11/start-role.bin");
    assert_eq!(stored_values(entries, "is_replica"), ["", "", "true", ""]);
    assert_eq!(stored_values(entries, "rewrites"), ["", "", "2", ""]);
}

#[test]
fn backups_keep_their_bytes_and_their_effect() {
    let entries = include_str!("../../released/level-11/backed-up.bin");
    assert_eq!(stored_values(entries, "interval_ms"), ["", "", "0", "86400000"]);
}

#[test]
fn host_timeout_keeps_its_bytes_and_its_effect() {
    let entries = include_str!("../../released/level-11/host-timeout.bin");
    assert_eq!(stored_values(entries, "host_timeout_ms"), ["", "1000", ""]);
}

#[test]
fn a_recovery_record_keeps_its_bytes() {
    let field = format!(r#""recovery":{}"#, include_str!("../../released/level-9/recovery.json").trim_end());
    let empty = String::from_utf8(Ledger::default().encode()).unwrap();
    let ledger = Ledger::decode(empty.replacen('{', &format!("{{{field},"), 1).as_bytes()).unwrap();
    assert!(String::from_utf8(ledger.encode()).unwrap().contains(&field));
}
