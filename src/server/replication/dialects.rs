//! Chooses the RDB dialect for a replica's full sync, and refuses replicas that cannot hold the data.
//!
//! Valkey and Vedette state what they read. Redis does not, so it gets the oldest version that holds the data.
//! If it then disconnects without an acknowledgement, its next attempts are delayed: Redis reconnects at once,
//! and each attempt costs a snapshot.

use super::replica::Replica;
use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::rdb::Dialect;
use crate::data::store::FormatNeeds;
use std::collections::VecDeque;

const BACKOFF_FIRST: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A refused replica asks again every second.
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(60);
const REMEMBERED_MAX: usize = 256;
/// Valkey has sent `REPLCONF version` since 8.0. Smaller numbers come from Vedette.
const VALKEY_MAJOR_MIN: u32 = 8;
const VALKEY_FIELD_EXPIRY_MAJOR: u32 = 9;

/// What a replica's handshake says about the RDB versions that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// Redis, Valkey 7.2 or a tool.
    Unknown,
    Valkey {
        major: u32,
    },
    Vedette {
        version_max: u16,
    },
}

impl Reads {
    pub(super) fn of(replica: &Replica) -> Reads {
        let major = replica.version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        match (replica.rdb_version_max, major) {
            (Some(version_max), _) => Reads::Vedette { version_max },
            (None, Some(major @ VALKEY_MAJOR_MIN..)) => Reads::Valkey { major },
            (None, Some(_)) => Reads::Vedette { version_max: Dialect::Redis10.version() },
            (None, None) => Reads::Unknown,
        }
    }

    /// The dialect to send, or the reason that there is none, with the remedy.
    pub(super) fn dialect(self, needs: FormatNeeds) -> Result<Dialect, String> {
        let oldest = Dialect::oldest_for(needs);
        match self {
            _ if needs.is_none() => Ok(oldest),
            Reads::Unknown => Ok(oldest),
            Reads::Vedette { version_max } if oldest.version() <= version_max => Ok(oldest),
            Reads::Vedette { .. } => Err(format!(
                "the data set has {}, which the replica's version of Vedette cannot hold; upgrade the replica",
                describe(needs)
            )),
            Reads::Valkey { .. } if !Dialect::Valkey80.holds(needs) => Err(format!(
                "the data set has {}, which Valkey cannot hold; use Vedette or Redis {} as the replica, or delete \
                 those streams",
                describe(FormatNeeds { field_expiry: false, ..needs }),
                oldest.release()
            )),
            Reads::Valkey { major: VALKEY_FIELD_EXPIRY_MAJOR.. } => Ok(Dialect::Valkey80),
            Reads::Valkey { major } => Err(format!(
                "the data set has {}, which Valkey {major} cannot hold; upgrade the replica to Valkey \
                 {VALKEY_FIELD_EXPIRY_MAJOR}, or remove the expiry times with HPERSIST",
                describe(needs)
            )),
        }
    }
}

fn describe(needs: FormatNeeds) -> String {
    let features = [
        (needs.field_expiry, "hash fields with an expiry time"),
        (needs.stream_idempotence, "streams with idempotence (IDMP, XCFGSET)"),
        (needs.released_entries, "released stream entries (XNACK)"),
    ];
    Vec::from_iter(features.into_iter().filter_map(|(is_used, name)| is_used.then_some(name))).join(" and ")
}

/// Why a replica gets no full sync now.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) reason: String,
    pub(super) should_log: bool,
}

/// The replicas that were refused or did not load their snapshot, oldest first.
#[derive(Debug, Default)]
pub(super) struct Refusals(VecDeque<History>);

#[derive(Debug)]
struct History {
    address: Address,
    /// The dialect of the last snapshot that it did not acknowledge.
    failed: Option<Dialect>,
    backoff: Duration,
    /// Set by the first request after a failure.
    retry_at: Option<Instant>,
    logged_at: Option<Instant>,
}

impl Refusals {
    fn history(&mut self, address: &Address) -> &mut History {
        let index = self.0.iter().position(|history| history.address == *address).unwrap_or_else(|| {
            if self.0.len() == REMEMBERED_MAX {
                self.0.pop_front();
            }
            let address = address.clone();
            self.0.push_back(History {
                address,
                failed: None,
                backoff: Duration::ZERO,
                retry_at: None,
                logged_at: None,
            });
            self.0.len() - 1
        });
        &mut self.0[index]
    }

    /// A replica disconnected without acknowledging a snapshot that it may have been too old for.
    pub(super) fn sync_failed(&mut self, address: &Address, dialect: Dialect) {
        let history = self.history(address);
        history.failed = Some(dialect);
        history.backoff = (history.backoff * 2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        history.retry_at = None;
    }

    pub(super) fn sync_succeeded(&mut self, address: &Address) {
        self.0.retain(|history| history.address != *address);
    }

    /// Decides on a request for a full sync.
    pub(super) fn check(
        &mut self,
        now: Instant,
        address: &Address,
        reads: Reads,
        needs: FormatNeeds,
    ) -> Result<(), Refusal> {
        let reason = match reads.dialect(needs) {
            Err(reason) => reason,
            Ok(dialect) if reads == Reads::Unknown && self.is_delayed(now, address, dialect) => format!(
                "the replica did not load the last snapshot, which needs {dialect} for {}; if the replica is older \
                 than Redis {}, upgrade it or remove that data",
                describe(needs),
                dialect.release()
            ),
            Ok(_) => return Ok(()),
        };
        let history = self.history(address);
        let should_log = history.logged_at.is_none_or(|at| now.since(at) >= REPEAT_LOG_INTERVAL);
        if should_log {
            history.logged_at = Some(now);
        }
        Err(Refusal { reason, should_log })
    }

    fn is_delayed(&mut self, now: Instant, address: &Address, dialect: Dialect) -> bool {
        let failed =
            self.0.iter_mut().find(|history| history.address == *address && history.failed == Some(dialect));
        failed.is_some_and(|history| now < *history.retry_at.get_or_insert(now + history.backoff))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: FormatNeeds =
        FormatNeeds { field_expiry: true, stream_idempotence: false, released_entries: false };

    #[test]
    fn delay_doubles_after_each_failure_and_ends_with_a_success_or_older_data() {
        let (mut refusals, address) = (Refusals::default(), Address::new("h", 1));
        let mut now = Instant::ZERO;
        for expected_s in [2, 4, 8, 16, 32, 60, 60] {
            refusals.sync_failed(&address, Dialect::Redis12);
            let began = now;
            while refusals.check(now, &address, Reads::Unknown, FIELDS).is_err() {
                now = now + Duration::from_secs(1);
            }
            assert_eq!(now.since(began).as_secs(), expected_s);
        }
        refusals.sync_failed(&address, Dialect::Redis12);
        assert_eq!(refusals.check(now, &address, Reads::Unknown, FormatNeeds::default()), Ok(()));
        assert_eq!(refusals.check(now, &Address::new("h", 2), Reads::Unknown, FIELDS), Ok(()));
        refusals.sync_succeeded(&address);
        assert_eq!(refusals.check(now, &address, Reads::Unknown, FIELDS), Ok(()));
    }
}
