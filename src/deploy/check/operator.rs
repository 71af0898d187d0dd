//! `vedette check` for a `cli.yaml`, the connection defaults of operator commands.

use super::files::{self, Kind};
use super::report::Report;
use super::{Input, certificates};
use crate::base::config::cli::CliConfig;
use crate::base::config::tls::ClientFiles;
use std::path::{Path, PathBuf};

pub(super) fn check(input: &Input<'_>, report: &mut Report) {
    let config = match CliConfig::parse(input.text) {
        Ok(config) => config,
        Err(errors) => return report.add_errors(errors),
    };
    report.summary = "connection defaults for operator commands".to_owned();
    let dir = input.file.parent().unwrap_or(Path::new(""));
    let mut readable = |key: &str, path: Option<PathBuf>, kind: Kind| {
        let mut path = dir.join(path?);
        files::check(report, None, key, Some(&mut path), kind).then_some(path)
    };
    readable("password-file", config.password_file, Kind::Secret);
    readable("server-password-file", config.server_password_file, Kind::Secret);
    let ca = readable("cacert", config.cacert, Kind::Ca);
    let identity = readable("cert", config.cert, Kind::PEM).zip(readable("key", config.key, Kind::PEM));
    certificates::check_expiry(report, "cert", identity.as_ref().map(|(own, _)| own.as_path()), false);
    let files = ca.map(|ca| ClientFiles { ca, identity, server_name: None, rules: Default::default() });
    certificates::check_loading(report, None, files);
}
