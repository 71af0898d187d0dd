//! Regenerates the recorded files from running servers: `cargo test -- --ignored modern::rdb::record`.

use super::*;
use crate::support::free_port;

const LAST_WRITE: &str = "SET last last";

fn write(peer: Peer, name: &str, bytes: &[u8]) {
    std::fs::write(file_path(&format!("{}-{name}", peer.name())), bytes).unwrap();
}

/// Attaches as a replica, and returns the replication stream that `writes` causes.
fn capture(master: &Process, writes: impl FnOnce()) -> Vec<u8> {
    let mut wire = master.connect();
    wire.line("REPLCONF version 9.0.0");
    wire.send_raw(b"SYNC\r\n");
    eventually("the snapshot is sent", || {
        master.connect().line("INFO replication").as_str().unwrap().contains("state=online")
    });
    writes();
    run(master, &[LAST_WRITE]);
    let bytes = wire.bytes_until(b"$4\r\nlast\r\n$4\r\nlast\r\n");
    let bytes = bytes.trim_ascii_start();
    let line_end = bytes.iter().position(|&byte| byte == b'\r').unwrap();
    let length: usize = std::str::from_utf8(&bytes[1..line_end]).unwrap().parse().unwrap();
    bytes[line_end + 2 + length..].to_vec()
}

#[test]
#[ignore = "rewrites the recorded files"]
fn standalone() {
    for peer in Peer::ALL {
        let server = Process::peer(peer, NO_SYNC_DELAY).unwrap();
        run_file(&server, "data.txt", peer);
        write(peer, "data.rdb", &saved(&server));
        write(peer, "data.txt", contents(&server).as_bytes());
        let functions = dump(&server, "FUNCTION DUMP");
        let stream = capture(&server, || {
            run_file(&server, "writes.txt", peer);
            assert!(
                ask_bytes(&mut server.connect(), &[b"FUNCTION", b"RESTORE", &functions, b"FLUSH"]).is_ok()
            );
        });
        write(peer, "writes.resp", &stream);
        write(peer, "writes.txt", contents(&server).as_bytes());
    }
    for (name, command) in [("vector-set", "VADD odd VALUES 2 1 2 e"), ("array", "ARSET odd 0 x")] {
        let server = Process::peer(Peer::Redis8, &[]).unwrap();
        run(&server, &[command]);
        write(Peer::Redis8, &format!("{name}.rdb"), &saved(&server));
        write(Peer::Redis8, &format!("{name}.dump"), &dump(&server, "DUMP odd"));
    }
}

/// Records a node that imports the keys `b` (slot 3300) and `c` (7365), and then loses the slot of `b`.
#[test]
#[ignore = "rewrites the recorded files"]
fn cluster() {
    for peer in Peer::ALL {
        let buses = [free_port().to_string(), free_port().to_string()];
        let [source, target] = buses.each_ref().map(|bus| {
            let cluster =
                ["--cluster-enabled", "yes", "--enable-debug-command", "yes", "--cluster-port", bus];
            Process::peer(peer, &[NO_SYNC_DELAY, &cluster].concat()).unwrap()
        });
        run(&source, &["CLUSTER ADDSLOTSRANGE 0 5999 6000 6000 7000 8000"]);
        let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", source.port, buses[0]);
        run(&target, &["CLUSTER ADDSLOTSRANGE 6001 6999 8001 16383", &meet]);
        let is_ready = |node: &Process| words(&node.connect().line("CLUSTER INFO"))[0].contains("state:ok");
        eventually("the cluster is up", || is_ready(&source) && is_ready(&target));
        run(&source, &["SET b 1", "HSETEX c PXAT 4102444800000 FIELDS 1 f v"]);
        let serves = |node: &Process| {
            eventually("the slot moves", || node.connect().line("GET b").as_str() == Some("1"))
        };
        let stream = capture(&target, || match peer {
            Peer::Redis8 => {
                run(&target, &["CLUSTER MIGRATION IMPORT 3300 3300 7365 7365"]);
                serves(&target);
                write(peer, "cluster.rdb", &saved(&target));
                eventually("the slot moves back", || {
                    source.connect().line("CLUSTER MIGRATION IMPORT 3300 3300").error().is_none()
                });
                serves(&source);
                eventually("the slot is trimmed", || target.connect().line("DBSIZE") == Reply::Integer(1));
            }
            Peer::Valkey9 => {
                let id = words(&target.connect().line("CLUSTER MYID")).concat();
                let migrate = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 7365 7365 NODE {id}");
                run(&source, &["DEBUG SLOTMIGRATION PREVENT-PAUSE 1", &migrate]);
                eventually("the keys are copied", || {
                    words(&source.connect().line("CLUSTER GETSLOTMIGRATIONS"))
                        .contains(&"waiting-to-pause".to_owned())
                });
                write(peer, "cluster.rdb", &saved(&target));
                run(&source, &["DEBUG SLOTMIGRATION PREVENT-PAUSE 0"]);
                serves(&target);
                run(&target, &["CLUSTER FLUSHSLOT 3300"]);
            }
        });
        write(peer, "cluster.resp", &stream);
    }
}
