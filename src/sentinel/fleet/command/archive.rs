//! The arguments of `SENTINEL ARCHIVE`. Clients and other sentinels send the same words.

use crate::base::config::validate::is_group_name;
use crate::base::model::archive_status::ArchiveGap;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::archives::{ArchiveDecision, ArchiveId};
use crate::sentinel::ledger::decision::Decision;

const USAGE: &str = "ERR expected REPORT <name> <destination> <archiver> ACTIVE|STANDBY|STOPPED [LAG <ms>] \
                     [ERROR <text>] [GAP <from-ms> <to-ms>] [HOST <host>] [NOTICE <text> ...], \
                     or FORGET <name> [<destination>]";
const DESTINATION_BYTES_MAX: usize = 512;
const ID_BYTES_MAX: usize = 128;
const ERROR_BYTES_MAX: usize = 300;
/// Further notices of a report are dropped.
const NOTICES_MAX: usize = 4;
/// In the year 9892, so that every time can be printed as a date.
const MILLISECONDS_MAX: u64 = 250_000_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveCommand {
    /// Every sentinel keeps it in memory; it is not committed.
    Report(Box<ArchiveReport>),
    Forget {
        name: String,
        destination: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArchiverRole {
    Active,
    Standby,
    Stopped,
}

impl ArchiverRole {
    pub(crate) fn word(self) -> &'static str {
        match self {
            ArchiverRole::Active => "ACTIVE",
            ArchiverRole::Standby => "STANDBY",
            ArchiverRole::Stopped => "STOPPED",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveReport {
    pub(crate) archive: ArchiveId,
    pub(crate) archiver: String,
    pub(crate) role: ArchiverRole,
    /// The age of the newest restorable moment. Not a time, because the archiver's clock may differ.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) error: Option<String>,
    pub(crate) gap: Option<ArchiveGap>,
    /// Identifies the storage of a directory, because the same path on another host may be another disk.
    pub(crate) host: Option<String>,
    pub(crate) notices: Vec<String>,
}

impl ArchiveCommand {
    /// Parses the arguments that follow ARCHIVE, or returns the error reply.
    pub(crate) fn parse(args: &[&str]) -> Result<Self, String> {
        let [verb, name, rest @ ..] = args else { return Err(USAGE.to_owned()) };
        if !is_group_name(name) {
            return Err("ERR Invalid name: expected a group or a cluster".to_owned());
        }
        let name = (*name).to_owned();
        match (verb.to_ascii_uppercase().as_str(), rest) {
            ("FORGET", []) => Ok(Self::Forget { name, destination: None }),
            ("FORGET", [url]) => Ok(Self::Forget { name, destination: Some(destination(url)?) }),
            ("REPORT", [url, archiver, role, options @ ..]) => {
                let roles = [ArchiverRole::Active, ArchiverRole::Standby, ArchiverRole::Stopped];
                let mut report = ArchiveReport {
                    archive: ArchiveId { name, destination: destination(url)? },
                    archiver: label("archiver id", archiver, ID_BYTES_MAX)?,
                    role: roles.into_iter().find(|it| role.eq_ignore_ascii_case(it.word())).ok_or(USAGE)?,
                    lag_ms: None,
                    error: None,
                    gap: None,
                    host: None,
                    notices: Vec::new(),
                };
                report.parse_options(options)?;
                Ok(Self::Report(Box::new(report)))
            }
            _ => Err(USAGE.to_owned()),
        }
    }

    pub(super) fn words(&self) -> Vec<String> {
        match self {
            Self::Report(report) => report.words(),
            Self::Forget { name, destination } => {
                ["FORGET".to_owned(), name.clone()].into_iter().chain(destination.clone()).collect()
            }
        }
    }

    pub(super) fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        let Self::Forget { name, destination } = self else { return Ok(Vec::new()) };
        let matches = |id: &&ArchiveId| {
            id.name == *name && destination.as_ref().is_none_or(|url| *url == id.destination)
        };
        let ids = ledger.archives.iter().map(|record| &record.id).filter(matches);
        let decisions = Vec::from_iter(ids.map(|id| Decision::Archive(ArchiveDecision::Forget(id.clone()))));
        if decisions.is_empty() {
            return Err(format!("ERR '{name}' has no such archive; `vedette status` lists the archives"));
        }
        Ok(decisions)
    }
}

impl ArchiveReport {
    fn parse_options(&mut self, options: &[&str]) -> Result<(), String> {
        let mut words = options.iter().copied();
        while let Some(option) = words.next() {
            let mut value = || words.next().ok_or(USAGE);
            match option.to_ascii_uppercase().as_str() {
                "LAG" => self.lag_ms = Some(milliseconds(value()?)?),
                "HOST" => self.host = Some(label("host", value()?, ID_BYTES_MAX)?),
                "GAP" => {
                    self.gap =
                        Some(ArchiveGap { from_ms: milliseconds(value()?)?, to_ms: milliseconds(value()?)? })
                }
                "ERROR" => self.error = Some(text(value()?)),
                "NOTICE" => self.notices.push(text(value()?)),
                _ => return Err(USAGE.to_owned()),
            }
        }
        self.notices.truncate(NOTICES_MAX);
        Ok(())
    }

    fn words(&self) -> Vec<String> {
        let ArchiveId { name, destination } = &self.archive;
        let fixed: [&str; 5] = ["REPORT", name, destination, &self.archiver, self.role.word()];
        let mut words = Vec::from(fixed.map(str::to_owned));
        let lag = self.lag_ms.map(|ms| ms.to_string());
        for (option, value) in [("LAG", &lag), ("ERROR", &self.error), ("HOST", &self.host)] {
            words.extend(value.iter().flat_map(|value| [option.to_owned(), value.clone()]));
        }
        words.extend(self.notices.iter().flat_map(|notice| ["NOTICE".to_owned(), notice.clone()]));
        if let Some(gap) = self.gap {
            words.extend(["GAP".to_owned(), gap.from_ms.to_string(), gap.to_ms.to_string()]);
        }
        words
    }
}

fn text(argument: &str) -> String {
    shorten(argument).replace(char::is_control, " ")
}

/// Drops the middle of a long error, because the cause comes last.
fn shorten(error: &str) -> String {
    if error.len() <= ERROR_BYTES_MAX {
        return error.to_owned();
    }
    let head = format!("{}...", &error[..error.floor_char_boundary(ERROR_BYTES_MAX / 4)]);
    let tail = &error[error.ceil_char_boundary(error.len() + head.len() - ERROR_BYTES_MAX)..];
    head + tail
}

fn destination(url: &str) -> Result<String, String> {
    label("destination", url.trim_end_matches('/'), DESTINATION_BYTES_MAX)
}

fn label(what: &str, text: &str, bytes_max: usize) -> Result<String, String> {
    if text.is_empty() || text.len() > bytes_max || text.contains(char::is_control) {
        return Err(format!(
            "ERR Invalid {what}: expected 1 to {bytes_max} bytes without control characters"
        ));
    }
    Ok(text.to_owned())
}

fn milliseconds(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|ms| *ms <= MILLISECONDS_MAX).ok_or("ERR LAG and GAP need milliseconds")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_keeps_its_cause() {
        let short = shorten(&format!("cannot write {}: timed out", "é".repeat(400)));
        assert!(short.starts_with("cannot write") && short.ends_with(": timed out"), "{short}");
        assert!(short.len() <= ERROR_BYTES_MAX);
    }
}
