//! Follows the master of a group, or the slot map and masters of a cluster. All sentinels are asked in parallel,
//! because a sentinel often fails together with a master. The last view stays valid while none answers.

mod choice;
mod query;
mod view;
mod watcher;

pub(super) use choice::Route;
pub(super) use view::View;

use super::Settings;
use crate::io::net::dial::Dialer;
use slog::Logger;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, watch};
use watcher::Watcher;

/// What the proxy's name may stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Group,
    GroupOrCluster,
}

pub(super) struct Discovery {
    settings: Settings,
    scope: Scope,
    dialer: Dialer,
    logger: Logger,
    refresh_requests: watch::Sender<()>,
}

impl Discovery {
    pub(super) fn new(settings: &Settings, scope: Scope, dialer: &Dialer, logger: &Logger) -> Arc<Self> {
        Arc::new(Discovery {
            settings: settings.clone(),
            scope,
            dialer: dialer.clone(),
            logger: logger.clone(),
            refresh_requests: watch::Sender::new(()),
        })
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
        let mut view = View::new(&self.settings.name, sentinels, &self.logger);
        while let Some((index, report)) = received.recv().await {
            view.update(index, report, Instant::now());
            publish(&view);
        }
    }
}
