//! The pods' preStop hooks. After `kubectl apply` of a lower count, Kubernetes stops all surplus pods at once, before
//! any Job has run. A pod cannot know why it stops, but it can see that others stop too.

use super::PreStop;
use crate::base::model::Address;
use crate::base::model::status::PeerStatus;
use crate::client::Failure;
use crate::client::data::connection::{Connection, in_parallel};
use crate::client::sentinel::client::Client;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Time for the hooks of other pods to start.
const START_DELAY: Duration = Duration::from_secs(2);
/// Time for the hooks of a master's replicas to start, and then to ask it or to end.
const MASTER_DELAY: Duration = START_DELAY.saturating_mul(2);
/// One missed answer must not end the wait.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A client with this name shows that a sentinel is stopping, and it ends with the hook.
const CLIENT_NAME: &str = "vedette-pre-stop";

/// If several sentinels stop, each keeps voting until the Job has removed it or the others.
pub(super) fn sentinel(options: &PreStop) -> Result<(), Failure> {
    let started = Instant::now();
    let target = options.logins.sentinels.resolve()?;
    let announce = || {
        let mut client = Client::connect_to(&target, &options.address)?;
        client.call(&["CLIENT", "SETNAME", CLIENT_NAME]).map(|_| client)
    };
    let mut own = announce()?;
    let is_stopping = |peer: &PeerStatus| {
        let clients = Client::connect_to(&target, &peer.address).ok()?.call(&["CLIENT", "LIST"]).ok()?;
        Some(clients.as_str()?.contains(&format!(" name={CLIENT_NAME} ")))
    };
    let mut wait_until = started + START_DELAY;
    while started.elapsed() < options.timeout {
        sleep(POLL_INTERVAL);
        let Ok(status) = own.status() else {
            own = announce().unwrap_or(own);
            continue;
        };
        let others = || status.peers.iter().filter(|peer| peer.id != status.node && !peer.learner);
        let answers = in_parallel(others().filter(|peer| peer.connected), is_stopping);
        // The chart runs an odd number of sentinels, so with an even number this one may be the next to go.
        let is_half_done = others().count() % 2 == 1 && answers.contains(&Some(false));
        if answers.contains(&Some(true)) || is_half_done {
            wait_until = Instant::now() + QUIET_PERIOD;
        }
        if status.removed || Instant::now() >= wait_until {
            break;
        }
    }
    Ok(())
}

/// A stopping master must hand over to a server that stays, and needs its other replicas until then.
pub(super) fn server(options: &PreStop) -> Result<(), Failure> {
    let started = Instant::now();
    let access = options.logins.servers.load(&options.logins.sentinels)?;
    let mut own = Connection::new(&options.address, &access);
    // Rules out a promotion, and shows the other hooks that this server is stopping.
    let command = ["CONFIG", "SET", "replica-priority", "0"];
    let reply = own.exchange(&command).map_err(Failure::new)?;
    if let Some(error) = reply.error() {
        eprintln!(
            "warning: {}; without +config|set, a replica does not wait for its master's switchover",
            own.describe_refusal(&command, error)
        );
        // A replica that waited could be promoted. It stops at once instead, and a master waits for that.
        if own.info().map_err(Failure::new)?.replication().master.is_none() {
            sleep(MASTER_DELAY.min(options.timeout));
        }
        return Ok(());
    }
    let is_stopping = |address: &Address| {
        let priority = Connection::new(address, &access).directive("replica-priority").ok()??;
        Some(priority == "0")
    };
    let mut current_master = || own.info().ok()?.replication().master;
    let master = current_master();
    // A master waits longer, so that its replicas can still ask it.
    sleep((if master.is_some() { START_DELAY } else { MASTER_DELAY }).min(options.timeout));
    let Some(master) = master.filter(|master| is_stopping(master) == Some(true)) else { return Ok(()) };
    let info = Connection::new(&master, &access).info().map_err(Failure::new)?;
    let mut sync_set = info.text("vedette_sync_set").split(',').filter_map(|member| member.parse().ok());
    if sync_set.any(|member: Address| is_stopping(&member) == Some(false)) {
        while current_master().is_none_or(|now| now == master) && started.elapsed() < options.timeout {
            sleep(POLL_INTERVAL);
        }
    }
    Ok(())
}
