//! A table of what the servers prove, for a master `h:1` with the sync set members `h:2` and `h:3`.

use super::*;
use crate::base::model::ReplId;
use crate::base::model::policy::Mode;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::{Decision, Entry};
use crate::sentinel::ledger::settings::group::Settings;

#[derive(Clone, Copy, Debug)]
enum Server {
    Away,
    Running,
    /// Restarted with files that prove nothing.
    Crashed,
    Saved,
    /// Restarted from the clean shutdown of a process before the committed one.
    OldDisk,
    Fsynced,
    /// Its files are intact up to this offset. The others have 10.
    Damaged(Offset),
}

fn address(port: u16) -> Address {
    Address::new("h", port)
}

fn committed_run(port: u16) -> Option<RunId> {
    RunId::parse(&format!("run-{port}"))
}

fn group(durability: Durability) -> Group {
    let (mut ledger, settings) = (Ledger::default(), Settings::with_quorum(2));
    let monitor = Decision::Monitor { group: "m".into(), address: address(1), settings, configured: false };
    ledger.apply(1, &Entry { at_ms: 0, by: 1, decisions: vec![monitor] });
    let mut group = ledger.groups["m"].clone();
    (group.history, group.run_id, group.bundled) = (ReplId::parse("now"), committed_run(1), true);
    group.replicas = [2, 3].map(address).into();
    for port in 1..=3 {
        let record = group.servers.entry(address(port)).or_default();
        (record.node, record.run_id) = (Some(format!("node-{port}")), committed_run(port));
    }
    let set = &mut group.sets[0];
    set.members = [2, 3].map(|port| (address(port), committed_run(port).unwrap())).into();
    (set.durability, set.on_disk) = (durability, durability == Durability::SyncDisk);
    group
}

fn copy(port: u16, server: Server) -> Option<FrozenReplica> {
    let mut copy = FrozenReplica::for_test(&format!("new-{port}"), "now", 10);
    copy.node = Some(format!("node-{port}"));
    match server {
        Server::Away => return None,
        Server::Running => copy.run_id = committed_run(port)?,
        Server::Crashed => {}
        Server::Saved => copy.files.saved_by = committed_run(port),
        Server::OldDisk => copy.files.saved_by = RunId::parse("earlier"),
        Server::Fsynced => copy.files.log_written_by = committed_run(port),
        Server::Damaged(offset) => {
            (copy.synced, copy.has_damaged_files) = (false, true);
            copy.files.repairable = Some((ReplId::parse("now")?, offset));
        }
    }
    Some(copy)
}

/// The ports of the servers to wait for, and whether nothing acknowledged is lost.
fn outcome(group: &Group, [master, second, third]: [Server; 3]) -> (Vec<u16>, bool) {
    let read = |(port, server)| Some((address(port), copy(port, server)?));
    let (master, replicas) =
        (copy(1, master), &[(2, second), (3, third)].into_iter().filter_map(read).collect());
    let coverage = assess(
        group,
        &Evidence {
            master: master.as_ref(),
            has_master_returned: false,
            replicas,
            inactive: Vec::new(),
            misplaced: Vec::new(),
            is_preview: false,
        },
    );
    let master = (master.is_none() && coverage.rule != Rule::Met).then_some(1);
    (
        master.into_iter().chain(coverage.unread.awaited.iter().map(|at| at.port)).collect(),
        coverage.is_lossless,
    )
}

#[test]
fn only_servers_that_may_have_more_confirmed_writes_are_awaited() {
    use Durability::{Async, Sync, SyncDisk};
    use Server::*;
    let table: &[(Durability, [Server; 3], &[u16], bool)] = &[
        (Async, [Away, Running, Running], &[], false),
        (Sync, [Away, Running, Running], &[], true),
        (Async, [Away, Running, Away], &[1, 3], false),
        (Async, [Away, Running, Crashed], &[1], false),
        (Async, [Crashed, Crashed, Crashed], &[], false),
        (Async, [Crashed, Saved, Away], &[3], false),
        (Async, [Saved, Away, Away], &[], true),
        (Async, [OldDisk, Saved, Away], &[3], false),
        (Async, [Away, Saved, Running], &[], false),
        (Sync, [Away, Saved, Saved], &[], true),
        (Sync, [Away, Saved, OldDisk], &[1], false),
        (Sync, [Fsynced, Fsynced, Away], &[3], false),
        (SyncDisk, [Fsynced, Fsynced, Away], &[], true),
        (SyncDisk, [Fsynced, Crashed, Away], &[], true),
        (SyncDisk, [Fsynced, Away, Away], &[2, 3], false),
        (SyncDisk, [Crashed, Fsynced, Away], &[3], false),
        (SyncDisk, [Crashed, Crashed, Crashed], &[], false),
        (SyncDisk, [Away, Fsynced, Saved], &[], true),
        (SyncDisk, [Fsynced, Fsynced, Damaged(11)], &[], true),
        (Async, [Crashed, Crashed, Damaged(10)], &[], false),
        (Async, [Crashed, Crashed, Damaged(11)], &[3], false),
    ];
    for &(mode, servers, awaited, is_lossless) in table {
        assert_eq!(outcome(&group(mode), servers), (awaited.to_vec(), is_lossless), "{mode} {servers:?}");
    }
}

#[test]
fn available_mode_awaits_a_replica_only_until_it_is_down() {
    let (mut group, servers) =
        (group(Durability::Async), [Server::Crashed, Server::Damaged(11), Server::Away]);
    group.settings.mode = Mode::Available;
    assert_eq!(outcome(&group, servers).0, [3]);
    group.down.insert(address(3));
    assert!(outcome(&group, servers).0.is_empty());
}

#[test]
fn the_members_before_an_empty_sync_set_replace_a_lost_master() {
    use Server::*;
    let mut group = group(Durability::Async);
    group.former_sets = Some(crate::sentinel::ledger::FormerSets { since_ms: 0, sets: group.sets.clone() });
    group.sets[0].members.clear();
    assert_eq!(outcome(&group, [Away, Running, Saved]), (vec![], false));
    assert_eq!(outcome(&group, [Away, Running, Crashed]).0, [1]);
    assert_eq!(outcome(&group, [Away, Running, Away]).0, [1, 3]);
}

#[test]
fn a_degraded_master_is_awaited_if_a_new_node_with_data_has_its_address() {
    let mut group = group(Durability::Sync);
    group.sets[0].members.clear();
    let awaited = |group: &Group, node: u16, offset: Offset| {
        let master = FrozenReplica { offset, ..copy(node, Server::Crashed).unwrap() };
        let empty = |port| FrozenReplica { synced: false, ..copy(port, Server::Crashed).unwrap() };
        let replicas = [2, 3].map(|port| (address(port), empty(port))).into();
        assess(group, &Evidence::new(group, &Registry::default(), Some(&master), &replicas)).unread.awaited
    };
    assert_eq!(awaited(&group, 4, 10), [], "the master confirmed nothing alone");
    group.sets[0].degraded = true;
    assert_eq!(awaited(&group, 4, 10), [address(1)]);
    assert_eq!(awaited(&group, 4, 0), [], "the master may have lost its directory");
    assert_eq!(awaited(&group, 1, 10), [], "it is the master");
}

#[test]
fn a_moved_master_does_not_count_as_the_member_whose_address_it_took() {
    let mut group = group(Durability::Async);
    group.servers.remove(&address(2));
    let awaited = |group: &Group, master: Option<FrozenReplica>| {
        let read = |(at, port)| (address(at), copy(port, Server::Crashed).unwrap());
        let replicas = [(2, 1), (3, 3)].map(read).into();
        assess(group, &Evidence::new(group, &Registry::default(), master.as_ref(), &replicas)).unread.awaited
    };
    assert_eq!(awaited(&group, None), [address(2)]);
    assert_eq!(awaited(&group, copy(2, Server::Crashed)), []);
    group.sets[0].members.remove(&address(2));
    assert_eq!(awaited(&group, None), [], "no server is known to have had this address");
}
