//! Tests with INFO output from several server types and versions.

use super::*;

#[test]
fn a_stock_master_lists_its_replicas() {
    let text = "# Server\r\nrun_id:aa\r\n# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
        slave0:ip=127.0.0.1,port=6380,state=online,offset=14,lag=1\r\n\
        slave1:ip=::1,port=6381,state=wait_bgsave,offset=0,lag=0\r\nslave_priority:100\r\n\
        master_replid:abc\r\nmaster_replid2:0000000000000000000000000000000000000000\r\n\
        master_repl_offset:14\r\nsecond_repl_offset:-1\r\n";
    let facts = InstanceInfo::read(text, Instant::ZERO, 1).unwrap();
    assert!(facts.is_master() && facts.bundled.is_none() && facts.history2.is_none());
    assert_eq!((facts.offset, facts.offset2), (14, 0));
    let listed: Vec<_> = facts.replicas.iter().map(|l| (l.address.to_string(), l.online)).collect();
    assert_eq!(listed, [("127.0.0.1:6380".to_owned(), true), ("[::1]:6381".to_owned(), false)]);
}

#[test]
fn bundled_replica_reports_master_link_silence() {
    let text = "role:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:up\r\n\
        master_last_io_seconds_ago:0\r\nslave_repl_offset:9\r\nmaster_repl_offset:12\r\n\
        vedette_role:replica\r\nvedette_epoch:7\r\nvedette_link_silence_ms:40\r\nvedette_synced:1\r\n";
    let facts = InstanceInfo::read(text, Instant::ZERO, 1).unwrap();
    assert_eq!(facts.offset, 9);
    assert_eq!(facts.silence, Some(Duration::from_millis(40)));
    assert_eq!(facts.bundled.map(|b| (b.epoch, b.synced)), Some((7, true)));
    assert!(facts.link_up);
}

/// INFO of redis-server 7.0 from a replica whose master died before any write, and from one that never
/// reached its master.
#[test]
fn offset_zero_counts_as_completed_sync() {
    let of = |offset: u64| {
        let text = format!(
            "run_id:aa\r\nrole:slave\r\nmaster_host:127.0.0.1\r\nmaster_port:1\r\nmaster_link_status:down\r\n\
             slave_read_repl_offset:{offset}\r\nslave_repl_offset:{offset}\r\nmaster_repl_offset:0\r\n"
        );
        InstanceInfo::read(&text, Instant::ZERO, 1).unwrap().completed_sync()
    };
    assert!(of(0));
    assert!(!of(1));
}

#[test]
fn keys_are_summed_over_all_databases() {
    let text = "redis_version:7.0.15\r\naof_enabled:0\r\nrole:master\r\n# Keyspace\r\n\
        db0:keys=3,expires=1,avg_ttl=0\r\ndb12:keys=4,expires=0,avg_ttl=0\r\ndbx:keys=9\r\n";
    let facts = InstanceInfo::read(text, Instant::ZERO, 1).unwrap();
    assert_eq!((facts.keys, facts.forgets_history, facts.untouched), (7, false, false));
    let idle = "role:master\r\nrdb_changes_since_last_save:0\r\nrdb_saves:0\r\n";
    assert!(InstanceInfo::read(idle, Instant::ZERO, 1).unwrap().untouched);
    let six = InstanceInfo::read("role:master\r\nredis_version:6.2.14\r\n", Instant::ZERO, 1).unwrap();
    let aof = InstanceInfo::read("role:master\r\naof_enabled:1\r\n", Instant::ZERO, 1).unwrap();
    assert!(six.forgets_history && aof.forgets_history && six.keys == 0);
}

/// The relevant INFO fields of redis-server 7.0.15 after: an empty start plus writes; a restart from an RDB,
/// from an AOF, and from an AOF without an RDB preamble; and a promotion.
#[test]
fn empty_start_is_distinguished_from_loaded_data() {
    let age = |loaded: u32, aof: &str, commands: u32, before: &str| {
        let text = format!(
            "uptime_in_seconds:3\r\nrdb_last_load_keys_loaded:{loaded}\r\n{aof}\r\nrole:master\r\n\
             total_commands_processed:{commands}\r\nmaster_replid2:{before}\r\ndb0:keys=50,expires=0,avg_ttl=0\r\n"
        );
        InstanceInfo::read(&text, Instant::ZERO, 1).unwrap().began_empty
    };
    let (none, long_ago) = ("0".repeat(40), "a".repeat(40));
    let (off, fresh) = ("aof_enabled:0", "aof_enabled:1\r\naof_current_size:1464\r\naof_base_size:0");
    assert_eq!(age(0, off, 51, &none), Some(Duration::from_secs(3)));
    assert_eq!(age(0, fresh, 51, &none), Some(Duration::from_secs(3)));
    assert_eq!(age(50, off, 51, &none), None);
    assert_eq!(age(0, "aof_enabled:1\r\naof_base_size:89", 51, &none), None);
    assert_eq!(age(0, fresh, 1, &none), None);
    assert_eq!(age(0, off, 51, &long_ago), None);
    // Redis 6 does not report these fields.
    let six = "redis_version:6.2.14\r\nuptime_in_seconds:3\r\naof_enabled:0\r\nrole:master\r\n";
    assert_eq!(InstanceInfo::read(six, Instant::ZERO, 1).unwrap().began_empty, None);
}

/// If the partial INFO lacks a field that the full INFO has, an emptied master is mistaken for a foreign
/// server and keeps acknowledging writes.
#[test]
fn requested_sections_parse_like_full_info() {
    let whole = "# Server\r\nredis_version:7.0.15\r\nrun_id:aa\r\nuptime_in_seconds:3\r\n\
        # Clients\r\nconnected_clients:9\r\n# Memory\r\nused_memory:9\r\n\
        # Persistence\r\nloading:0\r\nrdb_changes_since_last_save:50\r\nrdb_saves:0\r\n\
        rdb_last_load_keys_loaded:0\r\naof_enabled:0\r\n# Stats\r\ntotal_commands_processed:51\r\n\
        # Replication\r\nrole:master\r\nmaster_replid:abc\r\nmaster_repl_offset:14\r\n\
        # CPU\r\nused_cpu_sys:1\r\n# Keyspace\r\ndb0:keys=50,expires=0,avg_ttl=0\r\n";
    let all = InstanceInfo::read(whole, Instant::ZERO, 1).unwrap();
    let is_asked = |part: &&str| {
        let title = part.lines().next().unwrap_or_default().to_lowercase();
        all.sections().unwrap().contains(&title.as_str())
    };
    let parts: String = whole.split("# ").filter(is_asked).map(|part| format!("# {part}")).collect();
    assert!(all.began_empty.is_some() && parts.len() < whole.len());
    assert_eq!(InstanceInfo::read(&parts, Instant::ZERO, 1).unwrap(), all);
}

#[test]
fn malformed_info_is_ignored() {
    assert_eq!(InstanceInfo::read("", Instant::ZERO, 1), None);
    assert_eq!(InstanceInfo::read("role:sentinel\r\n", Instant::ZERO, 1), None);
    let odd = "role:slave\r\nmaster_port:99999\r\nmaster_host:h\r\nslave0:ip=\r\nslavery:ip=a,port=1\r\n";
    let facts = InstanceInfo::read(odd, Instant::ZERO, 1).unwrap();
    assert_eq!((facts.master, facts.replicas.len()), (None, 0));
}

#[test]
fn offset_restored_from_aof_manifest_reads_as_zero() {
    let read = |more: &str| {
        let text = format!("role:master\r\naof_enabled:1\r\nmaster_repl_offset:5211\r\ndb0:keys=3\r\n{more}");
        InstanceInfo::read(&text, Instant::ZERO, 1).unwrap()
    };
    let restarted = read("repl_backlog_active:0\r\n");
    assert_eq!((restarted.offset, restarted.holds_data(), restarted.is_empty()), (0, false, false));
    assert_eq!(read("repl_backlog_active:1\r\n").offset, 5211);
}

#[test]
fn a_replica_that_stopped_acknowledging_is_listed_but_not_counted() {
    let text = "role:master\r\nslave0:ip=h,port=1,state=online,offset=9,lag=6\r\n\
                slave1:ip=h,port=2,state=online,offset=9,lag=1\r\nslave2:ip=h,port=3,state=wait_bgsave,offset=0,lag=0\r\n";
    let facts = InstanceInfo::read(text, Instant::ZERO, 1).unwrap();
    assert_eq!((facts.replicas.len(), facts.replicas_with_lag_up_to(2)), (3, 1));
}

#[test]
fn a_bundled_server_with_a_new_append_only_file_began_empty() {
    let began_empty = |loaded: u32, bytes: u32| {
        let text = format!(
            "uptime_in_seconds:0\r\nrdb_last_load_keys_loaded:{loaded}\r\naof_enabled:1\r\naof_base_size:{bytes}\r\n\
             role:master\r\ndb0:keys=50\r\nvedette_role:unsupervised\r\nvedette_epoch:0\r\n"
        );
        InstanceInfo::read(&text, Instant::ZERO, 1).unwrap().began_empty.is_some()
    };
    assert_eq!([began_empty(0, 74), began_empty(0, 124), began_empty(1, 81)], [true, false, false]);
}

#[test]
fn a_loading_server_does_not_count_as_started_empty() {
    for kind in ["", "vedette_role:master\r\nvedette_epoch:0\r\n"] {
        let began_empty = |loading: u8| {
            let text = format!(
                "role:master\r\n{kind}loading:{loading}\r\nuptime_in_seconds:1\r\naof_enabled:0\r\n\
                 rdb_last_load_keys_loaded:0\r\ntotal_commands_processed:1\r\n"
            );
            InstanceInfo::read(&text, Instant::ZERO, 1).unwrap().began_empty.is_some()
        };
        assert_eq!([began_empty(0), began_empty(1)], [true, false], "{kind}");
    }
}

#[test]
fn link_is_silent_only_if_both_ends_report_it() {
    let read = |text: String| InstanceInfo::read(&text, Instant::ZERO, 1).unwrap();
    for (port, lag, last_io, is_silent) in
        [(1, 3, 3, true), (1, 1, 9, false), (1, 3, 0, false), (2, 3, 3, false)]
    {
        let master = read(format!("role:master\r\nslave0:ip=h,port=1,state=online,offset=14,lag={lag}\r\n"));
        let replica = read(format!("role:slave\r\nmaster_last_io_seconds_ago:{last_io}\r\n"));
        assert_eq!(
            master.has_silent_link_to(&Address::new("h", port), &replica),
            is_silent,
            "{port} {lag} {last_io}"
        );
    }
}

#[test]
fn the_snapshot_connection_of_a_dual_channel_sync_is_no_replica() {
    let text = "role:master\r\nslave0:ip=10.0.0.9,port=6379,state=wait_bgsave,offset=0,lag=0,type=rdb-channel\r\n\
                slave1:ip=10.0.0.2,port=6379,state=bg_transfer,offset=0,lag=0,type=main-channel\r\n";
    let replicas = InstanceInfo::read(text, Instant::ZERO, 1).unwrap().replicas;
    assert_eq!(Vec::from_iter(replicas.iter().map(|it| it.address.to_string())), ["10.0.0.2:6379"]);
}

#[test]
fn redis_6_2_is_the_oldest_supported_version() {
    for (version, is_too_old) in [("5.0.14", true), ("6.0.20", true), ("6.2.0", false), ("10.0.1", false)] {
        let text = format!("role:master\r\nredis_version:{version}\r\n");
        assert_eq!(InstanceInfo::read(&text, Instant::ZERO, 1).unwrap().is_too_old, is_too_old, "{version}");
    }
}
