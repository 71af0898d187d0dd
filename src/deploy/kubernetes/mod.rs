//! `vedette kubernetes`: what the Helm chart runs in its pods, which have no shell. The commands are hidden, and
//! change together with the chart. docs/internals/architecture.md#the-helm-chart explains the design.

mod drain;
mod files;
mod jobs;
mod layout;
mod pre_stop;
mod ready;
mod secrets;
mod tls_step;

use crate::archive::io::store::Location;
use crate::base::model::Address;
use crate::client::data::access::ServerAccessOptions;
use crate::client::{Failure, SentinelOptions, duration};
use crate::io::net::listener;
use std::ffi::OsString;
use std::time::Duration;

/// Runs a `vedette` command line in this process.
type RunCommand = fn(Vec<OsString>) -> Result<(), Failure>;

#[derive(clap::Args)]
pub(crate) struct KubernetesOptions {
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
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| duration::parse(text).ok_or("expected a duration such as 30s"))]
    timeout: Duration,
    #[command(flatten)]
    logins: Logins,
}

pub(crate) fn run(options: KubernetesOptions, run_command: RunCommand) -> Result<(), Failure> {
    match options.action {
        Action::Run { args } => {
            files::write_configuration()?;
            secrets::copy_and_follow()?;
            // The chart does not know the cluster's address family, and its arguments must suit older images too.
            listener::extend_wildcard_to_ipv6();
            run_in_process(run_command, args)
        }
        Action::Prepare(logins) => jobs::prepare(&logins),
        Action::Configure(logins) => jobs::configure(&logins),
        Action::SentinelReady(logins) => ready::sentinel(&logins, run_command),
        Action::ProxyReady { address, logins } => ready::proxy(&address, &logins, run_command),
        Action::ArchiverReady { url, logins } => ready::archiver(&url, &logins),
        Action::SentinelPreStop(options) => pre_stop::sentinel(&options),
        Action::ServerPreStop(options) => pre_stop::server(&options),
    }
}

fn run_in_process(
    run_command: RunCommand,
    args: impl IntoIterator<Item: Into<OsString>>,
) -> Result<(), Failure> {
    let words = std::iter::once(OsString::from("vedette")).chain(args.into_iter().map(Into::into));
    run_command(words.collect())
}
