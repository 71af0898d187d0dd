//! Discovers the master as a client does: by querying the sentinels and subscribing to +switch-master.

use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget};
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::stdx::time::Instant;
use crate::io::net::sentinel_query::master_of;
use crate::io::process::clock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

const REDIAL: Duration = Duration::from_millis(100);
/// Idle time after which a subscription is reconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The latest known master.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KnownMaster {
    pub(super) master: Option<Address>,
    /// Time of the first +switch-master message.
    pub(super) switched_at: Option<Instant>,
}

/// Subscribes to every sentinel until dropped.
pub(super) struct Discovery {
    target: DrillTarget,
    known: watch::Sender<KnownMaster>,
    _listeners: JoinSet<()>,
}

impl Discovery {
    pub(super) fn start(target: &DrillTarget) -> Self {
        let (known, _) = watch::channel(KnownMaster::default());
        let mut listeners = JoinSet::new();
        for sentinel in &target.sentinels {
            listeners.spawn(listen(target.clone(), sentinel.clone(), known.clone()));
        }
        Discovery { target: target.clone(), known, _listeners: listeners }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<KnownMaster> {
        self.known.subscribe()
    }

    pub(super) fn known(&self) -> KnownMaster {
        self.known.borrow().clone()
    }

    /// Queries the sentinels in turn, as a reconnecting client does.
    pub(super) async fn ask(&self) -> Option<Address> {
        let found = ask(&self.target).await;
        if let Some(found) = &found {
            self.known.send_if_modified(|known| {
                let changed = known.master.as_ref() != Some(found);
                if changed {
                    known.master = Some(found.clone());
                }
                changed
            });
        }
        found
    }
}

pub(super) async fn ask(target: &DrillTarget) -> Option<Address> {
    for sentinel in &target.sentinels {
        if let Some(address) = ask_one(target, sentinel).await {
            return Some(address);
        }
    }
    None
}

/// The master address that this sentinel reports.
pub(super) async fn ask_one(target: &DrillTarget, sentinel: &Address) -> Option<Address> {
    let mut client = target.to_sentinel(sentinel, CONNECT_DEADLINE).await.ok()?;
    master_of(&mut client, &target.group, CALL_DEADLINE).await.ok()
}

async fn listen(target: DrillTarget, sentinel: Address, known: watch::Sender<KnownMaster>) {
    loop {
        if let Ok(mut client) = target.to_sentinel(&sentinel, CONNECT_DEADLINE).await
            && client.call(&["SUBSCRIBE", "+switch-master"], CALL_DEADLINE).await.is_ok()
        {
            while let Ok(reply) = client.read(IDLE_TIMEOUT).await {
                if let Some((from, to)) = parse_switch(&reply, &target.group) {
                    let now = clock::mono();
                    known.send_if_modified(|known| {
                        // Every sentinel publishes the same switch. Accept only a switch away from the
                        // current master.
                        let changed = known.master.as_ref().is_none_or(|master| *master == from);
                        if changed {
                            known.master = Some(to);
                        }
                        known.switched_at.get_or_insert(now);
                        changed
                    });
                }
            }
        }
        tokio::time::sleep(REDIAL).await;
    }
}

/// Parses a +switch-master message: `group old-host old-port new-host new-port`.
fn parse_switch(reply: &Reply, group: &str) -> Option<(Address, Address)> {
    let [kind, _, payload] = reply.as_array()? else { return None };
    if kind.as_str() != Some("message") {
        return None;
    }
    let fields: Vec<&str> = payload.as_str()?.split(' ').collect();
    let [name, old_host, old_port, host, port] = fields[..] else { return None };
    let address = |host: &str, port: &str| Some(Address::new(host, port.parse().ok()?));
    if name != group {
        return None;
    }
    Some((address(old_host, old_port)?, address(host, port)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_of_other_groups_are_ignored() {
        let message = |payload: &str| {
            Reply::Array(
                ["message", "+switch-master", payload].map(|w| Reply::Bulk(w.as_bytes().to_vec())).to_vec(),
            )
        };
        let parsed = parse_switch(&message("m 10.0.0.1 1 10.0.0.2 2"), "m");
        assert_eq!(parsed, Some((Address::new("10.0.0.1", 1), Address::new("10.0.0.2", 2))));
        assert_eq!(parse_switch(&message("other 10.0.0.1 1 10.0.0.2 2"), "m"), None);
        assert_eq!(parse_switch(&message("m 10.0.0.1"), "m"), None);
    }
}
