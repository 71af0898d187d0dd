//! Detection of a leftover Redis Sentinel that still supervises the group.

use super::fleet::{Data, Fleet, GROUP, PATIENCE, Plan, Process, free_ports};
use super::wire::Wire;
use std::fs;

#[test]
fn leftover_redis_sentinel_is_reported_until_stopped() {
    let fleet = Fleet::start(&Plan { data: Data::Stock, ..Plan::default() });
    let status = || {
        let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
        reply.as_ref().and_then(|reply| reply.as_str()).unwrap_or("").to_owned()
    };
    for sentinel in &fleet.sentinels {
        let often = Wire::once(sentinel.port, &["SENTINEL", "DEBUG", "PUBLISH-PERIOD", "300"]);
        assert!(often.is_some_and(|reply| reply.is_ok()), "{}", fleet.logs());
    }
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1)[0]);
    let file = dir.path().join("sentinel.conf");
    let master = fleet.master().unwrap();
    let text = format!(
        "port {port}\nbind 127.0.0.1\ndir \"{}\"\nsentinel monitor {GROUP} 127.0.0.1 {master} 2\n",
        dir.path().display()
    );
    fs::write(&file, text).unwrap();
    let args = vec![file.display().to_string(), "--sentinel".to_owned()];
    let log = dir.path().join("sentinel.log");
    let mut forgotten = Process::new("redis-sentinel".into(), port, "redis-server".into(), args, log);
    forgotten.start();
    fleet.wait("the leftover sentinel is reported", PATIENCE, || status().contains("\"+other-sentinels\""));
    fleet.wait("the group's situation shows the leftover sentinel", PATIENCE, || {
        status().contains("\"situation\":\"other-sentinels\"")
    });
    forgotten.kill();
    fleet.wait("the warning is cleared", PATIENCE, || status().contains("\"-other-sentinels\""));
}
