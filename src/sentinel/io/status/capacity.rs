//! How a sentinel divides its file descriptors, and the warnings it logs when it reaches a limit while running.

use crate::base::config::limits::GROUPS_MAX;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::stdx::time::{Duration, Instant};
use crate::io::process::machine;
use crate::sentinel::io::clients::CLIENTS_MAX;
use crate::sentinel::ledger::Ledger;
use slog::{Logger, warn};
use std::collections::BTreeSet;

/// Maximum connections that have not sent a byte yet.
const SILENT_MAX: usize = 10_000;
/// The minimum needed for the Raft log, listeners, peers and a few clients.
const OTHER_DESCRIPTORS: usize = 32;
/// Most replicas are discovered after start-up, so descriptors are requested for the maximum number of
/// groups, each with this many servers.
const SERVERS_PER_GROUP: usize = 4;
const LINES_PER_CHECK: usize = 32;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The process's file descriptors by use.
#[derive(Clone, Copy)]
pub(crate) struct Descriptors {
    pub(crate) clients: usize,
    pub(crate) pending_connections: usize,
    /// Descriptors for links, one per monitored server. The Raft log, peers and webhooks also use this share.
    links: usize,
}

impl Descriptors {
    /// Raises the soft limit. Fails if the configured servers cannot all be connected to, because a server that
    /// cannot be dialled would be reported as down.
    pub(crate) fn reserve(config: &SentinelConfig) -> Result<Self, String> {
        let servers: usize = config.masters.iter().map(|master| 1 + master.replicas.len()).sum();
        let wanted = CLIENTS_MAX + SILENT_MAX + servers + GROUPS_MAX * SERVERS_PER_GROUP;
        let total = usize::try_from(machine::raise_descriptors(wanted as u64)).unwrap_or(usize::MAX);
        if total < servers + OTHER_DESCRIPTORS {
            return Err(format!(
                "the {servers} configured servers need one file descriptor each, and the limit of this process is {total}; raise it to {wanted} (ulimit -n, or LimitNOFILE in the unit)"
            ));
        }
        // Clients must not be able to take the descriptors that the log, peers and servers need.
        let spare = total - servers;
        let (clients, silent) = (CLIENTS_MAX.min(spare / 2), SILENT_MAX.min(spare / 4));
        Ok(Descriptors { clients, pending_connections: silent, links: total - clients - silent })
    }
}

/// Logs each warning about a limit once, and again if it returns after having cleared.
pub(crate) struct LimitWarnings {
    links: usize,
    logged: BTreeSet<String>,
    checked_index: u64,
    next_check: Instant,
}

impl LimitWarnings {
    pub(crate) fn new(descriptors: Descriptors) -> Self {
        LimitWarnings {
            links: descriptors.links,
            logged: BTreeSet::new(),
            checked_index: 0,
            next_check: Instant::ZERO,
        }
    }

    pub(crate) fn check(&mut self, now: Instant, ledger: &Ledger, config: &SentinelConfig, logger: &Logger) {
        if now < self.next_check || ledger.applied == self.checked_index {
            return;
        }
        (self.next_check, self.checked_index) = (now + CHECK_INTERVAL, ledger.applied);
        let mut current: BTreeSet<String> = ledger.limit_warnings(&config.masters).into_iter().collect();
        let servers: usize = ledger.groups.values().map(|group| 1 + group.replicas.len()).sum();
        if servers > self.links {
            current.insert(format!(
                "more servers are monitored than the {} file descriptors reserved for them, so some may be reported as down; raise the limit (ulimit -n, or LimitNOFILE in the unit) and restart",
                self.links
            ));
        }
        // Join several warnings per line, because the logger drops lines that arrive faster than it can write
        // them.
        let new: Vec<&str> = current.difference(&self.logged).map(String::as_str).collect();
        for batch in new.chunks(new.len().div_ceil(LINES_PER_CHECK).max(1)) {
            warn!(logger, "{}", batch.join(". "));
        }
        self.logged = current;
    }
}
