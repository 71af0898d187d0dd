//! The table of three sentinels, fed with their reports, and the format of a report.

use super::*;
use crate::base::model::TlsFault;
use crate::base::stdx::Rng;

const IDS: [NodeId; 3] = [1, 2, 3];

fn server() -> Address {
    Address::new("10.0.0.2", 6379)
}

fn broken(cause: Cause, is_link_usable: bool) -> Proof<AccessFault> {
    Proof::Broken(AccessFault { cause, is_link_usable })
}

/// The table after `seconds` in which `change` has edited each healthy report. It returns whether that is sent.
fn table_after(seconds: u64, change: impl Fn(u64, NodeId, &mut Report) -> bool) -> Readiness {
    let roster = Roster { running: IDS.into(), voters: IDS.into(), reporting: BTreeSet::new() };
    let mut table = Readiness::default();
    for second in 0..=seconds {
        let now = Instant::from_millis(second * 1000);
        for id in IDS {
            let mut report =
                Report { linked: IDS.into_iter().filter(|it| *it != id).collect(), ..Report::default() };
            if change(second, id, &mut report) {
                table.record(now, id, report);
            }
        }
        table.find_faults(now, &roster);
    }
    table
}

fn kinds(table: &Readiness) -> Vec<String> {
    table
        .problems(&Ledger::default())
        .into_iter()
        .map(|it| format!("{} {}", it.kind, it.severity.name()))
        .collect()
}

#[test]
fn a_cut_between_followers_leaves_them_without_a_majority() {
    let cut = |_, id, report: &mut Report| {
        report.linked.retain(|peer| id + peer != 5);
        true
    };
    assert!(kinds(&table_after(4, cut)).is_empty());
    let table = table_after(5, cut);
    assert_eq!(kinds(&table), ["sentinel-link warning"]);
    assert_eq!(IDS.map(|id| table.votes_for(id, IDS.into_iter())), [3, 2, 2]);
    assert_eq!(table.votes_for(2, [2, 3].into_iter()), 1);
}

#[test]
fn a_restart_of_a_sentinel_or_a_server_is_no_fault() {
    for seconds in 0..40 {
        let table = table_after(seconds, |second, id, report| {
            // Each sentinel notices the return a little later than the one before.
            if (3..30 + id).contains(&second) {
                report.linked.remove(&3);
                report.servers.insert(server(), broken(Cause::Silent, false));
            }
            id != 3 || !(3..30).contains(&second)
        });
        assert!(kinds(&table).is_empty() && !table.affects_failovers(), "after {seconds} s");
    }
}

#[test]
fn only_a_fault_of_the_open_link_blocks_a_sentinel() {
    for is_link_usable in [false, true] {
        let table = table_after(12, |_, id, report| {
            report.servers.extend((id == 3).then(|| (server(), broken(Cause::Credentials, is_link_usable))));
            true
        });
        assert_eq!(kinds(&table), ["sentinel-access warning"]);
        assert_eq!(table.is_blocked(3, &server()), !is_link_usable);
        assert_eq!(IDS.map(|id| table.can_use(id, &server())), [true, true, is_link_usable]);
    }
}

#[test]
fn a_server_refuses_new_connections_only_if_no_sentinel_gets_one() {
    for (refused, expected) in [(&[1, 2][..], false), (&IDS, true)] {
        let table = table_after(0, |_, id, report| {
            report
                .servers
                .extend(refused.contains(&id).then(|| (server(), broken(Cause::Credentials, true))));
            true
        });
        assert_eq!(table.refuses_new_connections(&server()), expected);
    }
}

#[test]
fn a_command_that_all_sentinels_lack_is_one_finding() {
    let table = table_after(5, |_, _, report| {
        report.servers.insert(server(), broken(Cause::Denied { rule: "slaveof".into() }, false));
        true
    });
    let [problem] = table.problems(&Ledger::default()).try_into().unwrap();
    let evidence =
        "Sentinel 1, sentinel 2 and sentinel 3 cannot use 10.0.0.2:6379: SLAVEOF is not permitted.";
    assert_eq!(problem.evidence, evidence);
    assert_eq!(problem.remedy, "Give the sentinels' ACL user +slaveof there.");
}

#[test]
fn a_server_whose_info_no_sentinel_can_read_is_blocked_for_all() {
    let table = table_after(5, |_, _, report| {
        report.servers.insert(server(), broken(Cause::NoInfo, false));
        true
    });
    assert!(table.affects_failovers() && IDS.iter().all(|id| table.is_blocked(*id, &server())));
}

#[test]
fn a_link_that_one_side_can_restore_is_only_a_notice() {
    for (failing, expected) in [(&[2][..], "sentinel-link notice"), (&[2, 3], "sentinel-link warning")] {
        let table = table_after(5, |_, id, report| {
            report.dial_faults.extend(failing.contains(&id).then(|| (5 - id, "refused".to_owned())));
            true
        });
        assert_eq!(kinds(&table), [expected]);
        assert!(!table.affects_failovers());
    }
}

#[test]
fn a_report_that_is_not_refreshed_proves_nothing_and_becomes_a_problem() {
    let roster = Roster { running: IDS.into(), voters: IDS.into(), reporting: [2].into() };
    let mut table = table_after(0, |_, _, _| true);
    assert!(table.can_use(2, &server()));
    table.find_faults(Instant::from_millis(5000), &roster);
    assert!(!table.can_use(2, &server()) && kinds(&table).is_empty());
    table.find_faults(Instant::from_millis(20_000), &roster);
    assert_eq!(kinds(&table), ["sentinel-unchecked warning"]);
}

#[test]
fn a_broken_disk_has_no_vote() {
    let table = table_after(5, |_, id, report| {
        report.disk_fault = (id == 2).then(|| "No space left on device".to_owned());
        true
    });
    assert_eq!(kinds(&table), ["sentinel-disk warning"]);
    assert_eq!(IDS.map(|id| table.votes_for(id, IDS.into_iter())), [2, 0, 2]);
}

#[test]
fn repeated_exits_count_as_a_broken_disk() {
    let roster = Roster { running: IDS.into(), voters: IDS.into(), reporting: BTreeSet::new() };
    for (exits, expected) in [(1, Vec::new()), (10, Vec::from_iter(5..14))] {
        let (mut table, mut broken_at) = (Readiness::default(), Vec::new());
        for second in 0..20 {
            let now = Instant::from_millis(second * 1000);
            if second < exits {
                assert_eq!(table.note_disk_exit(now, 2), second == 0);
            }
            table.find_faults(now, &roster);
            broken_at.extend((kinds(&table) == ["sentinel-disk warning"]).then_some(second));
        }
        assert_eq!(broken_at, expected);
        assert!(table.note_disk_exit(Instant::from_millis(20_000), 2));
    }
}

const LEVEL_10: &[u8] = include_bytes!("../../../../tests/released/level-10/readiness-report.json");

#[test]
fn a_proxy_counts_while_any_sentinel_reports_it() {
    let reported_until = |last| {
        table_after(10, move |second, id, report| {
            report.proxied_groups.extend((id == 3 && second <= last).then(|| "cache".to_owned()));
            true
        })
    };
    assert!(reported_until(10).has_transparent_proxy("cache"));
    assert!(!reported_until(10).has_transparent_proxy("jobs"));
    assert!(!reported_until(9).has_transparent_proxy("cache"));
}

#[test]
fn the_report_of_level_10_is_read_and_written_unchanged() {
    let servers = [
        (Address::new("a", 1), Proof::Unknown),
        (Address::new("b", 1), broken(Cause::Tls { fault: TlsFault::Expired }, true)),
        (Address::new("c", 1), broken(Cause::Denied { rule: "slaveof".into() }, false)),
    ];
    let report = Report {
        linked: [2, 3].into(),
        dial_faults: [(2, "refused".to_owned())].into(),
        servers: servers.into(),
        is_truncated: true,
        disk_fault: Some("full".to_owned()),
        proxied_groups: ["cache".to_owned()].into(),
        ..Report::default()
    };
    assert_eq!(Report::decode(LEVEL_10).as_ref(), Some(&report));
    assert_eq!(report.encode(), LEVEL_10.trim_ascii_end());
    let later = br#"{"servers":{"a:1":{"broken":{"cause":"later","is_link_usable":false}}},"more":1}"#;
    assert_eq!(*Report::decode(later).unwrap().access(&Address::new("a", 1)), broken(Cause::Other, false));
}

#[test]
fn a_mutated_report_is_refused_or_round_trips() {
    for seed in 0..3000 {
        let (mut rng, mut bytes) = (Rng::with_seed(seed), LEVEL_10.to_vec());
        let (at, from) = (rng.usize(..bytes.len()), rng.usize(..bytes.len()));
        match seed % 3 {
            0 => bytes.truncate(at),
            1 => bytes[at] = rng.u8(..),
            _ => bytes.insert(at, bytes[from]),
        }
        if let Some(report) = Report::decode(&bytes) {
            assert_eq!(Report::decode(&report.encode()), Some(report), "seed {seed}");
        }
    }
}
