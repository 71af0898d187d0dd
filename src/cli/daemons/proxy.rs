//! `vedette proxy`: reads its options, starts logging and runs the proxy.

use crate::cli::connection::read_password;
use crate::cli::{Failure, ProcessOptions, SentinelOptions};
use crate::config::Secret;
use crate::daemon::process::logging::{self, LogLevel};
use crate::daemon::proxy::{self, Credentials, Settings};
use crate::model::Address;
use clap::value_parser;
use slog::{Level, crit};
use std::sync::Arc;
use std::time::Duration;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct ProxyOptions {
    /// Group name, for example `mymaster`
    #[arg(env = "VEDETTE_PROXY_GROUP")]
    name: String,
    /// Address on which to accept clients
    #[arg(long, env = "VEDETTE_PROXY_LISTEN", value_name = "HOST:PORT")]
    listen: Address,
    /// Refuse clients beyond this number
    #[arg(long, env = "VEDETTE_PROXY_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = value_parser!(u32).range(1..=1_000_000))]
    max_connections: u32,
    /// How long a new connection waits for a master
    #[arg(long, env = "VEDETTE_PROXY_WAIT", value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u64).range(1..=3600))]
    wait: u64,
    /// How long requests in progress may take after SIGTERM
    #[arg(long, env = "VEDETTE_PROXY_DRAIN", value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u64).range(0..=3600))]
    drain: u64,
    #[command(flatten, next_help_heading = "Connection to the sentinels")]
    to: SentinelOptions,
}

pub(in crate::cli) fn run(process: &ProcessOptions, options: &ProxyOptions) -> Result<(), Failure> {
    let target = options.to.resolve()?;
    let sentinels = target.sentinels.clone();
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
        group: options.name.clone(),
        listen: options.listen.clone(),
        sentinels,
        read_credentials: Arc::new(move || read_credentials().map_err(|failure| failure.message)),
        connections_max: options.max_connections,
        wait: Duration::from_secs(options.wait),
        drain: Duration::from_secs(options.drain),
    };
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    proxy::run(settings, &logger).map_err(|error| {
        crit!(logger, "{error}");
        Failure::silent(1)
    })
}
