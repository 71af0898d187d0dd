//! The options of `vedette init` that outlast a run. Each host's folder and each installed host has a record of them, so
//! that a later run can tell a changed option from an operator's edit.

use super::authority;
use crate::base::config::server::group_settings;
use crate::base::config::tls::VerifyName;
use crate::base::model::Address;
use crate::base::model::durability::{Durability, WhenDegraded};
use crate::client::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

pub(in crate::deploy) const FILE: &str = "init-options.json";
/// An empty server already needs about this much, so a smaller number lacks its unit.
const MAXMEMORY_BYTES_MIN: u64 = 1 << 20;

/// The templates read these fields by name. The default stands for files without a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::deploy) struct Choices {
    /// Name of the group, or of the cluster.
    pub(super) name: String,
    pub(super) is_cluster: bool,
    pub(super) tls: bool,
    pub(super) durability: Durability,
    pub(super) when_degraded: WhenDegraded,
    /// In the form of [`size_text`].
    pub(super) maxmemory: Option<String>,
    pub(super) open_lookups: bool,
    /// `None` without proxies. The password is random, so its hash is no secret.
    pub(super) proxy_password_hash: Option<String>,
    pub(super) archive_url: Option<String>,
    pub(super) archive_recipients: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) migration: Option<Migration>,
}

/// What later runs need to know about a fleet that came from Redis Sentinel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Migration {
    pub(super) sentinel_port: u16,
    pub(super) no_data_password: bool,
    pub(super) tls_verify_name: VerifyName,
    /// Where each old host has its certificate and its key. Empty without TLS.
    pub(super) certificate_files: Vec<String>,
    /// The old servers' values of the settings that the sentinels have changed since.
    pub(super) own_settings: BTreeMap<String, String>,
    /// `None` while the folders have no bundled servers.
    pub(super) bundled_port: Option<u16>,
    /// The group's addresses once the old servers are gone. Empty until then.
    pub(super) servers: Vec<Address>,
}

impl Migration {
    pub(super) fn is_finished(&self) -> bool {
        !self.servers.is_empty()
    }
}

/// The settings that follow from the options. The templates read these fields by name.
#[derive(Serialize)]
pub(super) struct Derived {
    pub(super) down_after_ms: u32,
    pub(super) backlog_size: Option<String>,
    /// The proxies' entry in the sentinels' `users`.
    pub(super) sentinel_proxy_user: Option<String>,
    /// The value of the servers' `user` line.
    pub(super) server_proxy_user: Option<String>,
    pub(super) archive_options: String,
}

impl Choices {
    /// The record in the directory of a host, if it has one.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = dir.join(FILE);
        let parse = |text: String| {
            serde_json::from_str(&text).map_err(|error| {
                Failure::usage(format!(
                    "cannot use {}: {error}; if a later release wrote it, use that release, and otherwise delete it",
                    path.display()
                ))
            })
        };
        authority::read(&path)?.map(parse).transpose()
    }

    /// Whether the group may still have stock servers.
    pub(super) fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| !migration.is_finished())
    }

    pub(super) fn text(&self) -> String {
        // All keys are strings, so serialization cannot fail.
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }

    pub(super) fn derived(&self) -> Derived {
        let proxy_user = |rules: &str| {
            self.proxy_password_hash.as_ref().map(|hash| format!("{} on #{hash} {rules}", super::proxy::USER))
        };
        let recipients = self.archive_recipients.iter().map(|key| format!("--encrypt-to {key}"));
        Derived {
            down_after_ms: if self.proxy_password_hash.is_some() { 2000 } else { 5000 },
            backlog_size: self.archive_url.as_ref().map(|_| "32mb".to_owned()),
            sentinel_proxy_user: proxy_user(
                "&* +subscribe +sentinel|master +sentinel|replicas +sentinel|get-master-addr-by-name \
                 +sentinel|ckquorum +sentinel|cluster|status",
            ),
            server_proxy_user: proxy_user("+vedette|proxy"),
            archive_options: Vec::from_iter(recipients).join(" "),
        }
    }
}

pub(super) fn parse_maxmemory(text: &str) -> Result<String, &'static str> {
    let bytes = group_settings::validate("maxmemory", text).ok().and_then(|(_, bytes)| bytes.parse().ok());
    bytes
        .filter(|&bytes| bytes >= MAXMEMORY_BYTES_MIN)
        .map(size_text)
        .ok_or("expected a size of at least 1mb, such as 512mb or 4gb; for no limit, omit the option")
}

/// A size in the largest unit that divides it, so that two spellings of one size are equal.
pub(super) fn size_text(bytes: u64) -> String {
    let units = [(1 << 30, "gb"), (1_000_000_000, "g"), (1 << 20, "mb"), (1_000_000, "m")];
    match units.into_iter().find(|(size, _)| bytes > 0 && bytes.is_multiple_of(*size)) {
        Some((size, unit)) => format!("{}{unit}", bytes / size),
        None => bytes.to_string(),
    }
}
