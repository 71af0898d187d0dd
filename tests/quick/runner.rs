//! Tests of the parts of `tests/runner`. Shell scripts stand in for tests.

#[path = "../runner/outcome.rs"]
mod outcome;
#[expect(dead_code, reason = "only the runner handles interrupts")]
#[path = "../runner/process.rs"]
mod process;

use crate::support::{DEADLINE, eventually};
use outcome::Outcome;
use process::Finished;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

fn run(script: &str, deadline: Duration) -> Finished {
    let mut command = process::isolated_command(Path::new("sh"));
    command.args(["-c", script]);
    process::run("script", command, deadline, false).unwrap()
}

#[test]
fn a_test_that_hangs_fails_at_its_deadline() {
    let outcome = Outcome::of(&run("trap '' TERM; sleep 100000", Duration::from_millis(200)));
    assert!(matches!(&outcome, Outcome::Failed(text) if text.contains("deadline")), "{outcome:?}");
}

#[test]
fn the_cpu_time_of_a_test_includes_its_children() {
    // The child ends once the kernel has charged it ten ticks.
    let child =
        "until read -r stat </proc/self/stat && set -- $stat && [ $((${14} + ${15})) -ge 10 ]; do :; done";
    assert!(run(&format!("sh -c '{child}'; true"), DEADLINE).cpu_time >= Duration::from_millis(100));
}

#[test]
fn processes_that_a_test_leaves_are_killed() {
    let pid: u32 = run("sleep 100000 & echo $!", DEADLINE).output.trim().parse().unwrap();
    eventually("the process ends", || std::fs::read_link(format!("/proc/{pid}/exe")).is_err());
}

/// Starts itself again as a runner, and kills that.
#[test]
fn a_runner_that_is_killed_leaves_no_process() {
    if let Ok(file) = std::env::var("PID_FILE") {
        run(&format!("sleep 100000 & echo $! >'{file}'; wait"), DEADLINE);
        return;
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut runner = Command::new(std::env::current_exe().unwrap())
        .arg("a_runner_that_is_killed_leaves_no_process")
        .env("PID_FILE", file.path())
        .spawn()
        .unwrap();
    let pid = || std::fs::read_to_string(file.path()).unwrap().trim().parse::<u32>();
    eventually("the script runs", || pid().is_ok());
    runner.kill().unwrap();
    runner.wait().unwrap();
    let program = format!("/proc/{}/exe", pid().unwrap());
    eventually("the process ends", || std::fs::read_link(&program).is_err());
}

/// Starts itself again from a shell that has changed all that the runner must reset.
#[test]
fn the_environment_does_not_depend_on_the_caller() {
    if std::env::var_os("AWS_PROFILE").is_none() {
        let script = format!(
            "trap '' HUP INT; umask 077; AWS_PROFILE=caller https_proxy=caller LC_ALL=caller VEDETTE_USER=caller \
             VEDETTE_SEEDS=7 '{}' the_environment_does_not_depend_on_the_caller",
            std::env::current_exe().unwrap().display()
        );
        let output = run(&script, DEADLINE).output;
        assert!(output.contains("ok. 1 passed"), "{output}");
        return;
    }
    let output = run("env; umask; kill -HUP $$; echo survived", DEADLINE).output;
    assert!(output.ends_with("\n0022\n"), "{output}");
    assert!(output.contains("VEDETTE_SEEDS=7") && !output.contains("=caller"), "{output}");
}

#[test]
fn a_missing_requirement_hides_no_failure() {
    let outcome = |rest| Outcome::of(&run(&format!("echo 'NOT RUN: needs x: install it'; {rest}"), DEADLINE));
    for rest in ["echo 'test result: ok.'", "exit 101"] {
        assert_eq!(outcome(rest), Outcome::NotRun([("x".to_owned(), "install it".to_owned())].into()));
    }
    for rest in ["echo thread panicked at here; exit 101", "kill -KILL $$"] {
        assert!(matches!(outcome(rest), Outcome::Failed(_)), "{rest}");
    }
}

#[test]
fn a_test_that_exits_early_has_not_passed() {
    assert!(matches!(Outcome::of(&run("exit 0", DEADLINE)), Outcome::Failed(_)));
}
