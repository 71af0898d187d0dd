//! Log entries and ledger snapshots. They are the serde JSON of Rust names, so a renamed field would
//! otherwise lose its value without an error.

use super::{assert_same_bytes, fixture, fixture_text};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::{Decision, Entry};

fn entries() -> Vec<Vec<u8>> {
    let entries: Vec<Vec<u8>> = fixture_text("entries.bin").lines().map(Vec::from).collect();
    assert_eq!(entries.len(), 128);
    entries
}

#[test]
fn every_decision_is_encoded_again_to_the_same_bytes() {
    for (index, bytes) in (1..).zip(entries()) {
        let entry = Entry::decode(&bytes).unwrap_or_else(|error| panic!("entry {index}: {error}"));
        assert_same_bytes(&format!("entry {index}"), &entry.encode().unwrap(), &bytes);
    }
}

#[test]
fn snapshots_are_encoded_again_to_the_same_bytes() {
    for name in ["ledger-empty.bin", "ledger-full.bin", "ledger-replayed.bin", "raft-ledger.bin"] {
        let bytes = fixture(name);
        let ledger = Ledger::decode(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_same_bytes(name, &ledger.encode(), &bytes);
    }
    assert_eq!(Ledger::decode(&fixture("ledger-empty.bin")).unwrap(), Ledger::default());
}

/// Old and new sentinels apply the same log, so the apply rules and event texts are part of the format.
#[test]
fn replaying_the_log_gives_the_same_ledger_after_every_entry() {
    let mut ledger = Ledger::default();
    let mut digests = Vec::new();
    for (index, bytes) in (1..).zip(entries()) {
        ledger.apply(index, &Entry::decode(&bytes).unwrap());
        digests.push(format!("{:016x}", ledger.digest()));
    }
    assert_same_bytes("the replayed ledger", &ledger.encode(), &fixture("ledger-replayed.bin"));
    // A state that no snapshot holds would make a restored sentinel differ from one that replayed.
    assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
    let released = fixture_text("entries.digests");
    assert_eq!(released.lines().count(), digests.len());
    for (index, (digest, released)) in (1..).zip(digests.iter().zip(released.lines())) {
        assert_eq!(digest, released, "the ledger differs after line {index} of entries.bin");
    }
}

/// Commit 0395119 skips such a password as invalid, and all sentinels must reach the same state.
#[test]
fn a_password_sealed_in_version_2_is_applied_only_from_feature_level_6() {
    let mut ledger = Ledger::decode(&fixture("ledger-full.bin")).unwrap();
    let group = ledger.groups.keys().next().unwrap().clone();
    let node = *ledger.voters.keys().next().unwrap();
    let sealed = format!("sealed-v2:{}", "ab".repeat(20));
    let options = |name: &str| vec![(name.to_owned(), sealed.clone())];
    let mut decisions = vec![
        Decision::Set { group: group.clone(), options: options("auth-pass") },
        Decision::Own { node, options: options("sentinel-pass"), address: None },
    ];
    let mut stored_after = |decisions: &[Decision]| {
        ledger.apply(ledger.applied + 1, &Entry { at_ms: 1, by: node, decisions: decisions.to_vec() });
        [&ledger.groups[&group].settings.sealed_pass, &ledger.own[&node].sealed_pass]
            .map(|stored| stored.as_ref() == Some(&sealed))
    };
    assert_eq!(stored_after(&decisions), [false, false]);
    decisions.insert(0, Decision::FeatureLevel { level: 6 });
    assert_eq!(stored_after(&decisions), [true, true]);
}

#[test]
fn durability_records_keep_their_bytes_and_their_effect() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/level-7");
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(std::fs::read_to_string(folder.join("entries.bin")).unwrap().lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap_or_else(|error| panic!("entry {index}: {error}"));
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
    }
    let stored = std::fs::read(folder.join("ledger.bin")).unwrap();
    assert_eq!(Ledger::decode(&stored).unwrap(), ledger);
    assert_eq!(ledger.encode(), stored);
    let group = ledger.group("orders").unwrap();
    assert_eq!((group.degraded_since_ms, group.degraded_total_ms), (Some(1_800_000_013_000), 1000));
    assert_eq!([group.durability_in_force().name(), group.settings.durability.name()], ["sync", "sync-disk"]);
}

/// The reports are: a difference, a run that missed that replica, a clean run of an earlier epoch, a clean run of
/// that replica alone, and a complete one.
#[test]
fn verification_records_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut events) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/verification.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        events.push(String::from_iter(ledger.apply(index, &entry).iter().map(|event| event.kind.name())));
        let stored = r#""verification":{"different":["10.0.0.2:6379"],"failure":"no answer"}"#;
        assert_eq!(String::from_utf8_lossy(&ledger.encode()).contains(stored), matches!(index, 6 | 7));
    }
    assert_eq!(events[4..], ["+data-differs", "+verify-failed", "", "-data-differs", "-verify-failed"]);
    assert!(!String::from_utf8_lossy(&ledger.encode()).contains("verification"));
}

/// One restore fails while writing, and one is aborted before its commit. The third is committed before an abort,
/// stalls, switches in an old and in the current epoch, and is dismissed.
#[test]
fn restore_records_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut served, mut events) = (Ledger::default(), Vec::new(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/restore.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        events.extend(
            ledger
                .apply(index, &entry)
                .iter()
                .filter_map(|event| event.kind.name().strip_prefix("+restore-")),
        );
        let stored: serde_json::Value = serde_json::from_slice(&ledger.encode()[1..]).unwrap();
        served.push(
            stored["groups"]["orders"]["restore"]["status"]["serves"].as_str().unwrap_or("").to_owned(),
        );
        let fields = r#""saved":"old.rdb"},"is_staged":false,"follows_partial":false,"renewals":1,"switched_in":null}"#;
        assert_eq!(String::from_utf8_lossy(&ledger.encode()).contains(fields), matches!(index, 4 | 5));
        assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
    }
    assert_eq!(events, ["begin", "incomplete", "begin", "aborted", "begin", "commit", "done"]);
    assert_eq!(served[2..], [&["partial"; 7][..], &["pending"; 4], &["restored", ""]].concat());
}

/// The entries change users twice with one request, change settings, merge an older state, supersede a newer one, and
/// name an unknown cluster. The other fixture has the result as servers get it and as a snapshot holds it.
#[test]
fn shared_state_keeps_its_bytes_and_its_effect() {
    let (mut ledger, mut events) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/shared-state.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        events.push(String::from_iter(ledger.apply(index, &entry).into_iter().map(|event| event.payload)));
        assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
    }
    assert_eq!(
        events[2..6],
        ["orders user ada, user bob", "", "orders setting maxmemory", "orders user eve"]
    );
    assert_eq!(events[6..], ["orders replaces the state of another group", ""]);
    let (sent, stored) =
        include_str!("../../released/level-8/shared-state.jsonl").trim_end().split_once('\n').unwrap();
    assert_eq!(
        String::from_utf8(ledger.shared_state(&ledger.groups["orders"]).unwrap().encode()).unwrap(),
        sent
    );
    assert!(String::from_utf8_lossy(&ledger.encode()).contains(&format!(r#""shared":{stored}"#)));
    ledger.apply(9, &Entry { at_ms: 0, by: 1, decisions: vec![Decision::Remove { group: "orders".into() }] });
    assert!(!String::from_utf8_lossy(&ledger.encode()).contains(r#""shared":"#));
}

/// A cluster is adopted with two pending shards. One is abandoned, first by an entry that omits a slot.
#[test]
fn lost_shard_records_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut sizes) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/lost-shards.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
        for map in ledger.clusters.values().map(|cluster| &cluster.map) {
            assert_eq!(map.validate(), Ok(()));
            sizes.push((map.shards.len(), map.moves.len()));
        }
    }
    assert_eq!(sizes, [(3, 0), (3, 1), (3, 1), (2, 0)]);
    let stored = String::from_utf8(ledger.encode()).unwrap();
    for field in [
        r#""comparison":{"pending":["c"],"version":{"layout":2,"revision":9},"abandoned":"100-199"}"#,
        r#""abandoned_in_layout":10000002"#,
        r#""discovered_in":"0707"#,
    ] {
        assert!(stored.contains(field), "{field} in {stored}");
    }
}

/// The entries open an alert, repeat it, raise its severity, and end it along with a lost majority.
#[test]
fn alerts_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut events) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/alerts.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        events.push(String::from_iter(ledger.apply(index, &entry).iter().map(|event| event.kind.name())));
        let stored = String::from_utf8(ledger.encode()).unwrap();
        assert_eq!(stored.contains(r#""alerts":{"none-in-sync/orders":{"alert":{"#), matches!(index, 2..=4));
        assert_eq!(stored.contains(r#""event_id":1,"at_ms":1800000001000"#), matches!(index, 2 | 3));
        assert_eq!(Ledger::decode(stored.as_bytes()).unwrap(), ledger);
    }
    assert_eq!(events[1..], ["+problem", "", "-problem+problem", "-problem-problem"]);
}

/// The entries register an archive twice, update it twice, forget it, and update it too late.
#[test]
fn archive_records_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut states) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/archives.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        assert!(ledger.apply(index, &entry).is_empty());
        let stored: serde_json::Value = serde_json::from_slice(&ledger.encode()[1..]).unwrap();
        states.push(stored.get("archives").map_or("", |all| all[0]["state"].as_str().unwrap()).to_owned());
        assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
    }
    assert_eq!(states, ["", "starting", "starting", "failing", "stopped", "", ""]);
}

/// The reports are: modified, unmodified in an earlier epoch, and unmodified.
#[test]
fn modified_master_records_keep_their_bytes_and_their_effect() {
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-8/master-modified.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
        assert_eq!(
            String::from_utf8_lossy(&ledger.encode()).contains("master_modified"),
            matches!(index, 3 | 4)
        );
    }
}

#[test]
fn unidentified_master_records_keep_their_bytes_and_their_effect() {
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-8/unidentified-master.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
    }
    assert!(
        String::from_utf8_lossy(&ledger.encode()).contains(r#""unidentified_master":["aa",1800000002000]"#)
    );
}

/// A forced failover begins, aborts and begins again. The first entry raises the feature level.
#[test]
fn forced_retries_are_stored_from_level_8() {
    for skipped in [0, 1] {
        let mut ledger = Ledger::default();
        for (index, line) in
            (1..).zip(include_str!("../../released/level-8/forced-retry.bin").lines()).skip(skipped)
        {
            ledger.apply(index, &Entry::decode(line.as_bytes()).unwrap());
            let stored = String::from_utf8(ledger.encode()).unwrap();
            for (field, due) in [("forced_retry", 5), ("retry", 6)] {
                let record = format!(r#""{field}":{{"attempts":1,"target":null,"failed":[]}}"#);
                assert_eq!(stored.contains(&record), index == due && skipped == 0, "{index}: {stored}");
            }
        }
    }
}

#[test]
fn slow_master_records_keep_their_bytes_and_their_effect() {
    let finding = r#""slow_master":{"address":"10.0.0.1:6379","evidence":"30 of 40 probes were late","last_attempt":{"number":1,"at_ms":1800000002000,"epoch":3}}"#;
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-8/slow-master.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
        assert_eq!(String::from_utf8_lossy(&ledger.encode()).contains(finding), matches!(index, 3 | 4));
    }
}

/// The swap is committed twice, as when a leader repeats a proposal.
#[test]
fn address_swaps_keep_their_bytes_and_their_effect() {
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-8/swap-addresses.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
    }
    let master = |name| ledger.group(name).map(|group| (group.master.host.as_str(), group.epoch));
    assert_eq!([master("orders"), master("users")], [Some(("10.0.0.2", 4)), Some(("10.0.0.1", 4))]);
}

/// The changes are: an address is watched, a master starts there, it stops, and the watch ends.
#[test]
fn retired_addresses_keep_their_bytes_and_their_effect() {
    let (mut ledger, mut events) = (Ledger::default(), Vec::new());
    for (index, line) in (1..).zip(include_str!("../../released/level-8/retired.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        events.push(String::from_iter(ledger.apply(index, &entry).iter().map(|event| event.kind.name())));
        let stored = r#""retired":{"watched":{"10.0.0.9:6379":{"since_ms":"#;
        assert_eq!(String::from_utf8_lossy(&ledger.encode()).contains(stored), matches!(index, 3..=5));
    }
    assert_eq!(events[2..], ["", "+retired-master", "-retired-master", ""]);
}

#[test]
fn the_fsync_of_a_sync_set_keeps_its_bytes_and_its_effect() {
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-9/on-disk.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
    }
    assert!(Ledger::decode(&ledger.encode()).unwrap().groups["orders"].sync_set().on_disk);
}
