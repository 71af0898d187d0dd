//! Proxies in the status of the fleet.

use super::support::{Proxy, group};
use crate::support::fleet::GROUP;
use crate::support::{Authority, DEADLINE, Ended, spawn_vedette};

#[test]
fn a_proxy_is_a_problem_if_it_hangs_or_reaches_no_master_but_not_once_it_has_stopped() {
    let (fleet, dir) = (group("async").nodes(1).start(), tempfile::tempdir().unwrap());
    let await_status = |clients: &[usize], kinds: &[&str]| {
        fleet.wait(
            &format!("the proxies have {clients:?} clients and the problems {kinds:?}"),
            DEADLINE,
            || {
                let status = fleet.status();
                let listed =
                    status.problems.iter().map(|it| it.kind.name()).filter(|it| it.starts_with("proxy"));
                let (mut listed, mut counts) =
                    (Vec::from_iter(listed), Vec::from_iter(status.proxies.iter().map(|it| it.clients)));
                listed.sort_unstable();
                counts.sort_unstable();
                listed == kinds && counts == clients
            },
        );
    };
    let mut proxy = Proxy::before(&fleet, "");
    let _clients = [proxy.connect(), proxy.connect()];
    await_status(&[2], &[]);
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    let text = Ended::of(spawn_vedette(["status", "-s", &sentinel])).stdout;
    let version = env!("CARGO_PKG_VERSION");
    assert!(
        text.contains(&format!("{} for {GROUP}: ok, transparent, vedette {version}, 2 clients", proxy.port)),
        "{text}"
    );

    let ca = Authority::new(dir.path(), "unused").ca;
    let mut misconfigured = Proxy::before(&fleet, &format!("--server-tls --cacert {}", ca.display()));
    proxy.daemon.stop();
    await_status(&[0, 2], &["proxy-hangs", "proxy-without-master"]);
    proxy.daemon.resume();
    misconfigured.daemon.kill();
    await_status(&[2], &[]);
    proxy.daemon.terminate();
    await_status(&[], &[]);
}
