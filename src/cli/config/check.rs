//! `vedette check FILE`: validates a `sentinel.yaml`, `sentinel.conf` or `redis.conf` without starting
//! anything. For a sentinel, reports all errors in the text at once. If there are none, checks the files and
//! users that it refers to.

use super::{check_files, check_server, check_startup};
use crate::cli::{Failure, print};
use crate::config::limits::FILE_BYTES_MAX;
use crate::config::sentinel_conf;
use crate::config::{placed, sentinel, validate};
use crate::disk::text_file;
use std::path::Path;

pub(in crate::cli) fn run(file: &Path) -> Result<(), Failure> {
    let shown = file.display();
    let text = text_file::read(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    let is_conf = super::is_conf(file, &text);
    if is_conf && let Some(result) = check_server::run(file, &text) {
        return result;
    }
    let mut notes = Vec::new();
    let read = if is_conf {
        let read =
            sentinel_conf::read_with(&text, &super::placeholder_fleet(), None, &super::files_on_disk());
        read.map(|(config, remarks)| {
            remarks.left_out.iter().for_each(|line| eprintln!("{shown}: left out: {line}"));
            notes = remarks.notes;
            config
        })
    } else {
        sentinel::parse(&text)
    };
    match read {
        Ok(config) => {
            check_environment(&config, &text, &shown.to_string())?;
            let mut output: String = notes
                .into_iter()
                .chain(validate::warnings(&config))
                .chain(super::check_certificates::notes(&config))
                .map(|warning| format!("{shown}: note: {warning}\n"))
                .collect();
            output.push_str(&format!(
                "{shown}: valid: {}, {}\n",
                if is_conf { MEMBERSHIP_FROM_FLAGS.to_owned() } else { describe_membership(&config) },
                match config.masters.as_slice() {
                    [] => "no groups yet (add them with vedette group add)".to_owned(),
                    [one] => format!("monitoring {}", one.name),
                    many => format!("monitoring {} groups", many.len()),
                }
            ));
            print(output)
        }
        Err(errors) => {
            for error in &errors {
                eprintln!("{shown}: {error}");
            }
            eprintln!("{shown}: note: referenced files and users are checked once these errors are fixed");
            Err(Failure::silent(2))
        }
    }
}

/// Shown for a sentinel.conf, which does not define fleet membership.
const MEMBERSHIP_FROM_FLAGS: &str =
    "a sentinel that needs --id and --peers, or --bootstrap-expect, at startup";

/// Describes this sentinel's membership in its fleet.
fn describe_membership(config: &sentinel::SentinelConfig) -> String {
    match config.bootstrap_expect {
        Some(expect) if config.founds() => format!("one of {expect} sentinels that bootstrap a fleet"),
        _ if config.joins() => format!("sentinel {}, which joins a fleet", config.id),
        _ => format!("sentinel {} of {}", config.id, config.peers.len()),
    }
}

/// Checks users, host names and all referenced files. Webhook templates and files are read as at startup.
/// Files that only the daemon's user may read are skipped.
fn check_environment(config: &sentinel::SentinelConfig, text: &str, shown: &str) -> Result<(), Failure> {
    let mut errors = check_startup::errors(config);
    errors.extend(check_files::errors(config));
    let errors = placed(text, errors);
    errors.iter().for_each(|error| eprintln!("{shown}: {error}"));
    let mut has_errors = !errors.is_empty();
    if !has_errors && let Some(why) = crate::daemon::sentinel::check_tls_and_cluster_secret(config) {
        eprintln!("{shown}: {why}");
        has_errors = true;
    }
    for webhook in &config.webhooks {
        if let Err(error) = crate::daemon::delivery::alert_sender::check(webhook) {
            eprintln!("{shown}: {error}");
            has_errors = true;
        }
        for warning in crate::daemon::delivery::alert_sender::warnings(webhook) {
            eprintln!("{shown}: warning: {warning}");
        }
    }
    if has_errors { Err(Failure::silent(2)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_is_described() {
        let output =
            |fleet: &str| describe_membership(&sentinel::parse(&format!("dir: /x\n{fleet}\n")).unwrap());
        assert_eq!(output("id: 1\npeers: [{ id: 1, address: \"127.0.0.1:1\" }]"), "sentinel 1 of 1");
        assert_eq!(output("id: 4\njoin: [\"127.0.0.1:1\"]"), "sentinel 4, which joins a fleet");
        let masters = "masters: [{ name: m, address: \"127.0.0.1:6379\" }]";
        assert_eq!(
            output(&format!("bootstrap-expect: 3\n{masters}")),
            "one of 3 sentinels that bootstrap a fleet"
        );
    }
}
