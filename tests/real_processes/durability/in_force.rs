//! A mode from the configuration file on real processes, and what `vedette status` says about missing conditions.

use crate::support::fleet::{Fleet, GROUP, PATIENT_RAFT, info_field};
use crate::support::{DEADLINE, Wire, vedette};
use rustix::process::Signal;
use std::process::Command;

/// Waits until `vedette status` exits with `code` and prints `text`.
fn await_status(fleet: &Fleet, code: i32, text: &str) {
    let sentinel = format!("127.0.0.1:{}", fleet.sentinels[0].port);
    fleet.wait(&format!("status {code} with {text:?}"), DEADLINE, || {
        let output = Command::new(vedette()).args(["status", "--sentinel", &sentinel]).output().unwrap();
        let words: Vec<&str> = std::str::from_utf8(&output.stdout).unwrap().split_whitespace().collect();
        output.status.code() == Some(code) && words.join(" ").contains(text)
    });
}

#[test]
fn a_new_synchronous_group_acknowledges_no_write_before_it_has_a_replica() {
    let plan = Fleet::builder()
        .nodes(2)
        .sentinels(1)
        .down_after_ms(500)
        .directive("require-supervision", "yes")
        .extra("    durability: sync\n");
    let mut fleet = plan.data_only();
    let master = fleet.data[0].port;
    fleet.data[1].kill();
    plan.add_sentinels(&mut fleet);
    fleet.wait("the master gives up waiting for a replica", DEADLINE, || {
        Wire::once(master, &["SET", "lock", "1"])
            .is_some_and(|reply| reply.error().expect("no acknowledgement").starts_with("NOREPLICAS"))
    });
    await_status(&fleet, 1, "writes-refused");
    fleet.data[1].start();
    fleet.write(master, &["SET", "lock", "1"]);
    await_status(&fleet, 0, "Durability: sync,");
}

#[test]
fn a_reload_applies_the_mode_and_a_missing_condition_then_makes_the_group_unhealthy() {
    let fleet = Fleet::builder()
        .nodes(2)
        .sentinels(1)
        .extra(format!("    durability: async\n{PATIENT_RAFT}"))
        .start();
    await_status(&fleet, 0, "NOTICE require-supervision");
    await_status(&fleet, 0, "Add `require-supervision yes`");

    let file = fleet.dir.path().join("sentinel-1.yaml");
    let edited = std::fs::read_to_string(&file).unwrap().replace("durability: async", "durability: sync");
    std::fs::write(&file, edited).unwrap();
    await_status(&fleet, 1, "the sentinels have not committed it");
    assert_eq!(info_field(fleet.data[0].port, "vedette_durability").as_deref(), Some("async"));
    fleet.sentinels[0].signal(Signal::HUP);
    await_status(&fleet, 1, "Durability: sync,");
    await_status(&fleet, 1, &format!("Unhealthy: {GROUP} needs attention (require-supervision)"));

    for server in &fleet.data {
        fleet.write(server.port, &["CONFIG", "SET", "require-supervision", "yes"]);
    }
    await_status(&fleet, 0, "Healthy");
}
