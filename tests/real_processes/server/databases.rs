//! The `databases` setting: use, persistence, replication, and errors on a server with fewer databases.

use super::start::failing;
use crate::replication::{follow, follows};
use crate::support::{Process, eventually_with_logs, free_port};
use vedette::base::resp::Reply;

const MANY: &[&str] = &["--databases", "64"];

#[test]
fn out_of_range_database_errors_match_redis() {
    for count in ["8", "64"] {
        let both = [Process::vedette(&["--databases", count]), Process::redis(&["--databases", count])];
        let mut wires = both.each_ref().map(Process::connect);
        let last = count.parse::<u32>().unwrap() - 1;
        for line in [
            "CONFIG GET databases",
            "CONFIG SET databases 3",
            "SET key 1",
            &format!("SELECT {count}"),
            &format!("MOVE key {count}"),
            &format!("COPY key other REPLACE DB {count}"),
            &format!("SWAPDB 0 {count}"),
            "SWAPDB -1 0",
            "SWAPDB x 0",
            "SWAPDB 0 x",
            &format!("COPY key other DB {last}"),
            &format!("MOVE key {last}"),
            "DBSIZE",
            &format!("SWAPDB 0 {last}"),
            "DBSIZE",
            &format!("SELECT {last}"),
            "DBSIZE",
            "FLUSHALL",
            "INFO keyspace",
        ] {
            let [own, other] = wires.each_mut().map(|wire| wire.line(line));
            assert_eq!(own, other, "{line}");
        }
    }
}

#[test]
fn last_database_persists_and_server_with_fewer_reports_it() {
    for log in ["no", "yes"] {
        let mut server = Process::vedette(&[MANY, &["--appendonly", log]].concat());
        let mut wire = server.connect();
        assert!(wire.line("SELECT 63").is_ok() && wire.line("SET far away").is_ok());
        assert!(wire.line("SAVE").is_ok());
        assert_eq!(server.terminate(), Some(0));
        server.restart();
        let mut wire = server.connect();
        assert_eq!(wire.line("DBSIZE"), Reply::Integer(0));
        assert!(wire.line("SELECT 63").is_ok());
        assert_eq!(wire.line("GET far").as_str(), Some("away"));
        assert_eq!(server.terminate(), Some(0));
        let (port, home) = (free_port().to_string(), server.dir().to_str().unwrap());
        let (output, text) = failing(&["--port", &port, "--dir", home, "--appendonly", log]);
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains("no database 63") && text.contains("`databases 64`"), "{text}");
        assert!(text.contains(home) && !text.contains("damaged") && !text.contains("good copy"), "{text}");
    }
}

#[test]
fn replica_with_fewer_databases_reports_it_and_changes_no_other() {
    let (master, replica) = (Process::vedette(MANY), Process::vedette(&["--logfile", "server.log"]));
    let log = || std::fs::read_to_string(replica.path("server.log")).unwrap_or_default();
    let await_log = |text: &str| eventually_with_logs(text, log, || log().contains(text));
    let (mut near, mut far) = (master.connect(), master.connect());
    assert!(far.line("SELECT 20").is_ok() && far.line("SET key 1").is_ok());
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    await_log("no database 20 here, only 0 to 15; give this server `databases 21`");
    // With that database empty the snapshot loads; the stream then selects it.
    assert!(near.line("FLUSHALL").is_ok());
    eventually_with_logs("the link comes up", log, || follows(&replica));
    assert!(far.line("SELECT 30").is_ok() && far.line("SET key 1").is_ok());
    await_log("the master has more databases than this server: there is no database 30");
    assert_eq!(replica.connect().line("DBSIZE"), Reply::Integer(0));
    let larger = Process::vedette(MANY);
    follow(&larger, &master);
    let mut wire = larger.connect();
    assert!(wire.line("SELECT 30").is_ok());
    assert_eq!(wire.line("GET key").as_str(), Some("1"));
}
