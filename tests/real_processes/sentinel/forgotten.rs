//! Detection of a leftover Redis Sentinel that still supervises the group.

use crate::support::fleet::{Daemon, Data, Fleet, GROUP};
use crate::support::{DEADLINE, Wire, free_port};
use std::fs;

#[test]
fn leftover_redis_sentinel_is_reported_until_stopped() {
    let fleet = Fleet::builder().data(Data::Stock).start();
    let status = || {
        let reply = Wire::once(fleet.sentinels[0].port, &["SENTINEL", "STATUS"]);
        reply.as_ref().and_then(|reply| reply.as_str()).unwrap_or("").to_owned()
    };
    for sentinel in &fleet.sentinels {
        let often = Wire::once(sentinel.port, &["SENTINEL", "DEBUG", "PUBLISH-PERIOD", "300"]);
        assert!(often.is_some_and(|reply| reply.is_ok()), "{}", fleet.logs());
    }
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let file = dir.path().join("sentinel.conf");
    let master = fleet.master().unwrap();
    let text = format!(
        "port {port}\nbind 127.0.0.1\ndir \"{}\"\nsentinel monitor {GROUP} 127.0.0.1 {master} 2\n",
        dir.path().display()
    );
    fs::write(&file, text).unwrap();
    let args = vec![file.display().to_string(), "--sentinel".to_owned()];
    let log = dir.path().join("sentinel.log");
    let mut forgotten = Daemon::new("redis-sentinel".into(), port, "redis-server".into(), args, log);
    forgotten.start();
    fleet.wait("the leftover sentinel is reported", DEADLINE, || status().contains("\"+other-sentinels\""));
    fleet.wait("the group's situation shows the leftover sentinel", DEADLINE, || {
        status().contains("\"situation\":\"other-sentinels\"")
    });
    forgotten.kill();
    fleet.wait("the warning is cleared", DEADLINE, || status().contains("\"-other-sentinels\""));
}
