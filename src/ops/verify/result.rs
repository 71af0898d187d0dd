//! The results of a verification. Their serialized form is the output of `vedette verify --json`.

use crate::base::model::verify::{KEY_BYTES_MAX, REASON_CHARS_MAX, VerifyReport};
use crate::base::model::{Address, Epoch, Offset};
use serde::Serialize;

/// The number of keys that are named for one replica.
pub(super) const NAMED_KEYS_MAX: usize = 100;

/// Ordered so that the maximum is the verdict of a group or cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Verdict {
    Identical,
    Unverified,
    Different,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Method {
    /// Both servers computed checksums at the same offset.
    Checksums,
    /// The client read each key from both servers.
    Reads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum KeyState {
    /// In type, value or expiry time.
    Different,
    /// Only on the master.
    Missing,
    /// Only on the replica.
    Extra,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct KeyDifference {
    pub db: u32,
    /// Escaped, so that `redis-cli` reads it between double quotes.
    pub key: String,
    pub key_truncated: bool,
    pub state: KeyState,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReplicaResult {
    pub address: Address,
    pub result: Verdict,
    pub method: Option<Method>,
    pub offset: Option<Offset>,
    /// The number of the master's keys that were compared.
    pub keys: u64,
    pub differences: Vec<KeyDifference>,
    /// Whether keys other than `differences` may differ too.
    pub more_differences: bool,
    pub functions_differ: bool,
    /// Why the comparison is incomplete.
    pub reason: Option<String>,
    /// The number of items that changed too often to be compared.
    #[serde(skip)]
    pub unsettled: usize,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct GroupResult {
    pub name: String,
    pub epoch: Epoch,
    pub master: Address,
    pub replicas: Vec<ReplicaResult>,
    /// The master's replication ID during the comparison.
    #[serde(skip)]
    pub replid: String,
    /// The replicas that the operator did not select.
    #[serde(skip)]
    pub skipped: Vec<Address>,
}

impl KeyDifference {
    pub(super) fn new(db: u32, key: &[u8], state: KeyState) -> Self {
        let shown = &key[..key.len().min(KEY_BYTES_MAX)];
        KeyDifference {
            db,
            key: shown.escape_ascii().to_string(),
            key_truncated: shown.len() < key.len(),
            state,
        }
    }
}

impl ReplicaResult {
    pub(super) fn unverified(address: &Address, reason: Option<String>) -> Self {
        ReplicaResult {
            address: address.clone(),
            result: Verdict::Unverified,
            method: None,
            offset: None,
            keys: 0,
            differences: Vec::new(),
            more_differences: false,
            functions_differ: false,
            reason,
            unsettled: 0,
        }
    }

    pub(super) fn set_differences(&mut self, mut keys: Vec<KeyDifference>, is_complete: bool) {
        self.more_differences = !is_complete || keys.len() > NAMED_KEYS_MAX;
        keys.sort_unstable();
        keys.truncate(NAMED_KEYS_MAX);
        self.differences = keys;
    }
}

impl GroupResult {
    pub(crate) fn verdict(&self) -> Verdict {
        self.replicas.iter().map(|replica| replica.result).max().unwrap_or(Verdict::Unverified)
    }

    pub(crate) fn replicas_with(&self, verdict: Verdict) -> impl Iterator<Item = &Address> {
        self.replicas.iter().filter(move |replica| replica.result == verdict).map(|replica| &replica.address)
    }

    /// The `SENTINEL` command that records this result. Only a scheduled run raises an alert if it is incomplete,
    /// because its output is not read.
    pub(crate) fn report_command(&self, is_scheduled: bool) -> [String; 4] {
        let unverified = self.replicas.iter().find(|replica| replica.result == Verdict::Unverified);
        let failure = match unverified {
            Some(replica) => replica.reason.as_deref(),
            None => self.replicas.is_empty().then_some("the group has no replica"),
        };
        let one_line = |text: &str| text.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
        let report = VerifyReport {
            epoch: self.epoch,
            different: self.replicas_with(Verdict::Different).cloned().collect(),
            unverified: self.replicas_with(Verdict::Unverified).chain(&self.skipped).cloned().collect(),
            failure: failure.filter(|_| is_scheduled).map(one_line),
        };
        ["SENTINEL".to_owned(), "VERIFIED".to_owned(), self.name.clone(), report.to_json()]
    }
}
