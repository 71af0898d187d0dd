//! A supervised server stores its group's servers, and repeats a failed write of its state file until the disk works again.

use crate::support::bench::Bench;
use vedette::server::supervision::state::record::list;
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
                stored.iter().map(|record| (record.epoch, record.assigned_role, &record.peers)).collect();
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

#[test]
fn each_change_of_the_listed_servers_is_stored_once() {
    for order in ["VEDETTE LEASE g 1 100 0 0 1 ,", "VEDETTE FOLLOW g 1 127.0.0.1 9"] {
        let mut bench = Bench::new();
        ask(&mut bench, order);
        answer_writes(&mut bench, Ok(()));
        let mut store = |command: String| {
            ask(&mut bench, &command);
            let records = answer_writes(&mut bench, Ok(()));
            let lists = Vec::from_iter(records.iter().map(|record| list(&record.servers)));
            let info = ask(&mut bench, "INFO vedette");
            assert!(lists.iter().all(|it| info.contains(&format!("vedette_servers:{it}\r\n"))), "{info}");
            lists
        };
        assert_eq!(store(format!("{order} SERVERS a:1,b:2 DOWNAFTER 300")), ["a:1,b:2"], "{order}");
        assert!(store(format!("{order} SERVERS a:1,b:2")).is_empty(), "{order}");
        assert_eq!(store(order.to_owned()), [""], "{order}");
        assert_eq!(store(format!("{order} SERVERS a:1")), ["a:1"], "{order}");
        assert_eq!(store("VEDETTE FENCE g 2".to_owned()), ["a:1"], "{order}");
        assert!(store(format!("{order} SERVERS b:2")).is_empty(), "{order}: its epoch is stale");
    }
}

#[test]
fn invalid_list_of_servers_is_refused() {
    let too_many = Vec::from_iter((1..=65).map(|port| format!("h:{port}"))).join(",");
    for servers in ["h", "h:0", "a=b:1", too_many.as_str()] {
        let reply = ask(&mut Bench::new(), &format!("VEDETTE FOLLOW g 1 127.0.0.1 9 SERVERS {servers}"));
        assert!(reply.starts_with("-ERR SERVERS must be"), "{servers}: {reply}");
    }
}
