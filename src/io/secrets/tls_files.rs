//! Loads certificates, keys and CAs from files into `io::net::tls` acceptors and connectors, and reloads them on
//! request.

use crate::base::config::tls::{AuthClients, ClientFiles, ServerFiles, VerifyName};
use crate::io::disk::{text_file, variable};
use crate::io::net::tls::{Acceptor, ClientAuth, ClientPems, Connector, ServerPems, dates};
use slog::{Logger, error, info, warn};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A bundle of all public CAs fits several times.
pub(crate) const FILE_BYTES_MAX: usize = 4 << 20;
/// A certificate that expires within this time causes a warning at every start and reload.
const EXPIRY_WARNING_MS: u64 = 30 * 24 * 3600 * 1000;

/// The text of one PEM file.
pub(crate) fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    variable::open(path)
        .and_then(|file| text_file::read_bytes(file, FILE_BYTES_MAX))
        .map_err(|error| format!("{key}: cannot read {}: {error}", path.display()))
}

/// Reads a CA file, or all PEM files of an OpenSSL-style CA directory.
fn read_ca(path: &Path) -> Result<Vec<u8>, String> {
    if !path.is_dir() {
        return read("tls-ca-cert-file", path);
    }
    let failed = |error: std::io::Error| format!("tls-ca-cert-dir: cannot read {}: {error}", path.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(path).map_err(failed)? {
        files.push(entry.map_err(failed)?.path());
    }
    // The same certificate may be there under several names.
    files.sort();
    let mut pems: Vec<Vec<u8>> = Vec::new();
    for file in files.iter().filter(|file| file.is_file()) {
        let mut pem = read("tls-ca-cert-dir", file)?;
        pem.push(b'\n');
        if pem.windows(5).any(|piece| piece == b"-----") && !pems.contains(&pem) {
            pems.push(pem);
        }
    }
    Ok(pems.concat())
}

pub(crate) fn server_pems(
    files: &ServerFiles,
    clients: AuthClients,
    alpn: Option<&'static str>,
) -> Result<ServerPems, String> {
    Ok(ServerPems {
        certificate: read("tls-cert-file", &files.certificate)?,
        key: read("tls-key-file", &files.key)?,
        ca: files.ca.as_deref().map(read_ca).transpose()?,
        clients: match clients {
            AuthClients::Yes => ClientAuth::Required,
            AuthClients::Optional => ClientAuth::Optional,
            AuthClients::No => ClientAuth::Off,
        },
        alpn,
        rules: files.rules.clone(),
    })
}

pub(crate) fn client_pems(files: &ClientFiles) -> Result<ClientPems, String> {
    let identity = match &files.identity {
        None => None,
        Some((certificate, key)) => Some((read("tls-cert-file", certificate)?, read("tls-key-file", key)?)),
    };
    Ok(ClientPems { ca: read_ca(&files.ca)?, identity, rules: files.rules.clone() })
}

/// A TLS acceptor and the files it was loaded from.
pub(crate) struct TlsServerFiles {
    pub acceptor: Arc<Acceptor>,
    files: ServerFiles,
    clients: AuthClients,
    alpn: Option<&'static str>,
    current: ServerPems,
}

impl TlsServerFiles {
    pub(crate) fn start(
        files: ServerFiles,
        clients: AuthClients,
        alpn: Option<&'static str>,
        logger: &Logger,
    ) -> Result<Self, String> {
        let current = server_pems(&files, clients, alpn)?;
        let acceptor = Acceptor::new(&current).map_err(|error| describe_error(&files.certificate, &error))?;
        warn_if_key_readable(&files.key, logger);
        warn_if_expiring(&files.certificate, &current.certificate, logger);
        Ok(TlsServerFiles { acceptor: Arc::new(acceptor), files, clients, alpn, current })
    }

    /// Rereads the files and returns whether they changed. A change applies to new connections.
    pub(crate) fn reload(&mut self, logger: &Logger) -> Result<bool, String> {
        let pems = server_pems(&self.files, self.clients, self.alpn)?;
        warn_if_expiring(&self.files.certificate, &pems.certificate, logger);
        if pems == self.current {
            return Ok(false);
        }
        self.acceptor.replace(&pems).map_err(|error| describe_error(&self.files.certificate, &error))?;
        self.current = pems;
        Ok(true)
    }

    /// The path and PEM text of the certificate in use, and of the CA.
    pub(crate) fn loaded(&self) -> [Option<(&Path, &[u8])>; 2] {
        let certificate = (self.files.certificate.as_path(), self.current.certificate.as_slice());
        [Some(certificate), self.files.ca.as_deref().zip(self.current.ca.as_deref())]
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let files = &self.files;
        [Some(&files.certificate), Some(&files.key), files.ca.as_ref()]
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }
}

/// A TLS connector and the files it was loaded from.
pub(crate) struct TlsClientFiles {
    pub connector: Arc<Connector>,
    pub files: ClientFiles,
    current: ClientPems,
}

impl TlsClientFiles {
    pub(crate) fn start(files: ClientFiles, logger: &Logger) -> Result<Self, String> {
        Self::verifying(files, VerifyName::Yes, logger)
    }

    /// Like `start`, with the `tls-verify-name` setting.
    pub(crate) fn verifying(files: ClientFiles, verify: VerifyName, logger: &Logger) -> Result<Self, String> {
        let current = client_pems(&files)?;
        let connector =
            Connector::verifying(&current, files.server_name.clone(), verify).map_err(|error| {
                describe_error(files.identity.as_ref().map_or(&files.ca, |(own, _)| own), &error)
            })?;
        if let (Some((path, key)), Some((pem, _))) = (&files.identity, &current.identity) {
            warn_if_key_readable(key, logger);
            warn_if_expiring(path, pem, logger);
        }
        Ok(TlsClientFiles { connector: Arc::new(connector), files, current })
    }

    pub(crate) fn reload(&mut self) -> Result<bool, String> {
        let pems = client_pems(&self.files)?;
        if pems == self.current {
            return Ok(false);
        }
        let at = self.files.identity.as_ref().map_or(&self.files.ca, |(own, _)| own);
        self.connector.replace(&pems).map_err(|error| describe_error(at, &error))?;
        self.current = pems;
        Ok(true)
    }

    /// The path and PEM text of the certificate in use, and of the CA.
    pub(crate) fn loaded(&self) -> [Option<(&Path, &[u8])>; 2] {
        let identity = self.files.identity.as_ref().zip(self.current.identity.as_ref());
        let certificate = identity.map(|((path, _), (pem, _))| (path.as_path(), pem.as_slice()));
        [certificate, Some((self.files.ca.as_path(), self.current.ca.as_slice()))]
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let (own, key) = self.files.identity.clone().unzip();
        [Some(self.files.ca.clone()), own, key].into_iter().flatten().collect()
    }
}

/// Logs the results of a reload. Each error is logged once, because acceptors and connectors may share a
/// file.
pub(crate) fn log_reload_results(results: Vec<Result<bool, String>>, logger: &Logger) {
    let mut bad: Vec<String> = Vec::new();
    let mut changed = false;
    for result in results {
        match result {
            Ok(reloaded) => changed |= reloaded,
            Err(why) if bad.contains(&why) => {}
            Err(why) => {
                error!(logger, "{}; keeping the previous certificates", why);
                bad.push(why);
            }
        }
    }
    if changed {
        info!(logger, "new certificates loaded; they apply to new connections");
    }
}

fn describe_error(path: &Path, error: &crate::io::net::tls::TlsContextError) -> String {
    format!("TLS with {}: {error}", path.display())
}

fn warn_if_key_readable(path: &Path, logger: &Logger) {
    let mode = std::fs::metadata(path).map_or(0, |meta| meta.permissions().mode());
    // Group read access is deliberate: it is how a systemd unit with a dynamic user reads the file.
    if mode & 0o027 != 0 {
        warn!(
            logger,
            "{} holds a private key and can be read by others (mode {:o}); make it 0600",
            path.display(),
            mode & 0o777
        );
    }
}

fn warn_if_expiring(path: &Path, pem: &[u8], logger: &Logger) {
    let Some(end_ms) = dates::first_end_ms(pem) else { return };
    let left_ms = end_ms.saturating_sub(crate::io::process::clock::now().wall.as_millis());
    if left_ms == 0 {
        warn!(logger, "the certificate in {} has expired; renew it", path.display());
    } else if left_ms < EXPIRY_WARNING_MS {
        let days = left_ms / (24 * 3600 * 1000);
        warn!(logger, "the certificate in {} expires in {days} days; renew it", path.display());
    }
}
