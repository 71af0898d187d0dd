//! `vedette server`, `sentinel` and `agent`: read the configuration, start logging and run the daemon.

mod hide_passwords;
pub(super) mod recover;

use super::config::fleet_options::FleetOptions;
use super::config::{check_startup, files_on_disk, is_conf};
use super::{Failure, ProcessOptions, small_heap};
use crate::config::limits::{FILE_BYTES_MAX, SERVER_FILES_BYTES_MAX};
use crate::config::sentinel::{PeerConfig, SentinelConfig};
use crate::config::sentinel_conf::{self, Remarks};
use crate::config::server::{ConfigFile, STANDARD_INPUT, ServerConfig};
use crate::config::{ConfigError, placed};
use crate::daemon::process::logging::{self, LogFormat, LogLevel};
use crate::daemon::{agent, sentinel, server};
use crate::disk::config_files;
use crate::disk::text_file;
use crate::stdx::byte_text;
use slog::{Level, crit, info, warn};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Reads configuration files from disk, or from standard input if the path is `-`.
fn read_source(path: &Path) -> std::io::Result<Vec<ConfigFile>> {
    if path != Path::new(STANDARD_INPUT) {
        return config_files::read(path);
    }
    let text = text_file::read_from(std::io::stdin(), SERVER_FILES_BYTES_MAX)?;
    Ok(vec![ConfigFile { name: "standard input".to_owned(), text }])
}

/// `[redis.conf] [--directive value ...]`, as redis-server takes them.
pub(super) fn server(process: &ProcessOptions, args: &[OsString]) -> Result<(), Failure> {
    let args: Vec<String> = args.iter().map(|arg| byte_text::encode(arg.as_bytes())).collect();
    let (mut process, args) = take_process_options(process, &args)?;
    let mut config = ServerConfig::from_arguments(&args, read_source)
        .map_err(|error| Failure::usage(error.to_string()))?;
    let dir = config.dir.clone();
    for path in config.tls_paths_mut() {
        *path = config_files::locate(&dir, path);
    }
    if process.log_format == LogFormat::Auto && config.stock.log_format == "json" {
        process.log_format = LogFormat::Json;
    }
    let level = process.log_level.or_else(|| logging::level_named(&config.loglevel));
    let level = level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = if config.logfile.is_empty() {
        logging::start(process.log_format, level)
    } else {
        let path = config.dir.join(&config.logfile);
        logging::start_in_file(path.clone(), process.log_format, level).map_err(|error| {
            Failure::new(format!(
                "'logfile': {} cannot be opened ({error}); give this user write access, or pass --logfile \
                 \"\" to log to stderr",
                path.display()
            ))
        })?
    };
    hide_passwords::hide(&config, &logger);
    // `CONFIG GET loglevel` must report the effective level.
    config.loglevel = logging::level_name().to_owned();
    for warning in config.warnings() {
        warn!(logger, "{warning}");
    }
    if let Some(line) = config.ignored_directives() {
        info!(logger, "{line}");
    }
    server::run(config, logger.clone()).map_err(|error| {
        crit!(logger, "{error}");
        Failure::silent(1)
    })
}

/// Startup options of a sentinel: its configuration file and the flags that override it.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct SentinelStart {
    /// The sentinel.yaml, or an unmodified Redis sentinel.conf (which needs --id and --peers, or
    /// --bootstrap-expect)
    #[arg(value_name = "FILE", required_unless_present = "config", conflicts_with = "config")]
    file: Option<PathBuf>,
    /// Same as the FILE argument
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    fleet: FleetOptions,
    /// File with the shared secret that sentinels use to authenticate each other
    #[arg(long, value_name = "FILE")]
    cluster_secret_file: Option<PathBuf>,
    /// Run beside Redis Sentinel: change nothing, and report what Vedette would have done and when. Needs no
    /// --id or --peers
    #[arg(long, conflicts_with_all = ["bootstrap_expect", "join"])]
    observe: bool,
}

/// Returns the configuration and what there is to say about a sentinel.conf. Errors are prefixed with the file
/// name.
pub(super) fn read_sentinel(options: &SentinelStart) -> Result<(SentinelConfig, Remarks), Failure> {
    // clap guarantees that one of the two is set.
    let file = options.file.as_ref().or(options.config.as_ref()).cloned().unwrap_or_default();
    let shown = file.display();
    let text = text_file::read(&file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    let report = |errors: Vec<ConfigError>| {
        errors.iter().for_each(|error| eprintln!("{shown}: {error}"));
        Failure::silent(2)
    };
    let FleetOptions { id, peers, join, bootstrap_expect } = &options.fleet;
    let secret = options.cluster_secret_file.as_deref();
    let (mut config, remarks) = if is_conf(&file, &text) {
        let read = if options.observe { sentinel_conf::read_for_observer } else { sentinel_conf::read_with };
        read(&text, &options.fleet.as_fleet(), secret, &files_on_disk()).map_err(report)?
    } else {
        let adjust = |config: &mut SentinelConfig| {
            config.id = id.unwrap_or(config.id);
            config.observe |= options.observe;
            if !peers.is_empty() {
                let named = peers.iter().cloned();
                config.peers = named.map(|(id, address)| PeerConfig { id, address }).collect();
            }
            if bootstrap_expect.is_some() {
                config.bootstrap_expect = *bootstrap_expect;
            }
            if !join.is_empty() {
                config.join.clone_from(join);
            }
            if let Some(secret) = secret {
                config.cluster_secret_file = Some(secret.to_owned());
            }
        };
        (SentinelConfig::read(&text, adjust).map_err(report)?, Remarks::default())
    };
    let refused = check_startup::errors(&config);
    if !refused.is_empty() {
        return Err(report(placed(&text, refused)));
    }
    config.file = file;
    // Relative script paths are resolved against it.
    config.dir = std::path::absolute(&config.dir).unwrap_or(config.dir);
    Ok((config, remarks))
}

/// Runs a sentinel from its `sentinel.yaml`. All configuration errors are reported at once.
pub(super) fn sentinel(process: &ProcessOptions, options: &SentinelStart) -> Result<(), Failure> {
    small_heap::ensure();
    let (config, remarks) = read_sentinel(options)?;
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    for line in remarks.left_out {
        warn!(logger, "{}: left out: {line}", config.file.display());
    }
    for line in remarks.notes {
        warn!(logger, "{}: {line}", config.file.display());
    }
    sentinel::run(config, logger.clone()).map_err(|error| {
        crit!(logger, "{error}");
        // A service manager restarts the process after status 1, but not after status 2.
        Failure::silent(if matches!(error, sentinel::Fatal::Failed(_)) { 1 } else { 2 })
    })
}

/// Runs a host agent from its `agent.yaml`.
pub(super) fn agent(process: &ProcessOptions, file: &std::path::Path) -> Result<(), Failure> {
    let shown = file.display();
    let text = text_file::read(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    let config = crate::config::agent::parse(&text).map_err(|errors| {
        errors.iter().for_each(|error| eprintln!("{shown}: {error}"));
        Failure::silent(2)
    })?;
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    agent::run(config, logger.clone()).map_err(|error| {
        crit!(logger, "{error}");
        Failure::silent(1)
    })
}

/// Everything after `server` is a Redis directive, but `--log-level` and `--log-format` mean the
/// same there as before it.
fn take_process_options(
    process: &ProcessOptions,
    args: &[String],
) -> Result<(ProcessOptions, Vec<String>), Failure> {
    let mut process = process.clone();
    let mut rest = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let (name, inline_value) = match arg.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (arg.as_str(), None),
        };
        if name != "--log-level" && name != "--log-format" {
            rest.push(arg.clone());
            continue;
        }
        let value = inline_value
            .or_else(|| args.next().cloned())
            .ok_or_else(|| Failure::usage(format!("{name} needs a value; see vedette server --help")))?;
        if name == "--log-level" {
            process.log_level = Some(value.parse().map_err(Failure::usage)?);
        } else if ["legacy", "logfmt"].iter().any(|known| known.eq_ignore_ascii_case(&value)) {
            // Values of Valkey's directive with the same name.
            rest.extend([name.to_owned(), value]);
        } else {
            process.log_format = <LogFormat as clap::ValueEnum>::from_str(&value, true).map_err(|_| {
                Failure::usage(format!("'{value}' is not a valid log format; see vedette --help"))
            })?;
        }
    }
    Ok((process, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::process::logging::LogLevel;

    #[test]
    fn log_options_are_understood_among_directives() {
        let process = ProcessOptions { log_level: None, log_format: LogFormat::Auto, parent: None };
        let args =
            ["--port", "1", "--log-level", "debug", "--log-format=json", "--save", ""].map(String::from);
        let (process, rest) = take_process_options(&process, &args).unwrap();
        assert_eq!(rest, ["--port", "1", "--save", ""]);
        assert_eq!(process.log_level, Some(LogLevel(slog::Level::Debug)));
        assert_eq!(process.log_format, LogFormat::Json);
        let bad = take_process_options(&process, &["--log-format".into(), "loud".into()]).unwrap_err();
        assert!(bad.status == 2 && bad.message.contains("loud"));
    }
}
