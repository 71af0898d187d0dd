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
use slog::Logger;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, watch};
use watcher::Watcher;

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
        let sentinels = self.settings.sentinels.len();
        let (reports, mut received) = mpsc::channel(sentinels.max(1));
        for index in 0..sentinels {
            tokio::spawn(Watcher::new(self.clone(), index, reports.clone()).run());
        }
        let mut view = View::new(&self.settings.name, sentinels, self.settings.wait, &self.logger);
        while let Some((index, report)) = received.recv().await {
            view.update(index, report, Instant::now());
            publish(&view);
            *self.live_masters.lock() = view.live_masters();
        }
    }
}
