//! Reads the shared users and settings of the source of a backup, or of the target of a restore.

use crate::client::data::connection::Access;
use crate::client::data::shared_state;
use crate::client::dataset::Dataset;
use crate::client::fleet::{FleetClient, Sent};
use crate::client::output::summary::counted;
use crate::data::backup::{SharedCounts, SharedRecord};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Covers an election, and a change that is on its way to the servers.
const RETRY_PERIOD: Duration = Duration::from_secs(5);

pub(crate) fn read(
    session: &mut FleetClient,
    dataset: &Dataset,
    access: &Arc<Access>,
) -> Result<SharedRecord, String> {
    let command = ["SENTINEL", "SHARED", "STATUS", dataset.name.as_str()].map(str::to_owned);
    let groups = Vec::from_iter(dataset.shards.iter().map(|shard| &shard.group));
    let began = Instant::now();
    loop {
        let result = match session.send(&command) {
            Sent::Accepted(reply) => shared_state::read(Some(&reply), &groups, access),
            Sent::Refused(_) => shared_state::read(None, &groups, access),
            Sent::Retry(failure) | Sent::Unknown(failure) => Err(failure.message),
        };
        if result.is_ok() || began.elapsed() > RETRY_PERIOD || session.pause(began).is_err() {
            return result;
        }
    }
}

/// `2 users and 1 setting`
pub(crate) fn describe(counts: SharedCounts) -> String {
    let part = |count: Option<usize>, noun: &str| {
        count.map_or_else(|| format!("no {noun}s (not permitted)"), |count| counted(count, noun))
    };
    format!("{} and {}", part(counts.users, "user"), part(counts.settings, "setting"))
}
