//! Job queues and a session store: BullMQ (scripts and streams), RQ, Celery, express-session with connect-redis; and redis-py's cache.

use super::{on_both, path, run};
use crate::support::{python_with_clients, require};
use std::process::Command;

/// Runs a program of tests/lab/apps on both servers.
#[track_caller]
fn assert_same_output(interpreter: &str, script: &str, role: &[&str]) {
    let (ours, theirs) = on_both(&[], |server| {
        run(Command::new(interpreter)
            .arg(path("tests/lab/apps").join(script))
            .args(role)
            .arg(server.port.to_string()))
    });
    assert!(theirs.ends_with("\nok\n"), "on redis-server it says:\n{theirs}");
    assert_eq!(ours, theirs);
}

#[test]
fn bullmq_runs_its_jobs() {
    require(&["node-clients", "redis-server"]);
    assert_same_output("node", "bullmq.js", &[]);
}

#[test]
fn rq_runs_its_jobs() {
    let python = python_with_clients();
    assert_same_output(python.to_str().expect("a path in UTF-8"), "rq_jobs.py", &[]);
}

#[test]
fn celery_runs_its_jobs() {
    let python = python_with_clients();
    assert_same_output(python.to_str().expect("a path in UTF-8"), "celery_jobs.py", &[]);
}

#[test]
fn redis_py_caches_what_it_reads() {
    let python = python_with_clients();
    assert_same_output(python.to_str().expect("a path in UTF-8"), "redis_py.py", &["cache"]);
}

#[test]
fn express_keeps_its_sessions() {
    require(&["node-clients", "redis-server"]);
    assert_same_output("node", "sessions.mjs", &[]);
}
