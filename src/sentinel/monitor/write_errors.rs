//! Finds out from successive INFO replies whether a master refuses writes. Only the status uses the result.
//!
//! The server's state shows most refusals even without traffic. Its error counters show the rest: stock servers do
//! not report `min-replicas-to-write`, and a server just below `maxmemory` exceeds it only during a write.

use crate::model::info::Info;
use crate::model::server_fault::{INFO_FIELD, ServerFault};
use crate::stdx::time::{Duration, Instant};

/// A shorter burst is normal, for example when the only replica of a stock master dies.
const ERRORS_LAST_MIN: Duration = Duration::from_millis(1500);
/// Errors that are further apart are unrelated.
const ERROR_GAP_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default)]
pub struct WriteErrors {
    out_of_memory: ErrorCounter,
    no_replicas: ErrorCounter,
    changes: Option<u64>,
    evicted_keys: Option<u64>,
    fault: Option<ServerFault>,
}

impl WriteErrors {
    pub(crate) fn fault(&self) -> Option<ServerFault> {
        self.fault
    }

    pub(super) fn observe(&mut self, info: &Info<'_>, is_master: bool, now: Instant) {
        let state_file = info.get("vedette_state").map(|_| ServerFault::StateFile);
        if !is_master {
            *self = WriteErrors { fault: state_file, ..WriteErrors::default() };
            return;
        }
        let (changes, evicted) = (info.offset("rdb_changes_since_last_save"), info.offset("evicted_keys"));
        let has_written = std::mem::replace(&mut self.changes, changes) < changes;
        let has_evicted = std::mem::replace(&mut self.evicted_keys, evicted) != evicted;
        let replies_oom = self.out_of_memory.keeps_rising(info.get("errorstat_OOM"), has_written, now);
        // A synchronous master uses the same error, and its commit state is more exact.
        let replies_no_replicas =
            self.no_replicas.keeps_rising(info.get("errorstat_NOREPLICAS"), has_written, now)
                && info.get("vedette_commit_state").is_none();
        let cannot_evict = !has_evicted && info.offset("current_eviction_exceeded_time") > Some(1000);
        self.fault = match info.get(INFO_FIELD) {
            Some("memory") => Some(ServerFault::Memory),
            Some("min-replicas") => Some(ServerFault::MinReplicas),
            Some("paused") => Some(ServerFault::Paused),
            Some("max-clients") => Some(ServerFault::MaxClients),
            _ if replies_oom || cannot_evict => Some(ServerFault::Memory),
            _ if replies_no_replicas || info.get("min_slaves_good_slaves") == Some("0") => {
                Some(ServerFault::MinReplicas)
            }
            _ if is_at_client_limit(info) => Some(ServerFault::MaxClients),
            _ => state_file,
        };
    }
}

/// Replicas count towards `maxclients`, but not as `connected_clients`.
fn is_at_client_limit(info: &Info<'_>) -> bool {
    let count = |field| info.offset(field).unwrap_or(0);
    let connected = count("connected_clients").saturating_add(count("connected_slaves"));
    info.offset("maxclients").is_some_and(|limit| connected >= limit)
}

#[derive(Clone, Debug, Default)]
struct ErrorCounter {
    count: Option<u64>,
    series: Option<ErrorSeries>,
}

#[derive(Clone, Copy, Debug)]
struct ErrorSeries {
    first: Instant,
    last: Instant,
    /// The time between the last two rises. Clients that write rarely must not make the problem come and go.
    gap: Duration,
}

impl ErrorCounter {
    /// `field` is `count=12`, or absent before the first error.
    fn keeps_rising(&mut self, field: Option<&str>, has_written: bool, now: Instant) -> bool {
        let count = field.and_then(|field| field.strip_prefix("count=")?.parse().ok()).unwrap_or(0);
        self.series.take_if(|series| now.since(series.last) > ERROR_GAP_MAX);
        if self.count.replace(count).is_some_and(|before| count > before) {
            let (first, last) = self.series.map_or((now, now), |series| (series.first, series.last));
            self.series = Some(ErrorSeries { first, last: now, gap: now.since(last) });
        } else if has_written {
            self.series = None;
        }
        self.series.is_some_and(|series| {
            series.last.since(series.first) >= ERRORS_LAST_MIN
                && now.since(series.last) <= series.gap + ERRORS_LAST_MIN
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One INFO per second. `x` marks a second with a fault.
    fn faults(samples: impl IntoIterator<Item = String>) -> String {
        let mut errors = WriteErrors::default();
        let observe = |(text, second): (String, u64)| {
            errors.observe(&Info::parse(&text), true, Instant::ZERO + Duration::from_secs(second));
            if errors.fault().is_some() { 'x' } else { '.' }
        };
        samples.into_iter().zip(1..).map(observe).collect()
    }

    #[test]
    fn only_lasting_errors_are_a_fault() {
        let of = |counts: &[u64]| faults(counts.iter().map(|count| format!("errorstat_OOM:count={count}")));
        assert_eq!(of(&[7, 7, 50, 90, 90, 90]), "......");
        assert_eq!(of(&[0, 1, 2, 3, 3, 3, 3]), "...xxx.");
        assert_eq!(of(&[0, 1, 1, 1, 1, 2, 2, 2, 2, 3]), ".....xxxxx");
    }

    #[test]
    fn a_server_that_evicts_is_not_out_of_memory() {
        let info = |evicted: u64| format!("current_eviction_exceeded_time:5000\nevicted_keys:{evicted}");
        assert_eq!(faults([1, 2, 3, 3].map(info)), "...x");
    }
}
