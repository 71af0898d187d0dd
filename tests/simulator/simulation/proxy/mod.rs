//! Proxy worlds: the production core of the transparent proxy in front of a durability world. Its clients never
//! retry, and check every reply. This file has the plan and the totals.
//!
//! Besides the cases in docs/reference/guarantees.md, P20 lets the proxy close a connection if:
//!
//! - two masters in a row fail during its script or `KEYS`, or five during another request, which may be the cause;
//! - the client half-closes it while waiting for a master;
//! - it has subscriptions, and a master without an AOF restarts and keeps its role;
//! - it subscribed or published while the master refused writes, and the proxy then loses that link.

mod application;
mod connection;
pub mod draw;
mod every_byte;
pub mod link;
mod planted;
mod run;
mod stale_topology;
mod sweep;

pub use run::play;
use std::collections::BTreeMap;
use std::fmt;

/// The error starts with the ID of the violated invariant.
type Verdict = Result<(), String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyPlan {
    /// The mean time between two cuts of the proxy's links. With 0, only faults of the schedule break them.
    pub cut_period_ms: u64,
    /// The proxy's buffers are so small that ordinary pipelines fill them.
    pub has_small_buffers: bool,
    /// One client sends pipelines that exceed the default limits, and reads slowly.
    pub has_bulk_client: bool,
    /// `--wait` is shorter than a failover, so requests get MASTERDOWN.
    pub has_short_wait: bool,
    /// The servers do not know `VPROXY`, like those of an older release.
    pub has_plain_links: bool,
    pub bug: Option<planted::Bug>,
}

impl ProxyPlan {
    pub const OPTIONS: &[&str] = &["cut-period", "small-buffers", "bulk-client", "short-wait", "plain-links"];

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = || value.parse().map_err(|_| format!("`{name}={value}`: expected a number"));
        let truth = || value.parse().map_err(|_| format!("`{name}={value}`: true or false"));
        match name {
            "cut-period" => self.cut_period_ms = number()?,
            "small-buffers" => self.has_small_buffers = truth()?,
            "bulk-client" => self.has_bulk_client = truth()?,
            "short-wait" => self.has_short_wait = truth()?,
            "plain-links" => self.has_plain_links = truth()?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for ProxyPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProxyPlan {
            cut_period_ms,
            has_small_buffers,
            has_bulk_client,
            has_short_wait,
            has_plain_links,
            ..
        } = self;
        write!(
            f,
            "cut-period={cut_period_ms} small-buffers={has_small_buffers} bulk-client={has_bulk_client} \
             short-wait={has_short_wait} plain-links={has_plain_links}"
        )
    }
}

/// Totals that show whether a run tested what it was meant to test. They include the proxy's own counters and
/// its reasons for closing connections.
#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        other.0.iter().for_each(|(name, count)| self.increase(name, *count));
    }

    fn increase(&mut self, name: &'static str, by: u64) {
        *self.0.entry(name).or_default() += by;
    }

    fn count(&mut self, name: &'static str) {
        self.increase(name, 1);
    }

    fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

/// The start of `bytes`, for reports.
fn excerpt(bytes: &[u8]) -> String {
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(400)]).replace("\r\n", " ");
    if bytes.len() > 400 { format!("{start}... ({} bytes)", bytes.len()) } else { start }
}
