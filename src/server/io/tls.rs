//! A data server's TLS certificates and passwords. They are reloaded when their files change or CONFIG SET
//! names a file. An invalid file changes nothing.
//!
//! Lock order: callers may hold the engine lock, so never take the engine lock while holding this one.

use super::engine::Engine;
use super::passwords::SecretFiles;
use crate::base::config::server::ServerConfig;
use crate::io::net::tls::{Acceptor, Connector};
use crate::io::process::reload;
use crate::io::secrets::acl_file;
use crate::io::secrets::tls_files::{self, TlsClientFiles, TlsServerFiles};
use crate::server::Input;
use parking_lot::Mutex;
use slog::{Logger, error, info};
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) struct Credentials {
    inner: Mutex<Inner>,
    logger: Logger,
}

struct Inner {
    secrets: SecretFiles,
    tls: Tls,
}

/// The TLS state for one configuration.
pub(crate) struct Tls {
    server_files: Option<TlsServerFiles>,
    client_files: Option<TlsClientFiles>,
    /// Whether links to a master and to a MIGRATE target use TLS.
    to_master: bool,
    to_target: bool,
}

impl Tls {
    fn read(config: &ServerConfig, logger: &Logger) -> Result<Self, String> {
        let serving = config.tls_server()?;
        let serving =
            serving.map(|files| TlsServerFiles::start(files, config.tls_auth_clients, None, logger));
        let server_files = serving.transpose()?;
        if let Some(files) = &server_files {
            files.acceptor.allow_plaintext(config.tls.allow_plaintext);
        }
        let dialling = config
            .tls_dialling()?
            .map(|files| TlsClientFiles::verifying(files, config.tls.verify_name, logger));
        Ok(Tls {
            server_files,
            client_files: dialling.transpose()?,
            to_master: config.tls_replication,
            to_target: config.tls_cluster,
        })
    }

    pub(crate) fn acceptor(&self) -> Option<Arc<Acceptor>> {
        self.server_files.as_ref().map(|serving| serving.acceptor.clone())
    }

    fn connector(&self, is_wanted: bool) -> Option<Arc<Connector>> {
        self.client_files.as_ref().filter(|_| is_wanted).map(|dialling| dialling.connector.clone())
    }
}

impl Credentials {
    /// Reads the files and stores their passwords in `config`.
    pub(crate) fn read(config: &mut ServerConfig, logger: &Logger) -> Result<Self, String> {
        let secrets = SecretFiles::read_into(config, logger)?;
        if let Some(path) = &config.aclfile {
            // An unreadable file is reported when the users are loaded.
            let _ = acl_file::read_checked(&config.dir.join(path), logger);
        }
        let tls = Tls::read(config, logger)?;
        Ok(Credentials { inner: Mutex::new(Inner { secrets, tls }), logger: logger.clone() })
    }

    pub(crate) fn acceptor(&self) -> Option<Arc<Acceptor>> {
        self.inner.lock().tls.acceptor()
    }

    /// The TLS connector for the master link. Here and in `to_target`, `None` means plaintext.
    pub(crate) fn to_master(&self) -> Option<Arc<Connector>> {
        let inner = self.inner.lock();
        inner.tls.connector(inner.tls.to_master)
    }

    pub(crate) fn to_target(&self) -> Option<Arc<Connector>> {
        let inner = self.inner.lock();
        inner.tls.connector(inner.tls.to_target)
    }

    /// Loads the TLS state for `new`; `None` if the TLS settings are unchanged.
    pub(crate) fn plan(&self, old: &ServerConfig, new: &ServerConfig) -> Result<Option<Tls>, String> {
        if has_same_tls(old, new) { Ok(None) } else { Tls::read(new, &self.logger).map(Some) }
    }

    /// Reads the files again if [`Self::plan`] would not.
    pub(crate) fn reload_if_same(&self, old: &ServerConfig, new: &ServerConfig) -> Result<(), String> {
        if has_same_tls(old, new) {
            self.adopt(Tls::read(new, &self.logger)?);
        }
        Ok(())
    }

    /// Uses `tls` for new connections, including those on existing listeners.
    pub(crate) fn adopt(&self, mut tls: Tls) {
        let mut inner = self.inner.lock();
        if let (Some(old), Some(new)) = (&inner.tls.server_files, &mut tls.server_files) {
            old.acceptor.take_over(&new.acceptor);
            new.acceptor = old.acceptor.clone();
        }
        inner.tls = tls;
    }

    fn paths(&self) -> Vec<PathBuf> {
        let inner = self.inner.lock();
        let tls = &inner.tls;
        let paths = tls.server_files.iter().flat_map(TlsServerFiles::paths);
        paths
            .chain(tls.client_files.iter().flat_map(TlsClientFiles::paths))
            .chain(inner.secrets.paths())
            .collect()
    }

    /// Starts watching the files. An invalid file is logged and the previous values stay in use.
    pub(crate) fn watch(
        self: &Arc<Self>,
        engine: &Arc<Engine>,
        aclfile: Option<PathBuf>,
    ) -> std::io::Result<()> {
        let watched = self.clone();
        let mut due = reload::watch(move || watched.paths())?;
        let (engine, credentials) = (engine.clone(), self.clone());
        tokio::spawn(async move {
            while let Some(why) = due.recv().await {
                let (engine, credentials) = (engine.clone(), credentials.clone());
                // Reload the `aclfile` only on SIGHUP, because rules set at run time may not be in it.
                let aclfile = aclfile.clone().filter(|_| why == reload::ReloadReason::Signal);
                let read = move || {
                    if why == reload::ReloadReason::Signal {
                        info!(credentials.logger, "reloading certificates and secrets");
                    }
                    credentials.reload_files(&engine);
                    if let Some(path) = aclfile {
                        load_users(&engine, &path, &credentials.logger);
                    }
                };
                if tokio::task::spawn_blocking(read).await.is_err() {
                    return;
                }
            }
        });
        Ok(())
    }

    fn reload_files(&self, engine: &Engine) {
        let mut inner = self.inner.lock();
        let log = &self.logger;
        let (changed, errors) = inner.secrets.reload(log);
        for why in errors {
            error!(log, "{why}");
        }
        if !changed.is_empty() {
            let names = [
                ("requirepass-file", changed.requirepass.is_some()),
                ("requirepass-extra-file", changed.requirepass_extra.is_some()),
                ("masterauth-file", changed.masterauth.is_some()),
            ];
            let new: Vec<&str> = names.iter().filter(|(_, is_new)| *is_new).map(|(name, _)| *name).collect();
            info!(log, "new secrets loaded: {}", new.join(", "));
            engine.send_input(Input::Secrets(changed));
        }
        let tls = &mut inner.tls;
        let serving = tls.server_files.iter_mut().map(|serving| serving.reload(log));
        let results = serving.chain(tls.client_files.iter_mut().map(TlsClientFiles::reload)).collect();
        tls_files::log_reload_results(results, log);
    }
}

fn has_same_tls(old: &ServerConfig, new: &ServerConfig) -> bool {
    old.tls_server() == new.tls_server()
        && old.tls_dialling() == new.tls_dialling()
        && old.tls_auth_clients == new.tls_auth_clients
        && old.tls.allow_plaintext == new.tls.allow_plaintext
        && (old.tls_replication, old.tls_cluster) == (new.tls_replication, new.tls_cluster)
}

fn load_users(engine: &Engine, path: &std::path::Path, log: &Logger) {
    let loaded = acl_file::read_checked(path, log)
        .and_then(|text| engine.server.lock().load_users(&text, &path.display().to_string()));
    match loaded {
        Ok(()) => info!(log, "loaded the users from aclfile"),
        Err(why) => error!(log, "aclfile: {why}; keeping the previous users"),
    }
}
