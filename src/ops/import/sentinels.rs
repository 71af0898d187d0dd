//! The import's requests to the sentinels. Each may be repeated without harm if its outcome is unknown.

use super::shard::NewShard;
use crate::base::model::status::Status;
use crate::client::fleet::{FleetClient, Sent, refuse_observers};
use crate::client::interrupt::Interrupt;
use crate::client::{Failure, SentinelOptions};
use crate::ops::cluster::change::Change;
use std::time::{Duration, Instant};

const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Allows for the election of a leader.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a follower may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Sentinels {
    session: FleetClient,
}

impl Sentinels {
    pub(super) fn open(to: &SentinelOptions) -> Result<Self, Failure> {
        let mut probe = FleetClient::open(to, Some(MAJORITY_TIMEOUT), Interrupt::default())?;
        let address = probe.address().clone();
        let status = probe.status().map_err(|_| {
            Failure::new(format!(
                "the sentinel at {address} has no contact with a majority; `{}` shows which sentinels are missing",
 to.command(&["status"])
            ))
        })?;
        refuse_observers(&status)?;
        // Signals do not end this session, because the undo needs it.
        Ok(Sentinels { session: FleetClient::open(to, None, Interrupt::default())? })
    }

    fn status(&mut self) -> Result<Status, String> {
        self.session.status().map_err(|failure| failure.message)
    }

    /// Repeats the command until it succeeds, is refused, or `may_retry` fails.
    pub(super) fn request(
        &mut self,
        args: &[impl AsRef<str>],
        may_retry: impl Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let args: Vec<String> = args.iter().map(|arg| arg.as_ref().to_owned()).collect();
        loop {
            match self.session.send(&args) {
                Sent::Accepted(_) => return Ok(()),
                Sent::Refused(failure) => return Err(failure.message),
                Sent::Retry(failure) | Sent::Unknown(failure) => {
                    may_retry().map_err(|reason| format!("{reason}: {}", failure.message))?;
                }
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Checks that the fleet can take this cluster. Returns the number of voting sentinels.
    pub(super) fn check(&mut self, cluster: &str, shards: &[NewShard]) -> Result<usize, String> {
        let status = self.status()?;
        if status.clusters.iter().any(|known| known.name == cluster) {
            return Err(format!("a cluster named '{cluster}' already exists; choose another --name"));
        }
        for group in &status.groups {
            if shards.iter().any(|shard| shard.name == group.name) {
                return Err(format!("a group named '{}' already exists; choose another --name", group.name));
            }
            let mut members = group.servers().map(|member| &member.address);
            if let Some(address) = members.find(|address| shards.iter().any(|shard| shard.contains(address)))
            {
                return Err(format!(
                    "the server {address} belongs to the group '{}'; use another server",
                    group.name
                ));
            }
        }
        Ok(1 + status.peers.iter().filter(|peer| peer.id != status.node && !peer.learner).count())
    }

    /// Whether the shard's group is monitored. Waits briefly for it, because a follower may lag.
    pub(super) fn is_monitored(&mut self, shard: &NewShard) -> Result<bool, String> {
        let has_group = |status: &Status| {
            status
                .groups
                .iter()
                .any(|group| group.name == shard.name && shard.contains(&group.master.address))
        };
        Ok(self.session.poll(APPLY_TIMEOUT, has_group).map_err(|failure| failure.message)?.1)
    }

    /// Whether the cluster exists and consists of these shards. Waits briefly for it.
    pub(super) fn has_cluster(&mut self, name: &str, shards: &[NewShard]) -> bool {
        let has_cluster = |status: &Status| {
            let ours = || shards.iter().map(|shard| &shard.name);
            status
                .clusters
                .iter()
                .any(|cluster| cluster.name == name && cluster.shards.iter().map(|s| &s.name).eq(ours()))
        };
        self.session.poll(APPLY_TIMEOUT, has_cluster).is_ok_and(|(_, exists)| exists)
    }

    pub(super) fn wait_until_serving(&mut self, name: &str) -> Result<(), String> {
        self.session.wait_until_serving(name, |_| true).map(drop).map_err(|failure| failure.message)
    }
}

pub(super) fn create_command(name: &str, shards: &[NewShard]) -> Vec<String> {
    let shards = shards.iter().map(|shard| (shard.name.clone(), Some(shard.slots.clone()))).collect();
    Change::Create { shards, rebalance: None }.command(name)
}

/// A `may_retry` function that fails once `limit` has passed.
pub(super) fn retry_for(limit: Duration) -> impl Fn() -> Result<(), String> {
    let began = Instant::now();
    move || match began.elapsed() < limit {
        true => Ok(()),
        false => Err(format!("no success within {} s", limit.as_secs())),
    }
}
