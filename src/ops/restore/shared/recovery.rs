//! Recognizes a disaster recovery: a whole archive is restored into a group that has never had a key or a shared
//! change. Nobody has made a decision there that the archive's users and settings could overrule.

use crate::base::model::restore::RestorePhase;
use crate::base::model::shared_state::Revision;
use crate::base::resp::command::acl::WRITE;
use crate::base::session::acl::catalogue;
use crate::client::data::connection::{Connection, NodeInfo};
use crate::client::dataset::Dataset;
use crate::ops::restore::Job;
use crate::ops::restore::record::RECOVERY_PREFIX;

/// `revision` is that of the group's shared state.
pub(super) fn is_recovery(job: &Job, dataset: &Dataset, revision: Revision) -> Result<bool, String> {
    if job.moment.is_none() || !job.replaces_all() {
        return Ok(false);
    }
    // What an unfinished recovery has written and set must not keep its repetition from bringing back the logins.
    let last = dataset.restore().map(|it| (it.phase, it.token.starts_with(RECOVERY_PREFIX)));
    let is_repeated = match last {
        Some((RestorePhase::Incomplete, is_recovery)) => return Ok(is_recovery),
        Some((RestorePhase::Staging | RestorePhase::Aborted, is_recovery)) => is_recovery,
        Some(_) => return Ok(false),
        None => false,
    };
    if revision > 0 && !is_repeated {
        return Ok(false);
    }
    for server in dataset.shards.iter().flat_map(|shard| shard.reachable_servers()) {
        let mut server = Connection::new(&server.address, &job.access);
        if server.info_section("keyspace")?.keys() > 0
            || (!is_repeated && has_taken_writes(&server.info_section("commandstats")?))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Tells a new server from one that was emptied. A replication offset cannot, because it also grows without writes.
fn has_taken_writes(commandstats: &NodeInfo) -> bool {
    let is_write =
        |name: &str| catalogue::entries().iter().any(|it| it.name == name && it.categories & WRITE != 0);
    commandstats.prefixed("cmdstat_").any(|(name, counts)| !counts.starts_with("calls=0,") && is_write(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_command_that_ran_counts() {
        let has_writes =
            |line: &str| has_taken_writes(&NodeInfo::parse(&format!("# Commandstats\r\n{line}\r\n")));
        assert!(has_writes("cmdstat_flushall:calls=1,usec=9,rejected_calls=0"));
        assert!(!has_writes("cmdstat_set:calls=0,usec=0,rejected_calls=3"));
        for name in ["get", "publish", "replconf", "vedette|lease", "config|set"] {
            assert!(!has_writes(&format!("cmdstat_{name}:calls=5,usec=9")), "{name}");
        }
    }
}
