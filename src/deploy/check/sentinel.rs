//! `vedette check` for a `sentinel.yaml` or `sentinel.conf`. Reports all errors in the text at once. If there
//! are none, checks what the file refers to.

use super::files::{self, Kind};
use super::network::{self, Exposure};
use super::report::Report;
use super::unit::Unit;
use super::{Input, Logins, certificates};
use crate::base::config::bind::Bind;
use crate::base::config::hooks::HooksConfig;
use crate::base::config::secret_warnings;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::Fleet;
use crate::base::config::tls::{AuthClients, VerifyName};
use crate::base::config::webhook::TEMPLATE_BYTES_MAX;
use crate::base::config::{ConfigError, validate};
use crate::deploy::config_files::flags::{ProcessOptions, SentinelStart};
use crate::deploy::config_files::load::{self, Loaded};
use crate::deploy::config_files::{check_startup, placeholder_fleet, state_dir};
use crate::sentinel::io::delivery::alert_sender;
use crate::sentinel::io::{check_tls_and_cluster_secret, requires_password};
use clap::Parser;

const WEBHOOK_CA_BYTES_MAX: usize = 1 << 20;
/// Shown for a sentinel.conf, which does not define fleet membership.
const MEMBERSHIP_FROM_FLAGS: &str =
    "a sentinel that needs --id and --peers, or --bootstrap-expect, at startup";

/// The part of Vedette's command line that starts a sentinel.
#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    _process: ProcessOptions,
    #[command(subcommand)]
    daemon: Daemon,
}

#[derive(clap::Subcommand)]
enum Daemon {
    Sentinel(SentinelStart),
}

/// The flags that the unit passes to `vedette sentinel`.
fn flags_of(unit: &Unit) -> Option<SentinelStart> {
    let words = unit.command_line().into_iter().skip_while(|word| !word.ends_with("vedette"));
    let Daemon::Sentinel(options) = CommandLine::try_parse_from(words).ok()?.daemon;
    Some(options)
}

fn read(input: &Input<'_>) -> Result<Loaded<SentinelConfig>, Vec<ConfigError>> {
    let environment = load::process_environment();
    if let Some(flags) = input.unit.and_then(flags_of) {
        return flags.load(input.file, input.text, &environment);
    }
    let fleet = if input.is_conf { placeholder_fleet() } else { Fleet::default() };
    load::sentinel(input.file, input.text, &fleet, None, &environment)
}

pub(super) fn check(input: &Input<'_>, report: &mut Report, logins: &mut Logins) {
    let Loaded { mut config, left_out, notes, origins, .. } = match read(input) {
        Ok(read) => read,
        Err(errors) => {
            report.add_errors(errors);
            report
                .notes
                .push("referenced files and users are checked once these errors are fixed".to_owned());
            return;
        }
    };
    report.left_out = left_out;
    report.summary = format!(
        "{}, {}",
        if input.is_conf && input.unit.is_none() {
            MEMBERSHIP_FROM_FLAGS.to_owned()
        } else {
            describe_membership(&config)
        },
        match config.masters.as_slice() {
            [] => "no groups yet (add them with `vedette group add`)".to_owned(),
            [one] => format!("monitoring {}", one.name),
            many => format!("monitoring {} groups", many.len()),
        }
    );
    if let Some(zone) = config.availability_zone.as_deref().filter(|zone| !zone.is_empty()) {
        report.summary.push_str(&format!(", in the zone {zone}"));
    }
    files::check_dir(report, input.unit, "dir", &config.dir, true);
    // `check_dir` reports the private /tmp of a unit.
    if !input.unit.is_some_and(|unit| unit.is_temporary(&config.dir))
        && let Some(why) = state_dir::warning(input.file, &config.dir)
    {
        report.warning("dir", why);
    }
    for warning in
        secret_warnings::of_sentinel(&config).into_iter().chain(validate::ineffective_keys(&config))
    {
        report.warning(&warning.key, warning.message);
    }
    check_own_files(input.unit, &mut config, report);
    check_group_files(input.unit, &mut config, report);
    check_webhooks(input.unit, &mut config, report);
    report.add_errors(check_startup::errors(&config));
    if report.is_valid()
        && let Some(why) = check_tls_and_cluster_secret(&config)
    {
        report.error("", why);
    }
    check_certificates(&config, report);
    check_listeners(&config, report);
    report
        .notes
        .extend(notes.into_iter().chain(validate::warnings(&config)).chain(certificates::notes(&config)));
    if input.unit.is_some() && config.http.is_none() {
        report.notes.push("http is not set, so there are no metrics and no status page".to_owned());
    }
    report.name_variables(input.text, &origins);
    let without_password = config.masters.iter().enumerate().filter(|(_, master)| {
        master.auth_pass_file.is_none()
            && config.auth_pass_file.is_none()
            && !config.inline.masters.contains_key(&master.name)
    });
    logins
        .groups_without_password
        .extend(without_password.map(|(index, master)| (index, master.address.port)));
}

/// Describes this sentinel's membership in its fleet.
fn describe_membership(config: &SentinelConfig) -> String {
    match config.bootstrap_expect {
        Some(expect) if config.founds() => format!("one of {expect} sentinels that bootstrap a fleet"),
        _ if config.joins() => format!("sentinel {}, which joins a fleet", config.id),
        _ => format!("sentinel {} in a fleet of {}", config.id, config.peers.len()),
    }
}

fn uses_tls(config: &SentinelConfig) -> bool {
    let to_groups = config.tls_replication || config.masters.iter().any(|master| master.tls == Some(true));
    config.tls_port != 0 || config.tls_http || to_groups
}

fn check_own_files(unit: Option<&Unit>, config: &mut SentinelConfig, report: &mut Report) {
    // The unit need not be able to read files that it never opens.
    let tls_unit = unit.filter(|_| uses_tls(config));
    for (key, path, kind) in [
        ("tls-cert-file", &mut config.tls_cert_file, Kind::PEM),
        ("tls-key-file", &mut config.tls_key_file, Kind::PEM),
        ("tls-client-cert-file", &mut config.tls_client_cert_file, Kind::PEM),
        ("tls-client-key-file", &mut config.tls_client_key_file, Kind::PEM),
        ("tls-ca-cert-file", &mut config.tls_ca_cert_file, Kind::Ca),
    ] {
        files::check(report, tls_unit, key, path.as_mut(), kind);
    }
    for (key, path, kind) in [
        ("cluster-secret-file", &mut config.cluster_secret_file, Kind::Secret),
        ("requirepass-file", &mut config.requirepass_file, Kind::Secret),
        ("requirepass-extra-file", &mut config.requirepass_extra_file, Kind::PasswordList),
        ("sentinel-pass-file", &mut config.sentinel_pass_file, Kind::Secret),
        ("auth-pass-file", &mut config.auth_pass_file, Kind::Secret),
        ("aclfile", &mut config.aclfile, Kind::Acl),
    ] {
        files::check(report, unit, key, path.as_mut(), kind);
    }
    for (index, user) in config.http_users.iter_mut().enumerate() {
        let key = format!("http-users[{index}].secret-file");
        files::check(report, unit, &key, Some(&mut user.secret_file), Kind::Secret);
    }
    check_hooks(unit, "hooks", &mut config.hooks, report);
}

fn check_group_files(unit: Option<&Unit>, config: &mut SentinelConfig, report: &mut Report) {
    for (index, master) in config.masters.iter_mut().enumerate() {
        for (key, path, kind) in [
            ("auth-pass-file", &mut master.auth_pass_file, Kind::Secret),
            ("tls-cert-file", &mut master.tls_cert_file, Kind::PEM),
            ("tls-key-file", &mut master.tls_key_file, Kind::PEM),
            ("tls-ca-cert-file", &mut master.tls_ca_cert_file, Kind::Ca),
            ("notification-script", &mut master.notification_script, Kind::Program),
            ("client-reconfig-script", &mut master.client_reconfig_script, Kind::Program),
        ] {
            files::check(report, unit, &format!("masters[{index}].{key}"), path.as_mut(), kind);
        }
        check_hooks(unit, &format!("masters[{index}].hooks"), &mut master.hooks, report);
    }
}

fn check_hooks(unit: Option<&Unit>, key: &str, hooks: &mut HooksConfig, report: &mut Report) {
    for (name, hook) in [
        ("pre-failover", &mut hooks.pre_failover),
        ("post-failover", &mut hooks.post_failover),
        ("post-failover-master", &mut hooks.post_failover_master),
        ("on-failure", &mut hooks.on_failure),
    ] {
        let program = hook.as_mut().and_then(|hook| hook.program.as_mut());
        files::check(report, unit, &format!("{key}.{name}.program"), program, Kind::Program);
    }
}

/// Templates and CA files are read as at startup.
fn check_webhooks(unit: Option<&Unit>, config: &mut SentinelConfig, report: &mut Report) {
    for (index, webhook) in config.webhooks.iter_mut().enumerate() {
        for (key, path, kind) in [
            ("url-file", &mut webhook.url_file, Kind::Secret),
            ("proxy-file", &mut webhook.proxy_file, Kind::Secret),
            ("secret-file", &mut webhook.secret_file, Kind::Secret),
            ("key-file", &mut webhook.key_file, Kind::Secret),
            ("template-file", &mut webhook.template_file, Kind::Text(TEMPLATE_BYTES_MAX)),
            ("ca-file", &mut webhook.ca_file, Kind::Text(WEBHOOK_CA_BYTES_MAX)),
        ] {
            files::check(report, unit, &format!("webhooks[{index}].{key}"), path.as_mut(), kind);
        }
        for (header, path) in &mut webhook.header_files {
            let key = format!("webhooks[{index}].header-files.{header}");
            files::check(report, unit, &key, Some(path), Kind::Secret);
        }
        if let Err(error) = alert_sender::check(webhook) {
            report.error("", error.to_string());
        }
        for warning in alert_sender::warnings(webhook) {
            report.warning("", warning);
        }
    }
}

fn check_certificates(config: &SentinelConfig, report: &mut Report) {
    if !uses_tls(config) {
        return;
    }
    let own = config.tls_cert_file.as_deref();
    certificates::check_expiry(report, "tls-cert-file", own, config.port == 0 && !config.tls_allow_plaintext);
    certificates::check_expiry(report, "tls-client-cert-file", config.tls_client_cert_file.as_deref(), false);
    certificates::check_expiry(report, "tls-ca-cert-file", config.tls_ca_cert_file.as_deref(), false);
    for (index, master) in config.masters.iter().enumerate() {
        let key = format!("masters[{index}].tls-cert-file");
        certificates::check_expiry(report, &key, master.tls_cert_file.as_deref(), false);
    }
    certificates::check_handshake(
        report,
        config.tls_server(),
        config.tls_auth_clients,
        config.tls_to_peers(),
    );
    if config.tls_port != 0 && config.tls_verify_name != VerifyName::No {
        let announced =
            config.announce_ip.as_deref().or(config.own_peer().map(|own| own.address.host.as_str()));
        certificates::check_name(report, own, config.tls_peer_name.as_deref().or(announced), &config.bind);
    }
}

fn check_listeners(config: &SentinelConfig, report: &mut Report) {
    network::check_addresses(report, "bind", &config.bind);
    if let Some(http) = &config.http {
        network::check_addresses(report, "http", &Bind::from(http.host.as_str()));
    }
    let exposure = Exposure {
        requires_password: requires_password(config),
        protected_mode: config.protected_mode,
        requires_certificate: config.port == 0
            && !config.tls_allow_plaintext
            && config.tls_auth_clients == AuthClients::Yes,
        has_other_listener: config.http.is_some(),
    };
    network::check_exposure(report, &config.bind, &exposure);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel;

    #[test]
    fn membership_is_described() {
        let output =
            |fleet: &str| describe_membership(&sentinel::parse(&format!("dir: /x\n{fleet}\n")).unwrap());
        assert_eq!(
            output("id: 1\npeers: [{ id: 1, address: \"127.0.0.1:1\" }]"),
            "sentinel 1 in a fleet of 1"
        );
        assert_eq!(output("id: 4\njoin: [\"127.0.0.1:1\"]"), "sentinel 4, which joins a fleet");
        let masters = "masters: [{ name: m, address: \"127.0.0.1:6379\" }]";
        assert_eq!(
            output(&format!("bootstrap-expect: 3\n{masters}")),
            "one of 3 sentinels that bootstrap a fleet"
        );
    }
}
