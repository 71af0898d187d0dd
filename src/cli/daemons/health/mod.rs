//! `vedette health`: the probe for containers, which have no shell. It reads the same configuration as the
//! daemon, so it needs no address or password of its own.
//!
//! Without `--ready`, any reply counts, even an error: restarting a process that loads its data or refuses a
//! password would not help.

mod connection;
mod sentinel;
mod server;

use super::{load_sentinel, read_server};
use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::client::{Failure, duration, print, print_json};
use crate::deploy::config_files::flags::ProcessOptions;
use crate::deploy::config_files::flags::SentinelStart;
use crate::io::net::blocking::CallError;
use crate::proxy::io::HEALTH_REQUEST;
use connection::{Connection, Endpoint};
use std::ffi::OsString;
use std::sync::mpsc;
use std::time::Duration;

#[derive(clap::Args, Clone, Debug)]
pub(in crate::cli) struct HealthOptions {
    /// Give up after this long
    #[arg(long, default_value_t = 3, value_name = "DURATION", value_parser = duration::seconds(1..=3600))]
    timeout: u64,
    /// Without --ready: probe this address if the daemon's files have become invalid since it started
    #[arg(long, value_name = "HOST:PORT")]
    fallback: Option<Address>,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    target: Target,
}

#[derive(clap::Subcommand, Clone, Debug)]
enum Target {
    /// Probe the data server that the same file, directives and variables start
    #[command(override_usage = "vedette health server [--ready] [--json] [FILE] [--DIRECTIVE VALUE ...]")]
    Server {
        /// Also require that it is the master and may write, or a replica that is caught up and in the sync set
        #[arg(long)]
        ready: bool,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
        args: Vec<OsString>,
    },
    /// Probe the sentinel that the same file, flags and variables start
    Sentinel {
        /// Also require that it is a voter and in contact with the majority
        #[arg(long)]
        ready: bool,
        #[command(flatten)]
        options: SentinelStart,
    },
    /// Probe a `vedette proxy`
    Proxy {
        /// Also require that it knows a master
        #[arg(long)]
        ready: bool,
        #[arg(value_name = "HOST:PORT")]
        address: Address,
    },
}

/// What was found, or why the process is not healthy.
type Verdict = Result<String, String>;

pub(in crate::cli) fn run(process: &ProcessOptions, options: &HealthOptions) -> Result<(), Failure> {
    let timeout = Duration::from_secs(options.timeout);
    let fall_back = |ready: bool, failure: Failure| match options.fallback.clone() {
        Some(address) if !ready => Ok(within(timeout, move || reacts(&Endpoint::Tcp(address)))),
        _ => Err(failure),
    };
    let mut json = options.json;
    let verdict = match &options.target {
        Target::Server { ready, args } => {
            // After the first directive, clap no longer looks for its own flags.
            let (flags, directives): (Vec<OsString>, Vec<OsString>) =
                args.iter().cloned().partition(|arg| arg == "--ready" || arg == "--json");
            let ready = *ready || flags.iter().any(|flag| flag == "--ready");
            json |= flags.iter().any(|flag| flag == "--json");
            let probed = read_server(process, &directives).and_then(|(_, config)| {
                let endpoint = server::endpoint(&config).map_err(Failure::usage)?;
                let probe = move || if ready { server::ready(&config, &endpoint) } else { alive(&endpoint) };
                Ok(within(timeout, probe))
            });
            probed.or_else(|failure| fall_back(ready, failure))?
        }
        Target::Sentinel { ready, options } => {
            let probed = load_sentinel(options).and_then(|(loaded, _)| {
                let (ready, config) = (*ready, loaded.config);
                let endpoint = sentinel::endpoint(&config).map_err(Failure::usage)?;
                let probe =
                    move || if ready { sentinel::ready(&config, &endpoint) } else { alive(&endpoint) };
                Ok(within(timeout, probe))
            });
            probed.or_else(|failure| fall_back(*ready, failure))?
        }
        Target::Proxy { ready, address } => {
            let (ready, endpoint) = (*ready, Endpoint::Tcp(address.clone()));
            within(timeout, move || proxy(&endpoint, ready))
        }
    };
    if !json {
        return print(format!("{}\n", verdict.map_err(Failure::new)?));
    }
    let (Ok(message) | Err(message)) = &verdict;
    let printed = print_json(&serde_json::json!({ "healthy": verdict.is_ok(), "message": message }));
    if verdict.is_ok() { printed } else { Err(Failure::silent(1)) }
}

/// One deadline covers name lookups, handshakes and replies. The thread ends with the process.
fn within(timeout: Duration, probe: impl FnOnce() -> Verdict + Send + 'static) -> Verdict {
    let (sender, receiver) = mpsc::channel();
    let thread = std::thread::Builder::new().spawn(move || sender.send(probe()));
    thread.map_err(|error| format!("cannot start the probe: {error}"))?;
    receiver
        .recv_timeout(timeout)
        .unwrap_or_else(|_| Err(format!("no answer within {} s", timeout.as_secs())))
}

fn alive(endpoint: &Endpoint) -> Verdict {
    match Connection::open(endpoint)?.client.call(&["PING"]) {
        Ok(_) => Ok(format!("alive: {endpoint} answers")),
        // A restart does not renew a certificate.
        Err(CallError::Io(error)) if crate::io::net::tls::fault_of(&error).is_some() => {
            Ok(format!("alive: {endpoint} answers, but the TLS handshake fails ({error})"))
        }
        Err(error) => Err(format!("{endpoint} does not answer ({error})")),
    }
}

/// A TLS port answers plaintext with an alert or by closing, so only silence is a failure.
fn reacts(endpoint: &Endpoint) -> Verdict {
    let _ = Connection::open(endpoint)?.client.call(&["PING"]);
    Ok(format!("alive: {endpoint} answers, but could not start again with its files; run vedette check"))
}

fn proxy(endpoint: &Endpoint, ready: bool) -> Verdict {
    let mut client = Connection::open(endpoint)?.client;
    let reply = client.send_bytes(HEALTH_REQUEST).and_then(|()| client.read());
    match reply.map_err(|error| format!("{endpoint} does not answer ({error})"))? {
        _ if !ready => Ok(format!("alive: {endpoint} answers")),
        Reply::Simple(_) => Ok("ready: the proxy knows the master".to_owned()),
        reply => Err(format!("not ready: {}", reply.error().unwrap_or("this is not a proxy").escape_debug())),
    }
}
