//! Applies the parts of a configuration change that lie outside the engine: ports, certificates, process
//! limits, the log level, file locks and the configuration file. Called under the engine lock, before the
//! change takes effect.
//!
//! A change is applied completely or not at all. The file is replaced atomically and keeps its permissions.

use super::engine::Engine;
use super::file_locks::Claims;
use super::ports::Ports;
use super::tls::Credentials;
use crate::base::config::limits::SERVER_FILES_BYTES_MAX;
use crate::base::config::server::ServerConfig;
use crate::io::disk::{config_files, text_file};
use crate::io::process::logging;
use crate::io::process::machine;
use crate::io::secrets::secret_file;
use crate::server::admin::config::{Change, ConfigApplier, Edit};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

pub(crate) struct ProcessConfigApplier {
    pub(crate) engine: Weak<Engine>,
    /// Weak so that the file locks are released at exit.
    pub(crate) claims: Weak<Claims>,
    pub(crate) ports: Ports,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) file: Option<PathBuf>,
}

impl ConfigApplier for ProcessConfigApplier {
    fn adjust(&self, change: &Change<'_>) -> Result<(), (&'static str, String)> {
        let Change { old, new, is_replica } = *change;
        if let Some(claims) = self.claims.upgrade() {
            claims.take(new)?;
        }
        if new.clients_max > old.clients_max {
            machine::has_descriptors_for(new).map_err(|why| ("maxclients", why))?;
        }
        let tls = self.credentials.plan(old, new).map_err(|why| (tls_name(old, new), why))?;
        let oom_score_changed = old.stock.oom != new.stock.oom;
        if oom_score_changed {
            machine::set_oom_score(&new.stock.oom, is_replica).map_err(|why| ("oom-score-adj", why))?;
        }
        // Reuse the listeners' acceptor. Its certificates are replaced below.
        let acceptor = self.credentials.acceptor().or_else(|| tls.as_ref()?.acceptor());
        if let Err(failed) = self.ports.change(old, new, acceptor.as_ref()) {
            if oom_score_changed {
                // Restoring the previous value is best effort.
                let _ = machine::set_oom_score(&old.stock.oom, is_replica);
            }
            return Err(failed);
        }
        if let Some(tls) = tls {
            self.credentials.adopt(tls);
        }
        if old.loglevel != new.loglevel
            && let Some(level) = logging::level_named(&new.loglevel)
        {
            logging::set_level(level);
        }
        if let Some(engine) = self.engine.upgrade() {
            engine.set_limits(new);
        }
        Ok(())
    }

    fn claim_log(&self, config: &ServerConfig) -> Result<(), String> {
        self.claims.upgrade().map_or(Ok(()), |claims| claims.take_log(config))
    }

    fn reload_certificates(&self, change: &Change<'_>) -> Result<(), String> {
        self.credentials.reload_if_same(change.old, change.new)
    }

    fn read_password_file(&self, path: &Path) -> Option<String> {
        // The watcher of the file reports its faults.
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Some(secret_file::read_password("", path, &logger).ok()?.expose().to_owned())
    }

    fn edit_file(&self, edit: &Edit<'_>) -> Result<(), String> {
        let path = self.file.as_ref().ok_or("there is no configuration file")?;
        let fail = |what: &str| format!("{}: {what}", path.display());
        let text = text_file::read(path, SERVER_FILES_BYTES_MAX).map_err(|error| match error.kind() {
            ErrorKind::NotFound => fail("the file no longer exists"),
            _ => fail(&error.to_string()),
        })?;
        let new = edit(&text, &config_files::read)?;
        if new == text {
            return Ok(());
        }
        text_file::replace(path, &new).map_err(|error| {
            fail(&format!(
                "{error}; this user needs write access to its directory. A file provided by systemd is a \
                 copy: edit the original instead"
            ))
        })
    }
}

/// The TLS directive most likely to have caused an error.
fn tls_name(old: &ServerConfig, new: &ServerConfig) -> &'static str {
    let changed = [
        ("tls-port", old.tls_port != new.tls_port),
        ("tls-replication", old.tls_replication != new.tls_replication),
        ("tls-cluster", old.tls_cluster != new.tls_cluster),
        ("tls-auth-clients", old.tls_auth_clients != new.tls_auth_clients),
        ("tls-cert-file", old.tls_cert_file != new.tls_cert_file),
        ("tls-key-file", old.tls_key_file != new.tls_key_file),
    ];
    changed.into_iter().find(|(_, changed)| *changed).map_or("tls-ca-cert-file", |(name, _)| name)
}
