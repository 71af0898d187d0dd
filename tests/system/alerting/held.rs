//! A group whose failover is held: what load balancers and operators see, and manual recovery.

use super::tools::{get, get_json, http_port};
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{DEADLINE, Wire};
use std::time::Instant;

#[test]
fn held_group_gets_no_clients_until_manual_failover() {
    let mut fleet = Fleet::start();
    let (sentinel, http) = (fleet.sentinels[0].port, http_port(&fleet, 0));
    fleet.sentinel_command(sentinel, &["SENTINEL", "PAUSE", GROUP]);
    let master = fleet.master().unwrap();
    let index = fleet.index_of(master);
    let path = format!("/master/{GROUP}?address=127.0.0.1:{master}");
    fleet.wait("the master is offered to clients", DEADLINE, || {
        get(http, &path).is_some_and(|(code, _)| code == 200)
    });

    fleet.data[index].kill();
    let died = Instant::now();
    let situation = || Some(get_json(http, "/api/v1/status")?["groups"][0]["situation"].as_str()?.to_owned());
    fleet.wait("the next failover is held", DEADLINE, || situation().as_deref() == Some("held"));
    // The master restarts without a role and refuses writes.
    fleet.data[index].start();
    fleet.wait("the restarted server is up but gets no clients", DEADLINE, || {
        get(http, &path).is_some_and(|(code, text)| code == 503 && text.contains("does not have that role"))
    });
    assert_eq!(situation().as_deref(), Some("held"));

    let downtime = died.elapsed();
    let successor = fleet.data.iter().map(|process| process.port).find(|&port| port != master).unwrap();
    let to = format!("127.0.0.1:{successor}");
    // A stall on the test machine can abort the attempt, so retry. The command is refused once the failover
    // is done.
    fleet.wait("an operator's failover is done", DEADLINE, || {
        let _ = Wire::once(sentinel, &["SENTINEL", "FAILOVER", GROUP, "TO", &to]);
        fleet.master() == Some(successor)
    });
    fleet.write(successor, &["SET", "served", "again"]);
    let mut outage = None;
    fleet.wait("the incident records the outage duration", DEADLINE, || {
        let records = get_json(http, &format!("/api/incidents?group={GROUP}"));
        outage = records.and_then(|records| records[0]["outage_ms"].as_u64());
        outage.is_some()
    });
    // Timestamps are stored in whole milliseconds.
    assert!(
        outage.unwrap() + 10 >= downtime.as_millis() as u64,
        "{outage:?} ms of {downtime:?}\n{}",
        fleet.logs()
    );
}
