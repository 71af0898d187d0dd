//! Guarantee P18: in a planned switchover, each request is answered or not executed.

use super::server_support::{Master, number};
use crate::replication::info;
use crate::support::fleet::{Cluster, Daemon, Data, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{
    DEADLINE, Ended, Process, Wire, eventually, eventually_with_logs, free_port, spawn_vedette, vedette,
};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use vedette::base::resp::Reply;

/// More than the socket buffers on the way hold.
const VALUE_BYTES: usize = 20_000_000;

/// A client that has taken a large value with GETDEL, and has not read the reply.
struct SlowReader(Wire);

impl SlowReader {
    fn start(port: u16, key: &str) -> Self {
        let (mut client, mut observer) = (Wire::with_timeout(port, DEADLINE).unwrap(), Wire::connect(port));
        assert_eq!(client.line(&format!("SETRANGE {key} {} x", VALUE_BYTES - 1)).error(), None);
        client.send(&["GETDEL", key]);
        eventually("the value is taken", || observer.ask(&["EXISTS", key]) == Reply::Integer(0));
        SlowReader(client)
    }

    /// Sends more than the socket buffers hold, as a client does that reads only after its whole pipeline.
    fn continue_pipeline(&mut self) {
        assert!(
            self.0.send(&["SET", "late", &"x".repeat(VALUE_BYTES)]).is_some(),
            "the connection was reset"
        );
    }

    #[track_caller]
    fn assert_answered(&mut self) {
        assert_eq!(self.0.next().and_then(|reply| reply.as_bytes().map(<[u8]>::len)), Some(VALUE_BYTES));
    }
}

fn start_fleet(data: Data, durability: &str) -> Fleet {
    let settings = format!("    durability: {durability}\n{PATIENT_RAFT}");
    Fleet::builder().data(data).sentinels(1).down_after_ms(20_000).extra(settings).start()
}

fn run(fleet: &Fleet, command: &str) -> Ended {
    Ended::of(spawn_vedette(format!("{command} -s 127.0.0.1:{}", fleet.sentinels[0].port).split(' ')))
}

fn switch_over(fleet: &Fleet) {
    let ended = run(fleet, &format!("failover {GROUP}"));
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
}

#[test]
fn a_switchover_and_a_backup_wait_for_the_commit_of_a_served_pop() {
    let fleet = start_fleet(Data::Bundled, "sync\n    sync-quorum: 2");
    let [master, successor, lagging] = [0, 1, 2].map(|index| fleet.data[index].port);
    let await_field = |name: &str, value: &str| {
        fleet.wait(name, DEADLINE, || info_field(master, name).as_deref() == Some(value));
    };
    await_field("vedette_commit_acks", "2");
    let [mut worker, mut producer, mut replica] = [master, master, lagging].map(Wire::connect);
    assert!(producer.line("SET ready 1").is_ok());
    worker.send_raw(b"BLMOVE jobs taken LEFT LEFT 0\r\n");
    await_field("blocked_clients", "1");
    assert!(replica.line("CLIENT PAUSE 60000 WRITE").is_ok());
    producer.send_raw(b"RPUSH jobs a\r\nINCR count\r\n");
    await_field("blocked_clients", "0");

    let command = format!("failover {GROUP} --to 127.0.0.1:{successor}");
    let refused = run(&fleet, &format!("{command} --timeout 1000"));
    assert!(refused.stderr.contains("could not acknowledge its last writes"), "{}", refused.stderr);
    let file = fleet.dir.path().join("backup.rdb");
    std::thread::scope(|scope| {
        let backup = scope
            .spawn(|| run(&fleet, &format!("backup --from 127.0.0.1:{successor} -o {}", file.display())));
        fleet.data[1].await_log("snapshot sent");
        let switchover = scope.spawn(|| run(&fleet, &format!("{command} --timeout 30000")));
        await_field("vedette_replies_pending", "1");
        assert!(!file.exists(), "the snapshot has uncommitted writes");
        assert!(replica.line("CLIENT UNPAUSE").is_ok());
        for ended in [switchover, backup].map(|thread| thread.join().unwrap()) {
            assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        }
    });
    assert_eq!(worker.rest(), b"$1\r\na\r\n");
    assert_eq!(producer.rest(), b":1\r\n:1\r\n");
}

#[test]
fn the_fence_of_a_paused_master_keeps_only_committed_replies() {
    let mut master = Master::start("sync", &[]);
    master.write(&format!("SETRANGE job {} x", VALUE_BYTES - 1));
    let (mut committed, mut uncommitted) = (SlowReader(master.connect()), master.connect());
    master.execute(&mut committed.0, &["GETDEL", "job"]);
    let wrote = number(&mut master.sentinel, "vedette_wrote");
    master.commit();
    eventually("GETDEL is committed", || number(&mut master.sentinel, "vedette_commit_offset") >= wrote);
    committed.0.send_raw(b"BLPOP empty 0\r\nPING\r\n");
    master.execute(&mut uncommitted, &["SET", "k", "1"]);
    eventually("the pop blocks", || {
        info_field(master.process.port, "blocked_clients").as_deref() == Some("1")
    });
    assert!(master.sentinel.line("CLIENT PAUSE 60000 WRITE").is_ok());
    assert_eq!(master.sentinel.line("VEDETTE FENCE g 2").error(), None);
    assert_eq!(uncommitted.rest(), b"");
    committed.assert_answered();
    assert_eq!(committed.0.rest(), b"");
}

#[test]
fn a_terminated_master_answers_slow_readers_directly_and_through_the_proxy() {
    let mut fleet = start_fleet(Data::Bundled, "async");
    let (master, port) = (fleet.data[0].port, free_port());
    let args = format!("proxy {GROUP} --listen 127.0.0.1:{port} -s 127.0.0.1:{}", fleet.sentinels[0].port);
    let args = args.split(' ').map(String::from).collect();
    let _proxy =
        Daemon::new("proxy".into(), port, vedette(), args, fleet.dir.path().join("proxy.log")).started();
    eventually("the proxy serves", || Wire::once(port, &["EXISTS", "proxied"]) == Some(Reply::Integer(0)));
    let readers = [SlowReader::start(master, "direct"), SlowReader::start(port, "proxied")];
    let mut idle = Wire::connect(master);
    fleet.data[0].signal(Signal::TERM);
    assert_eq!(idle.rest(), b"");
    for mut reader in readers {
        reader.continue_pipeline();
        reader.assert_answered();
    }
    assert!(fleet.data[0].wait().success());
    let (successor, _) = fleet.await_switch(master, DEADLINE);
    assert_eq!(Wire::connect(successor).line("EXISTS direct proxied late"), Reply::Integer(0));
}

#[test]
fn a_stock_master_disconnects_a_slow_reader_only_after_its_replies() {
    let fleet = start_fleet(Data::Stock, "async");
    let mut reader = SlowReader::start(fleet.data[0].port, "job");
    let mut idle = Wire::connect(fleet.data[0].port);
    switch_over(&fleet);
    assert_eq!(idle.rest(), b"");
    reader.assert_answered();
    assert_eq!(reader.0.rest(), b"");
}

#[test]
fn a_stock_master_with_many_clients_spares_a_slow_reader() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let fleet = start_fleet(Data::Stock, "async");
    // The names make the list larger than a link's reply limit.
    let name = "n".repeat(2000);
    let idle = Vec::from_iter((0..1200).map(|_| {
        let mut client = Wire::connect(fleet.data[0].port);
        assert!(client.ask(&["CLIENT", "SETNAME", &name]).is_ok());
        client
    }));
    let mut reader = SlowReader::start(fleet.data[0].port, "job");
    switch_over(&fleet);
    for mut client in idle {
        assert_eq!(client.rest(), b"");
    }
    reader.assert_answered();
    assert_eq!(reader.0.rest(), b"");
}

#[test]
fn a_cluster_client_keeps_its_replies_through_a_switchover_and_back() {
    let fleet = Cluster::start("--shards 1 --replicas 1");
    fleet.wait_until_healthy();
    let master = fleet.master("shard-1");
    let mut reader = SlowReader::start(master, "job");
    let sentinel = format!("127.0.0.1:{}", fleet.leader());
    for _ in 0..2 {
        let ended = Ended::of(spawn_vedette(["failover", "shard-1", "-s", &sentinel]));
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        fleet.wait_until_healthy();
    }
    reader.0.send(&["INCR", "count"]);
    // The reply is behind the unread one, so only the server can tell why the write did not run.
    let ask = |args: &[&str]| Wire::once(master, args).and_then(|reply| reply.as_str().map(str::to_owned));
    let report =
        || [ask(&["CLIENT", "LIST"]), ask(&["INFO", "all"])].into_iter().flatten().collect::<String>();
    eventually_with_logs("the write runs", report, || {
        Wire::once(master, &["EXISTS", "count"]) == Some(Reply::Integer(1))
    });
    reader.assert_answered();
    assert_eq!(reader.0.next(), Some(Reply::Integer(1)));
}

#[test]
fn a_pipeline_resumes_behind_an_unread_reply() {
    let server = Process::vedette(&[]);
    let mut admin = server.connect();
    for (before, blocking, release) in [
        ("CLIENT PAUSE 600000 WRITE", &["DEL", "list"][..], "CLIENT UNPAUSE"),
        ("PING", &["BLPOP", "list", "0"], "RPUSH list item"),
    ] {
        admin.line("DEL count");
        let mut reader = SlowReader::start(server.port, "job");
        assert_eq!(admin.line(before).error(), None);
        reader.0.send(blocking);
        reader.0.send(&["INCR", "count"]);
        eventually("the request waits", || {
            info_field(server.port, "blocked_clients").as_deref() == Some("1")
        });
        assert_eq!(admin.line(release).error(), None);
        eventually("the next request runs", || admin.line("EXISTS count") == Reply::Integer(1));
        reader.assert_answered();
        assert_eq!(reader.0.next().unwrap().error(), None);
        assert_eq!(reader.0.next(), Some(Reply::Integer(1)));
    }
}

#[test]
fn a_shutdown_after_the_failover_command_waits_for_a_slow_reader() {
    let (mut master, replica) = (Process::vedette(&[]), Process::vedette(&[]));
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    let (mut admin, mut idle) = (master.connect(), master.connect());
    assert_eq!(admin.line("WAIT 1 0"), Reply::Integer(1));
    let mut reader = SlowReader::start(master.port, "job");
    assert!(admin.line("FAILOVER").is_ok());
    eventually("the roles are swapped", || info(&mut admin, "master_link_status").as_deref() == Some("up"));
    admin.send(&["SHUTDOWN", "NOSAVE"]);
    assert_eq!(idle.rest(), b"");
    reader.assert_answered();
    assert_eq!(master.wait(), Some(0));
}
