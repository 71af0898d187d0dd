//! The sentinels notice what new clients would meet, although their own connections stay logged in.

use crate::support::fleet::{Builder, Data, Fleet};
use crate::support::{DEADLINE, Ended, Wire, spawn_vedette};
use std::fs;
use tempfile::TempDir;
use vedette::base::model::problems::{Problem, Severity};

const PASSWORD: &str = "canary-3c9e-password";

/// A master, a replica, and a sentinel that has `PASSWORD`.
struct Pair {
    fleet: Fleet,
    master: u16,
    replica: u16,
    _secrets: TempDir,
}

fn open_servers(data: Data) -> Builder {
    let builder = Fleet::builder().data(data).with_files().nodes(2).sentinels(1).down_after_ms(30_000);
    builder.directive("repl-diskless-sync-delay", "0")
}

fn protected_servers(data: Data) -> Builder {
    open_servers(data).directive("requirepass", PASSWORD).directive("masterauth", PASSWORD)
}

/// The scenarios mostly wait, so they run side by side.
fn with_bundled_and_stock(scenario: impl Fn(Data) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| scenario(Data::Stock));
        scenario(Data::Bundled);
    });
}

fn log_in(port: u16) -> Wire {
    let mut wire = Wire::connect(port);
    assert!(wire.ask(&["AUTH", "default", PASSWORD]).is_ok());
    wire
}

#[track_caller]
fn set(admin: &mut Wire, name: &str, value: &str) {
    let reply = admin.ask(&["CONFIG", "SET", name, value]);
    assert!(reply.is_ok(), "{name}: {reply:?}");
}

impl Pair {
    fn start(builder: Builder, group_settings: &str) -> Pair {
        let secrets = tempfile::tempdir().unwrap();
        let file = secrets.path().join("data.pass");
        fs::write(&file, format!("{PASSWORD}\n")).unwrap();
        let settings = format!("    auth-pass-file: {}\n{group_settings}", file.display());
        let fleet = builder.extra(settings).start();
        let (master, replica) = (fleet.data[0].port, fleet.data[1].port);
        let pair = Pair { fleet, master, replica, _secrets: secrets };
        pair.await_healthy();
        pair
    }

    fn exit_code_of_status(&self) -> Option<i32> {
        let sentinel = format!("127.0.0.1:{}", self.fleet.sentinels[0].port);
        Ended::of(spawn_vedette(["status", "--sentinel", sentinel.as_str()])).code
    }

    fn await_healthy(&self) {
        self.fleet.wait("the status is healthy", DEADLINE, || self.exit_code_of_status() == Some(0));
    }

    /// Waits for a problem that concerns exactly the servers at these ports.
    fn await_problem(&self, kind: &str, severity: Severity, ports: &[u16]) -> Problem {
        let is_wanted = |problem: &Problem| {
            let listed = problem.servers.iter().map(|server| server.port);
            problem.kind.name() == kind && problem.severity == severity && listed.eq(ports.iter().copied())
        };
        let mut found = None;
        self.fleet.wait(&format!("{kind} is a {severity:?} for {ports:?}"), DEADLINE, || {
            found = self.fleet.status().problems.into_iter().find(is_wanted);
            found.is_some()
        });
        found.unwrap()
    }

    fn assert_no_failover_and_no_leak(&self) {
        assert_eq!(self.fleet.master(), Some(self.master));
        for text in ["+sdown", "+try-failover", PASSWORD] {
            assert!(!self.fleet.has_logged(text), "{text}\n{}", self.fleet.logs());
        }
    }
}

#[test]
fn password_that_changed_on_a_server_is_reported_with_its_remedy() {
    with_bundled_and_stock(|data| {
        let pair = Pair::start(protected_servers(data), "");
        for (port, kind, severity) in [
            (pair.replica, "replica-away", Severity::Warning),
            (pair.master, "master-refuses-us", Severity::Critical),
        ] {
            let mut admin = log_in(port);
            set(&mut admin, "requirepass", "another");
            let problem = pair.await_problem(kind, severity, &[port]);
            assert!(problem.evidence.contains("rejects the sentinel's credentials"), "{problem:?}");
            assert!(problem.remedy.contains("vedette config set mymaster auth-user"), "{problem:?}");
            assert_eq!(pair.exit_code_of_status(), Some(1));
            set(&mut admin, "requirepass", PASSWORD);
            pair.await_healthy();
        }
        pair.assert_no_failover_and_no_leak();
    });
}

#[test]
fn replica_at_maxclients_is_reported() {
    with_bundled_and_stock(|data| {
        let pair = Pair::start(protected_servers(data), "");
        let mut admin = log_in(pair.replica);
        set(&mut admin, "maxclients", "1");
        let problem = pair.await_problem("replica-away", Severity::Warning, &[pair.replica]);
        assert!(problem.remedy.contains("maxclients"), "{problem:?}");
        set(&mut admin, "maxclients", "100");
        pair.await_healthy();
        pair.assert_no_failover_and_no_leak();
    });
}

#[test]
fn replica_that_refuses_new_logins_is_still_promoted() {
    with_bundled_and_stock(|data| {
        let mut pair = Pair::start(protected_servers(data), "");
        set(&mut log_in(pair.replica), "requirepass", "another");
        pair.await_problem("replica-away", Severity::Warning, &[pair.replica]);
        pair.fleet.data[0].kill();
        assert_eq!(pair.fleet.await_switch(pair.master, DEADLINE).0, pair.replica);
    });
}

fn assert_lost_password_is_a_warning(data: Data, group_settings: &str) {
    let pair = Pair::start(protected_servers(data), group_settings);
    let mut admin = log_in(pair.master);
    set(&mut admin, "requirepass", "");
    pair.await_problem("no-password", Severity::Warning, &[pair.master]);
    assert_eq!(pair.exit_code_of_status(), Some(1));
    set(&mut admin, "requirepass", PASSWORD);
    pair.await_healthy();
    pair.assert_no_failover_and_no_leak();
}

#[test]
fn lost_password_is_a_warning() {
    with_bundled_and_stock(|data| assert_lost_password_is_a_warning(data, ""));
}

/// A server without a password accepts `AUTH default` with any.
#[test]
fn lost_password_is_found_with_auth_user_default() {
    with_bundled_and_stock(|data| assert_lost_password_is_a_warning(data, "    auth-user: default\n"));
}

#[test]
fn first_password_can_be_set_on_one_server_at_a_time() {
    with_bundled_and_stock(|data| {
        let pair = Pair::start(open_servers(data), "");
        pair.await_problem("no-password", Severity::Notice, &[pair.master, pair.replica]);
        set(&mut Wire::connect(pair.replica), "requirepass", PASSWORD);
        pair.await_problem("no-password", Severity::Notice, &[pair.master]);
        pair.await_healthy();
        set(&mut Wire::connect(pair.master), "requirepass", PASSWORD);
        pair.fleet.wait("the notice ends", DEADLINE, || {
            pair.fleet.status().problems.iter().all(|problem| problem.kind.name() != "no-password")
        });
    });
}

#[test]
fn a_login_or_permission_that_only_a_failover_needs_is_reported() {
    with_bundled_and_stock(|data| {
        let pair = Pair::start(protected_servers(data), "");
        let mut admin = log_in(pair.replica);
        set(&mut admin, "masterauth", "canary-outdated");
        let problem =
            pair.await_problem("replication-login", Severity::Warning, &[pair.replica, pair.master]);
        assert!(
            problem.evidence.contains("masterauth") && !problem.evidence.contains("canary"),
            "{problem:?}"
        );
        set(&mut admin, "masterauth", PASSWORD);
        pair.await_healthy();

        // A bundled server refuses such a change.
        if data == Data::Stock {
            assert!(admin.ask(&["ACL", "SETUSER", "default", "-slaveof"]).is_ok());
            let problem = pair.await_problem("sentinel-access", Severity::Warning, &[pair.replica]);
            assert_eq!(problem.remedy, "Give the sentinels' ACL user +slaveof there.");
            assert!(admin.ask(&["ACL", "SETUSER", "default", "+slaveof"]).is_ok());
            pair.await_healthy();
        } else {
            let refusal = admin.ask(&["VEDETTE", "CHECK", "mymaster", "no address"]);
            assert!(refusal.error().is_some_and(|error| error.contains("host:port")), "{refusal:?}");
        }
        pair.assert_no_failover_and_no_leak();
    });
}
