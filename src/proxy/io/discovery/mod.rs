//! Follows the master of a group, or the slot map and masters of a cluster. All sentinels are asked in parallel,
//! because a sentinel often fails together with a master. The last view stays valid while none answers.

mod choice;
mod probe;
mod query;
mod replicas;
mod view;
mod watcher;

pub(super) use choice::Route;
pub(super) use probe::Probe;
pub(super) use view::View;

use super::Settings;
use crate::base::model::Address;
use crate::base::model::proxy_status::ProxyStatus;
use crate::io::net::dial::Dialer;
use crate::io::process::machine;
use parking_lot::Mutex;
use slog::{Logger, info};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, watch};
use watcher::Watcher;

/// Twice the largest fleet, because sentinels that have left are asked until the proxy restarts.
const SENTINELS_MAX: usize = 64;

/// What the proxy's name may stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Group,
    /// A group whose replicas are followed too.
    GroupWithReplicas,
    GroupOrCluster,
}

pub(super) struct Discovery {
    settings: Settings,
    scope: Scope,
    dialer: Dialer,
    logger: Logger,
    refresh_requests: watch::Sender<()>,
    /// What this proxy reports about itself to the sentinels.
    report: Mutex<ProxyStatus>,
    /// The master of each group that is not down. `None` if the sentinels name no master for it.
    live_masters: Mutex<Vec<Option<Address>>>,
    /// Those that have failed several checks in a row.
    unreachable_masters: Mutex<Vec<Address>>,
}

impl Discovery {
    pub(super) fn new(settings: &Settings, scope: Scope, dialer: &Dialer, logger: &Logger) -> Arc<Self> {
        Arc::new(Discovery {
            settings: settings.clone(),
            scope,
            dialer: dialer.clone(),
            logger: logger.clone(),
            refresh_requests: watch::Sender::new(()),
            report: Mutex::new(ProxyStatus {
                name: settings.name.clone(),
                host: machine::host_name(),
                listen: settings.listen.to_string(),
                mode: if scope == Scope::GroupOrCluster { "transparent" } else { "relay" }.to_owned(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ..ProxyStatus::default()
            }),
            live_masters: Mutex::default(),
            unreachable_masters: Mutex::default(),
        })
    }

    pub(super) fn update_report(&self, change: impl FnOnce(&mut ProxyStatus)) {
        change(&mut self.report.lock());
    }

    /// Asks the sentinels before the next poll is due. Calls from many clients result in one query.
    pub(super) fn refresh(&self) {
        self.refresh_requests.send_replace(());
    }

    /// Calls `publish` after each answer or failure of a sentinel, whether or not the view has changed.
    pub(super) async fn follow(self: Arc<Self>, mut publish: impl FnMut(&View)) {
        let mut sentinels = self.settings.sentinels.clone();
        let (reports, mut received) = mpsc::channel(sentinels.len().max(1));
        let start_watcher = |index: usize, address: &Address| {
            tokio::spawn(Watcher::new(self.clone(), index, address.clone(), reports.clone()).run());
        };
        sentinels.iter().enumerate().for_each(|(index, address)| start_watcher(index, address));
        let mut view = View::new(&self.settings.name, sentinels.len(), self.settings.wait, &self.logger);
        while let Some((index, report)) = received.recv().await {
            let members = if self.settings.learns_sentinels { report.members.as_slice() } else { &[] };
            for address in new_members(&sentinels, index, members) {
                info!(self.logger, "sentinel {address} has joined the fleet");
                start_watcher(sentinels.len(), &address);
                sentinels.push(address);
                view.add_sentinel();
            }
            view.set_unreachable(&self.unreachable_masters.lock());
            view.update(index, report, Instant::now());
            publish(&view);
            *self.live_masters.lock() = view.live_masters();
        }
    }
}

/// Empty if the reporting sentinel is reached under another address than its own, as through a tunnel.
fn new_members(known: &[Address], reporter: usize, members: &[Address]) -> Vec<Address> {
    if !members.contains(&known[reporter]) {
        return Vec::new();
    }
    let new = members.iter().filter(|member| !known.contains(member));
    new.take(SENTINELS_MAX.saturating_sub(known.len())).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_learned_only_from_a_sentinel_at_its_own_address() {
        let [known, members] =
            [["a", "tunnel"], ["a", "b"]].map(|hosts| hosts.map(|host| Address::new(host, 1)));
        assert_eq!(new_members(&known, 0, &members), [Address::new("b", 1)]);
        assert!(new_members(&known, 1, &members).is_empty());
    }
}
