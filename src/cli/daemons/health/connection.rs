//! The blocking connection of a health probe. It has no timeouts, because the whole probe has a deadline.

use crate::base::config::Secret;
use crate::base::config::tls::ServerFiles;
use crate::base::model::Address;
use crate::base::resp::{RedisError, Reply};
use crate::client::sentinel::read_password;
use crate::io::net::blocking::{BlockingClient, CallError};
use crate::io::net::dial::DialError;
use crate::io::net::tls::{ClientPems, pinned_client};
use crate::io::secrets::tls_files;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(super) enum Endpoint {
    Tcp(Address),
    Tls(Address, Arc<ClientConfig>, ServerName<'static>),
    Unix(PathBuf),
}

impl Endpoint {
    /// The TLS port of a process on this machine. `identity` is its client certificate and key, if it has any.
    pub(super) fn own_tls(
        address: Address,
        files: &ServerFiles,
        identity: Option<(&PathBuf, &PathBuf)>,
    ) -> Result<Self, String> {
        let (certificate, key) = identity.unwrap_or((&files.certificate, &files.key));
        let pems = ClientPems {
            ca: tls_files::read("tls-cert-file", &files.certificate)?,
            identity: Some((
                tls_files::read("tls-cert-file", certificate)?,
                tls_files::read("tls-key-file", key)?,
            )),
            rules: files.rules.clone(),
        };
        let config = pinned_client(&pems).map_err(|error| format!("TLS: {error}"))?;
        Ok(Endpoint::Tls(address, config, IpAddr::from(Ipv4Addr::LOCALHOST).into()))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp(address) | Endpoint::Tls(address, ..) => write!(f, "{address}"),
            Endpoint::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The address at which a process with this `bind` is reached from its own machine. Loopback is preferred,
/// because protected mode admits it.
pub(super) fn local_address(bind: &[String], port: u16) -> Address {
    let hosts = bind.iter().map(|entry| {
        let host = match entry.trim_start_matches('-') {
            "*" | "0.0.0.0" | "localhost" => "127.0.0.1",
            "::*" | "::" => "::1",
            host => host,
        };
        (entry.starts_with('-'), Address::new(host, port))
    });
    let best = hosts.min_by_key(|(is_optional, address)| (*is_optional, !address.is_loopback()));
    best.map_or_else(|| Address::new("127.0.0.1", port), |(_, address)| address)
}

pub(super) struct Login {
    user: Option<String>,
    password: Secret,
}

impl Login {
    /// `None` if neither a file nor a password is configured.
    pub(super) fn new(
        user: Option<&String>,
        file: Option<&Path>,
        inline: Option<&Secret>,
    ) -> Result<Option<Self>, String> {
        let from_file = file.map(read_password).transpose().map_err(|failure| failure.message)?;
        let password = from_file.map(Secret::new).or_else(|| inline.cloned());
        Ok(password.map(|password| Login { user: user.cloned(), password }))
    }

    /// The credentials of operator commands, for a process whose own passwords are only hashes in an ACL.
    pub(super) fn from_variables() -> Result<Option<Self>, String> {
        let file =
            std::env::var_os("VEDETTE_PASSWORD_FILE").filter(|file| !file.is_empty()).map(PathBuf::from);
        Login::new(std::env::var("VEDETTE_USER").ok().as_ref(), file.as_deref(), None)
    }
}

pub(super) struct Connection {
    pub(super) client: BlockingClient,
}

impl Connection {
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, String> {
        let client =
            Self::connect(endpoint).map_err(|error| format!("{endpoint} does not answer ({error})"))?;
        Ok(Connection { client })
    }

    fn connect(endpoint: &Endpoint) -> io::Result<BlockingClient> {
        let tcp = |address| BlockingClient::connect(address, Duration::MAX).map_err(DialError::into_io);
        match endpoint {
            Endpoint::Tcp(address) => tcp(address),
            Endpoint::Tls(address, config, name) => {
                let mut client = tcp(address)?;
                client.start_tls(config.clone(), name.clone())?;
                Ok(client)
            }
            Endpoint::Unix(path) => BlockingClient::over(UnixStream::connect(path)?, Duration::MAX),
        }
    }

    /// Runs a command that returns text. Tries each login in turn while the command is denied.
    pub(super) fn query(&mut self, args: &[&str], logins: &[Login]) -> Result<String, String> {
        let failed = |error: CallError| format!("the connection failed ({error})");
        let is_denied = |reply: &Reply| {
            matches!(
                reply.error_kind(),
                Some(RedisError::NoAuth | RedisError::NoPerm | RedisError::WrongPass)
            )
        };
        let mut reply = self.client.call(args).map_err(failed)?;
        for Login { user, password } in logins {
            if !is_denied(&reply) {
                break;
            }
            let auth = ["AUTH", user.as_deref().unwrap_or("default"), password.expose()];
            if self.client.call(&auth).map_err(failed)?.is_ok() {
                reply = self.client.call(args).map_err(failed)?;
            }
        }
        match reply.error() {
            Some(_) if is_denied(&reply) => Err(format!(
                "no configured password may run {}; set VEDETTE_USER and VEDETTE_PASSWORD_FILE for the probe",
                args.join(" ")
            )),
            Some(error) => Err(error.escape_debug().to_string()),
            None => Ok(String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned()),
        }
    }
}
