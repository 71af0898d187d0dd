//! Daemons that take their settings from variables.

use super::Setup;
use crate::security::flat;
use crate::support::{DEADLINE, Process, Wire, external, fleet_port_base, free_port, require};

#[test]
fn config_rewrite_does_not_copy_variables_into_the_file() {
    let setup = Setup::new();
    let text = format!("port {}\nsave \"\"\nrequirepass-file missing\n", setup.port);
    let server = setup
        .file("redis.conf", &text)
        .set("VEDETTE_SERVER_REQUIREPASS", "canary")
        .set("VEDETTE_SERVER_MASTERAUTH", "canary")
        .set("VEDETTE_SERVER_USER", "app on >canary +@all")
        .set("VEDETTE_SERVER_HZ", 20)
        .set("VEDETTE_SERVER_MAXMEMROY", "1gb")
        .set("VEDETTE_SERVER_PASSWORD", "canary")
        .start("server redis.conf");
    let mut wire = server.connect();
    assert!(wire.line("AUTH app canary").is_ok() && wire.line("AUTH canary").is_ok());
    assert!(wire.line("CONFIG REWRITE").is_ok());
    let is_setting = |line: &&str| !line.is_empty() && !line.starts_with('#') && !line.starts_with("dir ");
    assert!(
        server.read("redis.conf").lines().filter(is_setting).eq(text.lines()),
        "{}",
        server.read("redis.conf")
    );
    assert!(wire.line("CONFIG SET hz 30").is_ok());
    assert!(flat(&wire.line("CONFIG REWRITE")).contains("would take hz from a VEDETTE_SERVER_ variable"));
    assert!(server.read("redis.conf").contains("hz 30\n"));
    assert!(wire.line("ACL SETUSER other on").is_ok());
    assert!(flat(&wire.line("CONFIG REWRITE")).contains("VEDETTE_SERVER_USER would replace them"));
    server.until_logged("did you mean VEDETTE_SERVER_MAXMEMORY?");
    server.until_logged("VEDETTE_SERVER_PASSWORD is used by operator commands");
    assert!(!(server.read("log") + &server.read("redis.conf")).contains("canary"));
}

#[test]
fn variables_supply_the_fleet_and_password_of_a_sentinel_conf() {
    let setup = Setup::new();
    let port = setup.port;
    let sentinel = setup
        .file("sentinel.conf", "bind 127.0.0.1\nport 1\nrequirepass old\n")
        .set("VEDETTE_SENTINEL_PORT", port)
        .set("VEDETTE_SENTINEL_ID", 4)
        .set("VEDETTE_SENTINEL_PEERS", format!("4=127.0.0.1:{port}"))
        .set("VEDETTE_SENTINEL_REQUIREPASS", "new")
        .set("VEDETTE_SENTINEL_REQUIREPASS_EXTRA", "next")
        .start("sentinel sentinel.conf");
    let mut wire = sentinel.connect();
    assert!(
        !wire.line("AUTH old").is_ok() && wire.line("AUTH new").is_ok() && wire.line("AUTH next").is_ok()
    );
}

/// Without a file, SENTINEL SETTINGS is answered at once, as is a SET that changes nothing.
#[test]
fn sentinel_answers_a_long_pipeline_of_immediate_replies() {
    const COUNT: usize = 20_000;
    let sentinel = Setup::sentinel(free_port()).start("sentinel");
    sentinel.until_ready("sentinel");
    // The first reply can follow the last request, which takes seconds of CPU time.
    let mut wire = Wire::with_timeout(sentinel.port, DEADLINE * 10).unwrap();
    sentinel.until("the group is monitored", || wire.line("SENTINEL SET m quorum 1").is_ok());
    for (timeout, request) in
        [(70_000, "SENTINEL SETTINGS FILE\r\n"), (80_000, "SENTINEL SET m quorum 1\r\n")]
    {
        // The other requests are buffered while the first one is committed.
        let first = format!("SENTINEL SET m failover-timeout {timeout}\r\n");
        wire.send_raw((first + &request.repeat(COUNT)).as_bytes());
        for _ in 0..=COUNT {
            let reply = wire.next().unwrap_or_else(|| panic!("{}", sentinel.read("log")));
            assert!(reply.error().is_none(), "{reply:?}");
        }
    }
}

#[test]
fn agent_starts_without_a_file() {
    let server = Process::redis(&["--requirepass", "secret"]);
    let mut setup = Setup::new()
        .set("VEDETTE_AGENT_GROUP", "m")
        .set("VEDETTE_AGENT_SERVER", server.address())
        .set("VEDETTE_AGENT_SENTINELS", format!("127.0.0.1:{}", free_port()))
        .set("VEDETTE_AGENT_AUTH_PASS", "secret");
    setup.port = server.port;
    let agent = setup.start("agent");
    let mut wire = server.connect();
    assert!(wire.line("AUTH secret").is_ok());
    agent.until("the agent logs in", || flat(&wire.line("CLIENT LIST")).contains("agent"));
    Setup::new().expect("agent", 2, "pass --config FILE, or set VEDETTE_AGENT_* variables");
}

#[test]
fn check_and_recover_see_the_variables() {
    let text = "id: ${ID}\ndir: state\npeers: [{ id: 1, address: \"127.0.0.1:1\" }]\n";
    let setup = Setup::new().file("s.yaml", text);
    for command in ["check s.yaml", "recover s.yaml", "sentinel s.yaml"] {
        setup.expect(command, 2, "line 1 column 1: id: the variable ID is empty or not set");
    }
    setup.set("ID", 1).expect("check s.yaml", 0, "valid: sentinel 1 ");
}

#[test]
fn ordinal_id_comes_from_the_host_name() {
    require(&["hostname"]);
    let run = |host: &str| {
        let script = "hostname \"$1\" && exec \"$2\" sentinel --id ordinal --peers 1=127.0.0.1:1";
        let output = external("unshare")
            .args([
                "--map-root-user",
                "--uts",
                "--net",
                "sh",
                "-c",
                script,
                "sh",
                host,
                env!("CARGO_BIN_EXE_vedette"),
            ])
            .env("VEDETTE_SENTINEL_DIR", "/nonexistent")
            .output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    let (numbered, unnumbered) = (run("pod-41"), run("pod"));
    assert!(numbered.contains("42"), "{numbered}");
    assert!(unnumbered.contains("needs a host name that ends in a number"), "{unnumbered}");
}

#[test]
fn a_local_fleet_does_not_inherit_settings() {
    let mut setup = Setup::new()
        .set("VEDETTE_SERVER_REQUIREPASS", "secret")
        .set("VEDETTE_SENTINEL_REQUIREPASS", "secret");
    setup.port = fleet_port_base();
    let args = format!("up --dir ${{X}} --replicas 1 --sentinels 1 --port-base {}", setup.port);
    let up = setup.start(&args);
    for port in [up.port, up.port + 20_000] {
        let ping = || crate::support::Wire::try_connect(port)?.try_ask(&["PING"]);
        up.until("it needs no password", || ping().is_some_and(|reply| flat(&reply) == "PONG"));
    }
}
