//! Groups that a running fleet cannot add are reported, and the maximum number of groups fits in a Raft
//! snapshot.

use super::{head, host, masters};
use crate::support::fleet::Daemon;
use crate::support::{eventually_with_logs, free_port, vedette};
use std::fs;
use vedette::base::model::{Address, ReplId, RunId};
use vedette::sentinel::consensus::MAX_STATE;
use vedette::sentinel::fleet::command::Command;
use vedette::sentinel::ledger::decision::{Decision, Entry};
use vedette::sentinel::ledger::settings::group::Settings;
use vedette::sentinel::ledger::{Ancestor, GROUPS_MAX, Ledger};

/// A fleet of one whose groups point at a loopback port where nothing listens.
struct SingleSentinel {
    process: Daemon,
    dir: tempfile::TempDir,
}

impl SingleSentinel {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let args = vec!["sentinel".to_owned(), dir.path().join("sentinel.yaml").display().to_string()];
        SingleSentinel {
            process: Daemon::new("sentinel".into(), free_port(), vedette(), args, dir.path().join("log")),
            dir,
        }
    }

    fn start_with(&mut self, masters: &str) {
        self.process.kill();
        let text = format!("{}{masters}", head(self.dir.path(), self.process.port));
        fs::write(self.dir.path().join("sentinel.yaml"), text).unwrap();
        self.process.start();
    }

    fn await_log(&self, text: &str) {
        eventually_with_logs(text, || self.process.log(), || self.process.log().contains(text));
    }
}

#[test]
fn a_configured_group_whose_address_is_taken_is_reported() {
    let (mut sentinel, port) = (SingleSentinel::new(), free_port());
    sentinel.start_with(&masters(0..1, port));
    sentinel.await_log("+monitor master g0 ");
    sentinel.start_with(&masters(0..1, port).replace("g0", "renamed"));
    sentinel.await_log(&format!(
        "'renamed' of the configuration file is not monitored: {}:{port} belongs to the group 'g0'",
        host(0)
    ));
}

#[test]
fn a_configured_group_that_does_not_fit_is_reported() {
    let (mut sentinel, port) = (SingleSentinel::new(), free_port());
    // These groups have no servers; the long timeout keeps them from raising events.
    let quiet = |groups| masters(groups, port).replace(" }", ", down-after-milliseconds: 3600000 }");
    sentinel.start_with(&quiet(0..GROUPS_MAX));
    sentinel.await_log(&format!("+monitor master g{} ", GROUPS_MAX - 1));
    let limit = format!("No more than {GROUPS_MAX} groups can be monitored; remove a group");
    sentinel.start_with(&quiet(GROUPS_MAX..GROUPS_MAX + 1));
    sentinel.await_log(&format!("'g{GROUPS_MAX}' of the configuration file is not monitored: {limit}"));
}

#[test]
fn max_groups_with_long_host_names_fit_a_snapshot_and_more_are_refused() {
    let name = "payments-session-cache-0000";
    let pod = |n| Address::new(format!("{name}-{n}.redis.production.svc.cluster.local"), 6379);
    let settings = Settings::with_quorum(2);
    let mut decisions =
        vec![Decision::Monitor { group: name.into(), address: pod(0), settings, configured: true }];
    decisions.extend((1..3).map(|n| Decision::AddReplica { group: name.into(), address: pod(n) }));
    let mut ledger = Ledger::default();
    ledger.apply(1, &Entry { at_ms: 1, by: 1, decisions });
    let mut group = ledger.groups[name].clone();
    let (run_id, repl_id) = (RunId::parse(&"a".repeat(40)).unwrap(), ReplId::parse(&"b".repeat(40)).unwrap());
    group.sets[0].members = (1..3).map(|n| (pod(n), run_id.clone())).collect();
    let record =
        serde_json::json!({ "run_id": run_id, "node": "c".repeat(40), "listed_as": "10.100.200.100:6379" });
    group.servers = (0..3).map(|n| (pod(n), serde_json::from_value(record.clone()).unwrap())).collect();
    group.ancestors = (0..8).map(|_| Ancestor::new(repl_id.clone(), 1 << 40)).collect();
    (group.run_id, group.history) = (Some(run_id), Some(repl_id));
    ledger.groups = (0..GROUPS_MAX).map(|n| (format!("{name}-{n}"), group.clone())).collect();
    ledger.configured = ledger.groups.keys().cloned().collect();
    let bytes = ledger.encode().len();
    // The rest is for events, incident records and dead letters.
    assert!(bytes < MAX_STATE * 3 / 4, "{bytes} bytes");
    let one_more = Command::Monitor { name: "one-more".into(), address: pod(9), quorum: 1 };
    let refusal = one_more.decisions(&ledger).unwrap_err();
    assert!(
        refusal.starts_with("ERR No more than ") && refusal.contains("groups can be monitored; "),
        "{refusal}"
    );
}
