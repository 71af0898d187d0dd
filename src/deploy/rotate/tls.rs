//! The steps that turn on TLS. Servers change with CONFIG SET, so that their clients stay connected. After the
//! last step, the files are those of `vedette init --tls`.

use super::certificates::{CA, CERTIFICATE, KEY, Pems};
use super::fleet::{Daemon, Fleet, Kind};
use super::host::Host;
use super::{Context, Outcome};
use crate::base::config::edit::{ConfigText, Setting, Syntax};
use crate::base::config::sentinel;
use crate::base::model::Address;
use crate::client::Failure;
use crate::deploy::config_files::installed::INSTALLED;
use std::path::{Path, PathBuf};

/// A client that connects for each request may have no connection at the moment of the check.
const PLAINTEXT_QUIET_SECONDS: u64 = 5;

#[derive(clap::Subcommand, Debug)]
pub(super) enum Step {
    /// Step 1: accept TLS as well as plaintext, on the same ports
    Add {
        /// This host's `tls` folder from `vedette certs`
        dir: PathBuf,
    },
    /// Step 2: connect to the other daemons with TLS
    Use,
    /// Step 3: stop accepting plaintext
    Finish,
}

/// A switch without a value is `no`.
type Settings = Vec<Setting<'static>>;

pub(super) fn run(context: &Context, step: &Step) -> Result<Outcome, Failure> {
    context.host.check_writable()?;
    let fleet = &context.fleet;
    let (summary, next) = match step {
        Step::Add { dir } => {
            let pems = Pems::for_this_host(context, dir)?;
            context.require(fleet, "every daemon answers and accepts plaintext", |daemon| {
                (!daemon.info.accepts_plaintext).then(|| "already accepts only TLS".to_owned())
            })?;
            pems.install(context)?;
            apply(context, fleet, step)?;
            (
                "This host accepts TLS and plaintext.",
                format!("After this step on every host: {}", context.command(&["tls", "use"])),
            )
        }
        Step::Use => {
            let over_tls = fleet.with_tls(Pems::installed(context)?.connector()?);
            context.require(fleet, "every daemon accepts TLS", |daemon| {
                (!daemon.info.accepts_tls).then(|| remedy(daemon, "add DIR"))
            })?;
            context.require(&over_tls, "every daemon has a certificate from the same CA", |_| None)?;
            apply(context, &over_tls, step)?;
            (
                "This host connects with TLS, and accepts plaintext until the step `finish`.",
                format!(
                    "After this step on every host and in every application: {}",
                    context.command(&["tls", "finish"])
                ),
            )
        }
        Step::Finish => {
            let over_tls = fleet.with_tls(Pems::installed(context)?.connector()?);
            context.require(fleet, "every daemon and client uses TLS", plaintext_use)?;
            apply(context, &over_tls, step)?;
            ("This host accepts only TLS.", "After this step on every host, TLS is on.".to_owned())
        }
    };
    let unit = |file: &String| Host::unit_of(file);
    let host = &context.host;
    // An archiver keeps its connections open, so it would otherwise block the step `finish`.
    let restart =
        host.sentinels.iter().chain(&host.proxies).chain(&host.archivers).filter_map(unit).collect();
    Ok(Outcome { restart, ..Outcome::new(summary, next) })
}

fn remedy(daemon: &Daemon, step: &str) -> String {
    let restart = if daemon.kind == Kind::Sentinel { ", and restart the sentinel" } else { "" };
    format!("does not; on its host, run `sudo vedette rotate tls {step}`{restart}")
}

fn plaintext_use(daemon: &Daemon) -> Option<String> {
    let info = &daemon.info;
    if !info.connects_with_tls {
        return Some(remedy(daemon, "use"));
    }
    if info.plaintext_connections > 0 {
        let (count, addresses) = (info.plaintext_connections, info.plaintext_addresses.join(", "));
        return Some(format!("has plaintext connections ({count}), from {addresses}"));
    }
    let last = info.last_plaintext_connection.as_ref()?;
    (last.seconds_ago < PLAINTEXT_QUIET_SECONDS)
        .then(|| format!("had a plaintext connection {} s ago, from {}", last.seconds_ago, last.address))
}

/// All files are prepared first, so that an unsuitable one changes nothing. A server's file is written only
/// after the server has accepted the settings, which proves that it can start with them.
fn apply(context: &Context, fleet: &Fleet, step: &Step) -> Result<(), Failure> {
    let (host, dir) = (&context.host, &context.host.path(""));
    let daemon_settings = |name: &str, config: &ConfigText, kind| {
        daemon_settings(dir, config, kind, step).map_err(|why| edit_by_hand(context, name, why))
    };
    let edit = |name: &str, config: &ConfigText, settings: &Settings| {
        let edited = config.with(settings).map_err(|why| edit_by_hand(context, name, &why));
        edited.map(|config| config.text().to_owned())
    };
    let mut files = Vec::new();
    for name in &host.sentinels {
        let config = ConfigText::new(Syntax::Yaml, host.read(name)?);
        let text = edit(name, &config, &daemon_settings(name, &config, Kind::Sentinel)?.1)?;
        // A file that needs environment variables cannot be checked here.
        if let (Ok(_), Err(errors)) = (sentinel::parse(config.text()), sentinel::parse(&text)) {
            let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
            return Err(edit_by_hand(context, name, &errors.join("; ")));
        }
        files.push((name.as_str(), text));
    }
    let cli = ConfigText::new(Syntax::Yaml, host.read("cli.yaml")?);
    files.push(("cli.yaml", edit("cli.yaml", &cli, &cli_settings(dir, &cli, step))?));
    for name in &host.proxies {
        let config = ConfigText::new(Syntax::Environment, host.read(name)?);
        files.push((name.as_str(), edit(name, &config, &proxy_settings(dir, &config, step))?));
    }
    let mut servers = Vec::new();
    for name in &host.servers {
        let config = host.server_file(name)?;
        let (port, settings) = daemon_settings(name, &config, Kind::Server)?;
        let announced = config.get("replica-announce-ip").filter(|host| !host.is_empty());
        let address = Address::new(announced.as_deref().unwrap_or("127.0.0.1"), port);
        servers.push((name, address, edit(name, &config, &settings)?, settings));
    }
    let members = context.timeout.map(|_| context.fleet.members()).transpose()?;
    for (name, address, text, settings) in servers {
        let pairs = settings.iter().flat_map(|(key, value)| [*key, value.as_deref().unwrap_or("no")]);
        let command: Vec<&str> = ["CONFIG", "SET"].into_iter().chain(pairs).collect();
        let mut connection = fleet.connect(Kind::Server, &address);
        // A stopped server gets the settings from its file if it has left the fleet, or with --force.
        if members.as_ref().is_some_and(|members| members.has_server(&address)) || connection.is_listening() {
            connection.call(&command).map_err(|why| {
                Failure::new(format!("{why}; {name} is unchanged, and the step can be repeated"))
            })?;
        }
        host.write(name, &text)?;
    }
    files.iter().try_for_each(|(name, text)| host.write(name, text))
}

/// A file in a host's folder, as it is on the host after the last step.
pub(in crate::deploy) fn with_tls(name: &str, config: &ConfigText) -> Result<ConfigText, String> {
    let (dir, step) = (Path::new(INSTALLED), &Step::Finish);
    config.with(&match name.split('-').next() {
        Some("server") => daemon_settings(dir, config, Kind::Server, step)?.1,
        Some("sentinel") => daemon_settings(dir, config, Kind::Sentinel, step)?.1,
        Some("proxy") => proxy_settings(dir, config, step),
        _ => cli_settings(dir, config, step),
    })
}

/// Returns the daemon's port and its settings after `step`.
fn daemon_settings(
    dir: &Path,
    config: &ConfigText,
    kind: Kind,
    step: &Step,
) -> Result<(u16, Settings), &'static str> {
    let default_port = if kind == Kind::Server { "6379" } else { "26379" };
    let (plain_port, tls_port) = (config.get("port"), config.get("tls-port"));
    let ports = (plain_port.as_deref().unwrap_or(default_port), tls_port.as_deref().unwrap_or("0"));
    let port: Option<u16> = match ports {
        (port, "0") | ("0", port) => port.parse().ok().filter(|&port| port != 0),
        _ => None,
    };
    let port = port.ok_or("exactly one of port and tls-port must be a port number")?;
    let connects_with_tls = !matches!(step, Step::Add { .. });
    let mut settings = vec![
        ("port", Some("0".to_owned())),
        ("tls-port", Some(port.to_string())),
        file_setting(dir, config, "tls-cert-file", CERTIFICATE),
        file_setting(dir, config, "tls-key-file", KEY),
        file_setting(dir, config, "tls-ca-cert-file", CA),
        ("tls-auth-clients", Some(config.get("tls-auth-clients").unwrap_or_else(|| "optional".to_owned()))),
    ];
    let is_sentinel = kind == Kind::Sentinel;
    settings.extend(is_sentinel.then(|| switch("tls-peers", connects_with_tls)));
    settings.push(switch("tls-replication", connects_with_tls));
    settings.extend(is_sentinel.then(|| switch("tls-http", true)));
    settings.push(switch("tls-allow-plaintext", !matches!(step, Step::Finish)));
    Ok((port, settings))
}

fn cli_settings(dir: &Path, config: &ConfigText, step: &Step) -> Settings {
    let settings = [
        switch("tls", true),
        file_setting(dir, config, "cacert", CA),
        file_setting(dir, config, "cert", CERTIFICATE),
        file_setting(dir, config, "key", KEY),
    ];
    let uses_tls = !matches!(step, Step::Add { .. });
    settings.into_iter().map(|(key, value)| (key, value.filter(|_| uses_tls))).collect()
}

/// A proxy takes the settings for its connections to the sentinels from `cli.yaml`.
fn proxy_settings(dir: &Path, config: &ConfigText, step: &Step) -> Settings {
    let flag = |is_on: bool| is_on.then(|| "true".to_owned());
    vec![
        file_setting(dir, config, "VEDETTE_PROXY_LISTEN_CERT", CERTIFICATE),
        file_setting(dir, config, "VEDETTE_PROXY_LISTEN_KEY", KEY),
        ("VEDETTE_PROXY_SERVER_TLS", flag(!matches!(step, Step::Add { .. }))),
        ("VEDETTE_PROXY_LISTEN_ALLOW_PLAINTEXT", flag(!matches!(step, Step::Finish))),
    ]
}

fn switch(key: &'static str, is_on: bool) -> (&'static str, Option<String>) {
    (key, is_on.then(|| "yes".to_owned()))
}

/// Keeps a path that the operator has set.
fn file_setting(
    dir: &Path,
    config: &ConfigText,
    key: &'static str,
    default: &str,
) -> (&'static str, Option<String>) {
    let default = || dir.join(default).display().to_string();
    (key, Some(config.get(key).filter(|path| !path.is_empty()).unwrap_or_else(default)))
}

fn edit_by_hand(context: &Context, name: &str, reason: &str) -> Failure {
    Failure::usage(format!(
        "cannot change {}: {reason}; docs/tls.md#settings lists the settings to change by hand",
        context.host.path(name).display()
    ))
}
