//! The proxy with a hosts file of its own in place of DNS.

use super::{Daemon, Setup};
use crate::support::{Wire, external, free_port};
use std::fs::{self, File};

fn start_proxy(sentinel: u16) -> Daemon {
    let setup = Setup::new().file("hosts", "127.0.0.1 localhost\n").file("nsswitch.conf", "hosts: files\n");
    let script = format!(
        "mount --bind hosts /etc/hosts && mount --bind nsswitch.conf /etc/nsswitch.conf && \
         exec \"$0\" proxy m --listen 127.0.0.1:{} -s 127.0.0.1:{sentinel} --wait 20",
        setup.port
    );
    let log = File::create(setup.dir.path().join("log")).unwrap();
    let child = external("unshare")
        .args(["--map-root-user", "--mount", "sh", "-c", &script, env!("CARGO_BIN_EXE_vedette")])
        .current_dir(setup.dir.path())
        .env("VEDETTE_CLI_CONFIG", "")
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap();
    let proxy = Daemon { child, setup };
    proxy.until_logged("the master is localhost");
    proxy
}

#[test]
fn proxy_outlasts_dns_and_follows_a_moved_name() {
    let port = free_port();
    let start_at = |ip| Setup::new().server_at(port, port).set("VEDETTE_SERVER_BIND", ip).start("server");
    let _master = start_at("127.0.0.1 127.0.0.2");
    let sentinel = Setup::sentinel(port)
        .set("VEDETTE_SENTINEL_MASTERS__0__ADDRESS", format!("localhost:{port}"))
        .set("VEDETTE_SENTINEL_ANNOUNCE_HOSTNAMES", true)
        .start("sentinel");
    let proxy = start_proxy(sentinel.port);
    let reaches = |wire: &mut Wire, ip: &str| {
        wire.line("CLIENT INFO").as_str().is_some_and(|info| info.contains(&format!("laddr={ip}:")))
    };
    let mut first = proxy.connect();
    assert!(reaches(&mut first, "127.0.0.1"));

    let hosts = proxy.dir.path().join("hosts");
    fs::write(&hosts, "").unwrap();
    // Longer than a cached answer counts as fresh.
    first.line("XREAD BLOCK 1200 STREAMS none $");
    assert!(reaches(&mut proxy.connect(), "127.0.0.1") && reaches(&mut first, "127.0.0.1"));

    fs::write(&hosts, "127.0.0.2 localhost\n").unwrap();
    proxy.until("the connection to the old address ends", || first.try_ask(&["PING"]).is_none());
    assert!(reaches(&mut proxy.connect(), "127.0.0.2"));
}
