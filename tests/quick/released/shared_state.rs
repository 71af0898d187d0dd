//! The shared state at feature level 9: its log entries, and version 2 of a server's file.

use crate::support::bench::Bench;
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::ledger::decision::Entry;

/// The entries create a user and two tombstones, drop the older tombstone, and merge a part of a server's state that
/// still has that user.
#[test]
fn log_entries_keep_their_bytes_and_their_effect() {
    let mut ledger = Ledger::default();
    for (index, line) in (1..).zip(include_str!("../../released/level-9/shared-state.bin").lines()) {
        let entry = Entry::decode(line.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(entry.encode().unwrap()).unwrap(), line);
        ledger.apply(index, &entry);
        assert_eq!(Ledger::decode(&ledger.encode()).unwrap(), ledger);
    }
    let state = ledger.shared_state(&ledger.groups["orders"]).unwrap();
    assert_eq!(Vec::from_iter(state.users.keys()), ["ada", "cy", "eve"]);
    assert_eq!((state.compacted, state.revision), (1_800_000_000_000, 1_800_000_000_010));
    assert!(String::from_utf8_lossy(&ledger.encode()).contains(r#""bytes":191,"#));
}

/// The journal has three lines and an interrupted one. Its digests of the files' lines must stay valid, or an upgrade
/// would look like an edit.
#[test]
fn a_journal_tells_an_edited_line_from_an_unchanged_one() {
    for (password, is_own, admitted) in [
        ("file", true, "latest"),
        ("group", true, "group"),
        ("edited", true, "edited"),
        ("edited", false, "latest"),
    ] {
        let mut bench = Bench::new();
        let file = format!("user bob on >file ~* +@read +ping\nuser shop on >{password} ~* +@read +ping\n");
        bench.server.load_users(&file, "users.acl").unwrap();
        bench
            .server
            .restore_shared_file(include_bytes!("../../released/level-9/vedette.shared"), is_own)
            .unwrap();
        assert!(
            !String::from_utf8_lossy(&bench.ask(&[b"VEDETTE", b"GETSHARED", b"orders"])).contains("gone")
        );
        assert!(bench.ask(&[b"CONFIG", b"GET", b"hz"]).ends_with(b"20\r\n"));
        for (user, expected) in [("bob", "group"), ("shop", admitted)] {
            let logins = ["file", "group", "latest", "edited"].into_iter();
            let works = |it: &&str| bench.ask(&[b"AUTH", user.as_bytes(), it.as_bytes()]) == b"+OK\r\n";
            assert_eq!(Vec::from_iter(logins.filter(works)), [expected], "{user} with {password}");
        }
    }
}
