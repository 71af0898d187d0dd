//! The configuration of a simulated process.

use std::fmt;
use std::str::FromStr;
use vedette::base::config::server::ServerConfig;
use vedette::base::model::Address;
use vedette::server::{CompletionBugs, InjectedBugs};

/// In a cache, each key with a TTL counts as this much memory.
pub(super) const CACHED_KEY_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Persistence {
    #[default]
    None,
    Snapshots {
        period_s: u64,
    },
    AppendOnly,
}

impl fmt::Display for Persistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Persistence::None => f.write_str("none"),
            Persistence::Snapshots { period_s } => write!(f, "save-{period_s}"),
            Persistence::AppendOnly => f.write_str("aof"),
        }
    }
}

impl FromStr for Persistence {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("save-").and_then(|period| period.parse().ok())) {
            ("none", _) => Ok(Persistence::None),
            ("aof", _) => Ok(Persistence::AppendOnly),
            (_, Some(period_s)) => Ok(Persistence::Snapshots { period_s }),
            _ => Err("none, save-SECONDS or aof"),
        }
    }
}

#[derive(Clone, Copy, Default)]
pub struct Options {
    pub is_clustered: bool,
    /// Keyspace notifications for string commands.
    pub sends_notifications: bool,
    pub persistence: Persistence,
    pub requires_supervision: bool,
    pub is_cache: bool,
    /// Full syncs use two connections and load from disk, as those of large data sets do.
    pub has_large_syncs: bool,
    pub installation: Option<&'static str>,
    pub zone: Option<&'static str>,
    pub has_priority_zero: bool,
    pub min_replicas: usize,
    pub bugs: InjectedBugs,
    pub completion_bugs: CompletionBugs,
}

impl Options {
    pub(super) fn config(&self, port: u16, master: Option<&Address>) -> ServerConfig {
        let mut text = format!(
            "port {port}\nprotected-mode no\nsave \"\"\nenable-debug-command yes\n\
             repl-diskless-sync-delay 0\nrepl-backlog-size 64kb\nmin-replicas-to-write {}\n",
            self.min_replicas
        );
        let optional_lines = [
            (self.is_clustered, "cluster-enabled yes\n"),
            (self.sends_notifications, "notify-keyspace-events K$\n"),
            // The small size makes rewrites frequent.
            (self.persistence == Persistence::AppendOnly, "appendonly yes\nauto-aof-rewrite-min-size 48kb\n"),
            (self.requires_supervision, "require-supervision yes\n"),
            (self.has_priority_zero, "replica-priority 0\n"),
            (self.is_cache, "maxmemory 16mb\nmaxmemory-policy volatile-lru\n"),
        ];
        text.extend(optional_lines.iter().filter(|(is_wanted, _)| *is_wanted).map(|(_, line)| *line));
        if let Persistence::Snapshots { period_s } = self.persistence {
            text.push_str(&format!("save {period_s} 1\n"));
        }
        text.extend(self.installation.map(|name| format!("installation {name}\n")));
        text.extend(self.zone.map(|zone| format!("availability-zone {zone}\n")));
        if let Some(Address { host, port }) = master {
            text.push_str(&format!("replicaof {host} {port}\n"));
        }
        let mut config = ServerConfig::default();
        config.apply_text(&text, "simulator").expect("the configuration is valid");
        config
    }
}
