//! Runs the readiness checks that need this process's own sockets and disk: new connections to the peers, and a test
//! write beside the Raft log.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::NodeId;
use crate::io::disk::write_test;
use crate::io::process::machine;
use crate::sentinel::fleet::readiness::ProcessChecks;
use crate::sentinel::io::peer_link::PeerLinks;
use std::collections::BTreeMap;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::JoinSet;

/// Times are counted in calls of `tick`, so that a pause of this process does not count.
const INTERVAL_TICKS: u32 = 10;
const RETRY_TICKS: u32 = 2;
const WRITE_TICKS_MAX: u32 = 8;
/// The log's file is sparse, so the commits of a failover need new blocks.
const FREE_MEGABYTES_MIN: u64 = 2;

#[derive(Default)]
pub(crate) struct ReadinessChecks {
    dials: Repeated<BTreeMap<NodeId, String>>,
    disk: Repeated<Option<String>>,
}

impl ReadinessChecks {
    /// Starts the checks that are due, and returns the results so far. Call it every second.
    pub(crate) fn tick(&mut self, config: &SentinelConfig, peers: &PeerLinks) -> ProcessChecks {
        self.dials.tick(|| {
            let checks = JoinSet::from_iter(peers.dial_checks());
            async { checks.join_all().await.into_iter().flatten().collect() }
        });
        self.disk.tick(|| {
            let dir = config.dir.clone();
            async move { write_test::fault(&dir, FREE_MEGABYTES_MIN).await }
        });
        let hangs = self.disk.running.is_some() && self.disk.ticks >= WRITE_TICKS_MAX;
        ProcessChecks {
            dial_faults: self.dials.faults.clone(),
            disk_fault: hangs.then(|| "it does not finish".to_owned()).or_else(|| self.disk.faults.clone()),
            machine: machine::name().map(str::to_owned),
            ..ProcessChecks::default()
        }
    }
}

/// A check of which at most one runs at a time. The default of `T` means that it has found no fault.
#[derive(Default)]
struct Repeated<T> {
    faults: T,
    running: Option<oneshot::Receiver<T>>,
    /// Since the last start.
    ticks: u32,
}

impl<T: Default + PartialEq + Send + 'static> Repeated<T> {
    fn tick<F: Future<Output = T> + Send + 'static>(&mut self, start: impl FnOnce() -> F) {
        self.ticks = self.ticks.saturating_add(1);
        match self.running.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(result) => (self.faults, self.running) = (result.unwrap_or_default(), None),
            None => {}
        }
        if self.ticks >= if self.faults == T::default() { INTERVAL_TICKS } else { RETRY_TICKS } {
            let ((sender, receiver), check) = (oneshot::channel(), start());
            // The receiver is dropped only when the sentinel stops.
            tokio::spawn(async move { _ = sender.send(check.await) });
            (self.running, self.ticks) = (Some(receiver), 0);
        }
    }
}
