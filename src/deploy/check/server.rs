//! `vedette check` for a data server's `redis.conf` or `valkey.conf`.

use super::files::{self, Kind};
use super::network::{self, Exposure};
use super::report::Report;
use super::unit::{Source, Unit};
use super::{Input, Logins, certificates};
use crate::base::config::bind::Bind;
use crate::base::config::secret_warnings;
use crate::base::config::server::{ConfigError, ConfigFile, ServerConfig};
use crate::base::config::tls::{AuthClients, VerifyName};
use crate::deploy::config_files::{check_startup, load};
use crate::io::disk::config_files;
use crate::server::io as server;
use std::path::{Path, PathBuf};

/// Reads the file with its includes, and with the flags of its unit.
pub(super) fn read(input: &Input<'_>) -> Result<ServerConfig, ConfigError> {
    let arguments = match input.unit {
        Some(unit) => unit_arguments(unit),
        None => vec![input.file.display().to_string()],
    };
    read_arguments(input, &arguments)
}

fn read_arguments(input: &Input<'_>, arguments: &[String]) -> Result<ServerConfig, ConfigError> {
    let in_unit = input.unit.and_then(|unit| unit.path_of(input.file));
    let own_name = input.file.display().to_string();
    let read = |path: &Path| {
        // The text is used again because the file may be a pipe.
        if path == Path::new(&own_name) || Some(path) == in_unit.as_deref() {
            return Ok(vec![ConfigFile::new(input.file, input.text.to_owned())]);
        }
        let Some(unit) = input.unit else { return config_files::read(path) };
        let locate = |path: &Path| {
            unit.locate(path, false).map_err(|why| std::io::Error::other(format!("{} {why}", path.display())))
        };
        let Source::File(source) = locate(path)? else { return Ok(Vec::new()) };
        let found = config_files::read(&source)?;
        // Each file that a wildcard matches has its own permissions.
        for file in found.iter().filter(|file| Path::new(&file.name) != source) {
            locate(Path::new(&file.name))?;
        }
        Ok(found)
    };
    ServerConfig::from_sources(arguments, &load::process_environment(), read)
}

/// The arguments after `vedette server`, without the logging options, which are not directives.
fn unit_arguments(unit: &Unit) -> Vec<String> {
    let mut words = unit.command_line().into_iter().skip_while(|word| word != "server").skip(1);
    let mut arguments = Vec::new();
    while let Some(word) = words.next() {
        match word.split('=').next() {
            Some("--log-level" | "--log-format") if word.contains('=') => {}
            Some("--log-level" | "--log-format") => drop(words.next()),
            _ => arguments.push(word),
        }
    }
    arguments
}

pub(super) fn check(input: &Input<'_>, report: &mut Report, logins: &mut Logins) {
    let mut config = match read(input) {
        Ok(config) => config,
        Err(error) => {
            let line = error.place.strip_prefix(&format!("{} line ", input.file.display()));
            return match line.and_then(|line| line.parse().ok()) {
                Some(line) => report.error_in_line(line, error.what),
                None => report.error("", error.to_string()),
            };
        }
    };
    report.summary = "a data server".to_owned();
    report.notes.extend(config.warnings().into_iter().chain(config.ignored_directives()));
    // The configuration's other warnings are only notes here.
    for warning in secret_warnings::of_server(&config) {
        let note = warning.to_string();
        report.notes.retain(|known| *known != note);
        report.warning(&warning.key, warning.message);
    }
    check_dirs(input, &config, report);
    let requires_password = check_passwords(input.unit, &mut config, report);
    check_tls(input.unit, &mut config, report);
    if requires_password == Some(true) {
        logins.ports_with_password.push(config.announced_port());
        let can_log_in = config.masterauth.is_some() || config.masterauth_file.is_some();
        if !can_log_in && (config.replicaof.is_some() || input.unit.is_some()) {
            let effect = "as a replica this server cannot log in to a master with the same settings";
            report.warning(
                "masterauth-file",
                format!("not set although there is a password, so {effect}; set it"),
            );
        }
    }
    if config.port != 0 || config.tls_port != 0 || config.unix.path.is_none() {
        let bind = Bind(config.bind.clone());
        if let Some(host) = bind.fault() {
            return report
                .error("bind", format!("'{host}' is not a valid address; write it as 127.0.0.1, ::1 or *"));
        }
        let required = Bind(config.bind.iter().filter(|host| !host.starts_with('-')).cloned().collect());
        report.add_errors(check_startup::unknown_names("bind", &required));
        network::check_addresses(report, "bind", &bind);
        let exposure = Exposure {
            requires_password: requires_password != Some(false),
            protected_mode: config.protected_mode,
            requires_certificate: config.port == 0
                && !config.tls.allow_plaintext
                && config.tls_auth_clients == AuthClients::Yes,
            has_other_listener: config.unix.path.is_some(),
        };
        network::check_exposure(report, &bind, &exposure);
    }
    if input.unit.is_some() && !config.aof.enabled {
        let effect = "a restart of all servers loses the writes since the last snapshot";
        report.notes.push(format!("appendonly is off, so {effect}; set `appendonly yes` to keep them"));
    }
}

fn check_dirs(input: &Input<'_>, config: &ServerConfig, report: &mut Report) {
    files::check_dir(report, input.unit, "dir", &config.dir, false);
    if let Some(unit) = input.unit
        && let Ok(own) = read_arguments(input, &[input.file.display().to_string()])
        && own.dir != ServerConfig::default().dir
        && own.dir != config.dir
    {
        let (name, used) = (unit.name(), config.dir.display());
        report.warning("dir", format!("has no effect, because {name} passes --dir {used}; remove the line"));
    }
    let logfile = (!config.logfile.is_empty()).then(|| PathBuf::from(&config.logfile));
    for (key, file) in [("logfile", &logfile), ("unixsocket", &config.unix.path)] {
        let file = file.as_ref().map(|file| config.dir.join(file)).filter(|file| !file.starts_with("/dev"));
        if let Some(dir) = file.as_deref().and_then(Path::parent).filter(|dir| *dir != config.dir) {
            files::check_dir(report, input.unit, key, dir, false);
        }
    }
}

/// Checks the password files and users. Returns whether clients must log in, if that is known.
fn check_passwords(unit: Option<&Unit>, config: &mut ServerConfig, report: &mut Report) -> Option<bool> {
    for (key, path, kind) in [
        ("requirepass-file", &mut config.requirepass_file, Kind::Secret),
        ("requirepass-extra-file", &mut config.requirepass_extra_file, Kind::PasswordList),
        ("masterauth-file", &mut config.masterauth_file, Kind::Secret),
    ] {
        files::check(report, unit, key, path.as_mut(), kind);
    }
    let mut aclfile = config.aclfile.take().map(|path| config.dir.join(path));
    let has_users = files::check(report, unit, "aclfile", aclfile.as_mut(), Kind::Acl);
    config.aclfile = aclfile.filter(|_| has_users).and_then(|path| std::path::absolute(path).ok());
    if server::default_line_lacks_password(config) == Some(true) {
        report.warning(
            "requirepass-file",
            "the line of the default user lacks this password, and a new server accepts only the one in this file; \
             write the current password into both",
        );
    }
    match server::check(config) {
        Ok(is_required) => has_users.then_some(is_required || config.requirepass_file.is_some()),
        Err(error) => {
            report.error("", error.to_string());
            None
        }
    }
}

fn check_tls(unit: Option<&Unit>, config: &mut ServerConfig, report: &mut Report) {
    let dir = config.dir.clone();
    for path in config.tls_paths_mut() {
        *path = config_files::locate(&dir, path);
    }
    // `server::check` has reported incomplete settings.
    let (Ok(serving), Ok(dialling)) = (config.tls_server(), config.tls_dialling()) else { return };
    // A start does not open the files that no connection needs.
    let mut used = Vec::new();
    if let Some(files) = serving {
        used.extend([files.certificate, files.key].into_iter().chain(files.ca));
    }
    if let Some(files) = dialling {
        used.extend(files.identity.into_iter().flat_map(|(own, key)| [own, key]).chain([files.ca]));
    }
    let mut is_readable = true;
    for (key, path, kind) in [
        ("tls-cert-file", &mut config.tls_cert_file, Kind::PEM),
        ("tls-key-file", &mut config.tls_key_file, Kind::PEM),
        ("tls-client-cert-file", &mut config.tls_client_cert_file, Kind::PEM),
        ("tls-client-key-file", &mut config.tls_client_key_file, Kind::PEM),
        ("tls-ca-cert-file", &mut config.tls_ca_cert_file, Kind::Ca),
        ("tls-ca-cert-dir", &mut config.tls.ca_dir, Kind::Ca),
    ] {
        let mut path = path.as_mut().filter(|path| used.contains(&**path));
        is_readable &= files::check(report, unit, key, path.as_deref_mut(), kind);
        if key.contains("-cert-") {
            let is_required = key == "tls-cert-file" && config.port == 0 && !config.tls.allow_plaintext;
            certificates::check_expiry(report, key, path.map(|path| path.as_path()), is_required);
        }
    }
    if is_readable && let (Ok(serving), Ok(dialling)) = (config.tls_server(), config.tls_dialling()) {
        let to_master = dialling.clone().filter(|_| config.tls_replication);
        certificates::check_handshake(report, serving.clone(), config.tls_auth_clients, to_master);
        certificates::check_loading(report, serving.map(|files| (files, config.tls_auth_clients)), dialling);
    }
    if config.tls_port != 0 && config.tls.verify_name != VerifyName::No {
        let expected = config.tls_server_name.as_deref().or(config.replica_announce_ip.as_deref());
        certificates::check_name(
            report,
            config.tls_cert_file.as_deref(),
            expected,
            &Bind(config.bind.clone()),
        );
    }
}
