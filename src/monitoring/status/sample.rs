//! Sample status snapshots for tests: a healthy fleet, and one during a failover.

use crate::base::model::Address;
use crate::base::model::certificate::{CertificateFile, ServerCertificate, Validity};
use crate::base::model::commit_stats::CommitStats;
use crate::base::model::drill::{
    Check, DrillResult, DrillSchedule, DrillsStatus, Scenario, Step, Verdict, WriteCounts,
};
use crate::base::model::durability::Durability;
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::info::Info;
use crate::base::model::server_stats::ServerStats;
use crate::base::model::status::*;

const VALIDITY: Validity = Validity { not_before_ms: 1_790_000_000_000, not_after_ms: 1_850_000_000_000 };

pub(crate) fn stats() -> ServerStats {
    let fields = "vedette_version:0.2.0 used_memory:1610612736 used_memory_rss:1700000000 maxmemory:4294967296 \
        maxmemory_policy:allkeys-lru connected_clients:212 blocked_clients:3 maxclients:10000 \
        rejected_connections:0 total_commands_processed:91000000 instantaneous_ops_per_sec:8400 \
        total_error_replies:17 keyspace_hits:900 keyspace_misses:100 evicted_keys:5 expired_keys:6 \
        db0:keys=1200000,expires=40 loading:0 rdb_last_save_time:1795299000 rdb_last_bgsave_status:ok \
        rdb_changes_since_last_save:77 aof_enabled:1 aof_last_write_status:ok aof_last_bgrewrite_status:ok";
    ServerStats::read(&Info::parse(&fields.replace(' ', "\r\n")))
}

fn certificate_file(kind: &str, file: &str) -> CertificateFile {
    CertificateFile { kind: kind.into(), file: file.into(), validity: VALIDITY }
}

pub(crate) fn instance(address: &str, role: &str, offset: u64) -> InstanceStatus {
    InstanceStatus {
        address: address.parse().unwrap(),
        run_id: Some("9f2c51d0a4e8b7c6d5e4f3a2b1c0d9e8f7a6b5c4".into()),
        role: role.into(),
        bundled: true,
        reachable: true,
        sdown: false,
        odown: false,
        last_reply_ms: Some(84),
        offset: Some(offset),
        lag_bytes: (role == "slave").then_some(0),
        link_up: (role == "slave").then_some(true),
        follows: None,
        in_sync_set: role == "slave",
        priority: Some(100),
        lease_ms: (role == "master").then_some(412),
        fault: None,
        login_fault: None,
        copy_obstacle: None,
        by_replicas: false,
        paused: None,
        zone: None,
        standby: false,
        lag_ms: None,
        complete_ms_ago: None,
        probe: ProbeStatus { linked: true, ..ProbeStatus::default() },
        stats: Some(stats().into()),
        certificate: Some(ServerCertificate::new(VALIDITY, None)),
    }
}

pub(crate) fn group(name: &str, subnet: &str) -> GroupStatus {
    let master = instance(&format!("{subnet}.1:6379"), "master", 48_213_377);
    let replicas: Vec<InstanceStatus> =
        (2..=3).map(|host| instance(&format!("{subnet}.{host}:6379"), "slave", 48_213_377)).collect();
    GroupStatus {
        master_withheld: false,
        name: name.into(),
        epoch: 4,
        mode: "safe".into(),
        quorum: 2,
        down_after_ms: 5000,
        sync_set: replicas.iter().map(|replica| replica.address.clone()).collect(),
        master,
        replicas,
        situation: "ok".into(),
        summary: "The master answers and both replicas stream from it.".into(),
        sync_quorum: 1,
        failover: None,
        failovers: 3,
        last_switch_ms: Some(1_795_300_000_000),
        scheduled_ms: None,
        policy: Default::default(),
        lease_lost: false,
        durability: Default::default(),
        missing_conditions: Vec::new(),
        diagnosis: None,
        tolerance: Default::default(),
        prefer_zone: None,
        standby_zone: None,
        sync_set_on_disk: false,
        master_chosen: false,
        abandoned: false,
        restore: None,
        differences: Default::default(),
    }
}

fn event(id: u64, at_ms: u64, kind: EventKind, group: &str, payload: &str) -> Event {
    Event {
        id,
        at_ms,
        kind,
        group: group.into(),
        epoch: 7,
        instance: None,
        payload: payload.into(),
        details: Vec::new(),
    }
}

/// A healthy fleet whose first group is synchronous.
pub(crate) fn synchronous() -> Status {
    let fields = "vedette_commit_state:protected vedette_commit_acks:1 vedette_commit_pending_bytes:64 \
        vedette_commit_timeouts:2 vedette_commit_latency_usec:p50=180,p99=1200 \
        vedette_commit_latency:count=10,sum_usec=2500000,buckets=1/6/0/0/2/0/0/0/0/0/0/0/0/1";
    let commits = CommitStats::read(&Info::parse(&fields.replace(' ', "\r\n"))).unwrap();
    let mut status = healthy();
    status.groups[0].durability = DurabilityStatus {
        mode: Durability::Sync,
        wanted: Durability::Sync,
        degraded_total_ms: 4000,
        commit_state: Some(commits.state),
        commit_latency: commits.latency,
        ..DurabilityStatus::default()
    };
    status.groups[0].master.stats = Some(ServerStats { commits: Some(commits), ..stats() }.into());
    status
}

pub(crate) fn healthy() -> Status {
    let peer = |id: u64| PeerStatus {
        id,
        address: Address::new("10.0.9.1", 26378 + u16::try_from(id).unwrap()),
        run_id: String::new(),
        connected: true,
        last_heard_ms: Some(31),
        down: false,
        learner: false,
    };
    let at = 1_795_300_000_000;
    Status {
        tolerance: None,
        unreplaced_sentinels: Vec::new(),
        too_old_sentinels: Vec::new(),
        sentinels_in_maintenance: Vec::new(),
        paused_sentinels: None,
        cluster_warnings: Default::default(),
        config_path: None,
        version: "0.1.0".into(),
        cluster_id: "c-5b1d42e7".into(),
        feature_level: 10,
        feature_level_held: false,
        node: 1,
        run_id: "aa".into(),
        uptime_ms: 3 * 86_400_000 + 7_300_000,
        time_ms: at,
        certificates: vec![
            certificate_file(CertificateFile::CERTIFICATE, "/etc/vedette/tls/host.crt"),
            certificate_file(CertificateFile::CA, "/etc/vedette/tls/ca.crt"),
        ],
        raft_role: "leader".into(),
        raft_term: 12,
        raft_leader: Some(1),
        raft_applied: 18_204,
        commits: CommitStatus { count: 40, total_us: 120_000 },
        fresh: true,
        removed: false,
        observing: false,
        reached_client_limit: None,
        problems: Vec::new(),
        peers: vec![peer(2), peer(3)],
        peer_versions: [(2, "0.2.0".into())].into(),
        groups: vec![group("mymaster", "10.0.0"), group("sessions", "10.0.1")],
        events: vec![
            event(
                411,
                at - 90_000_000,
                EventKind::Monitor,
                "sessions",
                "master sessions 10.0.1.1 6379 quorum 2",
            ),
            event(412, at - 2_200, EventKind::SDown, "mymaster", "master mymaster 10.0.0.3 6379"),
            event(413, at - 2_100, EventKind::ODown, "mymaster", "master mymaster 10.0.0.3 6379 #quorum 3/2"),
            event(414, at - 2_090, EventKind::TryFailover, "mymaster", "master mymaster 10.0.0.3 6379"),
            event(
                415,
                at - 1_900,
                EventKind::SelectedReplica,
                "mymaster",
                "slave 10.0.0.1:6379 10.0.0.1 6379 @ mymaster 10.0.0.3 6379",
            ),
            event(416, at, EventKind::SwitchMaster, "mymaster", "mymaster 10.0.0.3 6379 10.0.0.1 6379"),
            event(
                417,
                at + 300,
                EventKind::ReconfDone,
                "mymaster",
                "slave 10.0.0.2:6379 10.0.0.2 6379 @ mymaster 10.0.0.1 6379",
            ),
            event(418, at + 310, EventKind::FailoverEnd, "mymaster", "master mymaster 10.0.0.1 6379"),
        ],
        held: None,
        webhooks: vec![WebhookStatus {
            name: "ops".into(),
            delivered_up_to: 418,
            ..WebhookStatus::default()
        }],
        drills: drills(at),
        clusters: Vec::new(),
        archives: Vec::new(),
        backups: Vec::new(),
        config_files: Vec::new(),
        proxies: Vec::new(),
        webhook_paths: Vec::new(),
        sentinel_differences: Vec::new(),
        incidents: super::sample_incidents::incidents(at),
    }
}

/// One drill that passed, and one that is planned.
fn drills(at: u64) -> DrillsStatus {
    let step = |name: &str, at_us| Step { name: name.into(), at_us };
    let result = DrillResult {
        id: 3,
        name: "weekly-kill".into(),
        group: "mymaster".into(),
        scenario: Scenario::Kill,
        verdict: Verdict::Passed,
        summary: "passed: writes resumed after 412 ms, none of 1204 confirmed writes was lost".into(),
        started_ms: at - 600_000,
        ended_ms: at - 588_000,
        gap_us: Some(412_300),
        slo_gap_ms: Some(1_500),
        old_master: Some(Address::new("10.0.0.1", 6379)),
        new_master: Some(Address::new("10.0.0.3", 6379)),
        steps: vec![
            step("fault", 0),
            step("suspected", 318_000),
            step("agreed", 318_000),
            step("begun", 318_000),
            step("chosen", 371_000),
            step("promoted", 396_000),
            step("published", 396_000),
            step("first-write", 410_000),
            step("in-sync", 1_870_000),
        ],
        writes: WriteCounts {
            attempted: 1_290,
            acknowledged: 1_260,
            promised: 1_204,
            ..WriteCounts::default()
        },
        checks: vec![Check {
            name: "no-loss".into(),
            passed: true,
            detail: "all 1204 confirmed writes are on the master".into(),
        }],
    };
    let planned = DrillSchedule {
        name: "weekly-kill".into(),
        group: "mymaster".into(),
        scenario: Scenario::Kill,
        schedule: "0 3 * * 2".into(),
        next_ms: Some(at + 86_400_000),
        skipped: String::new(),
    };
    DrillsStatus { running: None, scheduled: vec![planned], results: vec![result] }
}

/// The same fleet while the master of one group is down and a replica is being promoted.
pub(crate) fn failing_over() -> Status {
    let mut status = healthy();
    status.peers[1].connected = false;
    status.peers[1].last_heard_ms = Some(73_000);
    let group = &mut status.groups[1];
    group.situation = "master_dead".into();
    group.summary = "The master refuses connections, and its replicas have lost their link to it.".into();
    group.epoch = 8;
    group.master.reachable = false;
    group.master.sdown = true;
    group.master.odown = true;
    group.master.lease_ms = None;
    group.master.last_reply_ms = Some(1_430);
    group.replicas[0].link_up = Some(false);
    group.replicas[1].link_up = Some(false);
    group.replicas[1].lag_bytes = Some(18_400);
    group.replicas[1].in_sync_set = false;
    group.replicas[1].bundled = false;
    group.replicas[1].priority = Some(0);
    group.failover = Some(FailoverStatus {
        epoch: 8,
        phase: "wait_promotion".into(),
        cause: "A quorum of 2 sentinels holds the master to be down.".into(),
        successor: Some(group.replicas[0].address.clone()),
        started_ms: 1_795_300_100_000,
    });
    status.webhooks[0].pending = 4;
    status.webhooks[0].failures = 9;
    status.webhooks[0].last_error = Some("cannot connect: Connection refused (os error 111)".into());
    status
}
