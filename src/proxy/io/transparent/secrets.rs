//! Certificates for both sides, and the proxy's password for the servers. Changed files apply to new connections.

use super::Context;
use crate::base::config::Secret;
use crate::base::config::tls::{AuthClients, ClientFiles, ServerFiles, VerifyName};
use crate::io::net::tls::{Acceptor, Connector};
use crate::io::process::reload;
use crate::io::secrets::secret_file;
use crate::io::secrets::tls_files::{self, TlsClientFiles, TlsServerFiles};
use slog::{Logger, error, info};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

const PASSWORD_FLAG: &str = "--server-password-file";

pub(crate) struct SecretFiles {
    /// With a CA, TLS clients must present a certificate.
    pub(crate) listen_tls: Option<ServerFiles>,
    pub(crate) allows_plaintext: bool,
    pub(crate) server_tls: Option<(ClientFiles, VerifyName)>,
    pub(crate) server_user: String,
    pub(crate) server_password: Option<PathBuf>,
}

pub(crate) struct Secrets {
    listen_tls: Option<TlsServerFiles>,
    server_tls: Option<TlsClientFiles>,
    user: String,
    password: Option<(PathBuf, Secret)>,
}

impl Secrets {
    pub(crate) fn load(files: SecretFiles, logger: &Logger) -> Result<Self, String> {
        let listen_tls = files.listen_tls.map(|tls| {
            let clients = if tls.ca.is_some() { AuthClients::Yes } else { AuthClients::No };
            TlsServerFiles::start(tls, clients, None, logger)
                .inspect(|tls| tls.acceptor.allow_plaintext(files.allows_plaintext))
                .map_err(|error| format!("{error}; check --listen-cert, --listen-key and --listen-ca"))
        });
        let server_tls = files.server_tls.map(|(tls, verify)| {
            TlsClientFiles::verifying(tls, verify, logger)
                .map_err(|error| format!("{error}; check --cacert, --cert and --key"))
        });
        let password = files.server_password.map(|path| {
            secret_file::read_password(PASSWORD_FLAG, &path, logger).map(|password| (path, password))
        });
        Ok(Secrets {
            listen_tls: listen_tls.transpose()?,
            server_tls: server_tls.transpose()?,
            user: files.server_user,
            password: password.transpose()?,
        })
    }

    pub(super) fn acceptor(&self) -> Option<Arc<Acceptor>> {
        self.listen_tls.as_ref().map(|tls| tls.acceptor.clone())
    }

    pub(super) fn connector(&self) -> Option<Arc<Connector>> {
        self.server_tls.as_ref().map(|tls| tls.connector.clone())
    }

    /// Gives the login to the core, and reloads the files when they change and on SIGHUP.
    pub(super) fn keep_current(mut self, context: Arc<Context>) -> io::Result<()> {
        self.apply_login(&context);
        let mut paths = Vec::from_iter(self.password.as_ref().map(|(path, _)| path.clone()));
        paths.extend(self.listen_tls.iter().flat_map(TlsServerFiles::paths));
        paths.extend(self.server_tls.iter().flat_map(TlsClientFiles::paths));
        if paths.is_empty() {
            return Ok(());
        }
        let mut reloads = reload::watch(move || paths.clone())?;
        // A hung file system must not stall discovery.
        std::thread::Builder::new().name("reload".into()).spawn(move || {
            while reloads.blocking_recv().is_some() {
                self.reload(&context);
            }
        })?;
        Ok(())
    }

    fn reload(&mut self, context: &Context) {
        let logger = &context.logger;
        let mut results = Vec::from_iter(self.listen_tls.as_mut().map(|tls| tls.reload(logger)));
        results.extend(self.server_tls.as_mut().map(TlsClientFiles::reload));
        tls_files::log_reload_results(results, logger);
        let Some((path, current)) = &mut self.password else { return };
        match secret_file::read_password(PASSWORD_FLAG, path, logger) {
            Ok(password) if password.expose() == current.expose() => {}
            Ok(password) => {
                *current = password;
                self.apply_login(context);
                info!(logger, "new server password loaded; it applies to new connections");
            }
            Err(why) => error!(logger, "{why}; keeping the previous password"),
        }
    }

    fn apply_login(&self, context: &Context) {
        let login =
            self.password.as_ref().map(|(_, password)| (self.user.clone(), password.expose().to_owned()));
        context.core.set_server_login(login);
    }
}
