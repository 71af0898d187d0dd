//! Migration from Redis Sentinel using its files. After a failover they list the old master only as a
//! replica, and it may be down.

use crate::support::fleet::{Daemon, Data, Fleet, GROUP, field};
use crate::support::{DEADLINE, Wire, free_ports, vedette};
use std::fs;
use vedette::base::resp::Reply;

fn role(port: u16) -> Option<String> {
    Wire::once(port, &["ROLE"])?.as_array()?.first()?.as_str().map(str::to_owned)
}

/// Three stock servers whose first master died and was replaced by the second, as Redis Sentinel does it.
fn switched() -> Fleet {
    let mut fleet = Fleet::builder().data(Data::Stock).data_only();
    let ports: Vec<u16> = fleet.data.iter().map(|process| process.port).collect();
    fleet.await_replicas(ports[0]);
    fleet.data[0].kill();
    assert!(Wire::once(ports[1], &["REPLICAOF", "NO", "ONE"]).unwrap().is_ok());
    assert!(Wire::once(ports[2], &["REPLICAOF", "127.0.0.1", &ports[1].to_string()]).unwrap().is_ok());
    fleet
}

/// Three sentinels on files as Redis Sentinel writes them, with this master and these replicas.
fn take_over(fleet: &mut Fleet, master: u16, replicas: &[u16], use_bootstrap: bool) {
    let known: String =
        replicas.iter().map(|port| format!("sentinel known-replica {GROUP} 127.0.0.1 {port}\n")).collect();
    let ports = free_ports(3);
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(at, port)| format!("{}=127.0.0.1:{port}", at + 1)).collect();
    for (at, port) in ports.iter().enumerate() {
        let name = format!("redis-sentinel-{}", at + 1);
        let home = fleet.dir.path().join(&name);
        fs::create_dir_all(&home).unwrap();
        let text = format!(
            "bind 127.0.0.1\nport {port}\ndir \"{}\"\nsentinel myid {}\n\
             sentinel monitor {GROUP} 127.0.0.1 {master} 2\nsentinel down-after-milliseconds {GROUP} 1000\n\
             sentinel config-epoch {GROUP} 1\nsentinel leader-epoch {GROUP} 1\nsentinel current-epoch 1\n{known}",
            home.display(),
            at.to_string().repeat(40),
        );
        let file = home.join("sentinel.conf");
        fs::write(&file, text).unwrap();
        let mut args = vec!["sentinel".to_owned(), file.display().to_string()];
        if use_bootstrap {
            args.extend(["--bootstrap-expect", "3"].map(str::to_owned));
        } else {
            args.extend(["--id".to_owned(), (at + 1).to_string(), "--peers".to_owned(), peers.join(",")]);
        }
        let mut process = Daemon::new(name, *port, vedette(), args, home.join("log"));
        process.start();
        fleet.sentinels.push(process);
    }
}

fn check_old_master_is_demoted(use_bootstrap: bool) {
    let mut fleet = switched();
    let (old, new, third) = (fleet.data[0].port, fleet.data[1].port, fleet.data[2].port);
    take_over(&mut fleet, new, &[third, old], use_bootstrap);
    fleet.wait("all name the new master, and know the old one", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| {
            let replicas = Wire::once(sentinel.port, &["SENTINEL", "REPLICAS", GROUP]);
            let count = replicas.as_ref().and_then(Reply::as_array).map(<[Reply]>::len);
            fleet.named_by(sentinel) == Some(new) && count == Some(2)
        })
    });
    // It restarts with its original arguments, so as a master.
    fleet.data[0].start();
    fleet.wait("the old master is a replica", DEADLINE, || role(old).as_deref() == Some("slave"));
    fleet.await_replicas(new);
    // Just after its demotion, it closes the connection instead.
    let mut refused = None;
    fleet.wait("the old master answers a write", DEADLINE, || {
        refused = Wire::once(old, &["SET", "k", "v"]);
        refused.is_some()
    });
    assert!(
        refused.as_ref().and_then(Reply::error).is_some_and(|it| it.starts_with("READONLY")),
        "{refused:?}"
    );
    assert_eq!(fleet.master(), Some(new));
}

#[test]
fn returning_old_master_listed_in_sentinel_conf_is_demoted() {
    check_old_master_is_demoted(false);
}

#[test]
fn bootstrapped_sentinels_demote_returning_old_master() {
    check_old_master_is_demoted(true);
}

/// Like `switched`, but the old master has returned as a replica. Also returns the ports of the old and the
/// new master.
fn returned() -> (Fleet, u16, u16) {
    let mut fleet = switched();
    let (old, new) = (fleet.data[0].port, fleet.data[1].port);
    fleet.data[0].start();
    fleet.wait("the old master follows the new one", DEADLINE, || {
        Wire::once(old, &["REPLICAOF", "127.0.0.1", &new.to_string()]).is_some_and(|reply| reply.is_ok())
    });
    fleet.await_replicas(new);
    (fleet, old, new)
}

#[test]
fn stale_sentinel_conf_leads_to_the_current_master() {
    let (mut fleet, old, new) = returned();
    let third = fleet.data[2].port;
    take_over(&mut fleet, old, &[new, third], false);
    fleet.wait("all sentinels report the current master", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| fleet.named_by(sentinel) == Some(new))
    });
    fleet.await_ready(2);
    assert_eq!(role(new).as_deref(), Some("master"));
}

/// The other server is not configured and may be foreign, so it is not adopted, but the group is reported
/// unhealthy.
#[test]
fn configured_master_that_is_a_replica_is_marked_down_and_suggested_fix_works() {
    let (mut fleet, old, new) = returned();
    take_over(&mut fleet, old, &[], false);
    let remedy = ["group", "add", GROUP, &format!("127.0.0.1:{new}"), "--quorum", "2"];
    fleet.wait("all sentinels mark the master down and suggest the fix", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| {
            let master = Wire::once(sentinel.port, &["SENTINEL", "MASTER", GROUP]);
            let flags = master.as_ref().and_then(|map| field(map, "flags"));
            let status = Wire::once(sentinel.port, &["SENTINEL", "STATUS"]);
            let suggests_fix =
                status.as_ref().and_then(Reply::as_str).is_some_and(|text| text.contains(&remedy.join(" ")));
            flags.is_some_and(|flags| flags.starts_with("s_down,o_down,master")) && suggests_fix
        })
    });
    assert_eq!(role(old).as_deref(), Some("slave"), "its role is unchanged");
    let asked = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    for args in [&["group", "remove", GROUP, "--yes"][..], &remedy[..]] {
        let mut command = std::process::Command::new(vedette());
        let output = command.args(args).args(["--sentinel", &asked]).output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    fleet.await_ready(2);
    assert_eq!(fleet.master(), Some(new));
}
