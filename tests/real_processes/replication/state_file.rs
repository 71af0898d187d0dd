//! A supervised server repeats a failed write of its state file until the disk works again.

use crate::support::bench::Bench;
use vedette::server::supervision::state::{AssignedRole, Record};
use vedette::server::{Action, Input};

/// Advances the clock by 25 s, answers each write of the state file with `result`, and returns the records.
fn answer_writes(bench: &mut Bench, result: Result<(), &str>) -> Vec<Record> {
    let mut records = Vec::new();
    for _ in 0..250 {
        for action in bench.tick() {
            if let Action::Keep { ticket, record } | Action::KeepWithGroupId { ticket, record, .. } = action {
                let result = result.map_err(str::to_owned);
                bench.server.handle(bench.now, Input::Kept { ticket, result }, &mut Vec::new());
                records.push(record);
            }
        }
    }
    records
}

fn ask(bench: &mut Bench, line: &str) -> String {
    bench.reconnect();
    String::from_utf8(bench.ask(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())).unwrap()
}

#[test]
fn failed_write_is_repeated_in_every_role() {
    for id in [String::new(), format!(" GROUPID {}", "a".repeat(32))] {
        for (order, role) in [
            ("FENCE g 2", AssignedRole::Still),
            ("PROMOTE g 2", AssignedRole::Master),
            ("FOLLOW g 2 127.0.0.1 9", AssignedRole::Replica),
        ] {
            let mut bench = Bench::new();
            assert_eq!(ask(&mut bench, &format!("VEDETTE FENCE g 1{id}")), "");
            answer_writes(&mut bench, Ok(()));
            ask(&mut bench, &format!("VEDETTE {order}{id}"));
            let failed = answer_writes(&mut bench, Err("no space"));
            assert_eq!(failed.len(), 3, "{order}: one attempt every 10 s");
            assert!(ask(&mut bench, "INFO vedette").contains("vedette_state:"), "{order}");

            let stored = answer_writes(&mut bench, Ok(()));
            let stored: Vec<_> =
                stored.iter().map(|record| (record.epoch, record.told, &record.peers)).collect();
            assert_eq!(stored, [(2, role, &failed[0].peers)], "{order}");
            assert!(!ask(&mut bench, "INFO vedette").contains("vedette_state:"), "{order}");
        }
    }
}

#[test]
fn release_cancels_the_repeated_write() {
    let mut bench = Bench::new();
    ask(&mut bench, "VEDETTE FENCE g 1");
    answer_writes(&mut bench, Ok(()));
    ask(&mut bench, "VEDETTE PROMOTE g 2");
    assert!(!answer_writes(&mut bench, Err("no space")).is_empty());
    ask(&mut bench, "VEDETTE RELEASE g");
    assert_eq!(answer_writes(&mut bench, Ok(())), []);
}
