//! Sentinels and bundled servers log who sent an administrative command, without its secrets.

use crate::support::fleet::{Daemon, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Wire};
use std::io::{Read, Write};
use std::net::TcpStream;

const SECRET: &str = "canary-41c7-secret";

fn audit_lines(daemon: &Daemon) -> Vec<String> {
    daemon.log().lines().filter_map(|line| Some(line.split_once("audit: ")?.1.to_owned())).collect()
}

#[track_caller]
fn run(wire: &mut Wire, request: &str) {
    let reply = wire.line(request);
    assert_eq!(reply.error(), None, "{request}");
}

/// A connection of a new user, and the start of its lines in the log.
fn log_in(port: u16) -> (Wire, String) {
    let mut wire = Wire::connect(port);
    run(&mut wire, &format!("ACL SETUSER ann on >{SECRET} ~* &* +@all"));
    run(&mut wire, &format!("AUTH ann {SECRET}"));
    let info = wire.line("CLIENT INFO");
    let address = info.as_str().unwrap().split(' ').find_map(|field| field.strip_prefix("addr=")).unwrap();
    (wire, format!("user=ann address={address} command="))
}

#[track_caller]
fn assert_logged(daemon: &Daemon, sender: &str, commands: &[&str]) {
    daemon.await_log(&format!("{sender}{}", commands.last().unwrap()));
    let lines = audit_lines(daemon);
    assert_eq!(Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix(sender))), commands);
    assert!(!daemon.log().contains(SECRET), "{}", daemon.log());
}

#[test]
fn server_logs_the_changes_of_its_own_clients() {
    let fleet = Fleet::builder().nodes(2).sentinels(1).start();
    let (master, replica) = (&fleet.data[0], &fleet.data[1]);
    fleet.write(master.port, &["ACL", "SETUSER", "first"]);
    let (mut wire, sender) = log_in(master.port);
    assert!(wire.line(&format!("CONFIG SET {SECRET} masterauth")).error().is_some());
    for request in [
        "SET key value",
        "CONFIG GET maxmemory",
        &format!("CONFIG SET maxmemory 1gb masterauth {SECRET}"),
        &format!("ACL SETUSER app on >{SECRET} +get"),
        "MULTI",
        "FLUSHDB",
        "EXEC",
        "EVAL return(redis.call(ARGV[1])) 0 flushall",
        "SWAPDB 0 1",
        "WAIT 1 0",
        "CONFIG SET loglevel warning",
    ] {
        run(&mut wire, request);
    }
    let expected = [
        "CONFIG SET maxmemory 1gb masterauth (redacted)",
        "ACL SETUSER app on (redacted) +get",
        "FLUSHDB",
        "FLUSHALL",
        "SWAPDB 0 1",
        "CONFIG SET loglevel warning",
    ];
    assert_logged(master, &sender, &expected);

    Wire::connect(replica.port).assert_closed_by("SHUTDOWN NOSAVE");
    replica.await_log("command=SHUTDOWN NOSAVE");
    assert!(!replica.log().contains("command=FLUSH"), "{}", replica.log());
}

#[test]
fn a_higher_log_level_hides_only_the_commands_after_it() {
    let fleet = Fleet::builder().nodes(2).sentinels(1).start();
    let master = &fleet.data[0];
    fleet.write(master.port, &["ACL", "SETUSER", "first"]);
    let (mut wire, sender) = log_in(master.port);
    let [raise, lower] = ["CONFIG SET loglevel warning", "CONFIG SET loglevel notice"];
    wire.send_raw(format!("FLUSHALL\r\n{raise}\r\nFLUSHDB\r\n{lower}\r\n").as_bytes());
    assert_logged(master, &sender, &["FLUSHALL", raise, lower]);
}

#[test]
fn routine_commands_of_sentinels_are_not_logged() {
    let fleet = Fleet::start();
    let old = fleet.master().unwrap();
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    let (new, _) = fleet.await_switch(old, DEADLINE);
    fleet.await_ready(2);
    fleet.data[fleet.index_of(new)].await_log(&format!("command=VEDETTE PROMOTE {GROUP}"));

    let lines = || Vec::from_iter(fleet.data.iter().chain(&fleet.sentinels).map(audit_lines));
    let uptime = || info_field(new, "uptime_in_seconds").unwrap().parse::<u64>().unwrap();
    let (before, start) = (lines(), uptime());
    assert!(before.iter().all(|lines| lines.len() < 12), "{before:#?}");
    fleet.wait("two rounds of readiness checks", DEADLINE, || uptime() > start + 8);
    let added = lines().concat().len() - before.concat().len();
    // The last orders of the switchover may arrive late.
    assert!(added <= 3, "{before:#?}\n{:#?}", lines());
}

#[test]
fn sentinel_logs_changes_over_resp_and_http_in_one_form() {
    let mut secret = tempfile::NamedTempFile::new().unwrap();
    secret.write_all(SECRET.as_bytes()).unwrap();
    let user = format!("http-users: [{{ name: ops, secret-file: {}, may: act }}]\n", secret.path().display());
    let fleet = Fleet::builder().nodes(1).sentinels(1).extra(user).start();
    let sentinel = &fleet.sentinels[0];
    let (mut wire, sender) = log_in(sentinel.port);
    assert!(wire.line(&format!("SENTINEL SET {GROUP} {SECRET} auth-pass")).error().is_some());
    for request in ["MASTERS", "CONFIG GET loglevel", &format!("FAILOVER {GROUP} SCHEDULED")] {
        run(&mut wire, &format!("SENTINEL {request}"));
    }
    run(&mut wire, &format!("ACL SETUSER app >{SECRET}"));
    run(&mut wire, "SENTINEL CONFIG SET loglevel notice resolve-hostnames yes");
    wire.line(&format!("SENTINEL SET {GROUP} parallel-syncs 2 auth-pass {SECRET}"));
    let set = format!("SENTINEL SET {GROUP} parallel-syncs 2 auth-pass (redacted)");
    let config = "SENTINEL CONFIG SET loglevel notice resolve-hostnames yes";
    assert_logged(sentinel, &sender, &["ACL SETUSER app (redacted)", config, &set]);

    let file = std::fs::read_to_string(fleet.dir.path().join("sentinel-1.yaml")).unwrap();
    let http = file.lines().find_map(|line| line.strip_prefix("http: ")).unwrap();
    let mut stream = TcpStream::connect(http).unwrap();
    let head =
        format!("POST /api/v1/groups/{GROUP}/pause HTTP/1.0\r\nAuthorization: Bearer {SECRET}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let sender = format!("user=ops address={} command=", stream.local_addr().unwrap());
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert_logged(sentinel, &sender, &[&format!("SENTINEL PAUSE {GROUP} FOR 3600 OWNER ops")]);
}
