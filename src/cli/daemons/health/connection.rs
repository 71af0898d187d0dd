//! The blocking connection of a health probe. It has no timeouts, because the whole probe has a deadline.

use crate::cli::connection::read_password;
use crate::config::Secret;
use crate::config::tls::ServerFiles;
use crate::daemon::secrets::tls_files;
use crate::model::Address;
use crate::net::client::take_reply;
use crate::net::tls::{ClientPems, pinned_client};
use crate::resp::{Reply, encode};
use crate::stdx::byte_text;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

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

trait Transport: Read + Write {}

impl<T: Read + Write> Transport for T {}

pub(super) struct Connection {
    stream: Box<dyn Transport>,
    input: Vec<u8>,
    local_ip: Option<IpAddr>,
}

impl Connection {
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, String> {
        Self::connect(endpoint).map_err(|error| format!("{endpoint} does not answer ({error})"))
    }

    fn connect(endpoint: &Endpoint) -> io::Result<Self> {
        let mut local_ip = None;
        let mut tcp = |address: &Address| -> io::Result<TcpStream> {
            let stream = TcpStream::connect((address.host.as_str(), address.port))?;
            stream.set_nodelay(true)?;
            local_ip = Some(stream.local_addr()?.ip());
            Ok(stream)
        };
        let stream: Box<dyn Transport> = match endpoint {
            Endpoint::Tcp(address) => Box::new(tcp(address)?),
            Endpoint::Tls(address, config, name) => {
                let session =
                    ClientConnection::new(config.clone(), name.clone()).map_err(io::Error::other)?;
                Box::new(StreamOwned::new(session, tcp(address)?))
            }
            Endpoint::Unix(path) => Box::new(UnixStream::connect(path)?),
        };
        Ok(Connection { stream, input: Vec::new(), local_ip })
    }

    pub(super) fn local_ip(&self) -> Option<IpAddr> {
        self.local_ip
    }

    pub(super) fn call(&mut self, args: &[&str]) -> io::Result<Reply> {
        let mut request = Vec::new();
        encode::command(&mut request, &args.iter().map(|arg| byte_text::decode(arg)).collect::<Vec<_>>());
        self.exchange(&request)
    }

    pub(super) fn exchange(&mut self, request: &[u8]) -> io::Result<Reply> {
        self.stream.write_all(request)?;
        self.stream.flush()?;
        let mut chunk = [0; 16 << 10];
        loop {
            if let Some(reply) =
                take_reply(&mut self.input).map_err(|bad| io::Error::other(bad.to_string()))?
            {
                return Ok(reply);
            }
            match self.stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => self.input.extend_from_slice(&chunk[..count]),
            }
        }
    }

    /// Runs a command that returns text. Tries each login in turn while the command is denied.
    pub(super) fn query(&mut self, args: &[&str], logins: &[Login]) -> Result<String, String> {
        let failed = |error: io::Error| format!("the connection failed ({error})");
        let is_denied = |reply: &Reply| {
            reply.error().is_some_and(|error| error.starts_with("NOAUTH") || error.starts_with("NOPERM"))
        };
        let mut reply = self.call(args).map_err(failed)?;
        for Login { user, password } in logins {
            if !is_denied(&reply) {
                break;
            }
            let auth = ["AUTH", user.as_deref().unwrap_or("default"), password.expose()];
            if self.call(&auth).map_err(failed)?.is_ok() {
                reply = self.call(args).map_err(failed)?;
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
