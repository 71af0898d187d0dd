//! Starts a transparent proxy, and changes the master behind it.

use crate::support::fleet::{Builder, Daemon, Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Wire, free_port, vedette};

pub(crate) struct Proxy {
    pub(crate) daemon: Daemon,
    pub(crate) port: u16,
    _dir: tempfile::TempDir,
}

impl Proxy {
    /// Requests wait for a master for 50 s, unless `flags` has `--wait`. It may also have another `--mode`.
    pub(crate) fn start(name: &str, sentinels: &[u16], flags: &str) -> Proxy {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let sentinels: Vec<_> = sentinels.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let wait = if flags.contains("--wait") { "" } else { "--wait 50" };
        let mode = if flags.contains("--mode") { "" } else { "--mode transparent" };
        let line = format!(
            "proxy {name} {mode} --listen 127.0.0.1:{port} -s {} {wait} {flags}",
            sentinels.join(",")
        );
        let args = line.split_whitespace().map(String::from).collect();
        let daemon = Daemon::new("proxy".into(), port, vedette(), args, dir.path().join("log")).started();
        daemon.await_log("proxy listens on");
        Proxy { daemon, port, _dir: dir }
    }

    pub(crate) fn before(fleet: &Fleet, flags: &str) -> Proxy {
        let sentinels: Vec<u16> = fleet.sentinels.iter().map(|sentinel| sentinel.port).collect();
        Proxy::start(GROUP, &sentinels, flags)
    }

    pub(crate) fn connect(&self) -> Wire {
        Wire::with_timeout(self.port, DEADLINE).unwrap()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- proxy\n{}", self.daemon.log());
        }
    }
}

/// Three bundled servers and one sentinel.
pub(crate) fn group(durability: &str) -> Builder {
    let extra = format!("    durability: {durability}\n{PATIENT_RAFT}");
    Fleet::builder().sentinels(1).extra(extra)
}

pub(crate) fn sync_group() -> Fleet {
    let fleet = group("sync").start();
    fleet.wait("the master is synchronous", DEADLINE, || {
        fleet.master().and_then(|port| info_field(port, "vedette_durability")).as_deref() == Some("sync")
    });
    fleet
}

/// Returns when the group has all its replicas again.
pub(crate) fn switch_over(fleet: &Fleet) {
    let old = fleet.master().unwrap();
    // Repeated, because a loaded machine can roll a switchover back.
    fleet.wait("another server is master", DEADLINE, || {
        let is_done = fleet.master().is_some_and(|master| master != old);
        if !is_done {
            Wire::once(fleet.sentinels[0].port, &["SENTINEL", "FAILOVER", GROUP]);
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        is_done
    });
    fleet.await_replicas(fleet.await_switch(old, DEADLINE).0);
    fleet.await_ready(fleet.data.len() - 1);
}

/// Kills the master, and returns when it is back as a replica.
pub(crate) fn crash_master(fleet: &mut Fleet) {
    fleet.fail_over(DEADLINE);
    fleet.await_ready(fleet.data.len() - 1);
}
