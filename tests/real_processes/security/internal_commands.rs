//! The commands that sentinels, servers and proxies send give a user nothing that its ACL rules deny.

use super::flat;
use crate::support::{Process, Wire, eventually};
use vedette::base::session::acl::catalogue;

/// A team's user, restricted as it would be on Redis.
const TEAM: &str = "~shop:* &shop:* +@all -acl -config";

/// Defines the user `app`, and returns a connection that is logged in as that user.
fn log_in(server: &Process, rules: &str) -> Wire {
    let mut wire = server.connect();
    assert_eq!(flat(&wire.line(&format!("ACL SETUSER app reset on >pw {rules}"))), "OK", "{rules}");
    assert_eq!(flat(&wire.line("AUTH app pw")), "OK");
    wire
}

fn is_denied(wire: &mut Wire, request: &str) -> bool {
    wire.line(request).error().is_some_and(|error| error.starts_with("NOPERM"))
}

/// Asks with ACL DRYRUN, so that an allowed request has no effect.
fn may_run(server: &Process, request: &str) -> bool {
    let reply = flat(&server.connect().line(&format!("ACL DRYRUN app {request}")));
    assert!(reply == "OK" || reply.contains("no permissions"), "{request}: {reply}");
    reply == "OK"
}

/// Each case has the user's rules, a request, and whether it is allowed.
fn check(server: &Process, cases: &[(&str, &str, bool)]) {
    for &(rules, request, is_allowed) in cases {
        let mut app = log_in(server, rules);
        assert_eq!(may_run(server, request), is_allowed, "{request} with {rules}");
        assert!(is_allowed || is_denied(&mut app, request), "{request} ran with {rules}");
    }
}

#[test]
fn user_without_acl_cannot_read_or_change_shared_users() {
    let server = Process::vedette(&[]);
    let mut app = log_in(&server, TEAM);
    for subcommand in ["GETSHARED", "setshared", "GETREQUEST", "ENDREQUEST", "CHECKUSERS", "SHAREUSERS"] {
        assert!(is_denied(&mut app, &format!("VEDETTE {subcommand} g")), "{subcommand}");
    }
    assert!(is_denied(&mut app, "VEDETTE UNKNOWN g 1"));
    let log = flat(&server.connect().line("ACL LOG"));
    assert!(log.contains("vedette|getshared") && log.contains("vedette|setshared"), "{log}");
}

#[test]
fn category_allows_a_subcommand_only_with_its_ordinary_equivalent() {
    let cases = [
        (TEAM, "VEDETTE CHECKSETTINGS g hz 10", false),
        ("+@all -acl", "VEDETTE CHECKSETTINGS g hz 10", true),
        ("+@all -acl -replicaof -slaveof", "VEDETTE FENCE g 1", false),
        ("+@all -acl -replicaof", "VEDETTE FENCE g 1", true),
        ("+@admin -acl -replicaof -slaveof", "VEDETTE GETMAP g", false),
        ("+@all -acl -replicaof -slaveof", "VEDETTE GETMAP g", true),
        (TEAM, "VEDETTE RESTORE STATUS", false),
        ("~* +@all -acl db=0", "VEDETTE RESTORE STATUS", false),
        ("%R~* +@all -acl", "VEDETTE RESTORE STATUS", false),
        ("~* +@all -acl -flushall", "VEDETTE RESTORE STATUS", false),
        ("~* +@all -acl -function", "VEDETTE RESTORE STATUS", false),
        ("~* +@all -acl", "VEDETTE RESTORE STATUS", true),
        ("~shop:* +@all -acl -psync", "VEDETTE VERIFY START", false),
        ("~* +@all -acl -psync -@read", "VEDETTE VERIFY START", false),
        ("%R~* +@all -acl -psync", "VEDETTE VERIFY START", true),
        (TEAM, "VEDETTE VERIFY START", true),
        ("+@all -acl -replicaof -slaveof", "VEDETTE VERIFY RESYNC id", false),
        ("+@all -acl -debug -shutdown", "VEDETTE DRILL g 1 CHECK", false),
        ("+@all -acl -debug", "VEDETTE DRILL g 1 CHECK", true),
        // One selector must have both the subcommand and its equivalent.
        ("+@admin -acl (~* +@write)", "VEDETTE RESTORE STATUS", false),
        // A rule for one subcommand grants no other, and a later denial still wins.
        ("+@all -acl +vedette|lease", "VEDETTE GETSHARED g", false),
        ("+@all -acl +vedette|getshared", "VEDETTE GETSHARED g", true),
        ("+vedette -@dangerous", "VEDETTE GETSHARED g", false),
    ];
    check(&Process::vedette(&[]), &cases);
}

#[test]
fn sentinel_users_keep_every_subcommand_after_acl_save() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users.acl");
    std::fs::write(&path, "user default on nopass ~* &* +@all\n").unwrap();
    let server = Process::vedette(&["--aclfile", path.to_str().unwrap()]);
    for rules in [
        "allchannels +slaveof +ping +info +vedette",
        "+@all -config",
        "+@all -acl +vedette",
        "+@all +vedette -acl",
        "+vedette +@all -acl",
    ] {
        log_in(&server, rules);
        let mut admin = server.connect();
        assert!(admin.line("ACL SAVE").is_ok() && admin.line("ACL LOAD").is_ok(), "{rules}");
        for index in catalogue::subcommands(catalogue::find("vedette").unwrap()) {
            let request = catalogue::entries()[index].name.replace('|', " ");
            assert!(may_run(&server, &request), "{request} with {rules}");
        }
    }
}

#[test]
fn team_user_cannot_choose_its_client_address() {
    let server = Process::vedette(&[]);
    for (rules, expected) in [(TEAM, "address=rejected"), ("+vedette|proxy", "address=trusted")] {
        log_in(&server, rules);
        let reply = flat(&server.connect().line("VPROXY ATTACH 1 127.0.0.1:7 app pw"));
        assert!(reply.contains(expected), "{rules}: {reply}");
    }
}

#[test]
fn replconf_options_of_servers_need_the_replication_permissions() {
    let server = Process::vedette(&[]);
    let (bus, import) = ("REPLCONF vedette-bus id", "REPLCONF vedette-import id 1 0 0");
    for request in [
        bus,
        import,
        "REPLCONF vedette-group g",
        "REPLCONF vedette-timestamps 1",
        "REPLCONF capa eof VEDETTE-AWAITS g",
    ] {
        check(&server, &[("+replconf", request, false), ("+ping +psync +replconf", request, true)]);
    }
    let cases = [
        ("+replconf", "REPLCONF listening-port 0 capa eof", true),
        (TEAM, bus, false),
        (TEAM, import, false),
        ("&* +@all -acl", bus, true),
        ("~* +@all -acl", import, true),
        ("+@all -acl +replconf", bus, true),
        ("+@all", import, true),
    ];
    check(&server, &cases);
}

/// Otherwise a connection with a replica's address could renew the write lease without PSYNC.
#[test]
fn acknowledgement_before_psync_is_ignored() {
    let server = Process::vedette(&[]);
    let mut wire = server.connect();
    // Lists the connection in INFO, which shows its acknowledged offset.
    assert!(wire.line("REPLCONF vedette-awaits g").is_ok());
    wire.send(&["REPLCONF", "ACK", "1000"]).unwrap();
    let info = flat(&wire.line("INFO replication"));
    assert!(info.contains("state=awaiting,offset=0,"), "{info}");
}

#[test]
fn ping_of_a_client_is_not_replicated_as_a_state_record() {
    let (master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    let on_replica = |args: &[&str]| Wire::once(replica.port, args).map(|reply| flat(&reply));
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    let digest = flat(&master.connect().ask(&["SCRIPT", "LOAD", "return 1"]));
    let has_script = || on_replica(&["SCRIPT", "EXISTS", digest.as_str()]).as_deref() == Some("1 ");
    eventually("the replica has the script", has_script);

    let mut app = log_in(&master, "~shop:* +@all -@admin -script");
    let record = "vedette-scripts-flushed:1:";
    let script = "redis.call('PING', ARGV[1]) return redis.call('INCR', KEYS[1])";
    assert_eq!(flat(&app.ask(&["PING", record])), record);
    assert_eq!(flat(&app.ask(&["EVAL", script, "1", "shop:count", record])), "1");
    let ping = format!("PING {record}");
    for line in ["MULTI", ping.as_str(), "INCR shop:count", "EXEC"] {
        assert_eq!(app.line(line).error(), None, "{line}");
    }
    eventually("the replica has both writes", || on_replica(&["GET", "shop:count"]).as_deref() == Some("2"));
    assert!(has_script());
}
