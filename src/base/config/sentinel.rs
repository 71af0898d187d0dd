//! The types of `sentinel.yaml`. Keys are kebab-case, as in Redis, and unknown keys are errors.
//!
//! A configuration returned by `parse` has passed every check of `validate`.

use super::acl_users::UserLine;
use super::addresses::NatRule;
use super::bind::Bind;
use super::clusters::ClusterConfig;
use super::drills::DrillConfig;
use super::environment::{Environment, SENTINEL_PREFIX};
use super::hooks::HooksConfig;
use super::http_users::{HttpUser, HttpView};
use super::named_keys::NamedKeys;
use super::policy::Policy;
use super::tls::{AuthClients, VerifyName};
use super::validate::validate;
pub use super::webhook::WebhookConfig;
use super::yaml::Sources;
use super::yes_no;
use super::{ConfigError, Origins};
use crate::base::model::installation::InstallationName;
use crate::base::model::policy::Mode;
use crate::base::model::{Address, Durability, NodeId, WhenDegraded};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, expecting = "settings, as `port: 26379`")]
pub struct SentinelConfig {
    /// Raft node ID: unique in the fleet and never 0. Omitted when `bootstrap-expect` assigns it.
    #[serde(default)]
    pub id: NodeId,
    #[serde(default = "defaults::bind")]
    pub bind: Bind,
    #[serde(default = "defaults::port")]
    pub port: u16,
    /// TLS port for clients, operators and peers; 0: off. If set, `port: 0` disables plaintext.
    #[serde(default)]
    pub tls_port: u16,
    #[serde(default)]
    pub tls_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_key_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_ca_cert_file: Option<PathBuf>,
    /// Certificate for outgoing connections, instead of `tls_cert_file` and `tls_key_file`.
    #[serde(default)]
    pub tls_client_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_client_key_file: Option<PathBuf>,
    /// This and the next two are written as in Redis. If absent, everything that is supported is allowed.
    #[serde(default)]
    pub tls_protocols: Option<String>,
    #[serde(default)]
    pub tls_ciphers: Option<String>,
    #[serde(default)]
    pub tls_ciphersuites: Option<String>,
    #[serde(default, with = "yes_no")]
    pub tls_prefer_server_ciphers: bool,
    #[serde(default)]
    pub tls_auth_clients: AuthClients,
    /// Applies to data servers and peers.
    #[serde(default)]
    pub tls_verify_name: VerifyName,
    /// The TLS port and HTTPS also accept plaintext, from clients and from peers.
    #[serde(default, with = "yes_no", skip_serializing_if = "std::ops::Not::not")]
    pub tls_allow_plaintext: bool,
    /// Require TLS between peers.
    #[serde(default, with = "yes_no")]
    pub tls_peers: bool,
    /// Name expected in peers' certificates, instead of the dialled host.
    #[serde(default)]
    pub tls_peer_name: Option<String>,
    /// Connect to data servers over TLS. A group can override this.
    #[serde(default, with = "yes_no")]
    pub tls_replication: bool,
    /// Serve HTTPS instead of HTTP.
    #[serde(default, with = "yes_no")]
    pub tls_http: bool,
    /// Host announced to peers and clients, if it differs from the address in `peers`.
    #[serde(default)]
    pub announce_ip: Option<String>,
    #[serde(default)]
    pub announce_port: Option<u16>,
    /// The zone of this sentinel, and of the servers on its host that name none. Empty means none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub availability_zone: Option<String>,
    #[serde(default)]
    pub nat_map: Vec<NatRule>,
    /// Allow host names in addresses.
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub resolve_hostnames: bool,
    /// Give clients the configured host names instead of the resolved IP addresses.
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub announce_hostnames: bool,
    /// Status page, metrics, health, JSON; absent: off.
    #[serde(default)]
    pub http: Option<Address>,
    /// Users of the HTTP interface and their permissions.
    #[serde(default)]
    pub http_users: Vec<HttpUser>,
    #[serde(default)]
    pub http_view: Option<HttpView>,
    pub dir: PathBuf,
    /// Stored state is used only under the name with which it was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installation: Option<InstallationName>,
    /// State of this other installation is given new identities instead of being refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from_installation: Option<InstallationName>,
    /// Groups and clusters that are unhealthy until an archiver has reported for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expect_archives: Vec<String>,
    /// As leader, this sentinel raises the feature level above this one only when an operator confirms it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level_max: Option<u16>,
    /// Required if any peer is not on loopback.
    #[serde(default)]
    pub cluster_secret_file: Option<PathBuf>,
    /// User with which this sentinel authenticates as a client of other sentinels, as the canary of a live
    /// drill does. Only needed if `requirepass-file` does not apply.
    #[serde(default)]
    pub sentinel_user: Option<String>,
    #[serde(default)]
    pub sentinel_pass_file: Option<PathBuf>,
    /// Clients' password (Redis' directive).
    #[serde(default)]
    pub requirepass_file: Option<PathBuf>,
    /// Further passwords that the default user accepts, one per line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requirepass_extra_file: Option<PathBuf>,
    /// ACL users of the sentinel port, in ACL LIST format without the leading `user`.
    #[serde(default)]
    pub users: Vec<UserLine>,
    /// ACL file to use instead of `users`. Enables ACL LOAD and ACL SAVE.
    #[serde(default)]
    pub aclfile: Option<PathBuf>,
    /// Clients may look up servers without a login, and on the TLS port also without TLS.
    #[serde(default, with = "yes_no", skip_serializing_if = "std::ops::Not::not")]
    pub open_lookups: bool,
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub protected_mode: bool,
    /// The initial voters. After bootstrap, membership comes from the Raft log.
    #[serde(default)]
    pub peers: Vec<PeerConfig>,
    /// Sentinels of an existing fleet, which this sentinel joins on its first start.
    #[serde(default)]
    pub join: Vec<Address>,
    /// Alternative to `peers`: bootstrap the fleet once this many sentinels of the same masters have
    /// discovered each other.
    #[serde(default)]
    pub bootstrap_expect: Option<usize>,
    #[serde(default)]
    pub masters: Vec<MasterConfig>,
    /// This and the next key are the login for every group that has none of its own, including groups that
    /// are added at run time.
    #[serde(default)]
    pub auth_user: Option<String>,
    #[serde(default)]
    pub auth_pass_file: Option<PathBuf>,
    /// Groups that form clusters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clusters: Vec<ClusterConfig>,
    #[serde(default)]
    pub webhooks: Vec<WebhookConfig>,
    /// Failover drills on a schedule.
    #[serde(default)]
    pub drills: Vec<DrillConfig>,
    /// Comparisons of replicas with their masters on a schedule.
    #[serde(default)]
    pub verify: Vec<super::verify::VerifyConfig>,
    #[serde(default)]
    pub raft: RaftConfig,
    /// How long a master's lease lasts.
    #[serde(default = "defaults::lease_ms")]
    pub lease_milliseconds: u64,
    /// Hold automatic failovers when more than this percentage of groups lose their master at the same time;
    /// 0: off.
    #[serde(default)]
    pub blast_radius_percent: u64,
    /// Forbids SENTINEL SET to change script paths, as in Redis Sentinel.
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub deny_scripts_reconfig: bool,
    /// Default hooks for groups that do not define their own.
    #[serde(default)]
    pub hooks: HooksConfig,
    /// Change nothing, and report what the fleet would have done.
    #[serde(default, with = "yes_no")]
    pub observe: bool,
    /// Passwords given inline in a sentinel.conf.
    #[serde(skip)]
    pub inline: super::sentinel_conf::InlineSecrets,
    /// Only these keys are compared with the replicated settings, and applied to them.
    #[serde(skip)]
    pub named: NamedKeys,
    /// Path of the configuration file, for messages.
    #[serde(skip)]
    pub file: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct PeerConfig {
    pub id: NodeId,
    pub address: Address,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct MasterConfig {
    pub name: String,
    pub address: Address,
    /// Known replicas that the master might not list, for example because they are currently down.
    #[serde(default)]
    pub replicas: Vec<Address>,
    #[serde(default = "defaults::quorum")]
    pub quorum: usize,
    #[serde(default = "defaults::down_after_ms")]
    pub down_after_milliseconds: u64,
    /// How long to wait before declaring the master dead once a quorum and the replicas see refused or reset
    /// connections. 0: off, so only the down-after timeout applies.
    #[serde(default = "defaults::crash_grace_ms")]
    pub crash_grace_milliseconds: u64,
    /// How long the master's host may send no TCP acknowledgement to a quorum, and no data to the replicas. 0: off.
    #[serde(default)]
    pub host_timeout_milliseconds: u64,
    #[serde(default = "defaults::failover_timeout_ms")]
    pub failover_timeout: u64,
    #[serde(default = "defaults::parallel_syncs")]
    pub parallel_syncs: usize,
    #[serde(default)]
    pub mode: Mode,
    /// Keep a stock Redis master's `min-replicas-to-write` in line with its in-sync replicas.
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub manage_min_replicas: bool,
    #[serde(default)]
    pub auth_user: Option<String>,
    #[serde(default)]
    pub auth_pass_file: Option<PathBuf>,
    /// Commands renamed on the group's servers: original name to new name.
    #[serde(default)]
    pub rename_commands: BTreeMap<String, String>,
    /// Milliseconds that a master may load its data after a reboot; 0: no longer than down-after.
    #[serde(default, alias = "primary-reboot-down-after-period")]
    pub master_reboot_down_after_period: u64,
    /// Run for every event of severity warning with its name and payload (Redis' directive).
    #[serde(default)]
    pub notification_script: Option<PathBuf>,
    /// Run when the master has changed (Redis' directive).
    #[serde(default)]
    pub client_reconfig_script: Option<PathBuf>,
    #[serde(default)]
    pub hooks: HooksConfig,
    /// Defaults to `tls-replication`.
    #[serde(default, with = "yes_no::option")]
    pub tls: Option<bool>,
    /// This and the next two files default to the sentinel's own.
    #[serde(default)]
    pub tls_ca_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_cert_file: Option<PathBuf>,
    #[serde(default)]
    pub tls_key_file: Option<PathBuf>,
    /// Name expected in the servers' certificates, instead of the dialled host.
    #[serde(default)]
    pub tls_server_name: Option<String>,
    /// Automatic failovers per window before this group's are held; 0: no limit.
    #[serde(default = "defaults::failovers_max")]
    pub failovers_max: u64,
    /// Milliseconds.
    #[serde(default = "defaults::failovers_window_ms")]
    pub failovers_window: u64,
    #[serde(default)]
    pub max_loss_bytes: Option<u64>,
    #[serde(default)]
    pub max_loss_seconds: Option<u64>,
    #[serde(default, with = "super::policy::auto_or_number")]
    pub sync_quorum: Option<usize>,
    #[serde(default)]
    pub prefer_zone: Option<String>,
    /// Milliseconds for which a replica in the preferred zone must be in sync before it becomes master; 0: never.
    #[serde(default, skip_serializing_if = "defaults::is_zero")]
    pub return_to_zone_after: u64,
    /// Divides the group into two sites: this zone, and all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby_zone: Option<String>,
    /// Address to zone.
    #[serde(default)]
    pub zones: BTreeMap<Address, String>,
    #[serde(default = "defaults::yes", with = "yes_no")]
    pub prefer_handover: bool,
    /// Milliseconds; 0: never.
    #[serde(default = "defaults::forget_replicas_after_ms")]
    pub forget_replicas_after: u64,
    #[serde(default = "defaults::yes", with = "yes_no", skip_serializing_if = "defaults::is_yes")]
    pub switchover_when_slow: bool,
    /// `HOST` or `HOST:PORT` of replicas that are not part of the group, such as copy tools.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ignore_replicas: BTreeSet<String>,
    /// This and the next key include what the group inherits from its cluster.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    #[serde(default, skip_serializing_if = "WhenDegraded::is_refuse")]
    pub when_degraded: WhenDegraded,
}

impl MasterConfig {
    /// The group's failover policy.
    pub(crate) fn policy(&self) -> Policy {
        Policy {
            failovers_max: self.failovers_max,
            failovers_window_ms: self.failovers_window,
            max_loss_bytes: self.max_loss_bytes,
            max_loss_seconds: self.max_loss_seconds,
            sync_quorum: self.sync_quorum,
            prefer_zone: self.prefer_zone.clone(),
            zones: self.zones.clone(),
            prefer_handover: self.prefer_handover,
            forget_replicas_after_ms: self.forget_replicas_after,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct RaftConfig {
    pub heartbeat_milliseconds: u64,
    pub election_milliseconds_min: u64,
    pub election_milliseconds_max: u64,
}

impl Default for RaftConfig {
    fn default() -> Self {
        RaftConfig {
            heartbeat_milliseconds: 75,
            election_milliseconds_min: 300,
            election_milliseconds_max: 600,
        }
    }
}

/// Parses and validates a `sentinel.yaml`. Returns all parse errors or, if there are none, all validation
/// errors.
pub fn parse(text: &str) -> Result<SentinelConfig, Vec<ConfigError>> {
    SentinelConfig::read(text, |_| {})
}

impl SentinelConfig {
    /// The webhooks, each with the name of the installation.
    pub fn named_webhooks(&self) -> Vec<WebhookConfig> {
        let named = |webhook: &WebhookConfig| WebhookConfig {
            installation: self.installation.clone(),
            ..webhook.clone()
        };
        self.webhooks.iter().map(named).collect()
    }

    /// Parses `text`, applies command-line overrides with `adjust`, and validates the result.
    pub(crate) fn read(text: &str, adjust: impl FnOnce(&mut Self)) -> Result<Self, Vec<ConfigError>> {
        let mut named = NamedKeys::default();
        let mut config: SentinelConfig = super::yaml::read_noting_keys(text, "sentinel.yaml", &mut named)?;
        config.named = named;
        adjust(&mut config);
        super::clusters::inherit_durability(&config.clusters, &mut config.masters);
        if config.observe {
            super::observe::restrict(&mut config);
        }
        let errors = validate(&config);
        if errors.is_empty() { Ok(config) } else { Err(super::placed(text, errors)) }
    }

    /// Like `read`, with the `VEDETTE_SENTINEL_*` variables and `${NAME}` references applied before `adjust`.
    /// `text` is empty if there is no file.
    pub fn read_in(
        text: &str,
        environment: &Environment,
        adjust: impl FnOnce(&mut Self),
    ) -> Result<(Self, Origins), Vec<ConfigError>> {
        Self::read_from(text, Sources { environment, prefix: SENTINEL_PREFIX, has_references: true }, adjust)
    }

    pub(super) fn read_from(
        text: &str,
        sources: Sources<'_>,
        adjust: impl FnOnce(&mut Self),
    ) -> Result<(Self, Origins), Vec<ConfigError>> {
        let mut origins = Origins::new(sources.prefix);
        let read = super::yaml::read_with(text, "sentinel.yaml", sources, &mut origins);
        let mut config: SentinelConfig = read.map_err(|errors| origins.report(text, errors))?;
        config.named = std::mem::take(&mut origins.keys);
        adjust(&mut config);
        super::clusters::inherit_durability(&config.clusters, &mut config.masters);
        if config.observe {
            super::observe::restrict(&mut config);
        }
        let errors = validate(&config);
        if errors.is_empty() { Ok((config, origins)) } else { Err(origins.report(text, errors)) }
    }

    /// The directory against which relative script paths are resolved. For a sentinel.conf that is its `dir`,
    /// inside which the Raft log has a directory of its own.
    pub(crate) fn script_dir(&self) -> &std::path::Path {
        let name = self.dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        self.dir
            .parent()
            .filter(|_| name.starts_with(super::sentinel_conf::LOG_DIR_PREFIX))
            .unwrap_or(&self.dir)
    }

    pub(crate) fn zone(&self) -> Option<&str> {
        self.availability_zone.as_deref().filter(|zone| !zone.is_empty())
    }

    pub(crate) fn own_peer(&self) -> Option<&PeerConfig> {
        self.peers.iter().find(|peer| peer.id == self.id)
    }

    /// Whether this sentinel joins an existing fleet instead of bootstrapping one.
    pub(crate) fn joins(&self) -> bool {
        !self.join.is_empty()
    }

    pub(crate) fn all_peers_on_loopback(&self) -> bool {
        self.peers.iter().all(|peer| peer.address.is_loopback())
    }
}

/// Default values. serde requires a named function for each.
pub mod defaults {
    pub(crate) fn bind() -> super::Bind {
        "127.0.0.1".into()
    }
    pub(crate) fn port() -> u16 {
        26379
    }
    pub(crate) fn yes() -> bool {
        true
    }
    pub(crate) fn is_yes(value: &bool) -> bool {
        *value
    }
    pub(crate) fn is_zero(value: &u64) -> bool {
        *value == 0
    }
    pub(crate) fn quorum() -> usize {
        2
    }
    pub fn down_after_ms() -> u64 {
        5000
    }
    pub(crate) fn crash_grace_ms() -> u64 {
        300
    }
    pub(crate) fn failover_timeout_ms() -> u64 {
        60_000
    }
    pub(crate) fn parallel_syncs() -> usize {
        1
    }
    pub(crate) fn failovers_max() -> u64 {
        super::Policy::default().failovers_max
    }
    pub(crate) fn failovers_window_ms() -> u64 {
        super::Policy::default().failovers_window_ms
    }
    pub(crate) fn forget_replicas_after_ms() -> u64 {
        super::Policy::default().forget_replicas_after_ms
    }
    pub fn lease_ms() -> u64 {
        500
    }
    pub(crate) fn webhook_format() -> String {
        "generic".to_owned()
    }
}

#[cfg(test)]
#[path = "sentinel_tests.rs"]
mod tests;
