//! Collects the replicated settings and the configuration files to compare them with.

use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::Fleet;
use crate::base::model::Address;
use crate::base::model::settings::{FileReport, SettingValues, SettingsReport};
use crate::base::model::status::Status;
use crate::base::resp::Reply;
use crate::client::Failure;
use crate::client::data::connection::in_parallel;
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::deploy::config_files::{load, placeholder_fleet};
use crate::io::disk::text_file;
use crate::sentinel::io::file_values;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::{Duration, Instant};

/// Covers a leader election, and a follower that applies an entry later than the leader.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Comparison {
    /// From the sentinel that is furthest ahead.
    pub(crate) settings: SettingsReport,
    pub(crate) files: Vec<File>,
    /// The error of each sentinel whose file is unknown.
    pub(crate) errors: Vec<String>,
}

pub(crate) struct File {
    pub(crate) label: String,
    /// Its differences are complete, and relative to `Comparison::settings`.
    pub(crate) report: FileReport,
    pub(crate) values: SettingValues,
    /// Otherwise it is unknown which of the values the file names.
    pub(crate) omits_defaults: bool,
}

impl Comparison {
    /// Asks every sentinel. Fails unless one of them has quorum contact.
    pub(crate) fn fetch(target: &Target) -> Result<Self, Failure> {
        Self::fetch_until(target, |_| true)
    }

    /// Repeats the request until `is_current` accepts the settings, but returns the last ones after a while.
    pub(crate) fn fetch_until(
        target: &Target,
        is_current: impl Fn(&SettingValues) -> bool,
    ) -> Result<Self, Failure> {
        let started = Instant::now();
        loop {
            let (mut reports, mut errors) = (Vec::<SettingsReport>::new(), Vec::new());
            for result in in_parallel(&target.sentinels, |address| query(target, address, &[])) {
                match result {
                    Ok(report) => reports.push(report),
                    Err(failure) => errors.push(failure.message),
                }
            }
            if reports.is_empty() {
                return Err(Failure::new(errors.join("\n  ")));
            }
            let newest =
                reports.iter().filter(|report| report.fresh).max_by_key(|report| report.raft_applied);
            let is_late = started.elapsed() > WAIT_MAX;
            match newest.cloned() {
                Some(settings) if is_late || is_current(&settings.replicated) => {
                    return Ok(Self::new(settings, reports, errors));
                }
                None if is_late => {
                    return Err(Failure::new(
                        "no sentinel has contact with a majority, so the replicated settings are not known; \
                         vedette status shows which sentinels are missing",
                    ));
                }
                _ => std::thread::sleep(POLL),
            }
        }
    }

    fn new(settings: SettingsReport, mut reports: Vec<SettingsReport>, errors: Vec<String>) -> Self {
        // A sentinel may be known under two addresses.
        reports.sort_by_key(|report| report.file.sentinel);
        reports.dedup_by_key(|report| report.file.sentinel);
        let files = reports.into_iter().map(
            |SettingsReport { file, file_values: values, omits_defaults, .. }| {
                let differences = settings.replicated.differences_from(&values);
                File {
                    label: file.label(),
                    report: FileReport { differences, truncated: false, ..file },
                    values,
                    omits_defaults,
                }
            },
        );
        Comparison { files: files.collect(), settings, errors }
    }

    /// Compares with a local file instead of the sentinels' own files.
    pub(crate) fn with_local(mut self, config: Option<&SentinelConfig>) -> Self {
        if let Some(config) = config {
            let (path, values) = (config.file.display().to_string(), file_values(config));
            let differences = self.settings.replicated.differences_from(&values);
            let report = FileReport { path: path.clone(), differences, ..FileReport::default() };
            self.files = vec![File { label: path, report, values, omits_defaults: true }];
            self.errors.clear();
        }
        self
    }

    /// What the operator should know besides the differences.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes: Vec<String> =
            self.errors.iter().map(|error| format!("One file was not compared: {error}")).collect();
        for File { label, report, .. } in &self.files {
            if report.invalid {
                notes.extend(report.fault_of(label).map(|fault| format!("{fault}. {}", report.next_step())));
            } else if !report.restart_keys.is_empty() {
                notes.push(format!(
                    "Restart sentinel {} to use these per-sentinel settings of its edited file: {}",
                    report.sentinel,
                    report.restart_keys.join(", ")
                ));
            }
        }
        for (group, quorum) in &self.settings.lowered_quorums {
            notes.push(format!(
                "After vedette recover, {group} uses quorum {quorum} until enough sentinels vote again."
            ));
        }
        notes
    }

    /// The labels of the files that satisfy `condition`, as one phrase.
    pub(crate) fn labels(&self, condition: impl Fn(&File) -> bool) -> Option<String> {
        let labels: Vec<&str> =
            self.files.iter().filter(|file| condition(file)).map(|file| file.label.as_str()).collect();
        (!labels.is_empty()).then(|| labels.join(", "))
    }
}

/// Replaces the file report in `status` with current ones from all given sentinels. The reports only add
/// warnings, so errors are ignored.
pub(crate) fn refresh_file_reports(target: &Target, status: &mut Status) {
    if status.config_files.is_empty() {
        return;
    }
    // A sentinel that is known to be unreachable would delay the command.
    let is_down = |address: &Address| {
        status.peers.iter().any(|peer| peer.address == *address && peer.id != status.node && !peer.connected)
    };
    let addresses = target.sentinels.iter().filter(|address| !is_down(address));
    let results = in_parallel(addresses, |address| query::<FileReport>(target, address, &["FILE"]));
    let mut reports: Vec<FileReport> = results.into_iter().flatten().collect();
    reports.append(&mut status.config_files);
    reports.sort_by_key(|report| report.sentinel);
    reports.dedup_by_key(|report| report.sentinel);
    status.config_files = reports;
}

fn query<T: DeserializeOwned>(target: &Target, address: &Address, args: &[&str]) -> Result<T, Failure> {
    let command = [&["SENTINEL", "SETTINGS"], args].concat();
    let mut client = Client::connect_to(target, address)?;
    match client.call_raw(&command)? {
        Reply::Error(error) => Err(client.error_reply(&error, &command)),
        reply => serde_json::from_slice(reply.as_bytes().unwrap_or_default()).map_err(|error| {
            Failure::new(format!(
                "{address} sent settings that this version cannot read ({error}); use the same vedette version \
                 as that sentinel"
            ))
        }),
    }
}

/// Reads a sentinel.yaml or sentinel.conf. The files that it names may be on another machine.
pub(crate) fn read_local(file: &Path) -> Result<SentinelConfig, Failure> {
    let shown = file.display();
    let text = text_file::read(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {shown}: {error}")))?;
    let environment = load::process_environment();
    let loaded = load::sentinel(file, &text, &Fleet::default(), None, &environment).or_else(|errors| {
        // The sentinels may get their id, their peers and the cluster secret from flags.
        let (fleet, secret) = (placeholder_fleet(), Path::new("/placeholder"));
        let retried = load::sentinel(file, &text, &fleet, Some(secret), &environment);
        retried.map_err(|others| if others.len() < errors.len() { others } else { errors })
    });
    let loaded = loaded.map_err(|errors| {
        errors.iter().for_each(|error| eprintln!("{shown}: {error}"));
        Failure::silent(2)
    })?;
    Ok(SentinelConfig { file: file.to_owned(), ..loaded.config })
}
