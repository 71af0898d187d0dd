//! `vedette server`, `sentinel` and `agent`: read the configuration, start logging and run the daemon.

pub(super) mod health;
mod hide_passwords;
pub(super) mod proxy;
pub(super) mod recover;

use super::small_heap;
use crate::base::config::ConfigError;
use crate::base::config::environment::{AGENT_PREFIX, Environment, SENTINEL_PREFIX};
use crate::base::config::limits::{FILE_BYTES_MAX, SERVER_FILES_BYTES_MAX};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::server::{ConfigFile, STANDARD_INPUT, ServerConfig};
use crate::base::stdx::byte_text;
use crate::client::Failure;
use crate::deploy::config_files::flags::ProcessOptions;
use crate::deploy::config_files::flags::SentinelStart;
use crate::deploy::config_files::load::{self, Loaded};
use crate::deploy::config_files::{check_startup, is_conf, state_dir};
use crate::io::disk::config_files;
use crate::io::disk::text_file;
use crate::io::process::logging::{self, LogFormat, LogLevel};
use crate::sentinel::io::{self as sentinel, agent};
use crate::server::io as server;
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

/// Reads `[redis.conf] [--directive value ...]`, as redis-server takes them, and the variables.
fn read_server(
    process: &ProcessOptions,
    args: &[OsString],
) -> Result<(ProcessOptions, ServerConfig), Failure> {
    let args: Vec<String> = args.iter().map(|arg| byte_text::encode(arg.as_bytes())).collect();
    let (process, args) = take_process_options(process, &args)?;
    let mut config = ServerConfig::from_sources(&args, &load::process_environment(), read_source)
        .map_err(|error| Failure::usage(error.to_string()))?;
    let dir = config.dir.clone();
    for path in config.tls_paths_mut() {
        *path = config_files::locate(&dir, path);
    }
    Ok((process, config))
}

pub(super) fn server(process: &ProcessOptions, args: &[OsString]) -> Result<(), Failure> {
    let (mut process, mut config) = read_server(process, args)?;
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

/// The YAML file or sentinel.conf of a daemon. Both fields are empty if it is configured by variables alone.
#[derive(Default)]
struct Source {
    file: PathBuf,
    text: String,
}

impl Source {
    fn read(file: Option<&Path>, environment: &Environment, prefix: &str) -> Result<Self, Failure> {
        let Some(file) = file else {
            return environment.has_settings(prefix).then(Source::default).ok_or_else(|| {
                Failure::usage(format!("no configuration; pass --config FILE, or set {prefix}* variables"))
            });
        };
        let text = text_file::read(file, FILE_BYTES_MAX)
            .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
        Ok(Source { file: file.to_owned(), text })
    }

    fn report(&self, errors: &[ConfigError]) -> Failure {
        errors.iter().for_each(|error| eprintln!("{}: {error}", source_name(&self.file)));
        Failure::silent(2)
    }
}

fn source_name(file: &Path) -> String {
    if file.as_os_str().is_empty() { "environment".to_owned() } else { file.display().to_string() }
}

fn load_sentinel(options: &SentinelStart) -> Result<(Loaded<SentinelConfig>, Source), Failure> {
    let environment = load::process_environment();
    let file = options.file.as_deref().or(options.config.as_deref());
    let source = Source::read(file, &environment, SENTINEL_PREFIX)?;
    let loaded = load_with_dir(options, &source.file, &source.text, &environment);
    Ok((loaded.map_err(|errors| source.report(&errors))?, source))
}

/// Also decides where the Raft log is, which depends on the files and permissions that this process finds.
fn load_with_dir(
    options: &SentinelStart,
    file: &Path,
    text: &str,
    environment: &Environment,
) -> Result<Loaded<SentinelConfig>, Vec<ConfigError>> {
    let mut loaded = options.load(file, text, environment)?;
    if is_conf(file, text) {
        state_dir::settle(file, loaded.lists_sentinels, &mut loaded.config);
    }
    // Relative script paths are resolved against it.
    if let Ok(dir) = std::path::absolute(&loaded.config.dir) {
        loaded.config.dir = dir;
    }
    Ok(loaded)
}

/// Returns the configuration and the warnings about it. Errors are printed, prefixed with the file name.
pub(super) fn read_sentinel(options: &SentinelStart) -> Result<(SentinelConfig, Vec<String>), Failure> {
    let (Loaded { mut config, left_out, mut notes, origins, .. }, source) = load_sentinel(options)?;
    let refused = check_startup::errors(&config);
    if !refused.is_empty() {
        return Err(source.report(&origins.locate(&source.text, refused)));
    }
    config.file = source.file;
    notes.extend(state_dir::warning(&config.file, &config.dir).map(|why| format!("dir: {why}")));
    Ok((config, left_out.iter().map(|line| format!("left out: {line}")).chain(notes).collect()))
}

/// Loads the edited file of a running sentinel. It prints nothing: `vedette check` shows the errors.
fn reload_sentinel(options: &SentinelStart, file: &Path) -> Option<SentinelConfig> {
    let text = text_file::read(file, FILE_BYTES_MAX).ok()?;
    let config = load_with_dir(options, file, &text, &load::process_environment()).ok()?.config;
    Some(SentinelConfig { file: file.to_owned(), ..config })
}

/// Runs a sentinel. All configuration errors are reported at once.
pub(super) fn sentinel(process: &ProcessOptions, options: &SentinelStart) -> Result<(), Failure> {
    small_heap::ensure();
    let (config, warnings) = read_sentinel(options)?;
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    for line in warnings {
        warn!(logger, "{}: {line}", source_name(&config.file));
    }
    let (options, file) = (options.clone(), config.file.clone());
    let loader = Box::new(move || reload_sentinel(&options, &file));
    sentinel::run_with_loader(config, Some(loader), logger.clone()).map_err(|error| {
        crit!(logger, "{error}");
        // A service manager restarts the process after status 1, but not after status 2.
        Failure::silent(if matches!(error, sentinel::Fatal::Failed(_)) { 1 } else { 2 })
    })
}

/// Runs a host agent.
pub(super) fn agent(process: &ProcessOptions, file: Option<&Path>) -> Result<(), Failure> {
    let environment = load::process_environment();
    let source = Source::read(file, &environment, AGENT_PREFIX)?;
    let Loaded { config, notes, .. } =
        load::agent(&source.text, &environment).map_err(|errors| source.report(&errors))?;
    let level = process.log_level.unwrap_or(LogLevel(Level::Info));
    let (logger, _guard) = logging::start(process.log_format, level);
    for line in notes {
        warn!(logger, "{}: {line}", source_name(&source.file));
    }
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
    use crate::io::process::logging::LogLevel;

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
