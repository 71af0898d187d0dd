//! Table tests of the wanted states, and of the commands that demote a stock server.

use super::table::{RoleTable, Untouched};
use super::wanted::Wanted;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::fixture::{FOLLOWING, FROZEN, Fixture, MASTER, REPLICA, at, maintenance};

const STRAY: &str = "role:slave\nmaster_host:h\nmaster_port:9\nmaster_link_status:down";

type Change = fn(&mut Fixture);
const NO_CHANGE: Change = |_| {};

#[test]
fn the_first_matching_row_gives_a_servers_wanted_state() {
    let group_maintenance: Change = |it| it.group().policy.pause = Some(maintenance());
    let server_maintenance: Change = |it| _ = it.group().policy.instances.insert(at(REPLICA), maintenance());
    let rows: &[(u16, &str, Change, Result<Wanted, Untouched>)] = &[
        (MASTER, "role:master", NO_CHANGE, Err(Untouched::Master)),
        (MASTER, STRAY, NO_CHANGE, Err(Untouched::Master)),
        (MASTER, FROZEN, NO_CHANGE, Ok(Wanted::Master { epoch: 1 })),
        (MASTER, FROZEN, group_maintenance, Ok(Wanted::Master { epoch: 1 })),
        (MASTER, FROZEN, Fixture::begin_switchover, Err(Untouched::OpenAttempt)),
        (REPLICA, FOLLOWING, NO_CHANGE, Ok(Wanted::Replica)),
        (REPLICA, FOLLOWING, group_maintenance, Ok(Wanted::Replica)),
        (REPLICA, STRAY, NO_CHANGE, Ok(Wanted::Replica)),
        (REPLICA, STRAY, |it| it.disconnect(REPLICA), Err(Untouched::Unread)),
        (REPLICA, STRAY, |it| it.disconnect(MASTER), Err(Untouched::MasterDiffersFromLedger)),
        (REPLICA, STRAY, |it| it.group().confirm = true, Err(Untouched::MasterDiffersFromLedger)),
        (REPLICA, STRAY, Fixture::begin_switchover, Err(Untouched::OpenAttempt)),
        (REPLICA, STRAY, group_maintenance, Err(Untouched::GroupInMaintenance)),
        (REPLICA, STRAY, server_maintenance, Err(Untouched::ServerInMaintenance)),
        (REPLICA, FROZEN, group_maintenance, Ok(Wanted::Replica)),
        (REPLICA, FROZEN, server_maintenance, Ok(Wanted::Replica)),
        (REPLICA, "role:master\nloading:1", NO_CHANGE, Err(Untouched::ProtectedData)),
    ];
    for (row, (port, info, change, expected)) in rows.iter().enumerate() {
        let mut fixture = Fixture::new();
        fixture.show(*port, info);
        change(&mut fixture);
        let wanted = fixture.with_view(|view| {
            RoleTable { view, refusals: &Refusals::default(), outage: None }.wanted(&at(*port))
        });
        assert_eq!(wanted, *expected, "row {row}");
    }
}

#[test]
fn every_demotion_of_a_stock_master_disconnects_its_clients() {
    let proxy: Change = |it| {
        it.begin_switchover();
        it.has_transparent_proxy = true;
    };
    let refusal: Change = |it| {
        for port in [MASTER, REPLICA] {
            it.group().refusing.insert((at(port), "#command SLAVEOF not permitted".into()));
        }
    };
    let [clients, subscribers] = [false, true].map(|subscribers| Request::Disconnect { subscribers });
    let rows: &[(&str, Change, &[Request])] = &[
        ("role:master", NO_CHANGE, &[clients.clone(), subscribers]),
        ("role:master", Fixture::begin_switchover, &[clients]),
        ("role:master", proxy, &[]),
        ("role:master", refusal, &[]),
        ("role:master\nloading:1", NO_CHANGE, &[]),
        (STRAY, NO_CHANGE, &[]),
    ];
    for (wanted, command) in [
        (Wanted::Replica, Request::ReplicaOf { master: at(MASTER) }),
        (Wanted::TemporaryReplica { of: at(REPLICA), epoch: 2 }, Request::ReplicaOf { master: at(REPLICA) }),
        (Wanted::Frozen, Request::Freeze),
    ] {
        for (row, (info, change, closes)) in rows.iter().enumerate() {
            let mut fixture = Fixture::new();
            fixture.show(MASTER, info);
            fixture.show(REPLICA, "role:master");
            change(&mut fixture);
            let commands = fixture.with_view(|view| wanted.commands(view, &at(MASTER)));
            assert_eq!((&commands[0], &commands[1..]), (&command, *closes), "{wanted:?}, row {row}");
        }
    }
}
