//! The TLS certificates, routes and name resolution for a sentinel's connections. Certificates and secrets
//! are reloaded when their files change.

use super::certificates::{CertificateTracker, LoadedFiles};
use super::secrets::Secrets;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::tls::ClientFiles;
use crate::io::net::dial::{Dialer, NatMap};
use crate::io::net::names::Names;
use crate::io::net::probe_link::Route;
use crate::io::net::tls::Acceptor;
use crate::io::process::reload::{self, ReloadReason};
use crate::io::secrets::tls_files::{self, TlsClientFiles, TlsServerFiles};
use crate::sentinel::io::Fatal;
use crate::sentinel::io::peer_link::PeerTransport;
use parking_lot::Mutex;
use slog::{Logger, error, info, warn};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Returns the error that start-up would report for the certificates or the cluster secret. Returns `None` if
/// a file is missing or unreadable, which is reported separately for each file.
pub(crate) fn check_tls_and_cluster_secret(config: &SentinelConfig) -> Option<String> {
    let tls = config.tls_to_group("").into_iter().chain(config.tls_to_peers());
    let tls = tls.chain(config.masters.iter().filter_map(|master| config.tls_to_group(&master.name)));
    let tls = tls.flat_map(|files| [Some(files.ca), files.identity.map(|(own, _)| own)]);
    let own = [
        &config.tls_cert_file,
        &config.tls_key_file,
        &config.tls_client_key_file,
        &config.tls_ca_cert_file,
        &config.cluster_secret_file,
    ];
    let mut all = own.into_iter().cloned().chain(tls).flatten();
    if !all.all(|path| crate::io::disk::variable::open(&path).is_ok()) {
        return None;
    }
    let quiet = Logger::root(slog::Discard, slog::o!());
    let secret = config
        .cluster_secret_file
        .as_ref()
        .and_then(|path| crate::io::secrets::secret_file::read_password("", path, &quiet).ok());
    let secret =
        secret.and_then(|secret| crate::sentinel::io::peer_link::Secret::new(&secret.expose_bytes()).err());
    let secret = secret.map(|error| format!("cluster-secret-file: {error}"));
    secret.or_else(|| TlsContext::read(config, &quiet).err().map(|error| error.to_string()))
}

/// Cheap to clone. All clones share the most recently loaded certificates.
#[derive(Clone)]
pub(crate) struct TlsContext {
    files: Arc<Mutex<Files>>,
    config: Arc<SentinelConfig>,
    pub ways: Dialer,
    pub acceptor: Option<Arc<Acceptor>>,
    pub https: Option<Arc<Acceptor>>,
    pub certificates: CertificateTracker,
}

struct Files {
    serving: Vec<TlsServerFiles>,
    peers: Option<TlsClientFiles>,
    groups: BTreeMap<ClientFiles, TlsClientFiles>,
}

impl Files {
    fn loaded(&self) -> LoadedFiles {
        let clients = self.peers.iter().chain(self.groups.values()).map(TlsClientFiles::loaded);
        let mut loaded = LoadedFiles::default();
        for [certificate, ca] in self.serving.iter().map(TlsServerFiles::loaded).chain(clients) {
            if let Some((path, pem)) = certificate {
                loaded.add_certificate(path, pem);
            }
            if let Some((path, pem)) = ca {
                loaded.add_ca(path, pem);
            }
        }
        loaded
    }
}

impl TlsContext {
    pub(crate) fn read(config: &SentinelConfig, logger: &Logger) -> Result<Self, Fatal> {
        let clients = config.tls_auth_clients;
        let serve = |wanted: bool, alpn| match config.tls_server().filter(|_| wanted) {
            None => Ok(None),
            Some(files) => {
                let clients = match alpn {
                    None => clients,
                    // Browsers rarely have a client certificate. `http-users` controls access instead.
                    Some(_) => crate::base::config::tls::AuthClients::No,
                };
                let allows_plaintext = config.tls_allow_plaintext || config.open_lookups && alpn.is_none();
                TlsServerFiles::start(files, clients, alpn, logger)
                    .inspect(|files| files.acceptor.allow_plaintext(allows_plaintext))
                    .map(Some)
            }
        };
        let port = serve(config.tls_port != 0, None).map_err(Fatal::Failed)?;
        let page =
            serve(config.tls_http && config.http.is_some(), Some("http/1.1")).map_err(Fatal::Failed)?;
        let peers = config
            .tls_to_peers()
            .map(|files| TlsClientFiles::verifying(files, config.tls_verify_name, logger));
        let mut groups = BTreeMap::new();
        // The empty name stands for groups that are not in the configuration file.
        for name in config.masters.iter().map(|master| master.name.as_str()).chain([""]) {
            if let Some(files) = config.tls_to_group(name)
                && !groups.contains_key(&files)
            {
                let client_files = TlsClientFiles::verifying(files.clone(), config.tls_verify_name, logger)
                    .map_err(Fatal::Failed)?;
                groups.insert(files, client_files);
            }
        }
        let dns_logger = logger.clone();
        let names = Names::of_system(Box::new(move |host, old, new| {
            warn!(dns_logger, "host name {} now resolves to {} (before: {})", host, new, old);
        }));
        let acceptor =
            |serving: &Option<TlsServerFiles>| serving.as_ref().map(|serving| serving.acceptor.clone());
        let context = TlsContext {
            certificates: CertificateTracker::default(),
            acceptor: acceptor(&port),
            https: acceptor(&page),
            ways: Dialer { names, nat: Arc::new(nat_map(config)), source: None },
            config: Arc::new(config.clone()),
            files: Arc::new(Mutex::new(Files {
                serving: port.into_iter().chain(page).collect(),
                peers: peers.transpose().map_err(Fatal::Failed)?,
                groups,
            })),
        };
        context.certificates.set_files(context.files.lock().loaded());
        Ok(context)
    }

    pub(crate) fn peer_transport(&self) -> PeerTransport {
        let tls = self.files.lock().peers.as_ref().map(|client_files| client_files.connector.clone());
        PeerTransport { ways: self.ways.clone(), tls }
    }

    /// The route for client connections to other sentinels.
    pub(crate) fn route_to_peers(&self) -> Route {
        let PeerTransport { ways, tls } = self.peer_transport();
        Route { ways, tls }
    }

    /// The route to the servers of this group.
    pub(crate) fn route(&self, group: &str) -> Route {
        let files = self.config.tls_to_group(group);
        let known = self.files.lock();
        // Every TLS setup that the configuration can select was loaded at start-up.
        let tls = files.and_then(|files| known.groups.get(&files).map(|one| one.connector.clone()));
        Route { ways: self.ways.clone(), tls }
    }

    /// Reloads the certificates. An invalid file is logged and the previous certificates stay in use.
    fn reload(&self, logger: &Logger) {
        let mut files = self.files.lock();
        let Files { serving, peers, groups } = &mut *files;
        let results = serving
            .iter_mut()
            .map(|serving| serving.reload(logger))
            .chain(peers.iter_mut().chain(groups.values_mut()).map(TlsClientFiles::reload));
        tls_files::log_reload_results(results.collect(), logger);
        self.certificates.set_files(files.loaded());
    }

    fn paths(&self) -> Vec<PathBuf> {
        let files = self.files.lock();
        let client_files = files.peers.iter().chain(files.groups.values()).flat_map(TlsClientFiles::paths);
        let mut paths: Vec<PathBuf> =
            files.serving.iter().flat_map(TlsServerFiles::paths).chain(client_files).collect();
        paths.sort();
        paths.dedup();
        paths
    }

    /// Reloads certificates and secrets on SIGHUP or when a file changes. The receiver gets the reloaded
    /// secrets.
    pub(crate) fn watch(&self, logger: Logger) -> Result<mpsc::Receiver<Secrets>, Fatal> {
        let mut paths = self.paths();
        paths.extend(Secrets::paths(&self.config));
        let mut due = reload::watch(move || paths.clone()).map_err(Fatal::from_error)?;
        let (sender, receiver) = mpsc::channel(1);
        let context = self.clone();
        tokio::spawn(async move {
            while let Some(why) = due.recv().await {
                let (context, log) = (context.clone(), logger.clone());
                let read = move || {
                    if why == ReloadReason::Signal {
                        info!(
                            log,
                            "reloading certificates and secrets; the configuration file is read only at \
                             start-up"
                        );
                    }
                    context.reload(&log);
                    Secrets::read(&context.config, &log)
                };
                match tokio::task::spawn_blocking(read).await {
                    Ok(Ok(secrets)) => {
                        if sender.send(secrets).await.is_err() {
                            return;
                        }
                    }
                    Ok(Err(why)) => error!(logger, "{}; keeping the previous secrets", why),
                    Err(_) => {}
                }
            }
        });
        Ok(receiver)
    }
}

fn nat_map(config: &SentinelConfig) -> NatMap {
    let rules = &config.nat_map;
    NatMap {
        addresses: rules.iter().filter_map(crate::base::config::addresses::NatRule::addresses).collect(),
        hosts: rules
            .iter()
            .filter_map(|rule| rule.hosts())
            .map(|(announced, dial)| (announced.to_owned(), dial.to_owned()))
            .collect(),
    }
}
