//! Finds out from successive replies whether a master refuses writes. No failover depends on the result.
//!
//! The server's state shows most refusals even without traffic. Its error counters show the rest: stock servers do
//! not report `min-replicas-to-write`, and a server just below `maxmemory` exceeds it only during a write. A paused
//! stock server shows neither, but it holds the hello message, because PUBLISH is replicated. Without a hello,
//! the pause shows in the INFO of Valkey 8.1 and later, and otherwise in CLIENT LIST.

use super::request::Request;
use crate::base::model::info::Info;
use crate::base::model::server_fault::{INFO_FIELD, ServerFault};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};

/// A shorter burst is normal, for example when the only replica of a stock master dies.
const ERRORS_LAST_MIN: Duration = Duration::from_millis(1500);
/// The leader itself pauses a stock master for a moment, to rewrite its file.
const PAUSE_LASTS_MIN: Duration = Duration::from_millis(1500);
/// Errors that are further apart are unrelated.
const ERROR_GAP_MAX: Duration = Duration::from_secs(15);
/// A master without a write for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// One hello can time out because a stall or a partition began just then.
const HELD_HELLOS_MIN: u8 = 2;
/// One listing can fall into the leader's own pause.
const PAUSED_LISTINGS_MIN: u8 = 2;
/// Idle workers can look like a pause for hours, and the cost of CLIENT LIST grows with the clients.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
const LIST_INTERVAL_PER_CLIENT: Duration = Duration::from_millis(1);
/// Each refusal adds to the server's ACL LOG.
const LIST_INTERVAL_REFUSED: Duration = Duration::from_secs(60);
/// Prefixes of the commands that can block without a pause. So can those of modules, whose names contain a dot.
const BLOCKING_COMMANDS: &[&str] = &["bl", "br", "bz", "xread", "wait", "flush", "sflush", "vadd", "vsim"];

#[derive(Clone, Debug, Default)]
pub struct WriteErrors {
    out_of_memory: ErrorCounter,
    no_replicas: ErrorCounter,
    changes: Option<u64>,
    /// When INFO last showed a new write.
    written_at: Option<Instant>,
    evicted_keys: Option<u64>,
    /// Redis does not stop `current_eviction_exceeded_time` when the limit is removed.
    is_eviction_time_stale: bool,
    /// Consecutive connections on which the server answered everything up to a hello.
    held_hellos: u8,
    may_be_paused: bool,
    is_hello_refused: bool,
    /// `None` if the server's INFO does not report pauses.
    reports_pause: Option<bool>,
    paused_since: Option<Instant>,
    /// Consecutive replies to CLIENT LIST with a client that only a pause can block.
    paused_listings: u8,
    next_list: Option<Instant>,
    fault: Option<ServerFault>,
}

impl WriteErrors {
    pub(crate) fn fault(&self) -> Option<ServerFault> {
        let shows_pause = self.reports_pause.unwrap_or(self.paused_listings >= PAUSED_LISTINGS_MIN);
        shows_pause.then_some(ServerFault::Paused).or(self.fault)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.held_hellos >= HELD_HELLOS_MIN
    }

    pub(crate) fn has_recent_write(&self, now: Instant) -> bool {
        self.written_at.is_some_and(|at| now.since(at) < IDLE_AFTER)
    }

    /// Clients are blocked and nothing is written. A hello tells a pause from idle workers in BRPOP.
    pub(super) fn needs_hello(&self) -> bool {
        self.may_be_paused && !self.is_hello_refused
    }

    /// Whether CLIENT LIST must be sent now in place of that hello. An observer publishes nothing.
    pub(super) fn begin_client_list(&mut self, now: Instant, is_observer: bool, clients: u32) -> bool {
        let is_needed =
            self.may_be_paused && self.reports_pause.is_none() && (self.is_hello_refused || is_observer);
        if !is_needed {
            self.paused_listings = 0;
        }
        let is_due = is_needed && self.next_list.is_none_or(|at| at <= now);
        if is_due {
            self.next_list = Some(now + LIST_INTERVAL.max(LIST_INTERVAL_PER_CLIENT * clients));
        }
        is_due
    }

    pub(super) fn clients_listed(&mut self, now: Instant, reply: &Reply) {
        let shows_pause = reply.as_str().is_some_and(|list| list.lines().any(is_paused_client));
        self.paused_listings = if shows_pause { self.paused_listings.saturating_add(1) } else { 0 };
        if reply.error().is_some() {
            self.next_list = Some(now + LIST_INTERVAL_REFUSED);
        }
    }

    /// `timed_out` is the oldest open request, if this sentinel closed the link for lack of a reply.
    pub(super) fn link_down(&mut self, timed_out: Option<&Request>) {
        let is_hello = matches!(timed_out, Some(Request::Hello { .. }));
        self.held_hellos = if is_hello { self.held_hellos.saturating_add(1) } else { 0 };
    }

    pub(super) fn hello_answered(&mut self, reply: &Reply) {
        self.is_hello_refused = reply.error().is_some();
        self.held_hellos = 0;
    }

    pub(super) fn observe(&mut self, info: &Info<'_>, is_master: bool, now: Instant) {
        let state_file = info.get("vedette_state").map(|_| ServerFault::StateFile);
        if !is_master {
            *self = WriteErrors { fault: state_file, ..WriteErrors::default() };
            return;
        }
        let (changes, evicted) = (info.offset("rdb_changes_since_last_save"), info.offset("evicted_keys"));
        // A save resets the counter, so a lower value also shows a write, unless it is 0.
        if self.changes.zip(changes).is_some_and(|(before, after)| after != before && after > 0) {
            self.written_at = Some(now);
        }
        let has_written = std::mem::replace(&mut self.changes, changes) < changes;
        self.may_be_paused = !has_written && info.offset("blocked_clients") > Some(0);
        let is_paused = info.get("paused_actions").map(|actions| actions != "none" && !has_written);
        self.paused_since = (is_paused == Some(true)).then(|| self.paused_since.unwrap_or(now));
        let has_lasted = self.paused_since.is_some_and(|at| now.since(at) >= PAUSE_LASTS_MIN);
        self.reports_pause = is_paused.and(Some(has_lasted));
        let has_evicted = std::mem::replace(&mut self.evicted_keys, evicted) != evicted;
        let replies_oom = self.out_of_memory.keeps_rising(info.get("errorstat_OOM"), has_written, now);
        // A synchronous master uses the same error, and its commit state is more exact.
        let replies_no_replicas =
            self.no_replicas.keeps_rising(info.get("errorstat_NOREPLICAS"), has_written, now)
                && info.get("vedette_commit_state").is_none();
        let exceeded_ms = info.offset("current_eviction_exceeded_time").unwrap_or(0);
        // Only the full INFO has the limit.
        let is_unlimited = info.offset("maxmemory").map_or(self.is_eviction_time_stale, |limit| limit == 0);
        self.is_eviction_time_stale = is_unlimited && exceeded_ms > 0;
        let cannot_evict = !has_evicted && !is_unlimited && exceeded_ms > 1000;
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

/// Whether a line of CLIENT LIST shows a client that is blocked in a command such as SET.
fn is_paused_client(line: &str) -> bool {
    let field = |name: &str| line.split(' ').find_map(|field| field.strip_prefix(name));
    field("flags=").is_some_and(|flags| flags.contains('b')) && !field("cmd=").is_none_or(can_block)
}

/// Whether the command that CLIENT LIST names can block without a pause.
pub(crate) fn can_block(command: &str) -> bool {
    command.contains('.') || BLOCKING_COMMANDS.iter().any(|it| command.starts_with(it))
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
    fn only_a_lasting_pause_is_a_fault() {
        let samples = ["write", "none", "write", "write", "write", "none"];
        assert_eq!(faults(samples.map(|actions| format!("paused_actions:{actions}"))), "....x.");
    }

    #[test]
    fn only_consecutive_listings_of_a_paused_client_are_a_fault() {
        let mut errors = WriteErrors::default();
        let faults = ["set", "brpop", "set", "set", "brpop"].map(|command| {
            errors.clients_listed(Instant::ZERO, &Reply::Bulk(format!("id=1 flags=b cmd={command}").into()));
            errors.fault().is_some()
        });
        assert_eq!(faults, [false, false, false, true, false]);
    }

    #[test]
    fn only_consecutive_timeouts_of_a_hello_show_a_pause() {
        let hello = Request::Hello { payload: String::new() };
        let mut errors = WriteErrors::default();
        let timeouts = [Some(&hello), Some(&Request::Ping), Some(&hello), Some(&hello), None];
        let paused = timeouts.map(|request| {
            errors.link_down(request);
            errors.is_paused()
        });
        assert_eq!(paused, [false, false, false, true, false]);
    }

    #[test]
    fn a_server_that_evicts_is_not_out_of_memory() {
        let info = |evicted: u64| format!("current_eviction_exceeded_time:5000\nevicted_keys:{evicted}");
        assert_eq!(faults([1, 2, 3, 3].map(info)), "...x");
    }
}
