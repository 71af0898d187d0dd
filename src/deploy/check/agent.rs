//! `vedette check` for an `agent.yaml`.

use super::files::{self, Kind};
use super::report::Report;
use super::unit::Unit;
use super::{Input, certificates};
use crate::base::config::agent::AgentConfig;
use crate::deploy::config_files::load::{self, Loaded};

pub(super) fn check(input: &Input<'_>, report: &mut Report) {
    let Loaded { config, notes, origins, .. } = match load::agent(input.text, &load::process_environment()) {
        Ok(loaded) => loaded,
        Err(errors) => return report.add_errors(errors),
    };
    report.summary = format!("an agent for {} of {}", config.server, config.group);
    report.notes.extend(notes);
    check_files(input.unit, config, report);
    report.name_variables(input.text, &origins);
}

fn check_files(unit: Option<&Unit>, mut config: AgentConfig, report: &mut Report) {
    files::check(report, unit, "auth-pass-file", config.auth_pass_file.as_mut(), Kind::Secret);
    files::check(report, unit, "sentinel-pass-file", config.sentinel_pass_file.as_mut(), Kind::Secret);
    if !config.tls_server && !config.tls_sentinels {
        return;
    }
    let mut is_readable = true;
    for (key, path, kind) in [
        ("tls-cert-file", &mut config.tls_cert_file, Kind::PEM),
        ("tls-key-file", &mut config.tls_key_file, Kind::PEM),
        ("tls-ca-cert-file", &mut config.tls_ca_cert_file, Kind::Ca),
    ] {
        is_readable &= files::check(report, unit, key, path.as_mut(), kind);
    }
    if is_readable {
        certificates::check_loading(
            report,
            None,
            config.tls_to_server().into_iter().chain(config.tls_to_sentinels()),
        );
    }
    // The other side may not ask for a client certificate.
    certificates::check_expiry(report, "tls-cert-file", config.tls_cert_file.as_deref(), false);
}
