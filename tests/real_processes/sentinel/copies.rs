//! Copied directories and second fleets never disturb a running installation.

use crate::support::fleet::{Daemon, Fleet, GROUP, info_field};
use crate::support::{DEADLINE, Wire, free_port, free_ports, vedette};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Servers and one sentinel that are not started yet. With `shards`, each server is a shard of a cluster.
fn installation(servers: usize, shards: bool) -> Fleet {
    let dir = tempfile::tempdir().unwrap();
    let daemon = |name: String, port, subcommand: &str, extension, text: String| {
        let home = dir.path().join(&name);
        let file = home.with_extension(extension);
        fs::create_dir(&home).unwrap();
        fs::write(&file, text.replace("HOME", home.to_str().unwrap())).unwrap();
        let args = vec![subcommand.to_owned(), file.display().to_string()];
        Daemon::new(name, port, vedette(), args, home.with_extension("log"))
    };
    let (ports, port) = (free_ports(servers), free_port());
    let role =
        if shards { "cluster-enabled yes".into() } else { format!("initial-master 127.0.0.1 {}", ports[0]) };
    let server = |(index, &port): (usize, &u16)| {
        let text =
            format!("port {port}\nbind 127.0.0.1\ndir HOME\nappendonly yes\nappendfsync always\n{role}\n");
        daemon(format!("data-{index}"), port, "server", "conf", text)
    };
    let group = |name: &str, port: u16| {
        format!(
            "  - {{ name: {name}, address: '127.0.0.1:{port}', quorum: 1, down-after-milliseconds: 2000 }}\n"
        )
    };
    let groups = match shards {
        true => group("a", ports[0]) + &group("b", ports[1]) + "clusters: [{ name: c, shards: [a, b] }]\n",
        false => group(GROUP, ports[0]),
    };
    let text = format!(
        "id: 1\nport: {port}\nbind: 127.0.0.1\ndir: HOME\npeers: [{{ id: 1, address: '127.0.0.1:{port}' }}]\nmasters:\n{groups}"
    );
    let sentinels = vec![daemon("sentinel".into(), port, "sentinel", "yaml", text)];
    Fleet { data: ports.iter().enumerate().map(server).collect(), sentinels, tls_flags: Vec::new(), dir }
}

fn configure(fleet: &mut Fleet, key: &str, value: &str) {
    fleet.data.iter_mut().for_each(|server| server.add_arguments(&[&format!("--{key}"), value]));
    let file = fleet.dir.path().join("sentinel.yaml");
    fs::write(&file, format!("{key}: {value}\n{}", fs::read_to_string(&file).unwrap())).unwrap();
}

fn processes(fleet: &mut Fleet) -> impl Iterator<Item = &mut Daemon> {
    fleet.data.iter_mut().chain(&mut fleet.sentinels)
}

/// Copies the directory of a running process, as a volume snapshot does.
fn snapshot(fleet: &Fleet, process: &Daemon, to: &Path) {
    process.stop();
    let copied = Command::new("cp").arg("-aT").arg(fleet.dir.path().join(&process.name)).arg(to).status();
    process.resume();
    assert!(copied.unwrap().success());
}

fn get(port: u16, key: &str) -> Option<String> {
    Wire::once(port, &["GET", key]).filter(|reply| reply.error().is_none())?.as_str().map(str::to_owned)
}

#[test]
fn a_copy_is_refused_until_restored_and_then_keeps_the_newest_data() {
    let (mut live, mut copy) = (installation(2, false), installation(2, false));
    configure(&mut live, "installation", "live");
    processes(&mut live).for_each(Daemon::start);
    live.await_ready(1);
    // The configured master's snapshot is older, and says that it is the master.
    live.write(live.data[0].port, &["SET", "price", "old"]);
    let state = live.dir.path().join(format!("data-0/vedette-{}.state", live.data[0].port));
    let peer = format!("peers 127.0.0.1:{}", live.data[1].port);
    live.wait("the sync set is stored", DEADLINE, || {
        fs::read_to_string(&state).is_ok_and(|text| text.contains(&peer))
    });
    snapshot(&live, &live.data[0], &copy.dir.path().join("data-0"));
    live.sentinel_command(live.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
    let (master, _) = live.await_switch(live.data[0].port, DEADLINE);
    live.write(master, &["SET", "price", "newest"]);
    for process in [&live.data[1], &live.sentinels[0]] {
        snapshot(&live, process, &copy.dir.path().join(&process.name));
    }

    configure(&mut copy, "installation", "copy");
    for process in processes(&mut copy) {
        process.start();
        assert!(!process.wait().success());
        process.await_log("belongs to the installation 'live'");
    }

    configure(&mut copy, "restore-from-installation", "live");
    copy.data[0].start();
    copy.sentinels[0].start();
    copy.sentinels[0].await_log("one of the 2 servers in the snapshot");
    copy.data[1].start();
    copy.await_ready(1);
    let restored = copy.master().unwrap();
    assert_eq!(get(restored, "price").as_deref(), Some("newest"));
    copy.write(restored, &["SET", "price", "rehearsal"]);
    assert_eq!(get(master, "price").as_deref(), Some("newest"));
    assert_eq!(live.group_status().replicas.len(), 1);

    let ids = |fleet: &Fleet| {
        // A restarted server disconnects its clients when it is assigned a role.
        let field = |name: &str| {
            let mut value = None;
            fleet.wait(name, DEADLINE, || {
                value = info_field(fleet.data[0].port, name);
                value.is_some()
            });
            value.unwrap()
        };
        [field("vedette_node"), field("vedette_group_id"), fleet.status().cluster_id]
    };
    let new_ids = ids(&copy);
    assert!(new_ids.iter().zip(ids(&live)).all(|(new, old)| *new != old));
    // The setting is still there.
    processes(&mut copy).for_each(Daemon::kill);
    processes(&mut copy).for_each(Daemon::start);
    copy.wait("the data is loaded", DEADLINE, || {
        info_field(copy.data[0].port, "loading").as_deref() == Some("0")
    });
    assert_eq!(ids(&copy), new_ids);
}

/// The original has no name, like an installation of an earlier release.
#[test]
fn a_restored_cluster_keeps_its_slots() {
    let (mut live, mut copy) = (installation(2, true), installation(2, true));
    processes(&mut live).for_each(Daemon::start);
    // `bar` is in slot 5061, which a new cluster gives to its first shard.
    live.write(live.data[0].port, &["SET", "bar", "real"]);
    let line = format!("cluster move c --slots 5061 --to b --sentinel 127.0.0.1:{}", live.sentinels[0].port);
    let moved = Command::new(vedette()).args(line.split(' ')).output().unwrap();
    assert!(moved.status.success(), "{moved:?}");
    for server in &live.data {
        let map = live.dir.path().join(format!("{}/vedette-{}.slots", server.name, server.port));
        live.wait("the new map is stored", DEADLINE, || {
            let Ok(stored) = fs::read(&map) else { return false };
            let map = vedette::base::model::cluster::ClusterMap::decode(&stored).unwrap();
            map.shards[1].slots.iter().next() == Some(5061)
        });
    }
    for process in live.data.iter().chain(&live.sentinels) {
        snapshot(&live, process, &copy.dir.path().join(&process.name));
    }
    configure(&mut copy, "installation", "copy");
    configure(&mut copy, "restore-from-installation", "live");
    processes(&mut copy).for_each(Daemon::start);
    let owner = copy.data[1].port;
    copy.wait("the moved key is served", DEADLINE, || get(owner, "bar").as_deref() == Some("real"));
    let redirect = format!("MOVED 5061 127.0.0.1:{owner}");
    copy.wait(&redirect, DEADLINE, || {
        Wire::once(copy.data[0].port, &["GET", "bar"]).is_some_and(|reply| reply.error() == Some(&redirect))
    });
    copy.write(owner, &["SET", "bar", "rehearsal"]);
    assert_eq!(get(live.data[1].port, "bar").as_deref(), Some("real"));
}

#[test]
fn unnamed_state_adopts_the_configured_name_once() {
    let mut fleet = installation(1, false);
    let port = fleet.data[0].port;
    processes(&mut fleet).for_each(Daemon::start);
    fleet
        .wait("it is supervised", DEADLINE, || info_field(port, "vedette_role").as_deref() == Some("master"));
    let ids = |fleet: &Fleet| (fleet.status().cluster_id, info_field(port, "vedette_node"));
    let before = ids(&fleet);
    processes(&mut fleet).for_each(Daemon::kill);
    configure(&mut fleet, "installation", "live");
    processes(&mut fleet).for_each(Daemon::start);
    fleet.write(port, &["SET", "k", "v"]);
    assert_eq!(ids(&fleet), before);

    let server = &mut fleet.data[0];
    server.kill();
    server.add_arguments(&["--installation", "other", "--restore-from-installation", "third"]);
    server.start();
    assert!(!server.wait().success());
    server.await_log("belongs to the installation 'live', but `installation` is 'other'");
}

#[test]
fn a_second_process_with_the_masters_uuid_stays_out_until_it_restarts_alone() {
    let mut fleet = Fleet::builder().nodes(2).sentinels(1).append_only().start();
    let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
    let mut copy = installation(1, false);
    snapshot(&fleet, &fleet.data[0], &copy.dir.path().join("data-0"));
    let duplicate = &mut copy.data[0];
    duplicate.add_arguments(&["--replicaof", &format!("127.0.0.1 {replica}")]);
    duplicate.start();
    fleet.sentinels[0].await_log("it has the node uuid of another server");

    // The verdict outlives both the original and the sentinel that reached it.
    fleet.sentinels[0].kill();
    fleet.data[0].kill();
    fleet.sentinels[0].start();
    assert_eq!(fleet.await_switch(master, DEADLINE).0, replica);
    fleet.write(replica, &["SET", "k", "v"]);
    assert_eq!(info_field(duplicate.port, "vedette_was").as_deref(), Some("master"), "it got an order");

    duplicate.kill();
    duplicate.start();
    fleet.await_sync_set(&[duplicate.port]);
}

#[test]
fn servers_obey_a_second_fleet_only_after_a_takeover_or_the_end_of_the_first() {
    let builder = Fleet::builder().nodes(2).sentinels(1);
    let mut first = builder.start();
    let mut second = builder.clone().nodes(0).data_only();
    second.data = std::mem::take(&mut first.data);
    builder.add_sentinels(&mut second);
    first.data = std::mem::take(&mut second.data);
    let master = first.data[0].port;
    let (first_id, second_id) = (first.status().cluster_id, second.status().cluster_id);
    let obey = |id: &str| {
        first.data.iter().all(|server| info_field(server.port, "vedette_fleet").as_deref() == Some(id))
    };
    second.sentinels[0].await_log(&format!("VEDETTE TAKEOVER {GROUP} {second_id}"));
    first.wait("the servers obey the first fleet", DEADLINE, || obey(&first_id));

    let mut link = Wire::try_connect(first.data[1].port).unwrap();
    assert!(link.line(&format!("VEDETTE FLEET {GROUP} {second_id} 0")).is_ok());
    let group_id = info_field(master, "vedette_group_id").unwrap();
    let reply = link.line(&format!("VEDETTE PROMOTE {GROUP} 9999 GROUPID {group_id}"));
    assert!(reply.error().unwrap().starts_with("WRONGFLEET"), "{reply:?}");
    assert!(
        link.line(&format!("VEDETTE TAKEOVER {GROUP} mistyped")).error().unwrap().contains("no sentinel")
    );
    drop(link);

    assert!(Wire::once(master, &["VEDETTE", "TAKEOVER", GROUP, &second_id]).unwrap().is_ok());
    first.write(first.data[1].port, &["VEDETTE", "TAKEOVER", GROUP, &second_id]);
    first.sentinels[0].await_log(&format!("VEDETTE TAKEOVER {GROUP} {first_id}"));
    second.await_ready(1);
    assert!(obey(&second_id));

    second.sentinels[0].kill();
    first.wait("the first fleet resumes", DEADLINE, || obey(&first_id));
    first.write(master, &["SET", "k", "v"]);
}
