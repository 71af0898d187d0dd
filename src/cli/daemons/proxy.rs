//! `vedette proxy`: reads its options, starts logging and runs the proxy.

use crate::base::config::Secret;
use crate::base::config::tls::ServerFiles;
use crate::base::config::tls_rules::TlsRules;
use crate::base::model::Address;
use crate::client::sentinel::read_password;
use crate::client::{Failure, SentinelOptions, duration};
use crate::deploy::config_files::flags::ProcessOptions;
use crate::io::process::logging::{self, LogLevel};
use crate::proxy::io::relay::{self, Destination};
use crate::proxy::io::transparent::{self, SecretFiles, Secrets};
use crate::proxy::io::{Credentials, Settings};
use clap::builder::{BoolishValueParser, Resettable};
use clap::{Arg, ArgGroup, Id, value_parser};
use slog::{Level, crit, info};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_THREADS_MAX: usize = 8;

#[derive(clap::Args, Clone, Debug)]
#[command(group(ArgGroup::new("any_tls").args(["tls", "server_tls"]).multiple(true)))]
#[expect(clippy::duplicated_attributes, reason = "two arguments get the same change")]
#[command(mut_arg("cacert", requires_any_tls), mut_arg("sni", requires_any_tls))]
pub(in crate::cli) struct ProxyOptions {
    /// Group name, for example `mymaster`; with --mode transparent, also a cluster name
    #[arg(env = "VEDETTE_PROXY_GROUP")]
    name: String,
    /// Address on which to accept clients
    #[arg(long, env = "VEDETTE_PROXY_LISTEN", value_name = "HOST:PORT")]
    listen: Address,
    /// What clients notice of a failover; `vedette up --proxy` and `vedette init --proxy` use transparent
    #[arg(long, env = "VEDETTE_PROXY_MODE", value_enum, default_value_t = Mode::Relay)]
    mode: Mode,
    /// Relay to the replicas that are in sync, for reads; to the master only if there is none
    #[arg(long, env = "VEDETTE_PROXY_REPLICAS", value_parser = BoolishValueParser::new())]
    replicas: bool,
    /// With --replicas, prefer the replicas in this zone; empty means none
    #[arg(long, env = "VEDETTE_PROXY_ZONE", value_name = "ZONE")]
    zone: Option<String>,
    /// Refuse clients beyond this number
    #[arg(long, env = "VEDETTE_PROXY_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    max_connections: u32,
    /// How long a client waits for a master
    #[arg(long, env = "VEDETTE_PROXY_WAIT", value_name = "DURATION", default_value_t = 10)]
    #[arg(value_parser = duration::seconds(1..=3600))]
    wait: u64,
    /// How long requests in progress may take after SIGTERM
    #[arg(long, env = "VEDETTE_PROXY_DRAIN", value_name = "DURATION", default_value_t = 10)]
    #[arg(value_parser = duration::seconds(0..=3600))]
    drain: u64,
    #[command(flatten, next_help_heading = "With --mode transparent")]
    transparent: TransparentOptions,
    #[command(flatten, next_help_heading = "Connection to the sentinels")]
    to: SentinelOptions,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Copy bytes to the master; a failover closes the connections
    Relay,
    /// Keep connections open; a failover or slot move is only a pause
    Transparent,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum CrossSlot {
    /// Run one command per slot, which is not atomic
    Split,
    /// Reply with CROSSSLOT
    Refuse,
}

#[derive(clap::Args, Clone, Debug)]
struct TransparentOptions {
    /// Number of I/O threads [default: half of the CPUs, from 1 to 8]
    #[arg(long, env = "VEDETTE_PROXY_THREADS", value_name = "N", value_parser = value_parser!(u16).range(1..=128))]
    threads: Option<u16>,
    /// Address on which to serve /metrics, /healthz and /readyz, without TLS or a login
    #[arg(long, env = "VEDETTE_PROXY_HTTP", value_name = "HOST:PORT")]
    http: Option<Address>,
    /// Serve clients over TLS with this certificate (PEM)
    #[arg(long, env = "VEDETTE_PROXY_LISTEN_CERT", value_name = "FILE", requires = "listen_key")]
    listen_cert: Option<PathBuf>,
    /// Private key for --listen-cert (PEM)
    #[arg(long, env = "VEDETTE_PROXY_LISTEN_KEY", value_name = "FILE", requires = "listen_cert")]
    listen_key: Option<PathBuf>,
    /// Require TLS clients to present a certificate from this CA (PEM)
    #[arg(long, env = "VEDETTE_PROXY_LISTEN_CA", value_name = "FILE", requires = "listen_cert")]
    listen_ca: Option<PathBuf>,
    /// With --listen-cert, also accept clients without TLS, while they move to it
    #[arg(long, env = "VEDETTE_PROXY_LISTEN_ALLOW_PLAINTEXT", value_parser = BoolishValueParser::new())]
    listen_allow_plaintext: bool,
    /// Connect to the data servers with TLS, using --cacert, --cert, --key and --sni
    #[arg(long, env = "VEDETTE_PROXY_SERVER_TLS", value_parser = BoolishValueParser::new())]
    server_tls: bool,
    /// The user of --server-password-file, instead of the default one
    #[arg(long, env = "VEDETTE_PROXY_SERVER_USER", value_name = "NAME", requires = "server_password_file")]
    server_user: Option<String>,
    /// File with the password that lets the proxy pass on client addresses; clients still log in themselves
    #[arg(long, env = "VEDETTE_PROXY_SERVER_PASSWORD_FILE", value_name = "FILE")]
    server_password_file: Option<PathBuf>,
    /// How to run MGET, MSET, DEL, UNLINK, EXISTS and TOUCH with keys in several slots [default: split]
    #[arg(long, env = "VEDETTE_PROXY_CROSS_SLOT", value_enum, value_name = "POLICY")]
    cross_slot: Option<CrossSlot>,
    /// Bytes of pipelined read replies that are replicated with a write; after more, the write may wait for a round
    /// trip [default: 160]
    #[arg(long, env = "VEDETTE_PROXY_RECORDED_READ_BYTES", value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(..=1 << 20))]
    recorded_read_bytes: Option<u32>,
}

/// The data servers may use TLS although the sentinels do not.
fn requires_any_tls(arg: Arg) -> Arg {
    arg.requires(Resettable::<Id>::Reset).requires("any_tls")
}

impl ProxyOptions {
    fn destination(&self) -> Result<Destination, Failure> {
        // Kubernetes passes a missing label as an empty variable.
        let zone = self.zone.clone().filter(|zone| !zone.is_empty());
        match (self.replicas, self.mode) {
            (true, Mode::Relay) => Ok(Destination::Replicas { zone }),
            (true, Mode::Transparent) => {
                Err(Failure::usage("--replicas needs --mode relay; run a second proxy for replica reads"))
            }
            (false, _) if zone.is_some() => Err(Failure::usage("--zone needs --replicas")),
            (false, _) => Ok(Destination::Master),
        }
    }
}

impl TransparentOptions {
    /// Leaves out the flags that require one of these.
    fn first_given(&self) -> Option<&'static str> {
        let flags = [
            ("--threads", self.threads.is_some()),
            ("--http", self.http.is_some()),
            ("--listen-cert", self.listen_cert.is_some()),
            ("--listen-allow-plaintext", self.listen_allow_plaintext),
            ("--server-tls", self.server_tls),
            ("--server-password-file", self.server_password_file.is_some()),
            ("--cross-slot", self.cross_slot.is_some()),
            ("--recorded-read-bytes", self.recorded_read_bytes.is_some()),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    fn options(&self) -> transparent::Options {
        // The proxy usually shares its host with a server or an application.
        let half = std::thread::available_parallelism().map_or(1, |cpus| cpus.get() / 2);
        transparent::Options {
            threads: self.threads.map_or(half.clamp(1, DEFAULT_THREADS_MAX), usize::from),
            http: self.http.clone(),
            splits_cross_slot: self.cross_slot != Some(CrossSlot::Refuse),
            recorded_read_bytes: self.recorded_read_bytes.map(|bytes| bytes as usize),
        }
    }

    fn secret_files(&self, to: &SentinelOptions) -> Result<SecretFiles, Failure> {
        let listen_tls = self.listen_cert.clone().zip(self.listen_key.clone()).map(|(certificate, key)| {
            ServerFiles { certificate, key, ca: self.listen_ca.clone(), rules: TlsRules::default() }
        });
        let server_tls = || to.resolve()?.tls.into_files("--server-tls", to.defaults()?.as_ref());
        Ok(SecretFiles {
            listen_tls,
            allows_plaintext: self.listen_allow_plaintext,
            server_tls: self.server_tls.then(server_tls).transpose()?,
            server_user: self.server_user.clone().unwrap_or_else(|| "default".to_owned()),
            server_password: self.server_password_file.clone(),
        })
    }
}

pub(in crate::cli) fn run(process: &ProcessOptions, options: &ProxyOptions) -> Result<(), Failure> {
    if let (Mode::Relay, Some(flag)) = (options.mode, options.transparent.first_given()) {
        return Err(Failure::usage(format!("{flag} needs --mode transparent")));
    }
    let destination = options.destination()?;
    let target = options.to.resolve()?;
    let (sentinels, learns_sentinels) = (target.sentinels.clone(), target.is_from_file);
    let read_credentials = move || -> Result<Credentials, Failure> {
        Ok(Credentials {
            user: target.user.clone(),
            password: target.password_file.as_deref().map(read_password).transpose()?.map(Secret::new),
            tls: target.tls.connector()?,
        })
    };
    // A wrong path is a usage error now. Later it is only a reason to retry.
    read_credentials()?;
    let settings = Settings {
        name: options.name.clone(),
        listen: options.listen.clone(),
        sentinels,
        learns_sentinels,
        read_credentials: Arc::new(move || read_credentials().map_err(|failure| failure.message)),
        connections_max: options.max_connections,
        wait: Duration::from_secs(options.wait),
        drain: Duration::from_secs(options.drain),
    };
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    let ended = match options.mode {
        Mode::Relay if options.replicas => relay::run(settings, destination, &logger),
        Mode::Relay => {
            info!(
                logger,
                "relay mode: a failover closes client connections; --mode transparent keeps them open"
            );
            relay::run(settings, destination, &logger)
        }
        Mode::Transparent => {
            let files = options.transparent.secret_files(&options.to)?;
            let secrets = Secrets::load(files, &logger).map_err(Failure::usage)?;
            info!(
                logger,
                "transparent mode: client connections outlast a failover; --mode relay only copies bytes"
            );
            transparent::run(&settings, &options.transparent.options(), secrets, &logger)
        }
    };
    ended.map_err(|error| {
        crit!(logger, "{error}");
        Failure::silent(1)
    })
}
