//! The group ID in `VEDETTE` commands, in the state file and in the replication handshake.

use super::mock_master::MockMaster;
use super::*;

const OURS: &str = "0123456789abcdef0123456789abcdef";
const THEIRS: &str = "ffffffffffffffffffffffffffffffff";

fn lease(process: &Process, group: &str, epoch: u64, id: Option<&str>) -> Reply {
    let epoch = epoch.to_string();
    let mut args = vec!["VEDETTE", "LEASE", group, &epoch, "60000", "0", "0", "1", ""];
    args.extend(id.iter().flat_map(|id| ["GROUPID", id]));
    process.connect().ask(&args)
}

fn state_path(process: &Process) -> std::path::PathBuf {
    process.path(&format!("vedette-{}.state", process.port))
}

fn state(process: &Process) -> String {
    std::fs::read_to_string(state_path(process)).unwrap()
}

fn lists(lister: &Process, waiting: &Process) -> bool {
    let reply = lister.connect().line("INFO replication");
    reply.as_str().unwrap().contains(&format!("port={},state=awaiting", waiting.port))
}

#[test]
fn same_epoch_lease_sets_group_id_that_survives_restart() {
    let mut master = Process::vedette(&[]);
    assert_accepted(&lease(&master, "g", 3, None));
    assert_eq!(
        info(&mut master.connect(), "vedette_capabilities").as_deref(),
        Some(
            "group-id,supply,down-after,release,shutdown-switchover,cluster,durability,fleet,verify,restore,shared-state,proxy,check"
        )
    );
    assert_eq!(info(&mut master.connect(), "vedette_group_id").as_deref(), Some(""));
    assert!(state(&master).starts_with("vedette-state 1\nnode "));

    assert_eq!(lease(&master, "g", 3, Some(OURS)).as_array().map(<[Reply]>::len), Some(4));
    assert!(master.connect().line("SET a 1").is_ok(), "the first lease still runs");
    eventually("the id is stored", || {
        state(&master).starts_with(&format!("vedette-state 2\ngroup-id {OURS}\n"))
    });
    master.kill();
    master.restart();
    let mut wire = master.connect();
    assert_eq!(info(&mut wire, "vedette_group_id").as_deref(), Some(OURS));
    assert!(wire.line(&format!("VEDETTE PROMOTE g 4 GROUPID {OURS}")).is_ok());
    assert!(state(&master).contains(OURS) && state(&master).contains("epoch 4"));
}

#[test]
fn lease_sets_group_id_even_if_state_file_is_unwritable() {
    let master = Logged::start(&[]);
    assert_accepted(&lease(&master.process, "g", 1, None));
    let path = state_path(&master.process);
    eventually("the first lease is stored", || !state(&master.process).contains("history \n"));
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    assert_accepted(&lease(&master.process, "g", 1, Some(OURS)));
    master.wait_for_log("cannot be written");
    assert_error(&lease(&master.process, "g", 1, Some(THEIRS)), &["WRONGGROUP"]);
    std::fs::remove_dir(&path).unwrap();
    eventually("a later lease repeats the write", || {
        assert_accepted(&lease(&master.process, "g", 1, Some(OURS)));
        std::fs::read_to_string(&path).is_ok_and(|text| text.contains(OURS))
    });
}

#[test]
fn repeated_command_stores_new_group_id_before_replying() {
    let master = MockMaster::start();
    let follow = format!("FOLLOW g 2 127.0.0.1 {} STOCK", master.port);
    for order in ["FENCE g 2", "PROMOTE g 2", &follow] {
        let server = Process::vedette(&[]);
        assert_accepted(&server.connect().line(&format!("VEDETTE {order}")));
        assert_error(&server.connect().line(&format!("VEDETTE FENCE g 1 GROUPID {THEIRS}")), &["STALEEPOCH"]);
        assert_accepted(&server.connect().line(&format!("VEDETTE {order} GROUPID {OURS}")));
        assert!(state(&server).contains(OURS), "{order}");
    }
}

#[test]
fn commands_with_wrong_or_missing_group_id_are_refused_at_any_epoch() {
    let master = Process::vedette(&[]);
    assert_accepted(&lease(&master, "g", 5, Some(OURS)));
    let mut wire = master.connect();
    for epoch in [1, 5, 9] {
        for (command, rest) in [
            ("FENCE", ""),
            ("PROMOTE", ""),
            ("SUPPLY", ""),
            ("FOLLOW", "127.0.0.1 1"),
            ("LEASE", "500 0 0 1 , CALL"),
        ] {
            for id in [String::new(), format!("GROUPID {THEIRS}")] {
                let reply = wire.line(&format!("VEDETTE {command} g {epoch} {rest} {id}"));
                match id.is_empty() && epoch < 5 {
                    true => assert_error(&reply, &["STALEEPOCH"]),
                    false => assert_error(&reply, &["WRONGGROUP", OURS, "remove its vedette-PORT.state"]),
                }
            }
        }
    }
    assert_error(&wire.line(&format!("VEDETTE DRILL g 5 HANG 1 GROUPID {THEIRS}")), &["WRONGGROUP"]);
    assert_error(&wire.line("VEDETTE FENCE g 9 GROUPID 123"), &["32 hex digits"]);
    assert!(wire.line("VEDETTE DRILL g 5 HANG 1").is_ok());
    assert!(wire.line(&format!("VEDETTE DRILL g 5 HANG 1 GROUPID {OURS}")).is_ok());
    assert_eq!(info(&mut wire, "vedette_epoch").as_deref(), Some("5"));
    assert!(wire.line("SET a 1").is_ok());
}

#[test]
fn a_newer_state_file_is_reported_as_newer_also_under_another_port() {
    for name in ["vedette-7001.state", "vedette-7002.state"] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(name), "vedette-state 3\nsomething new\n").unwrap();
        let error = vedette::server::io::disk::state_file::StateFile::open(dir.path(), 7001, String::new())
            .unwrap_err();
        assert!(
            error.contains("newer") && error.contains("version 3") && !error.contains("damaged"),
            "{error}"
        );
    }
}

#[test]
fn replica_does_not_sync_from_another_groups_master() {
    for (group, id) in [("g", Some(THEIRS)), ("other", None)] {
        let (master, replica) = (Process::vedette(&[]), Logged::start(&[]));
        assert_accepted(&lease(&master, group, 9, id));
        let mut wire = replica.process.connect();
        assert!(wire.line("SET ours 1").is_ok());
        assert!(
            wire.line(&format!("VEDETTE FOLLOW g 1 127.0.0.1 {} STOCK GROUPID {OURS}", master.port)).is_ok()
        );
        replica.wait_for_log("belongs to another group");
        assert_eq!(wire.line("GET ours").as_str(), Some("1"));
        assert_eq!(info(&mut master.connect(), "connected_slaves").as_deref(), Some("0"));

        let mut insistent = master.connect();
        assert_error(
            &insistent.line(&format!("REPLCONF vedette-group g vedette-group-id {OURS}")),
            &["WRONGGROUP"],
        );
        for request in ["PSYNC ? -1", "SYNC", "REPLCONF vedette-awaits g"] {
            assert_error(&insistent.line(request), &["WRONGGROUP"]);
        }
    }
}

#[test]
fn a_replica_checks_the_group_itself_and_accepts_a_master_that_names_none() {
    let (master, replica) = (MockMaster::start(), Process::vedette(&[]));
    let order = format!("VEDETTE FOLLOW g 1 127.0.0.1 {} STOCK GROUPID {OURS}", master.port);
    assert!(replica.connect().line(&order).is_ok());
    for (reply, is_accepted) in [
        (format!("+GROUP g {THEIRS}"), false),
        ("+GROUP other".to_owned(), false),
        (format!("+GROUP g {OURS}"), true),
        ("+GROUP g".to_owned(), true),
        ("-ERR Unrecognized REPLCONF option: vedette-group".to_owned(), true),
    ] {
        assert_eq!(master.accept().handshake(&reply).is_some(), is_accepted, "{reply}");
    }
}

#[test]
fn a_master_that_learns_its_id_disconnects_replicas_with_another() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    assert_accepted(&lease(&master, "g", 1, None));
    // A replica with an id takes no full sync from a master without one, so it gets its id after the first sync.
    let order = format!("VEDETTE FOLLOW g 1 127.0.0.1 {}", master.port);
    assert!(replica.connect().line(&order).is_ok());
    eventually("the link is up", || follows(&replica));
    assert!(replica.connect().line(&format!("{order} GROUPID {THEIRS}")).is_ok());
    replica.connect().line("CLIENT KILL TYPE master");
    eventually("it has reconnected with its id", || {
        let stats = master.connect().line("INFO stats");
        !stats.as_str().unwrap().contains("sync_partial_ok:0") && follows(&replica)
    });
    assert_accepted(&lease(&master, "g", 1, Some(OURS)));
    assert_eq!(info(&mut master.connect(), "connected_slaves").as_deref(), Some("0"));
    eventually("the link is down", || !follows(&replica));
}

/// After a restart at shuffled addresses, only the `replicaof` of the configuration leads to the group.
#[test]
fn a_waiting_server_is_listed_by_every_peer_but_itself_and_other_groups() {
    let (ours, foreign, unsupervised) = (Process::vedette(&[]), Process::vedette(&[]), Process::vedette(&[]));
    assert_accepted(&lease(&ours, "g", 1, Some(OURS)));
    assert_accepted(&lease(&foreign, "g", 1, Some(THEIRS)));
    let mut waiting = Logged::start(&["--replicaof", &format!("127.0.0.1 {}", ours.port)]);
    for port in [foreign.port, waiting.process.port, unsupervised.port] {
        let order = format!("VEDETTE FOLLOW g 1 127.0.0.1 {port} GROUPID {OURS}");
        assert!(waiting.process.connect().line(&order).is_ok());
    }
    waiting.process.kill();
    waiting.process.restart();
    eventually("both list it", || lists(&ours, &waiting.process) && lists(&unsupervised, &waiting.process));
    for refusing in [&foreign, &waiting.process] {
        waiting.wait_for_log(&format!("{} does not list this server", refusing.address()));
        assert!(!lists(refusing, &waiting.process));
    }
    assert_accepted(&waiting.process.connect().line(&format!("VEDETTE FENCE g 2 GROUPID {OURS}")));
    eventually("no peer lists the server after FENCE", || {
        !lists(&ours, &waiting.process) && !lists(&unsupervised, &waiting.process)
    });
}

#[test]
fn only_a_master_announces_a_clean_stop_and_only_to_its_own_sentinels() {
    for (is_master, by_signal) in [(true, true), (true, false), (false, true)] {
        let mut server = Process::vedette(&[]);
        let mut sentinel = server.connect();
        let order = if is_master { "PROMOTE" } else { "FENCE" };
        assert_accepted(&sentinel.line(&format!("VEDETTE {order} g 1 GROUPID {OURS}")));
        let (mut foreign, mut client) = (server.connect(), server.connect());
        assert_eq!(client.line("PING").as_str(), Some("PONG"));
        assert_error(&foreign.line(&format!("VEDETTE FENCE g 2 GROUPID {THEIRS}")), &["WRONGGROUP"]);
        if by_signal {
            assert_eq!(server.terminate(), Some(0));
        } else {
            client.send(&["SHUTDOWN", "SAVE"]);
        }
        let expected: &[u8] = if is_master { b">1\r\n$16\r\nvedette-stopping\r\n" } else { b"" };
        assert_eq!(sentinel.rest(), expected);
        assert!(foreign.rest().is_empty() && client.rest().is_empty());
    }
}
