//! The result of checking one file, as text or JSON.

use crate::base::config::{ConfigError, Origins, placed};
use crate::client::{Failure, print};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Finding {
    line: Option<usize>,
    column: Option<usize>,
    /// Empty if the message names the key.
    key: String,
    message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, self.column) {
            (Some(line), Some(column)) => write!(f, "line {line} column {column}: ")?,
            (Some(line), None) => write!(f, "line {line}: ")?,
            _ => {}
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

impl From<ConfigError> for Finding {
    fn from(ConfigError { at, key, message }: ConfigError) -> Self {
        let (line, column) = at.unzip();
        Finding { line, column, key, message }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    file: String,
    /// `sentinel`, `server`, `agent` or `cli`. `None` if the file cannot be read.
    pub kind: Option<String>,
    /// The systemd unit as which the file was judged.
    pub unit: Option<String>,
    valid: bool,
    /// What the file configures.
    pub summary: String,
    /// The daemon would not start, or could not serve.
    errors: Vec<Finding>,
    /// The daemon would start, but probably not work as intended.
    warnings: Vec<Finding>,
    pub notes: Vec<String>,
    /// Directives of a sentinel.conf that have no effect.
    pub left_out: Vec<String>,
}

impl Report {
    pub(super) fn new(file: &Path) -> Self {
        Report { file: file.display().to_string(), valid: true, ..Report::default() }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.valid
    }

    pub(super) fn error(&mut self, key: &str, message: impl Into<String>) {
        self.add_errors([ConfigError::key(key, message)]);
    }

    pub(super) fn error_in_line(&mut self, line: usize, message: String) {
        self.valid = false;
        self.errors.push(Finding { line: Some(line), column: None, key: String::new(), message });
    }

    pub(super) fn add_errors(&mut self, errors: impl IntoIterator<Item = ConfigError>) {
        self.errors.extend(errors.into_iter().map(Finding::from));
        self.valid = self.errors.is_empty();
    }

    pub(super) fn warning(&mut self, key: &str, message: impl Into<String>) {
        self.warnings.push(ConfigError::key(key, message).into());
    }

    /// Names the variable that set a finding's key, and removes the variable's value from the message.
    pub(super) fn name_variables(&mut self, text: &str, origins: &Origins) {
        for findings in [&mut self.errors, &mut self.warnings] {
            let as_error =
                |Finding { line, column, key, message }| ConfigError { at: line.zip(column), key, message };
            let located = origins.locate(text, findings.drain(..).map(as_error).collect());
            findings.extend(located.into_iter().map(Finding::from));
        }
    }

    /// Adds to each finding the position of its key in the file.
    pub(super) fn add_positions(&mut self, text: &str, is_conf: bool) {
        let findings = self.errors.iter_mut().chain(&mut self.warnings);
        let findings: Vec<&mut Finding> =
            findings.filter(|finding| finding.line.is_none() && !finding.key.is_empty()).collect();
        if is_conf {
            for finding in findings {
                // The last line with a directive takes effect.
                let lines = text.lines().enumerate().filter(|(_, line)| {
                    line.split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case(&finding.key))
                });
                finding.line = lines.last().map(|(index, _)| index + 1);
            }
        } else {
            let keys = findings.iter().map(|finding| ConfigError::key(finding.key.clone(), "")).collect();
            for (finding, key) in findings.into_iter().zip(placed(text, keys)) {
                (finding.line, finding.column) = key.at.unzip();
            }
        }
    }

    /// Problems go to stderr, and the result to stdout.
    pub(super) fn print(&self) -> Result<(), Failure> {
        let file = &self.file;
        self.left_out.iter().for_each(|line| eprintln!("{file}: left out: {line}"));
        self.errors.iter().for_each(|error| eprintln!("{file}: {error}"));
        self.warnings.iter().for_each(|warning| eprintln!("{file}: warning: {warning}"));
        let notes: String = self.notes.iter().map(|note| format!("{file}: note: {note}\n")).collect();
        if !self.valid {
            eprint!("{notes}");
            return Ok(());
        }
        let unit = self.unit.as_ref().map(|unit| format!(", as {unit}")).unwrap_or_default();
        let warnings = match self.warnings.len() {
            0 => String::new(),
            1 => " (1 warning)".to_owned(),
            count => format!(" ({count} warnings)"),
        };
        print(format!("{notes}{file}: valid: {}{unit}{warnings}\n", self.summary))
    }
}
