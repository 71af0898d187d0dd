//! The cached state snapshot that replies are built from. It is created when a request first needs it.
//!
//! The cache is invalidated by every committed event and role change, so a client that has seen
//! +switch-master gets the new master. Ages in the snapshot may be slightly stale.

use super::hostnames;
use super::process_stats::Process;
use super::{Clients, Source};
use crate::base::model::Address;
use crate::base::model::rotation::RotationInfo;
use crate::base::model::status::{Status, WebhookStatus};
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::byte_text;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::net::http::PlaintextClients;
use crate::io::net::names::Names;
use crate::io::process::clock;
use crate::sentinel::Sentinel;
use crate::sentinel::api::ClusterQuery;
use crate::sentinel::api::{self, ApiSnapshot, DrillQuery};
use crate::sentinel::io::delivery::alert_sender::merge_status;
use crate::sentinel::io::delivery::hook_runner::HookRunner;
use crate::sentinel::io::security::certificates::CertificateTracker;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::cluster::no_such_cluster;
use std::borrow::Cow;
use std::sync::Arc;
use tokio::sync::watch;

/// A snapshot is kept for 50 times as long as it took to build, within these bounds. That aims to limit
/// snapshot building to 2% of the process's time.
const KEEP_MIN: Duration = Duration::from_millis(50);
const KEEP_MAX: Duration = Duration::from_secs(1);
const KEEP_PER_COST: u32 = 50;
/// How long a master query waits for quorum contact: long enough for an election, and below the timeout of 2
/// s or more that client libraries use.
pub(crate) const QUORUM_WAIT_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Cache {
    snapshot: Option<CachedSnapshot>,
    /// Time of the last quorum contact, or of start-up.
    pub(crate) last_quorum_contact: Instant,
    /// Resolved host names, for `announce-hostnames: no`.
    names: Option<Arc<Names>>,
    certificates: CertificateTracker,
    http_plaintext: PlaintextClients,
}

struct CachedSnapshot {
    until: Instant,
    facts: ApiSnapshot,
    /// The encoded SENTINEL MASTERS reply for each protocol, built on first use.
    masters: [Option<Vec<u8>>; 2],
}

impl Cache {
    pub(crate) fn new(
        names: Arc<Names>,
        certificates: CertificateTracker,
        http_plaintext: PlaintextClients,
        now: Instant,
    ) -> Self {
        Cache { snapshot: None, last_quorum_contact: now, names: Some(names), certificates, http_plaintext }
    }

    /// The resolved host names, if clients must get addresses instead of names.
    pub(crate) fn names_to_resolve(&self, core: &Sentinel) -> Option<&Names> {
        self.names.as_deref().filter(|_| core.hides_hostnames())
    }

    /// Discards the cached snapshot.
    pub(crate) fn invalidate(&mut self) {
        self.snapshot = None;
    }
}

/// A [`Source`] for the state of the process at one instant.
pub(crate) struct ReplySource<'a> {
    core: &'a Sentinel,
    cache: &'a mut Cache,
    now: Now,
    process: Process,
    hooks: &'a HookRunner,
    webhooks: &'a watch::Receiver<Vec<WebhookStatus>>,
}

pub(crate) fn reply_source<'a>(
    core: &'a Sentinel,
    cache: &'a mut Cache,
    now: Now,
    started: Instant,
    clients: &Clients,
    hooks: &'a HookRunner,
    webhooks: &'a watch::Receiver<Vec<WebhookStatus>>,
) -> ReplySource<'a> {
    ReplySource { core, cache, now, process: Process { started, facts: clients.facts() }, hooks, webhooks }
}

impl Source for ReplySource<'_> {
    fn facts(&mut self) -> &ApiSnapshot {
        &self.snapshot().facts
    }

    fn masters(&mut self, protocol: Protocol) -> &[u8] {
        let snapshot = self.snapshot();
        let place = &mut snapshot.masters[usize::from(protocol == Protocol::Resp3)];
        place.get_or_insert_with(|| {
            let mut bytes = Vec::new();
            api::execute(
                &snapshot.facts,
                &[b"SENTINEL".as_slice(), b"MASTERS"],
                &mut Writer::new(&mut bytes, protocol),
            );
            bytes
        })
    }

    fn master_of(&self, group: &[u8]) -> Option<Cow<'_, Address>> {
        let master = self.core.master_for_clients(self.now.mono, std::str::from_utf8(group).ok()?)?;
        Some(match self.cache.names_to_resolve(self.core) {
            None => Cow::Borrowed(master),
            Some(names) => Cow::Owned(hostnames::address(master, names)),
        })
    }

    fn awaits_majority(&self, group: Option<&[u8]>) -> bool {
        let now = self.now.mono;
        if self.core.is_fresh(now)
            || self.core.is_removed()
            || self.cache.last_quorum_contact + QUORUM_WAIT_MAX <= now
        {
            return false;
        }
        // Groups in available mode are answered without a majority. An unknown group waits, because this
        // sentinel may not have applied the entry that adds it yet.
        let ledger = self.core.ledger();
        match group {
            Some(name) => {
                let known = std::str::from_utf8(name).ok().and_then(|name| ledger.group(name));
                known.is_none_or(|group| group.settings.safe())
            }
            None => ledger.groups.is_empty() || ledger.groups.values().any(|group| group.settings.safe()),
        }
    }

    fn awaits_first_leader(&self) -> bool {
        self.core.awaits_first_leader(self.now.mono)
    }

    fn awaits_switch(&self, group: Option<&[u8]>) -> bool {
        let ledger = self.core.ledger();
        let is_handing_over = match group {
            Some(name) => std::str::from_utf8(name)
                .ok()
                .and_then(|it| ledger.group(it))
                .is_some_and(api::is_handing_over),
            None => ledger.groups.values().any(api::is_handing_over),
        };
        is_handing_over && self.core.is_fresh(self.now.mono)
    }

    fn ledger(&self) -> &Ledger {
        self.core.ledger()
    }

    fn drill_json(&mut self, query: DrillQuery) -> Option<Vec<u8>> {
        let drills = self.core.drills_status(self.now);
        match query {
            DrillQuery::Status => serde_json::to_vec(&drills.running?).ok(),
            DrillQuery::List => serde_json::to_vec(&drills).ok(),
            DrillQuery::Report { id } => serde_json::to_vec(self.core.drill_card(id)?).ok(),
        }
    }

    fn cluster_json(&mut self, query: &ClusterQuery) -> Result<Vec<u8>, String> {
        let json = match query {
            ClusterQuery::Plan(command) => {
                serde_json::to_vec(&self.core.cluster_plan(self.now.mono, command)?)
            }
            ClusterQuery::Status(name) => {
                let mut statuses = self.core.cluster_statuses(self.now.mono);
                if let Some(name) = name {
                    statuses.retain(|status| status.name == *name);
                    if statuses.is_empty() {
                        return Err(no_such_cluster(name));
                    }
                }
                serde_json::to_vec(&statuses)
            }
        };
        json.map_err(|error| format!("ERR {error}"))
    }

    fn shared_json(&self, name: &str) -> Option<Vec<u8>> {
        serde_json::to_vec(&self.core.shared_status(name)?).ok()
    }

    fn rotation_info(&self) -> RotationInfo {
        let (config, groups) = (self.core.config(), &self.core.ledger().groups);
        let own_tls = config.masters.iter().filter(|master| {
            let has_own_ca =
                master.tls_ca_cert_file.is_some() && master.tls_ca_cert_file != config.tls_ca_cert_file;
            master.tls == Some(false) || has_own_ca
        });
        let own_tls: Vec<String> = own_tls.map(|master| master.name.clone()).collect();
        let mut info = RotationInfo {
            accepts_tls: config.tls_port != 0,
            accepts_plaintext: config.port != 0 || config.tls_allow_plaintext,
            connects_with_tls: config.tls_peers
                && groups.keys().all(|name| config.tls_to_group(name).is_some() || own_tls.contains(name)),
            groups_with_own_tls: own_tls,
            groups_outside_fleet: self.core.groups_outside_fleet(),
            trusted_cas: config
                .tls_ca_cert_file
                .iter()
                .flat_map(|file| self.cache.certificates.cas_in(file))
                .collect(),
            ..RotationInfo::default()
        };
        for name in groups.keys() {
            let auth = self.core.auth_of(name);
            let login = auth
                .and_then(|auth| info.add_login(auth.user.as_deref(), &byte_text::decode(&auth.password)));
            info.group_logins.insert(name.clone(), login.unwrap_or_default());
        }
        self.cache.http_plaintext.add_to(&mut info);
        info
    }

    fn status_json(&self) -> Vec<u8> {
        // All map keys in a status are strings or numbers, so serialization cannot fail.
        serde_json::to_vec(&self.status()).unwrap_or_default()
    }

    fn forecast_json(&self, lost: &[String]) -> Result<Vec<u8>, String> {
        let forecast = self.core.forecast(self.now, &Vec::from_iter(lost.iter().map(String::as_str)))?;
        Ok(serde_json::to_vec(&forecast).unwrap_or_default())
    }

    fn explain_json(&mut self, group: &str) -> Option<Vec<u8>> {
        serde_json::to_vec(&self.core.explain(self.now, group)?).ok()
    }
}

impl ReplySource<'_> {
    fn snapshot(&mut self) -> &mut CachedSnapshot {
        let now = self.now;
        // Freshness can expire without any event, so check it on every call.
        let fresh = self.core.is_fresh(now.mono);
        let kept = self
            .cache
            .snapshot
            .take()
            .filter(|snapshot| now.mono < snapshot.until && snapshot.facts.fresh == fresh);
        let snapshot = kept.unwrap_or_else(|| {
            let process = self.process.collect(now, self.core.config());
            let mut facts = self.core.facts(now.mono, process);
            if let Some(names) = self.cache.names_to_resolve(self.core) {
                hostnames::replace_hostnames(&mut facts, names);
            }
            facts.scripts = self.hooks.facts(now.mono, &self.core.ledger().hook_progress());
            let cost = clock::now().mono.since(now.mono);
            let until = now.mono + (cost * KEEP_PER_COST).clamp(KEEP_MIN, KEEP_MAX);
            CachedSnapshot { until, facts, masters: [None, None] }
        });
        self.cache.snapshot.insert(snapshot)
    }

    /// The status for operators, including this node's webhook deliveries and certificates.
    fn status(&self) -> Status {
        let mut status =
            self.core.status_with(self.now, self.core.group_statuses(self.now.mono, None, usize::MAX));
        merge_status(&mut status.webhooks, &self.webhooks.borrow());
        self.cache.certificates.add_to_groups(&mut status.groups);
        status.certificates = self.cache.certificates.files();
        self.core.list_problems(&mut status);
        status
    }
}
