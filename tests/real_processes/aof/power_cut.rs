//! A supervised server keeps its replication ID and offset wherever a power cut ends its AOF. Without them the
//! sentinels would prefer a copy that lacks acknowledged writes.

use super::{check_aof, last_increment, rewrite};
use crate::replication::{info, offset};
use crate::support::{Process, eventually};
use vedette::base::resp::Reply;

fn supervised_master() -> Process {
    let master = Process::vedette(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut wire = master.connect();
    let mut stamp = "0".to_owned();
    // The second request echoes the stamp from the first reply.
    for _ in 0..2 {
        let reply = wire.ask(&["VEDETTE", "LEASE", "g", "3", "60000", &stamp, "0", "1", ""]);
        stamp = reply.as_array().expect("a lease")[0].as_integer().unwrap().to_string();
    }
    master
}

fn assert_has_position(server: &Process, replid: &Option<String>, context: &str) {
    let mut wire = server.connect();
    assert_eq!(info(&mut wire, "vedette_synced").as_deref(), Some("1"), "{context}");
    assert_eq!(&info(&mut wire, "master_replid"), replid, "{context}");
}

#[test]
fn torn_tail_keeps_the_position_of_the_last_complete_batch() {
    for follows_rewrite in [false, true] {
        let mut master = supervised_master();
        let mut wire = master.connect();
        assert!(wire.line("SET kept 1").is_ok());
        if follows_rewrite {
            rewrite(&mut wire);
        }
        let path = last_increment(&master);
        let complete = std::fs::read(&path).unwrap().len();
        let replid = info(&mut wire, "master_replid");
        assert!(wire.line("SET torn 1").is_ok());
        let last_offset = offset(&master);
        master.kill();
        check_aof(&master.path("appendonlydir/appendonly.aof.manifest"));
        let whole = std::fs::read(&path).unwrap();
        let position_line = whole.iter().rposition(|&byte| byte == b'#').unwrap();
        for cut in [complete + 2, complete + 20, position_line, whole.len() - 1] {
            std::fs::write(&path, &whole[..cut]).unwrap();
            master.restart();
            let context = format!("cut at {cut} of {:?}", String::from_utf8_lossy(&whole));
            assert_has_position(&master, &replid, &context);
            assert!((1..last_offset).contains(&offset(&master)), "{context}");
            assert_eq!(master.connect().line("DBSIZE"), Reply::Integer(1), "{context}");
            assert_eq!(std::fs::read(&path).unwrap(), whole[..complete], "{context}");
            master.kill();
        }
    }
}

#[test]
fn crash_during_a_busy_script_in_a_transaction_keeps_the_position() {
    let mut master = supervised_master();
    let mut wire = master.connect();
    assert!(wire.line("CONFIG SET busy-reply-threshold 10").is_ok());
    assert!(wire.line("SET kept 1").is_ok());
    let replid = info(&mut wire, "master_replid");
    let size = std::fs::read(last_increment(&master)).unwrap().len();
    for args in [&["MULTI"][..], &["SET", "unfinished", "1"], &["EVAL", "while true do end", "0"], &["EXEC"]]
    {
        wire.send(args);
    }
    let mut other = master.connect();
    eventually("the script is busy", || other.line("PING").error().is_some());
    master.kill();
    assert_eq!(std::fs::read(last_increment(&master)).unwrap().len(), size);
    master.restart();
    assert_has_position(&master, &replid, "after the crash");
    assert_eq!(master.connect().line("DBSIZE"), Reply::Integer(1));
}
