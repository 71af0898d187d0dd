//! Combines the retention times and encryption keys of an installation's archivers into those of the archive.
//!
//! Each archiver stores its options as a [`Policy`] in the destination, where they outlast its restarts and the
//! sentinels. The longest retention time applies, and an archiver without keys uses those of another.

use super::format::{escape, unescape};
use std::collections::BTreeMap;
use std::fmt;

/// A shard's directory never has a dot.
pub(crate) const DIRECTORY: &str = "archivers.state";
const EXTENSION: &str = ".v1.policy";
/// A running archiver stores its policy again after this time.
pub(crate) const RENEW_MS: u64 = 3_600_000;
/// A host whose policy is older than this counts as retired.
const EXPIRY_MS: u64 = 24 * 3_600_000;
/// After an outage of the whole fleet every policy is old, so the other hosts get this long to return.
const UPTIME_BEFORE_EXPIRY_MS: u64 = 3_600_000;
/// A listing that overlaps a replacement could miss both the old and the new object, so the old one stays this long.
const DELETE_DELAY_MS: u64 = 60_000;

/// The options of one archiver process. Its object's name has all of them, and the content has the public keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub stored_ms: u64,
    pub started_ms: u64,
    pub retain_ms: u64,
    /// As in the names of objects: the upper 16 bits identify the keys.
    pub writer: u32,
    pub is_encrypted: bool,
    /// `host` names a deployment, whose archivers all get their options from one place.
    pub is_deployment: bool,
    pub host: String,
}

impl Policy {
    /// `None` for other files.
    pub fn parse(file: &str) -> Option<Policy> {
        let fields = Vec::from_iter(file.strip_suffix(EXTENSION)?.splitn(6, '-'));
        let [stored, started, retain, writer, flags, host] = fields[..] else { return None };
        let policy = Policy {
            stored_ms: stored.parse().ok()?,
            started_ms: started.parse().ok()?,
            retain_ms: retain.parse().ok()?,
            writer: u32::from_str_radix(writer, 16).ok()?,
            is_encrypted: flags.contains('e'),
            is_deployment: flags.contains('d'),
            host: unescape(host)?,
        };
        // An object is fetched and deleted by its formatted name, so only that spelling is valid.
        (policy.to_string() == file).then_some(policy)
    }

    fn process(&self) -> (u64, u32) {
        (self.started_ms, self.writer)
    }

    /// Whether this archiver was started in place of that of `earlier`. Machines can share a name, so two archivers
    /// that ran at the same time both count, unless they are a deployment in a rolling update.
    fn replaces(&self, earlier: &Policy) -> bool {
        self.host == earlier.host
            && self.process() != earlier.process()
            && self.started_ms > if self.is_deployment { earlier.started_ms } else { earlier.stored_ms }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Policy { stored_ms, started_ms, retain_ms, writer, .. } = self;
        let keys = if self.is_encrypted { 'e' } else { 'p' };
        let scope = if self.is_deployment { 'd' } else { 'h' };
        let host = escape(&self.host);
        write!(f, "{stored_ms:013}-{started_ms:013}-{retain_ms}-{writer:08x}-{keys}{scope}-{host}{EXTENSION}")
    }
}

/// What one archiver knows of the others.
pub struct Policies {
    /// Its `stored_ms` is the current time.
    own: Policy,
    stored: Vec<Policy>,
    /// The `writer` of each archiver that reports to the sentinels.
    running: Vec<u32>,
    uptime_ms: u64,
}

impl Policies {
    pub fn new(own: Policy, stored: Vec<Policy>, running: Vec<u32>, uptime_ms: u64) -> Self {
        Policies { own, stored, running, uptime_ms }
    }

    /// No archiver may delete what is younger than this.
    pub fn retain_ms(&self) -> u64 {
        let kept = self.in_force().into_iter().filter(|it| !self.is_expired(it));
        kept.map(|it| it.retain_ms).fold(self.own.retain_ms, u64::max)
    }

    /// The stored policy whose keys this archiver must use, because it has none.
    pub fn keys_from(&self) -> Option<&Policy> {
        let encrypted = self.in_force().into_iter().filter(|it| it.is_encrypted);
        encrypted.max_by_key(|it| it.process()).filter(|_| !self.own.is_encrypted)
    }

    /// The policy to store, if this archiver's is missing, is old, or would count as replaced once it stops.
    pub fn to_store(&self) -> Option<&Policy> {
        let copies = self.stored.iter().filter(|it| it.process() == self.own.process());
        let is_current = copies.max_by_key(|it| it.stored_ms).is_some_and(|last| {
            let is_outdated = |other: &Policy| other.replaces(last) && !other.replaces(&self.own);
            last.stored_ms.abs_diff(self.own.stored_ms) < RENEW_MS && !self.stored.iter().any(is_outdated)
        });
        (!is_current).then_some(&self.own)
    }

    /// The stored policies that can be deleted.
    pub fn obsolete(&self) -> Vec<&Policy> {
        let is_settled = |it: &&Policy| it.stored_ms.abs_diff(self.own.stored_ms) >= DELETE_DELAY_MS;
        let mut settled = Vec::from_iter(self.stored.iter().filter(is_settled));
        let kept = self.select(&settled);
        settled.retain(|it| !kept.contains(it));
        settled
    }

    /// Whether every running archiver has stored its policy.
    pub(crate) fn is_complete(&self) -> bool {
        self.running.iter().all(|writer| self.stored.iter().any(|it| it.writer == *writer))
    }

    /// Whether the last archiver with keys was restarted without them.
    pub(crate) fn has_ended_encryption(&self) -> bool {
        self.stored.iter().any(|it| it.is_encrypted) && !self.in_force().iter().any(|it| it.is_encrypted)
    }

    /// The text is the same for every archiver, so that the status shows it once.
    pub fn differences(&self) -> Vec<String> {
        let all = self.in_force();
        let host = |it: &Policy| match self.is_running(it) {
            true => it.host.clone(),
            false => format!("{} (stopped)", it.host),
        };
        let mut found = Vec::new();
        let current = || all.iter().copied().filter(|it| !self.is_expired(it));
        if let Some(short) = current().min_by_key(|it| it.retain_ms)
            && let Some(long) = current().max_by_key(|it| it.retain_ms)
            && short.retain_ms != long.retain_ms
        {
            let [short, long] = [short, long].map(|it| format!("{} on {}", period(it.retain_ms), host(it)));
            found.push(format!("--retain is {short} and {long}, so the longer one applies"));
        }
        let encrypted = || all.iter().copied().filter(|it| it.is_encrypted);
        if let Some(newest) = encrypted().next_back() {
            if let Some(plain) = all.iter().find(|it| !it.is_encrypted) {
                found.push(format!(
                    "{} has no keys, so it encrypts to those of {}",
                    host(plain),
                    host(newest)
                ));
            }
            if let Some(other) = encrypted().find(|it| it.writer >> 16 != newest.writer >> 16) {
                let (other, newest) = (host(other), host(newest));
                found.push(format!(
                    "{other} and {newest} encrypt to different keys, so keep the secret keys of both"
                ));
            }
        }
        found
    }

    fn in_force(&self) -> Vec<&Policy> {
        self.select(&Vec::from_iter(self.stored.iter().chain([&self.own])))
    }

    /// Leaves out the policies that are renewed, replaced or expired. The rest is in the order of their starts.
    fn select<'a>(&self, all: &[&'a Policy]) -> Vec<&'a Policy> {
        let mut by_time = all.to_vec();
        by_time.sort_by_key(|it| it.stored_ms);
        let newest = BTreeMap::from_iter(by_time.into_iter().map(|it| (it.process(), it)));
        let mut kept = Vec::from_iter(newest.into_values());
        let is_replaced = |it: &Policy| !self.is_running(it) && all.iter().any(|other| other.replaces(it));
        kept.retain(|it| !is_replaced(it));
        // Retiring the last host with keys must not turn the encryption off.
        let has_keys = kept.iter().any(|it| it.is_encrypted && !self.is_expired(it));
        let last_keys = kept.iter().copied().rfind(|it| it.is_encrypted && !has_keys);
        kept.retain(|it| !self.is_expired(it) || Some(*it) == last_keys);
        kept
    }

    fn is_running(&self, policy: &Policy) -> bool {
        policy.process() == self.own.process() || self.running.contains(&policy.writer)
    }

    fn is_expired(&self, policy: &Policy) -> bool {
        !self.is_running(policy)
            && self.uptime_ms >= UPTIME_BEFORE_EXPIRY_MS
            && policy.stored_ms.abs_diff(self.own.stored_ms) > EXPIRY_MS + RENEW_MS
    }
}

/// In the form that `--retain` accepts.
fn period(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (1000, "s")];
    let (size, unit) = units.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn policy(host: &str, days: u64, started_ms: u64, stored_ms: u64) -> Policy {
        let (host, writer) = (host.to_owned(), started_ms as u32);
        Policy { host, retain_ms: days * DAY_MS, started_ms, stored_ms, writer, ..Policy::default() }
    }

    #[test]
    fn a_restart_replaces_the_policy_of_its_host_but_not_that_of_a_namesake() {
        let own = policy("db", 7, 20, 40);
        let days = |other: Policy, running: &[u32]| {
            Policies::new(own.clone(), vec![other], running.to_vec(), 20).retain_ms() / DAY_MS
        };
        assert_eq!(days(policy("db", 30, 10, 10), &[]), 7);
        assert_eq!(days(policy("other", 30, 10, 10), &[]), 30);
        assert_eq!(days(policy("db", 30, 10, 10), &[10]), 30, "it still runs");
        assert_eq!(days(policy("db", 30, 10, 25), &[]), 30, "it ran beside this one");
    }

    #[test]
    fn an_archiver_renews_its_policy_when_a_namesake_starts() {
        let mut stored = vec![policy("db", 30, 10, 10), policy("other", 7, 20, 20)];
        let is_due = |stored: &[Policy]| {
            Policies::new(policy("db", 30, 10, 40), stored.to_vec(), Vec::new(), 30).to_store().is_some()
        };
        assert!(!is_due(&stored));
        stored.push(policy("db", 7, 30, 30));
        assert!(is_due(&stored));
        stored.push(policy("db", 30, 10, 35));
        assert!(!is_due(&stored));
    }

    #[test]
    fn a_rolling_update_replaces_the_policy_of_a_deployment() {
        let [old, new] = [policy("chart", 30, 10, 25), policy("chart", 7, 20, 40)]
            .map(|it| Policy { is_deployment: true, ..it });
        assert_eq!(Policies::new(new, vec![old], Vec::new(), 20).retain_ms(), 7 * DAY_MS);
    }

    #[test]
    fn a_retired_host_loses_its_retention_time_but_not_the_only_keys() {
        let retired = Policy { is_encrypted: true, ..policy("retired", 30, 10, 10) };
        let view = |uptime_ms| {
            Policies::new(policy("db", 7, 20, 3 * DAY_MS), vec![retired.clone()], Vec::new(), uptime_ms)
        };
        assert_eq!(view(0).retain_ms(), 30 * DAY_MS, "the whole fleet may have been off");
        assert_eq!(
            view(0).differences()[0],
            "--retain is 7d on db and 30d on retired (stopped), so the longer one applies"
        );
        let later = view(DAY_MS);
        assert_eq!((later.retain_ms(), later.keys_from()), (7 * DAY_MS, Some(&retired)));
        assert!(later.obsolete().is_empty());
        assert_eq!(later.differences(), ["db has no keys, so it encrypts to those of retired (stopped)"]);
    }
}
