//! The `raft.redb` of a leader that was killed, with a snapshot, entries and sealed passwords.

use super::{assert_same_bytes, copy_fixture, fixture, fixture_text};
use redb::{ReadableDatabase, ReadableTable, TableDefinition};
use std::collections::BTreeMap;
use std::path::Path;
use vedette::base::config::Secret;
use vedette::base::model::NodeId;
use vedette::base::stdx::time::{Instant, Now, Wall};
use vedette::sentinel::consensus::{Persist, Stored};
use vedette::sentinel::io::raft_log::{self, NodeIdentity};
use vedette::sentinel::{Identity, Sentinel, StartError};

pub(super) const NODE: NodeId = 3;
pub(super) const CLUSTER_SECRET: &str = "fixture-cluster-secret";
pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
pub(super) const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");

pub(super) fn released_directory() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy_fixture("raft.redb", &dir.path().join("raft.redb"));
    dir
}

/// The rows of both tables, read without Vedette's code.
pub(super) fn rows(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let database = redb::Database::open(dir.join("raft.redb")).unwrap();
    let read = database.begin_read().unwrap();
    let mut rows = BTreeMap::new();
    for (key, value) in read.open_table(META).unwrap().iter().unwrap().map(Result::unwrap) {
        rows.insert(key.value().to_owned(), value.value().to_vec());
    }
    for (key, value) in read.open_table(ENTRIES).unwrap().iter().unwrap().map(Result::unwrap) {
        rows.insert(key.value().to_string(), value.value().to_vec());
    }
    rows
}

/// Every field of a Raft log, in the form of `raft.txt`.
fn describe_log(stored: &Stored, identity: &NodeIdentity) -> String {
    let (state, snapshot) = (stored.hard_state, stored.snapshot.as_ref().unwrap());
    let mut lines = vec![
        format!("node {} uuid {} cluster {:?}", identity.id, identity.uuid, identity.cluster),
        format!("term {} vote {} commit {}", state.term, state.vote, state.commit),
        format!(
            "snapshot index {} term {} voters {:?} learners {:?}",
            snapshot.index, snapshot.term, snapshot.voters, snapshot.learners
        ),
        snapshot.state.escape_ascii().to_string(),
    ];
    for entry in &stored.entries {
        lines.push(format!(
            "entry {} term {} kind {} [{}]",
            entry.index,
            entry.term,
            entry.kind,
            entry.data.escape_ascii()
        ));
    }
    lines.join("\n") + "\n"
}

pub(super) fn start_sentinel(
    stored: Stored,
    node: &NodeIdentity,
    settings: &str,
) -> Result<Sentinel, StartError> {
    let yaml = format!("id: {0}\ndir: unused\npeers: [{{ id: {0}, address: '127.0.0.1:26379' }}]\n", node.id);
    let config = vedette::base::config::sentinel::parse(&(yaml + settings)).unwrap();
    let identity = Identity { uuid: node.uuid.clone(), run_id: "0".repeat(40) };
    let now = Now { mono: Instant::from_millis(1), wall: Wall(1_800_000_000_000) };
    Sentinel::new(&config, identity, stored, 1, now, BTreeMap::new()).map(|(sentinel, _)| sentinel)
}

#[test]
fn the_log_is_read_completely() {
    let dir = released_directory();
    let (_log, stored, identity) = raft_log::open(dir.path(), NODE).unwrap();
    assert!(!identity.fresh);
    assert_same_bytes("the log", describe_log(&stored, &identity).as_bytes(), &fixture("raft.txt"));
}

#[test]
fn the_same_log_is_written_with_the_same_records() {
    let (released, written) = (released_directory(), tempfile::tempdir().unwrap());
    {
        let (_, Stored { snapshot, entries, hard_state }, identity) =
            raft_log::open(released.path(), NODE).unwrap();
        let (mut log, ..) = raft_log::open(written.path(), NODE).unwrap();
        log.bind_cluster(&identity.cluster.unwrap()).unwrap();
        log.append(&Persist { snapshot, entries, hard_state: Some(hard_state), ..Persist::default() })
            .unwrap();
    }
    let (mut released, mut written) = (rows(released.path()), rows(written.path()));
    // Each new log gets a random uuid.
    assert_ne!(released.remove("uuid"), written.remove("uuid"));
    assert_eq!(written, released);
}

#[test]
fn a_sentinel_starts_with_the_same_ledger_and_opens_its_sealed_passwords() {
    let dir = released_directory();
    let (_log, stored, identity) = raft_log::open(dir.path(), NODE).unwrap();
    let mut sentinel = start_sentinel(stored, &identity, "").unwrap();
    assert_same_bytes("the ledger", &sentinel.ledger().encode(), &fixture("raft-ledger.bin"));
    let settings = &sentinel.ledger().group("mymaster").unwrap().settings;
    assert_eq!(settings.sealed_pass, Some(fixture_text("password.sealed")));

    assert_eq!(sentinel.auth_of("mymaster"), None);
    sentinel.take_credentials(
        BTreeMap::new(),
        Some(&Secret::new(CLUSTER_SECRET.to_owned())),
        &mut Vec::new(),
    );
    assert_eq!(sentinel.auth_of("mymaster").unwrap().password, "fixture-password");
    assert_eq!(sentinel.sentinel_auth(None).unwrap().password, "fixture-sentinel-password");
}
