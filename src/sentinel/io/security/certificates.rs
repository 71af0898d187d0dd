//! Tracks the expiry of this sentinel's certificates and CAs, and of the certificates that data servers
//! present, and adds it to the status.
//!
//! A CA file is reported with the date of the first CA to expire among those that a known certificate depends
//! on. During a rotation the old CA therefore counts until its last certificate is replaced.

use crate::base::model::certificate::{CertificateFile, ServerCertificate, Validity};
use crate::base::model::status::GroupStatus;
use crate::base::model::{Address, TlsFault};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::net::probe_link::{Route, check_certificate};
use crate::io::net::tls::chain::{CaBundle, Chain};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a warning is shown, so that an operator sees promptly that a renewal has worked.
const URGENT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The parsed contents of the loaded files, by path.
#[derive(Default)]
pub(crate) struct LoadedFiles {
    chains: BTreeMap<String, Chain>,
    bundles: BTreeMap<String, CaBundle>,
}

impl LoadedFiles {
    pub(crate) fn add_certificate(&mut self, path: &Path, pem: &[u8]) {
        self.chains.extend(Chain::from_pem(pem).map(|chain| (path.display().to_string(), chain)));
    }

    pub(crate) fn add_ca(&mut self, path: &Path, pem: &[u8]) {
        self.bundles.extend(CaBundle::from_pem(pem).map(|bundle| (path.display().to_string(), bundle)));
    }

    /// The CAs that `chain` depends on, each with the path of its file.
    fn issuers(&self, chain: &Chain) -> Vec<(String, Validity)> {
        let bundles = self.bundles.iter();
        bundles.filter_map(|(file, bundle)| Some((file.clone(), bundle.issuer_validity(chain)?))).collect()
    }
}

/// Cheap to clone. All clones share their state.
#[derive(Clone, Default)]
pub(crate) struct CertificateTracker(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    files: LoadedFiles,
    own_issuers: Vec<(String, Validity)>,
    /// The servers that are connected with TLS.
    servers: BTreeMap<Address, Server>,
    last_check_id: u64,
}

struct Server {
    route: Route,
    validity: Validity,
    issuers: Vec<(String, Validity)>,
    fault: Option<TlsFault>,
    checked_at: Instant,
    /// The check whose result is awaited. The result of any other is outdated.
    check_id: Option<u64>,
}

impl Server {
    fn next_check(&self, now_ms: u64) -> Instant {
        let is_urgent = self.fault.is_some()
            || self.validity.is_renewal_due(now_ms)
            || self.issuers.iter().any(|(_, ca)| ca.is_renewal_due(now_ms));
        self.checked_at + if is_urgent { URGENT_CHECK_INTERVAL } else { CHECK_INTERVAL }
    }
}

impl CertificateTracker {
    pub(crate) fn set_files(&self, files: LoadedFiles) {
        let own_issuers = files.chains.values().flat_map(|chain| files.issuers(chain)).collect();
        let mut state = self.0.lock();
        (state.files, state.own_issuers) = (files, own_issuers);
    }

    pub(crate) fn connected(&self, now: Instant, address: Address, chain: &Chain, route: Route) {
        let mut state = self.0.lock();
        let (validity, issuers) = (chain.validity, state.files.issuers(chain));
        let server = Server { route, validity, issuers, fault: None, checked_at: now, check_id: None };
        state.servers.insert(address, server);
    }

    pub(crate) fn disconnected(&self, address: &Address) {
        self.0.lock().servers.remove(address);
    }

    /// Starts a check of the server that is most overdue. One call per second limits the cost of the
    /// handshakes; in a large fleet each server is checked less often instead.
    pub(crate) fn check_next_server(&self, now: Now) {
        let now_ms = now.wall.as_millis();
        let mut state = self.0.lock();
        let id = state.last_check_id + 1;
        let next = state.servers.iter_mut().min_by_key(|(_, server)| server.next_check(now_ms));
        let Some((address, server)) = next.filter(|(_, server)| server.next_check(now_ms) <= now.mono) else {
            return;
        };
        (server.checked_at, server.check_id) = (now.mono, Some(id));
        let (tracker, address, route) = (self.clone(), address.clone(), server.route.clone());
        state.last_check_id = id;
        tokio::spawn(async move {
            if let Some(result) = check_certificate(&address, &route).await {
                tracker.record(&address, id, result);
            }
        });
    }

    fn record(&self, address: &Address, check_id: u64, result: Result<Chain, TlsFault>) {
        let mut state = self.0.lock();
        let State { files, servers, .. } = &mut *state;
        let Some(server) = servers.get_mut(address).filter(|server| server.check_id == Some(check_id)) else {
            return;
        };
        server.fault = result.as_ref().err().copied();
        if let Ok(chain) = result {
            (server.validity, server.issuers) = (chain.validity, files.issuers(&chain));
        }
    }

    /// Sets the certificate of each reachable server.
    pub(crate) fn add_to_groups(&self, groups: &mut [GroupStatus]) {
        let state = self.0.lock();
        let instances =
            groups.iter_mut().flat_map(|group| std::iter::once(&mut group.master).chain(&mut group.replicas));
        for instance in instances.filter(|instance| instance.reachable) {
            let server = state.servers.get(&instance.address);
            instance.certificate = server.map(|server| ServerCertificate::new(server.validity, server.fault));
        }
    }

    /// The servers whose certificate fails or is due for renewal.
    pub(crate) fn with_problems(&self, now_ms: u64) -> BTreeMap<Address, ServerCertificate> {
        let state = self.0.lock();
        let due =
            state.servers.iter().filter(|(_, it)| it.fault.is_some() || it.validity.is_renewal_due(now_ms));
        due.map(|(address, it)| (address.clone(), ServerCertificate::new(it.validity, it.fault))).collect()
    }

    /// The fingerprints of the CAs that were loaded from `file`.
    pub(crate) fn cas_in(&self, file: &Path) -> Vec<String> {
        self.0
            .lock()
            .files
            .bundles
            .get(&file.display().to_string())
            .map(CaBundle::fingerprints)
            .unwrap_or_default()
    }

    pub(crate) fn files(&self) -> Vec<CertificateFile> {
        let state = self.0.lock();
        let entry = |kind: &str, file: &str, validity| CertificateFile {
            kind: kind.into(),
            file: file.into(),
            validity,
        };
        let own = state.files.chains.iter();
        let own = own.map(|(file, chain)| entry(CertificateFile::CERTIFICATE, file, chain.validity));
        let cas = state.files.bundles.iter().map(|(file, bundle)| {
            let issuers = state.servers.values().flat_map(|server| &server.issuers).chain(&state.own_issuers);
            let in_use = issuers.filter(|(path, _)| path == file).map(|(_, validity)| *validity);
            let first = in_use.min_by_key(|validity| validity.not_after_ms);
            entry(CertificateFile::CA, file, first.unwrap_or(bundle.latest))
        });
        own.chain(cas).collect()
    }
}
