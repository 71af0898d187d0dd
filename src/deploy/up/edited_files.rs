//! Finds the sentinel files that the user has edited, so that a restart keeps them.

use crate::base::config::environment::is_setting;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::sentinel::SentinelConfig;
use crate::client::Failure;
use crate::deploy::config_files::load::process_environment;
use crate::deploy::local_fleet::plan::Plan;
use crate::io::disk::text_file;
use std::path::{Path, PathBuf};

/// Validates the edited files and returns their paths. `previous` is the plan of the last run in `dir`.
///
/// Each file's `dir` is updated, because a copy of the fleet would otherwise use the original's Raft logs.
pub(super) fn prepare(plan: &Plan, previous: Option<&Plan>, dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut edited = Vec::new();
    for index in 0..plan.sentinels.len() {
        let path = plan.config_path(dir, index);
        let unusable = |reason: String| Failure::usage(format!("cannot use {}: {reason}", path.display()));
        let found = match text_file::read(&path, FILE_BYTES_MAX) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => return Err(unusable(error.to_string())),
        };
        let generated = previous.unwrap_or(plan).sentinel_yaml(dir, index);
        let text = with_dir_of(&generated, &found);
        if text.is_empty() || without_header(&text) == without_header(&generated) {
            continue;
        }
        if previous.is_none() {
            return Err(unusable(
                "a new fleet would overwrite it; move it, or give another --dir".to_owned(),
            ));
        }
        validate(&text).map_err(unusable)?;
        if text != found {
            text_file::replace(&path, &text).map_err(|error| unusable(error.to_string()))?;
        }
        edited.push(path);
    }
    Ok(edited)
}

fn with_dir_of(generated: &str, text: &str) -> String {
    let is_dir = |line: &str| line.starts_with("dir:");
    let dir = generated.split_inclusive('\n').find(|line| is_dir(line)).unwrap_or_default();
    text.split_inclusive('\n').map(|line| if is_dir(line) { dir } else { line }).collect()
}

/// The header differs between releases.
fn without_header(text: &str) -> &str {
    match text.split_once('\n') {
        Some((first, rest)) if first.starts_with('#') && first.contains("`vedette up`") => rest,
        _ => text,
    }
}

fn validate(text: &str) -> Result<(), String> {
    let mut environment = process_environment();
    // The fleet's processes do not inherit these variables.
    environment.variables.retain(|name, _| !is_setting(name));
    SentinelConfig::read_in(text, &environment, |_| {}).map(drop).map_err(|errors| {
        let errors = Vec::from_iter(errors.iter().map(ToString::to_string));
        format!("{}\nCorrect the file, or delete it to restore the default.", errors.join("\n"))
    })
}
