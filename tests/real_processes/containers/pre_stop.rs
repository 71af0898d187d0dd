//! The preStop hook of the chart's data servers.

use super::{Daemon, Setup};

fn server() -> Daemon {
    let setup = Setup::new();
    let port = setup.port;
    setup.set("VEDETTE_SERVER_PORT", port).set("VEDETTE_SERVER_SAVE", "").start("server")
}

#[test]
fn server_hook_succeeds_with_and_without_config() {
    let (master, replica) = (server(), server());
    assert!(replica.connect().line(&format!("REPLICAOF 127.0.0.1 {}", master.port)).is_ok());
    let hook = |port: u16| format!("kubernetes server-pre-stop --timeout 0 --address 127.0.0.1:{port}");

    replica.expect(&hook(replica.port), 0, "");
    assert!(replica.connect().line("INFO replication").as_str().unwrap().contains("slave_priority:0\r\n"));
    for server in [&replica, &master] {
        assert!(server.connect().line("ACL SETUSER default -config").is_ok());
        server.expect(&hook(server.port), 0, "+config|set");
    }
}
