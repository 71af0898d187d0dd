//! Bundled servers under a stock Redis Sentinel, which sends `MULTI`, `REPLICAOF`, `CONFIG REWRITE` and
//! `CLIENT KILL`, and relies on a restarted server reading its master from its configuration file.

use crate::security::flat;
use crate::support::fleet::{Daemon, GROUP};
use crate::support::{Wire, eventually_with_logs, free_port, vedette};
use std::fs;
use std::path::PathBuf;

fn role(port: u16) -> Option<String> {
    let reply = Wire::try_connect(port)?.try_ask(&["ROLE"])?;
    Some(reply.as_array()?.first()?.as_str()?.to_owned())
}

#[test]
fn failover_updates_replicaof_in_config_files() {
    let dir = tempfile::tempdir().unwrap();
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let file = |index: usize| dir.path().join(format!("{index}.conf"));
    let start = |program: PathBuf, index: usize, text: String, flags: &[&str]| {
        let home = dir.path().join(index.to_string());
        fs::create_dir_all(&home).unwrap();
        let port = ports[index];
        fs::write(file(index), format!("port {port}\nbind 127.0.0.1\ndir {}\n{text}", home.display()))
            .unwrap();
        let mut args: Vec<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
        let at = usize::from(flags == ["server"]);
        args.insert(at, file(index).display().to_string());
        let log = dir.path().join(format!("{index}.log"));
        Daemon::new(index.to_string(), port, program, args, log).started()
    };
    let mut master = start(vedette(), 0, String::new(), &["server"]);
    let replica = start(vedette(), 1, format!("replicaof 127.0.0.1 {}\n", ports[0]), &["server"]);
    let logs = || replica.log() + &fs::read_to_string(dir.path().join("2.log")).unwrap_or_default();
    eventually_with_logs("the replica is in sync", logs, || {
        let mut wire = Wire::try_connect(ports[0]);
        let written = wire.as_mut().and_then(|wire| {
            wire.try_ask(&["SET", "kept", "1"])?;
            wire.try_ask(&["WAIT", "1", "100"])
        });
        written.and_then(|reply| reply.as_integer()) == Some(1)
    });
    let watch = format!(
        "sentinel monitor {GROUP} 127.0.0.1 {} 1\nsentinel down-after-milliseconds {GROUP} 2000\nsentinel failover-timeout {GROUP} 5000\n",
        ports[0]
    );
    let sentinel = start("redis-server".into(), 2, watch, &["--sentinel"]);
    eventually_with_logs(
        "the sentinel knows the replica",
        || sentinel.log(),
        || {
            let replies = Wire::try_connect(ports[2])
                .and_then(|mut wire| wire.try_ask(&["SENTINEL", "REPLICAS", GROUP]));
            replies.is_some_and(|reply| flat(&reply).contains(&ports[1].to_string()))
        },
    );

    master.kill();
    eventually_with_logs("the replica takes over", logs, || role(ports[1]).as_deref() == Some("master"));
    assert_eq!(Wire::connect(ports[1]).line("GET kept").as_str(), Some("1"));
    eventually_with_logs("replicaof is removed from the new master's file", logs, || {
        !fs::read_to_string(file(1)).unwrap().contains("replicaof")
    });
    master.start();
    let follows = format!("replicaof 127.0.0.1 {}\n", ports[1]);
    eventually_with_logs("the old master follows", logs, || role(ports[0]).as_deref() == Some("slave"));
    eventually_with_logs("replicaof is written to the old master's file", logs, || {
        fs::read_to_string(file(0)).unwrap().contains(&follows)
    });
    master.kill();
    master.start();
    // The role comes from the file, so it is set as soon as the server answers.
    eventually_with_logs("it answers", logs, || role(ports[0]).is_some());
    assert_eq!(role(ports[0]).as_deref(), Some("slave"));
}

#[test]
fn transaction_runs_all_its_writes_despite_replicaof() {
    let server = crate::support::Process::vedette(&[]);
    let mut wire = server.connect();
    for line in
        ["MULTI", "SET a 1", "REPLICAOF 127.0.0.1 1", "SET b 2", "GET a", "REPLICAOF NO ONE", "SET c 3"]
    {
        assert!(wire.line(line).error().is_none(), "{line}");
    }
    let reply = wire.line("EXEC");
    let replies: Vec<String> = reply.as_array().unwrap().iter().map(|reply| format!("{reply:?}")).collect();
    assert_eq!(replies.iter().filter(|reply| reply.contains("READONLY")).count(), 0, "{replies:?}");
    let kept = wire.line("MGET a b c");
    let kept: Vec<Option<&str>> = kept.as_array().unwrap().iter().map(|reply| reply.as_str()).collect();
    assert_eq!(kept, [Some("1"), Some("2"), Some("3")]);
    assert_eq!(wire.line("ROLE").as_array().unwrap()[0].as_str(), Some("master"));
}
