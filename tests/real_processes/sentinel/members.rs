//! Membership changes on real processes, with a running writer and failovers.

use super::writer::{Writer, confirmed_count, lost};
use crate::support::fleet::{Daemon, Fleet, GROUP, field, peers};
use crate::support::{DEADLINE, Wire, free_port, free_ports, vedette};
use std::fs;
use std::process::Command;
use vedette::base::resp::Reply;

/// ID and state of each sentinel, from `SENTINEL PEERS` on `port`.
fn members(port: u16) -> Vec<(u64, String)> {
    peers(port).into_iter().map(|(id, _, state)| (id, state)).collect()
}

/// Starts a sentinel that waits to be added: its configuration has `join` and no `peers`.
fn start_joining_sentinel(fleet: &Fleet, id: u64) -> Daemon {
    let port = free_port();
    let name = format!("sentinel-{id}");
    let text = format!(
        "id: {id}\nport: {port}\ndir: {}\njoin: [\"127.0.0.1:{}\"]\n",
        fleet.dir.path().join(&name).display(),
        fleet.sentinels[0].port
    );
    let config = fleet.dir.path().join(format!("{name}.yaml"));
    fs::write(&config, text).unwrap();
    Daemon::with_config("sentinel", &name, port, &config)
}

fn await_members(fleet: &Fleet, expected: &[u64]) {
    let expected: Vec<(u64, String)> = expected.iter().map(|id| (*id, "voter".to_owned())).collect();
    fleet.wait(&format!("all sentinels report the members {expected:?}"), DEADLINE, || {
        fleet.sentinels.iter().filter(|s| s.is_running()).all(|s| members(s.port) == expected)
    });
}

#[test]
fn fleet_grows_from_three_to_five_during_writes_and_failover() {
    let mut fleet = Fleet::start();
    let writer = Writer::start(fleet.sentinels.iter().map(|sentinel| sentinel.port).collect());
    for id in [4, 5] {
        let process = start_joining_sentinel(&fleet, id);
        let at = format!("127.0.0.1:{}", process.port);
        fleet.sentinels.push(process);
        fleet.sentinel_command(fleet.sentinels[1].port, &["SENTINEL", "PEER", "ADD", &id.to_string(), &at]);
        if id == 4 {
            await_members_ready(&fleet, &[1, 2, 3, 4]);
            // Loss can only be detected with confirmed writes both before and after the change.
            await_confirmed_write(&fleet, &writer);
            fleet.fail_over(DEADLINE);
            await_confirmed_write(&fleet, &writer);
        }
    }
    await_members(&fleet, &[1, 2, 3, 4, 5]);
    fleet.await_ready(2);
    // Five sentinels tolerate two failures, including that of an original member.
    fleet.sentinels[0].kill();
    fleet.sentinels[1].kill();
    let mut named = Vec::new();
    fleet.wait("three of five name a master", DEADLINE, || {
        named = fleet.sentinels[2..].iter().filter_map(|sentinel| fleet.named_by(sentinel)).collect();
        named.len() == 3
    });
    let acknowledged = writer.finish();
    let port = named[0];
    assert!(confirmed_count(&acknowledged) > 0);
    let missing = lost(port, &acknowledged);
    assert!(missing.is_empty(), "confirmed writes are lost: {missing:?}\n{}", fleet.logs());
}

/// Waits until one more write is confirmed by WAIT.
fn await_confirmed_write(fleet: &Fleet, writer: &Writer) {
    let before = confirmed_count(&writer.acknowledged());
    fleet.wait("a write is confirmed by WAIT", DEADLINE, || confirmed_count(&writer.acknowledged()) > before);
}

fn await_members_ready(fleet: &Fleet, expected: &[u64]) {
    await_members(fleet, expected);
    fleet.await_ready(2);
}

/// A removed leader transfers leadership, reports its removal and stops naming a master.
#[test]
fn removed_leader_stops_serving_and_others_continue() {
    let fleet = Fleet::start();
    let leader = fleet.leader();
    let id = (leader + 1).to_string();
    fleet.sentinel_command(fleet.sentinels[leader].port, &["SENTINEL", "PEER", "REMOVE", &id]);
    let left: Vec<(u64, String)> =
        (1..=3).filter(|n| *n != leader as u64 + 1).map(|n| (n, "voter".to_owned())).collect();
    let others: Vec<&Daemon> =
        fleet.sentinels.iter().enumerate().filter(|(at, _)| *at != leader).map(|(_, s)| s).collect();
    fleet.wait("two are left", DEADLINE, || others.iter().all(|s| members(s.port) == left));
    let gone = &fleet.sentinels[leader];
    fleet.wait("the removed sentinel logs its removal", DEADLINE, || {
        gone.log().contains("was removed from the fleet")
    });
    fleet.wait("the removed sentinel reports no master", DEADLINE, || fleet.named_by(gone).is_none());
    let refused = Wire::once(gone.port, &["SENTINEL", "SET", GROUP, "quorum", "1"]);
    assert!(refused.is_some_and(|reply| reply.error().is_some_and(|text| text.contains("removed"))));
    fleet.wait("the others name the master", DEADLINE, || others.iter().all(|s| fleet.named_by(s).is_some()));
    // Both remaining sentinels are needed, so a further removal must be refused.
    let last = (others[0].name.rsplit('-').next().unwrap()).to_owned();
    fleet.wait("a second removal is refused", DEADLINE, || {
        let reply = Wire::once(others[1].port, &["SENTINEL", "PEER", "REMOVE", &last]);
        assert!(!reply.as_ref().is_some_and(Reply::is_ok), "it was removed as well");
        reply.as_ref().and_then(Reply::error).is_some_and(|text| text.contains("quorum"))
    });
}

/// A sentinel with a corrupt log rejoins with the exact command in its error message, even if IDs beyond
/// those in its file are taken. It then restarts from its file, edited as the error advises.
#[test]
fn a_damaged_log_rejoins_by_the_printed_command() {
    let mut fleet = Fleet::start();
    let (asked, unused_address) = (fleet.sentinels[0].port, format!("127.0.0.1:{}", free_port()));
    fleet.sentinel_command(asked, &["SENTINEL", "PEER", "ADD", "4", &unused_address]);
    fleet.sentinel_command(asked, &["SENTINEL", "PEER", "REMOVE", "4"]);
    await_members(&fleet, &[1, 2, 3]);
    fleet.sentinels[2].kill();
    fs::write(fleet.dir.path().join("sentinel-3/raft.redb"), "").unwrap();
    fleet.sentinels[2].start();
    fleet.wait("the sentinel logs the recovery command", DEADLINE, || {
        fleet.sentinels[2].log().contains("--no-wait && ")
    });
    let log = fleet.sentinels[2].log();
    let line = log.lines().rev().find(|line| line.contains("--no-wait && ")).unwrap();
    let command = &line[line.find("vedette peer replace").expect("the command")..];
    let end = command.find("--join ").unwrap();
    let address: String =
        command[end + 7..].chars().take_while(|c| c.is_ascii_digit() || matches!(c, '.' | ':')).collect();
    let command = format!("{}--join {address}", &command[..end]);
    let (ask, start) = command.split_once(" && ").unwrap();
    let extra_args = |text: &str| text.split_whitespace().skip(1).map(str::to_owned).collect::<Vec<_>>();
    let asked = Command::new(vedette()).args(extra_args(ask)).output().unwrap();
    assert!(asked.status.success(), "{ask}: {}", String::from_utf8_lossy(&asked.stderr));
    let port = fleet.sentinels[2].port;
    let log = fleet.dir.path().join("again.log");
    fleet.sentinels[2] = Daemon::new("sentinel-5".into(), port, vedette(), extra_args(start), log.clone());
    fleet.sentinels[2].start();
    await_members(&fleet, &[1, 2, 5]);
    fleet.await_ready(2);
    assert!(fleet.dir.path().join("sentinel-3/raft.redb.damaged").exists(), "the old log is kept");
    fleet.sentinels[2].kill();
    let file = fleet.dir.path().join("sentinel-3.yaml");
    let text = fs::read_to_string(&file).unwrap().replace("id: 3", "id: 5");
    fs::write(&file, text).unwrap();
    let again = vec!["sentinel".into(), file.display().to_string()];
    fleet.sentinels[2] = Daemon::new("sentinel-5".into(), port, vedette(), again, log);
    fleet.sentinels[2].start();
    fleet.await_ready(2);
}

/// Settings and membership changed at runtime survive a rolling restart.
#[test]
fn rolling_restart_keeps_committed_state() {
    let mut fleet = Fleet::start();
    let port = fleet.sentinels[0].port;
    fleet.sentinel_command(port, &["SENTINEL", "SET", GROUP, "parallel-syncs", "7"]);
    let master = fleet.master().unwrap();
    for index in 0..3 {
        fleet.sentinels[index].kill();
        fleet.sentinels[index].start();
        fleet.await_ready(2);
    }
    for sentinel in &fleet.sentinels {
        assert_eq!(fleet.group_field(sentinel.port, "parallel-syncs"), "7", "{}", fleet.logs());
    }
    await_members(&fleet, &[1, 2, 3]);
    assert_eq!(fleet.master(), Some(master), "no failover was needed");
}

/// Three sentinels start from the sentinel.conf that Debian's package installs and perform a failover. The
/// files must remain unchanged.
#[test]
fn an_unmodified_sentinel_conf_starts_a_fleet() {
    let mut fleet = Fleet::start();
    let master = fleet.master().unwrap();
    let ports = free_ports(3);
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(at, port)| format!("{}=127.0.0.1:{port}", at + 1)).collect();
    let peers = peers.join(",");
    let mut files = Vec::new();
    for old in &mut fleet.sentinels {
        old.kill();
    }
    fleet.sentinels.clear();
    for (at, port) in ports.iter().enumerate() {
        let name = format!("redis-sentinel-{}", at + 1);
        let home = fleet.dir.path().join(&name);
        fs::create_dir_all(&home).unwrap();
        let text = format!(
            "# Example sentinel.conf\nbind 127.0.0.1\nprotected-mode no\nport {port}\ndaemonize yes\n\
             pidfile \"/run/sentinel/redis-sentinel.pid\"\nlogfile \"\"\ndir \"{}\"\n\
             sentinel monitor mymaster 127.0.0.1 {master} 2\nsentinel down-after-milliseconds mymaster 1000\n\
             acllog-max-len 128\nsentinel parallel-syncs mymaster 1\nsentinel failover-timeout mymaster 20000\n\
             sentinel deny-scripts-reconfig yes\nSENTINEL resolve-hostnames no\nSENTINEL announce-hostnames no\n",
            home.display()
        );
        let file = home.join("sentinel.conf");
        fs::write(&file, &text).unwrap();
        let extra_args =
            [file.to_str().unwrap(), "--peers", &peers, "--id", &(at + 1).to_string()].map(str::to_owned);
        let args = std::iter::once("sentinel".to_owned()).chain(extra_args).collect();
        let mut process = Daemon::new(name.clone(), *port, vedette(), args, home.join("log"));
        process.start();
        fleet.sentinels.push(process);
        files.push((file, text));
    }
    fleet.await_ready(2);
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    fleet.await_switch(master, DEADLINE);
    for (file, text) in &files {
        assert_eq!(&fs::read_to_string(file).unwrap(), text, "the file is never rewritten");
        let checked = Command::new(vedette()).arg("check").arg(file).output().unwrap();
        assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    }
    let log = fleet.sentinels[0].log();
    assert!(log.contains("left out: line 5: daemonize"), "{log}");
    let yaml = fleet.dir.path().join("imported.yaml");
    let imported = Command::new(vedette())
        .args([
            "import",
            files[0].0.to_str().unwrap(),
            "--peers",
            &peers,
            "--id",
            "1",
            "-o",
            yaml.to_str().unwrap(),
        ])
        .output()
        .unwrap();
    assert!(imported.status.success(), "{}", String::from_utf8_lossy(&imported.stderr));
    let checked = Command::new(vedette()).arg("check").arg(&yaml).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}

/// Followers exchange no Raft messages, but the reported silence between them must stay bounded.
#[test]
fn follower_sees_other_follower_as_alive() {
    let fleet = Fleet::start();
    let leader = fleet.leader();
    let [asked, other] = [1, 2].map(|step| (leader + step) % 3);
    let id = (other + 1).to_string();
    let silence_ms = || -> Option<u64> {
        let reply = Wire::once(fleet.sentinels[asked].port, &["SENTINEL", "SENTINELS", GROUP])?;
        let maps = reply.as_array()?;
        let map = maps.iter().find(|map| field(map, "vedette-id").as_deref() == Some(&id))?;
        field(map, "last-ok-ping-reply")?.parse().ok()
    };
    let mut longest = 0;
    fleet.wait("last-ok-ping-reply is reset", DEADLINE, || {
        let now = silence_ms().unwrap_or(longest);
        longest = longest.max(now);
        now < longest
    });
}

/// The sentinel is in no `peers` list, so only the replicated state has its previous address.
#[test]
fn joined_sentinel_reverts_address_when_announce_ip_is_cleared() {
    let mut fleet = Fleet::builder().nodes(2).start();
    let process = start_joining_sentinel(&fleet, 4);
    let port = process.port;
    fleet.sentinels.push(process);
    let at = format!("127.0.0.1:{port}");
    fleet.sentinel_command(fleet.sentinels[0].port, &["SENTINEL", "PEER", "ADD", "4", &at]);
    await_members(&fleet, &[1, 2, 3, 4]);
    for (announce_ip, host) in [("localhost", "localhost"), ("", "127.0.0.1")] {
        fleet.sentinel_command(port, &["SENTINEL", "CONFIG", "SET", "announce-ip", announce_ip]);
        let reported = (4, format!("{host}:{port}"), "voter".to_owned());
        fleet.wait(&format!("all sentinels list the new member at {host}"), DEADLINE, || {
            fleet.sentinels.iter().all(|sentinel| peers(sentinel.port).contains(&reported))
        });
    }
}

/// With all committed addresses stale there is no quorum to commit new ones, so the configured addresses must
/// be used.
#[test]
fn sentinels_that_all_moved_find_each_other_by_their_files() {
    let mut fleet = Fleet::start();
    fleet.sentinels.iter_mut().for_each(Daemon::kill);
    let moved: Vec<(u16, u16)> = fleet.sentinels.iter().map(|s| s.port).zip(free_ports(3)).collect();
    for (index, (_, port)) in moved.iter().enumerate() {
        let name = format!("sentinel-{}", index + 1);
        let file = fleet.dir.path().join(format!("{name}.yaml"));
        let text = fs::read_to_string(&file).unwrap();
        let text =
            moved.iter().fold(text, |text, (old, new)| text.replace(&old.to_string(), &new.to_string()));
        fs::write(&file, text).unwrap();
        let args = vec!["sentinel".into(), "--config".into(), file.display().to_string()];
        let log = fleet.dir.path().join(format!("{name}.log"));
        fleet.sentinels[index] = Daemon::new(name, *port, vedette(), args, log);
        fleet.sentinels[index].start();
    }
    fleet.await_ready(2);
    let expected: Vec<String> = moved.iter().map(|(_, port)| format!("127.0.0.1:{port}")).collect();
    fleet.wait("the new addresses are committed", DEADLINE, || {
        let reported = |s: &Daemon| peers(s.port).into_iter().map(|(_, at, _)| at).collect::<Vec<_>>();
        fleet.sentinels.iter().all(|sentinel| reported(sentinel) == expected)
    });
}
