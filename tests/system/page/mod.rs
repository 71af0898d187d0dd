//! Tests the status page of a real fleet in headless Chromium. A script drives the page while this module
//! injects faults.

mod clusters;
mod versions;

use crate::support::fleet::{Daemon, Fleet, PATIENT_RAFT};
use crate::support::{DEADLINE, external, require};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

const SECRET: &str = "a long enough secret";

/// Kills the script when dropped.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a script of this folder and passes each line of its output to `on_line`. Returns the lines.
fn run_script(name: &str, args: &[&str], mut on_line: impl FnMut(&str)) -> Result<Vec<String>, String> {
    require(&["python3", "chromium"]);
    let child = external("python3")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/page").join(name))
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .unwrap();
    let mut script = Script(child);
    let lines = BufReader::new(script.0.stdout.take().unwrap()).lines();
    let output: Vec<String> = lines.map(Result::unwrap).inspect(|line| on_line(line)).collect();
    let is_done = script.0.wait().unwrap().success() && output.last().is_some_and(|line| line == "done");
    if is_done { Ok(output) } else { Err(output.join("\n")) }
}

/// The `http` address in a sentinel's configuration.
fn page_of(fleet: &Fleet, sentinel: usize) -> String {
    let config = fleet.dir.path().join(format!("sentinel-{}.yaml", sentinel + 1));
    let text = std::fs::read_to_string(config).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("http: ")).unwrap();
    format!("http://{line}/")
}

/// A fleet whose pages have a user who may act, and the directory of that user's secret.
fn fleet_with_operator() -> (Fleet, tempfile::TempDir) {
    let secrets = tempfile::tempdir().unwrap();
    let secret = secrets.path().join("ops.secret");
    std::fs::write(&secret, format!("{SECRET}\n")).unwrap();
    std::fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let extra = format!(
        "http-view: anybody\nhttp-users:\n  - name: ops\n    secret-file: {}\n    may: act\n{PATIENT_RAFT}",
        secret.display()
    );
    (Fleet::builder().extra(extra).down_after_ms(5000).start(), secrets)
}

/// Runs a case of `actions.py` on the page of a follower.
fn run_case(case: &str) {
    let (fleet, _secrets) = fleet_with_operator();
    let follower = (fleet.leader() + 1) % 3;
    let pid = |daemon: &Daemon| daemon.pid().as_raw_nonzero().to_string();
    let (url, sentinel) = (page_of(&fleet, follower), pid(&fleet.sentinels[follower]));
    let servers = Vec::from_iter(fleet.data.iter().map(|server| format!("{}={}", server.port, pid(server))));
    let args = [case, &url, "ops", SECRET, &sentinel, &servers.join(",")];
    run_script("actions.py", &args, |_| ()).unwrap_or_else(|output| panic!("{output}\n{}", fleet.logs()));
}

/// One test for each case of `actions.py`.
macro_rules! cases {
    ($($case:ident,)*) => {
        $(#[test]
        fn $case() {
            run_case(stringify!($case));
        })*
    };
}

cases! {
    actions_show_their_outcome,
    planned_switchover_shows_no_alarm,
    dialog_states_the_risk_of_a_lost_master,
    stale_confirmation_is_refused,
    cancel_cancels,
    many_tabs_do_not_block_an_action,
    page_recovers_from_an_error_page,
    page_recovers_from_dropped_connections,
}

#[test]
fn page_shows_and_triggers_a_failover() {
    let (mut fleet, _secrets) = fleet_with_operator();
    let first = fleet.master().unwrap();
    // Use a follower: its page shows the same state and forwards actions to the leader.
    let follower = (fleet.leader() + 1) % 3;
    let args = [&page_of(&fleet, follower), &first.to_string(), "ops", SECRET];
    let output = run_script("person.py", &args, |line| {
        if line == "kill the master" {
            let index = fleet.index_of(first);
            fleet.data[index].kill();
        }
    });
    let output = output.unwrap_or_else(|output| panic!("{output}\n{}", fleet.logs()));
    let moved: u16 = output.iter().find_map(|line| line.strip_prefix("moved to ")).unwrap().parse().unwrap();
    fleet.wait("every sentinel reports the master that the page shows", DEADLINE, || {
        fleet.sentinels.iter().all(|sentinel| fleet.named_by(sentinel) == Some(moved))
    });
}
