//! Keys removed by FLUSHALL do not return after a crash, as in Redis.

use crate::support::Process;

#[test]
fn flushed_keys_stay_deleted_after_crash() {
    for start in [Process::vedette as fn(&[&str]) -> Process, Process::redis] {
        let mut server = start(&["--save", "3600 1"]);
        let mut wire = server.connect();
        assert!(wire.line("SET important x").is_ok());
        assert!(wire.line("SAVE").is_ok());
        assert!(wire.line("FLUSHALL").is_ok());
        let persistence = wire.line("INFO persistence");
        let persistence = persistence.as_str().unwrap_or_default();
        assert!(persistence.contains("rdb_changes_since_last_save:0\r\n"), "{persistence}");
        server.kill();
        server.restart();
        assert_eq!(server.connect().line("DBSIZE").as_integer(), Some(0));
    }
}
