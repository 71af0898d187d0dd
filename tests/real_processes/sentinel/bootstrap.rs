//! `--bootstrap-expect`: sentinels configured only with their masters bootstrap a fleet.

use crate::support::fleet::{Daemon, Fleet, peers};
use crate::support::{Wire, free_port, vedette};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use vedette::base::resp::Reply;

const LONG: Duration = Duration::from_secs(60);

/// Returns a sentinel on a Debian-style configuration, the file's path and its original content.
fn sentinel(fleet: &Fleet, master: u16, number: usize) -> (Daemon, PathBuf, String) {
    let port = free_port();
    let name = format!("redis-sentinel-{number}");
    let home = fleet.dir.path().join(&name);
    fs::create_dir_all(&home).unwrap();
    let text = format!(
        "bind 127.0.0.1\nport {port}\ndaemonize yes\ndir \"{}\"\nsentinel monitor mymaster 127.0.0.1 {master} 2\n\
         sentinel down-after-milliseconds mymaster 1000\nsentinel failover-timeout mymaster 20000\n",
        home.display()
    );
    let file = home.join("sentinel.conf");
    fs::write(&file, &text).unwrap();
    let args = ["sentinel", file.to_str().unwrap(), "--bootstrap-expect", "3"].map(str::to_owned);
    let mut process = Daemon::new(name, port, vedette(), args.to_vec(), home.join("log"));
    process.start();
    (process, file, text)
}

/// ID and address of every voter, according to the sentinel at `port`.
fn voters(port: u16) -> Vec<(u64, String)> {
    peers(port).into_iter().filter(|peer| peer.2 == "voter").map(|(id, address, _)| (id, address)).collect()
}

fn await_log(fleet: &Fleet, at: usize, text: &str) {
    fleet.wait(&format!("sentinel {} logs: {text}", at + 1), LONG, || {
        fleet.sentinels[at].log().contains(text)
    });
}

#[test]
fn three_unmodified_configs_bootstrap_and_a_fourth_joins_as_non_voter() {
    let mut fleet = Fleet::builder().data_only();
    let master = fleet.data[0].port;
    let mut files = Vec::new();
    for number in 1..=2 {
        let (process, file, text) = sentinel(&fleet, master, number);
        fleet.sentinels.push(process);
        files.push((file, text));
    }
    // With 2 of 3, the sentinels respond, name no master and report what is missing.
    await_log(&fleet, 0, "2 of 3 sentinels are here");
    await_log(&fleet, 1, "2 of 3 sentinels are here");
    for sentinel in &fleet.sentinels {
        assert_eq!(Wire::once(sentinel.port, &["PING"]).as_ref().and_then(Reply::as_str), Some("PONG"));
        assert_eq!(fleet.named_by(sentinel), None);
        let reply = Wire::once(sentinel.port, &["SENTINEL", "MASTERS"]).unwrap();
        assert!(
            reply.error().is_some_and(|text| text.contains("when 3 sentinels see each other")),
            "{reply:?}"
        );
    }
    // A restarted sentinel keeps its bootstrap identity.
    fleet.sentinels[0].kill();
    fleet.sentinels[0].start();
    let (process, file, text) = sentinel(&fleet, master, 3);
    fleet.sentinels.push(process);
    files.push((file, text));
    fleet.await_ready(2);
    let mut expected_voters = Vec::new();
    fleet.wait("all sentinels report the same three voters", LONG, || {
        expected_voters = voters(fleet.sentinels[0].port);
        expected_voters.len() == 3
            && fleet.sentinels.iter().all(|sentinel| voters(sentinel.port) == expected_voters)
    });
    for sentinel in &fleet.sentinels {
        let at = format!("127.0.0.1:{}", sentinel.port);
        assert!(expected_voters.iter().any(|(_, address)| *address == at), "{expected_voters:?}");
    }

    // A late, extra sentinel serves clients but does not vote.
    let (fourth, ..) = sentinel(&fleet, master, 4);
    fleet.sentinels.push(fourth);
    fleet.wait("the fourth names the master", LONG, || fleet.named_by(&fleet.sentinels[3]) == Some(master));
    assert_eq!(voters(fleet.sentinels[3].port), expected_voters);
    drop(fleet.sentinels.pop());

    // The fleet fails over normally and restarts from disk without bootstrapping again.
    let index = fleet.index_of(master);
    fleet.data[index].kill();
    let (successor, _) = fleet.await_switch(master, LONG);
    fleet.sentinels.iter_mut().for_each(Daemon::kill);
    fleet.sentinels.iter_mut().for_each(Daemon::start);
    fleet.wait("the same voters name the same master", LONG, || {
        fleet.sentinels.iter().all(|sentinel| {
            voters(sentinel.port) == expected_voters && fleet.named_by(sentinel) == Some(successor)
        })
    });
    for (file, text) in &files {
        assert_eq!(&fs::read_to_string(file).unwrap(), text, "the file is never rewritten");
    }
    for sentinel in &fleet.sentinels {
        assert_eq!(sentinel.log().matches("bootstrap complete, ").count(), 1, "{}", sentinel.log());
    }
}
