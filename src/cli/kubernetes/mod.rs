//! `vedette kubernetes`: what the Helm chart runs in its pods, which have no shell. The commands are hidden, and
//! change together with the chart. docs/internals/chart.md explains the design.

mod drain;
mod files;
mod jobs;
mod layout;
mod pre_stop;
mod ready;
mod secrets;
mod tls_step;

use super::transfer::access::ServerAccessOptions;
use super::{Cli, Failure, SentinelOptions};
use crate::daemon::archive::store::Location;
use crate::model::Address;
use clap::Parser;
use std::ffi::OsString;
use std::time::Duration;

#[derive(clap::Args)]
pub(super) struct KubernetesOptions {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Write the pod's configuration and secrets to /etc/vedette, then run a daemon
    Run {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        args: Vec<OsString>,
    },
    /// Before an upgrade or rollback: check the new values, and drain what they remove
    Prepare(Logins),
    /// After a change of the values: make the membership, the shards and the settings match them
    Configure(Logins),
    /// Readiness probe of a sentinel
    SentinelReady(Logins),
    /// Readiness probe of a proxy
    ProxyReady {
        address: String,
        #[command(flatten)]
        logins: Logins,
    },
    /// Readiness probe of an archiver
    ArchiverReady {
        url: Location,
        #[command(flatten)]
        logins: Logins,
    },
    /// Delay the stop of a sentinel while others stop too
    SentinelPreStop(PreStop),
    /// Delay the stop of a replica while its master stops too
    ServerPreStop(PreStop),
}

#[derive(clap::Args)]
struct Logins {
    #[command(flatten)]
    sentinels: SentinelOptions,
    #[command(flatten)]
    servers: ServerAccessOptions,
}

#[derive(clap::Args)]
struct PreStop {
    #[arg(long, env = "POD_ADDRESS")]
    address: Address,
    #[arg(long, value_name = "SECONDS", value_parser = |text: &str| text.parse().map(Duration::from_secs))]
    timeout: Duration,
    #[command(flatten)]
    logins: Logins,
}

pub(super) fn run(options: KubernetesOptions) -> Result<(), Failure> {
    match options.action {
        Action::Run { args } => {
            files::write_configuration()?;
            secrets::copy_and_follow()?;
            run_in_process(args)
        }
        Action::Prepare(logins) => jobs::prepare(&logins),
        Action::Configure(logins) => jobs::configure(&logins),
        Action::SentinelReady(logins) => ready::sentinel(&logins),
        Action::ProxyReady { address, logins } => ready::proxy(&address, &logins),
        Action::ArchiverReady { url, logins } => ready::archiver(&url, &logins),
        Action::SentinelPreStop(options) => pre_stop::sentinel(&options),
        Action::ServerPreStop(options) => pre_stop::server(&options),
    }
}

fn run_in_process(args: impl IntoIterator<Item: Into<OsString>>) -> Result<(), Failure> {
    let words = std::iter::once(OsString::from("vedette")).chain(args.into_iter().map(Into::into));
    super::run(Cli::parse_from(words))
}
