//! `vedette sentinel --observe` beside a real Redis Sentinel.

use crate::security::flat;
use crate::support::fleet::{Daemon, GROUP};
use crate::support::{self, Wire, eventually_with_logs, free_port, vedette};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn start(dir: &Path, name: &str, port: u16, program: PathBuf, args: &[&str]) -> Daemon {
    let args = args.iter().map(|&arg| arg.to_owned()).collect();
    Daemon::new(name.to_owned(), port, program, args, dir.join(format!("{name}.log"))).started()
}

fn run(port: u16, args: &[&str]) -> String {
    let address = format!("127.0.0.1:{port}");
    let output = Command::new(vedette()).args(args).args(["--sentinel", &address]).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn observer_reports_a_failover_of_redis_sentinel_and_sends_only_probes() {
    // The observer logs in as a user of its own, so the ACL log shows every command beyond the probes.
    let user = ["--user", "watcher", "on", ">pw", "+ping", "+info", "+client|setname"];
    let mut master = support::Process::redis(&user);
    let master_port = master.port.to_string();
    let follow = ["--replicaof", "127.0.0.1", &master_port];
    let replica = support::Process::redis(&[&user[..], &follow[..]].concat());

    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(path("script"), format!("#!/bin/sh\ntouch {}\n", path("ran"))).unwrap();
    fs::set_permissions(path("script"), fs::Permissions::from_mode(0o755)).unwrap();
    let (redis_port, observer_port) = (free_port(), free_port());
    let conf = format!(
        "port {redis_port}\nbind 127.0.0.1\ndir {}\nsentinel monitor {GROUP} 127.0.0.1 {master_port} 1\n\
         sentinel down-after-milliseconds {GROUP} 3000\n",
        dir.path().display()
    );
    let own = format!(
        "{conf}sentinel auth-user {GROUP} watcher\nsentinel auth-pass {GROUP} pw\n\
         sentinel client-reconfig-script {GROUP} {}\naclfile {}\n",
        path("script"),
        path("users.acl")
    );
    fs::write(path("users.acl"), "").unwrap();
    fs::write(path("observer.conf"), &own).unwrap();
    let peers = format!("1=127.0.0.1:{observer_port}");
    let args = ["sentinel", &path("observer.conf"), "--observe", "--id", "1", "--peers", &peers];
    let observer = start(dir.path(), "observer", observer_port, vedette(), &args);
    let logs = || observer.log();
    let status = || run(observer_port, &["status"]);
    eventually_with_logs("the replica is in sync", logs, || status().contains("1 of 1 replica in sync"));

    fs::write(path("redis.conf"), conf).unwrap();
    let _redis =
        start(dir.path(), "redis", redis_port, "redis-server".into(), &[&path("redis.conf"), "--sentinel"]);
    let ask_redis = |what| {
        let reply =
            Wire::try_connect(redis_port).and_then(|mut wire| wire.try_ask(&["SENTINEL", what, GROUP]));
        reply.map(|reply| flat(&reply)).unwrap_or_default()
    };
    eventually_with_logs("Redis Sentinel knows the replica", logs, || ask_redis("REPLICAS").contains("ok"));
    assert!(run(observer_port, &["failover", GROUP]).contains("only observes"));
    let migrate = ["migrate", GROUP, "--servers", &format!("127.0.0.1:{}", free_port()), "--yes"];
    assert!(run(observer_port, &migrate).contains("only observes"));
    assert!(flat(&Wire::connect(observer_port).line("ACL SAVE")).contains("only observes"));
    assert_eq!(master.connect().line("ACL LOG").as_array().unwrap().len(), 0);

    master.kill();
    let outcome = format!("{} was promoted; Vedette would have started a failover", replica.address());
    eventually_with_logs("the outcome is reported", logs, || status().contains(&outcome));
    let report = status();
    assert!(
        report.contains(&format!("{} would be promoted (cause: crashed)", replica.address())),
        "{report}"
    );
    assert!(report.contains("to the same replica") && report.contains("only observes"), "{report}");
    observer.await_log("+would-failover");
    let named = Wire::connect(observer_port).line(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {GROUP}"));
    assert!(flat(&named).contains(&replica.port.to_string()));

    assert_eq!(replica.connect().line("ACL LOG").as_array().unwrap().len(), 0);
    assert!(!ask_redis("SENTINELS").contains("runid"), "Redis Sentinel has discovered the observer");
    assert!(!dir.path().join("ran").exists(), "the observer has run a script");
    assert_eq!(fs::read_to_string(path("observer.conf")).unwrap(), own);
    assert_eq!(fs::read_to_string(path("users.acl")).unwrap(), "");
    let removed = run(observer_port, &["group", "remove", GROUP, "--yes"]);
    assert!(removed.contains("removed") && !removed.contains("observer.conf"), "{removed}");
}

#[test]
fn observer_forms_a_fleet_only_with_observers() {
    let dir = tempfile::tempdir().unwrap();
    let ports = [free_port(), free_port(), free_port()];
    let peers = format!("1=127.0.0.1:{},2=127.0.0.1:{},3=127.0.0.1:{}", ports[0], ports[1], ports[2]);
    let sentinel = |index: usize, observe: &str| {
        let (id, port) = (index + 1, ports[index]);
        let file = dir.path().join(format!("{id}.yaml"));
        let home = dir.path().join(id.to_string());
        fs::write(&file, format!("id: {id}\nport: {port}\ndir: {}\nobserve: {observe}\n", home.display()))
            .unwrap();
        let args = ["sentinel", file.to_str().unwrap(), "--peers", &peers];
        start(dir.path(), &id.to_string(), port, vedette(), &args)
    };
    let fleet = [sentinel(0, "yes"), sentinel(1, "yes"), sentinel(2, "no")];
    let logs = || fleet.iter().map(Daemon::log).collect::<String>();
    eventually_with_logs("the observers have a majority", logs, || {
        run(ports[0], &["status"]).contains("2 of 3 sentinels reachable")
    });
    eventually_with_logs("the acting sentinel is refused", logs, || fleet[2].log().contains("secret"));
    assert!(!run(ports[2], &["status"]).contains("sentinels reachable"));
}
