//! Supervised bundled servers beside stock ones: WAIT, SUPPLY, and Redis' own FAILOVER.

use super::*;

/// Returns the stamp that the next lease can echo.
fn lease(wire: &mut Wire, ttl_ms: u64, echo: i64, set: &str) -> i64 {
    let reply = wire.line(&format!("VEDETTE LEASE g 2 {ttl_ms} {echo} 1 1 {set},"));
    reply.as_array().unwrap_or_else(|| panic!("{reply:?}"))[0].as_integer().unwrap()
}

/// A connection that acts as a replica on `port`. With `epoch`, it announces that epoch as a bundled replica
/// does.
fn scripted_replica(master: &Process, port: u16, epoch: Option<u64>) -> Wire {
    let mut wire = master.connect();
    if let Some(epoch) = epoch {
        assert_accepted(&wire.line(&format!("REPLCONF vedette-epoch {epoch}")));
    }
    assert!(wire.line(&format!("REPLCONF listening-port {port}")).is_ok());
    wire.send(&["PSYNC", "?", "-1"]);
    wait_until_listed(master, &format!("port={port},state=online"));
    wire
}

fn acknowledge_everything(master: &Process, replica: &mut Wire, port: u16) {
    replica.send(&["REPLCONF", "ACK", "1000000", "FACK", "1000000"]);
    wait_until_listed(master, &format!("port={port},state=online,offset=1000000"));
}

fn wait_until_listed(master: &Process, text: &str) {
    eventually(text, || master.connect().line("INFO replication").as_str().unwrap().contains(text));
}

#[test]
fn stock_replica_in_sync_set_counts_for_wait_but_never_renews_lease() {
    let (master, replica) = (Process::vedette(&[]), Process::redis(&[]));
    let mut wire = master.connect();
    lease(&mut wire, 60_000, 0, &replica.address());
    follow(&replica, &master);
    assert!(wire.line("SET k v").is_ok());
    assert_eq!(wire.line("WAIT 1 0"), Reply::Integer(1));
    assert_eq!(replica.connect().line("GET k").as_str(), Some("v"));
    let reply = wire.line(&format!("VEDETTE LEASE g 2 60000 0 1 1 {}", replica.address()));
    assert_eq!(reply.as_array().unwrap()[2], Reply::Integer(1), "2 would mean that replicas renew the lease");
}

#[test]
fn replicas_outside_the_sync_set_or_of_another_epoch_do_not_count() {
    let master = Process::vedette(&[]);
    let mut wire = master.connect();
    lease(&mut wire, 60_000, 0, "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003,127.0.0.1:7004");
    assert!(wire.line("SET k v").is_ok());
    let mut replicas = Vec::new();
    for (port, epoch, count) in
        [(7001, Some(0), 0), (7002, Some(1), 0), (7009, None, 0), (7003, None, 1), (7004, Some(2), 2)]
    {
        let mut replica = scripted_replica(&master, port, epoch);
        acknowledge_everything(&master, &mut replica, port);
        replicas.push(replica);
        assert_eq!(wire.line("WAIT 5 1"), Reply::Integer(count), "{port}");
        assert_eq!(wire.line("WAITAOF 0 5 1").as_array().unwrap()[1], Reply::Integer(count), "{port}");
    }
}

/// Once the lease has expired, another master may exist that lacks the write.
#[test]
fn a_stock_replica_confirms_nothing_while_the_master_has_no_lease() {
    let master = Process::vedette(&[]);
    let mut wire = master.connect();
    lease(&mut wire, 1, 0, "127.0.0.1:7001");
    eventually("the lease expires", || info(&mut wire, "vedette_vouched").as_deref() == Some("no"));
    let mut replica = scripted_replica(&master, 7001, None);
    acknowledge_everything(&master, &mut replica, 7001);
    assert_eq!(wire.line("WAIT 1 1"), Reply::Integer(0));
    let stamp = lease(&mut wire, 60_000, 0, "127.0.0.1:7001");
    lease(&mut wire, 60_000, stamp, "127.0.0.1:7001");
    replica.send(&["REPLCONF", "ACK", "1000000"]);
    assert_eq!(wire.line("WAIT 1 0"), Reply::Integer(1));
}

#[test]
fn fenced_replica_serves_full_syncs_after_supply_until_next_epoch() {
    let (master, supplier) = (Process::vedette(&[]), Process::vedette(&[]));
    follow(&supplier, &master);
    ALL_TYPES.iter().for_each(|line| assert_accepted(&master.connect().line(line)));
    same_content(&master, &supplier);
    let mut wire = supplier.connect();
    assert_error(&wire.line("VEDETTE SUPPLY g 2"), &["NOTFENCED"]);
    assert_accepted(&wire.line("VEDETTE FENCE g 2"));
    assert_error(&supplier.connect().line("PSYNC ? -1"), &["NOMASTERLINK"]);
    assert_error(&wire.line("VEDETTE SUPPLY g 1"), &["STALEEPOCH 2"]);
    assert_error(&wire.line("VEDETTE SUPPLY g 3"), &["NOTFENCED"]);
    assert!(wire.line("VEDETTE SUPPLY g 2").is_ok());
    assert_accepted(&wire.line("VEDETTE FENCE g 2"));

    let (bundled, stock) = (Process::vedette(&[]), Process::redis(&[]));
    assert_accepted(&bundled.connect().line("VEDETTE FENCE g 2"));
    assert!(bundled.connect().line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", supplier.port)).is_ok());
    follow(&stock, &supplier);
    for replica in [&bundled, &stock] {
        same_content(&supplier, replica);
        assert_eq!(info(&mut replica.connect(), "master_replid"), info(&mut wire, "master_replid"));
    }
    assert_eq!(info(&mut bundled.connect(), "vedette_synced").as_deref(), Some("1"));
    for epoch in [0, 1] {
        let mut older = supplier.connect();
        assert_accepted(&older.line(&format!("REPLCONF vedette-epoch {epoch}")));
        assert_error(&older.line("PSYNC ? -1"), &["NOMASTERLINK"]);
    }
    assert_accepted(&wire.line("VEDETTE FENCE g 3"));
    assert_error(&supplier.connect().line("PSYNC ? -1"), &["NOMASTERLINK"]);
}

#[test]
fn supervised_servers_refuse_role_changes_by_failover() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    lease(&mut master.connect(), 60_000, 0, &replica.address());
    assert!(replica.connect().line(&format!("VEDETTE FOLLOW g 2 127.0.0.1 {}", master.port)).is_ok());
    eventually("the link is up", || follows(&replica));
    let target = format!("FAILOVER TO 127.0.0.1 {} TIMEOUT 1 FORCE", replica.port);
    for command in ["FAILOVER", &target] {
        assert_error(&master.connect().line(command), &["supervised", "vedette failover"]);
    }
    let replid = info(&mut replica.connect(), "master_replid").unwrap();
    let psync = format!("PSYNC {replid} {} FAILOVER", offset(&replica) + 1);
    assert_error(&replica.connect().line(&psync), &["supervised", "vedette failover"]);
    assert_error(&master.connect().line(&psync), &["can't be sent to a master"]);
    assert_eq!(info(&mut master.connect(), "vedette_role").as_deref(), Some("master"));
    assert_eq!(info(&mut replica.connect(), "vedette_role").as_deref(), Some("replica"));
}

#[test]
fn the_first_lease_cancels_a_failover_that_is_still_waiting() {
    let master = Process::vedette(&[]);
    let mut wire = master.connect();
    let _silent_replica = scripted_replica(&master, 7001, None);
    assert!(wire.line("SET k v").is_ok());
    assert!(wire.line("FAILOVER").is_ok());
    assert_eq!(info(&mut wire, "master_failover_state").as_deref(), Some("waiting-for-sync"));
    lease(&mut wire, 60_000, 0, "");
    assert_eq!(info(&mut wire, "master_failover_state").as_deref(), Some("no-failover"));
    assert!(wire.line("SET k again").is_ok());
}
