//! `vedette config show` and `diff`: the replicated settings beside the configuration files.

use super::change::or_none;
use crate::base::model::settings::{Difference, FileReport, OVERRIDES, Scope, SentinelDifference, displayed};
use crate::client::fleet::FleetClient;
use crate::client::output::render;
use crate::client::{Failure, print_result};
use crate::deploy::comparison::{Comparison, read_local};
use std::collections::BTreeMap;
use std::path::Path;

fn compare(session: &FleetClient, file: Option<&Path>) -> Result<Comparison, Failure> {
    let local = file.map(read_local).transpose()?;
    Ok(Comparison::fetch(session.target())?.with_local(local.as_ref()))
}

pub(crate) fn show(
    session: &mut FleetClient,
    name: Option<&str>,
    file: Option<&Path>,
    json: bool,
) -> Result<(), Failure> {
    let mut comparison = compare(session, file)?;
    let replicated = &mut comparison.settings.replicated;
    if let Some(name) = name {
        replicated.fleet.clear();
        replicated.groups.retain(|other, _| other == name);
        replicated.clusters.retain(|other, _| other == name);
        if replicated.groups.is_empty() && replicated.clusters.is_empty() {
            let list = session.command(&["group", "list"]);
            return Err(Failure::usage(format!("no group or cluster is named '{name}'; see {list}")));
        }
        comparison.files.iter_mut().for_each(|file| file.report.differences.retain(|d| d.name == name));
    }
    let all_values = replicated.groups.values_mut().flat_map(|group| &mut group.values);
    all_values.for_each(|(key, value)| *value = displayed(key, value));

    let differences = by_difference(&comparison);
    let replicated = &comparison.settings.replicated;
    let mut text = String::new();
    for (scope, name, values) in replicated.sections().filter(|(_, _, values)| !values.is_empty()) {
        let is_in_a_file = comparison.files.iter().any(|file| file.values.of(scope, name).is_some());
        text.push_str(&match scope {
            Scope::Fleet => "fleet\n".to_owned(),
            Scope::Group => format!("group {name}\n"),
            Scope::Cluster => format!("cluster {name}\n"),
        });
        let mut table = render::table(&["key", "replicated", "file"]);
        let own: Vec<_> = differences.iter().filter(|(d, _)| d.scope == scope && d.name == name).collect();
        for (key, value) in values {
            let differing = own.iter().filter(|(difference, _)| difference.key == *key);
            let differing: Vec<String> = differing
                .map(|(d, files)| format!("{}{}", or_none(&d.file), which(&comparison, files)))
                .collect();
            let has_key = |file: &crate::deploy::comparison::File| {
                file.values.of(scope, name).is_some_and(|v| v.contains_key(key))
            };
            let in_file = match differing.is_empty() {
                false => format!("DIFFERS: {}", differing.join("; ")),
                true if comparison.files.iter().any(has_key) => "same".to_owned(),
                true if is_in_a_file && OVERRIDES.contains(&key.as_str()) => "overridden".to_owned(),
                true => "not in the file".to_owned(),
            };
            table.add_row([key.as_str(), or_none(value), &in_file]);
        }
        text.push_str(&format!("{}\n", render::indent(&table)));
    }
    let (shared, shared_text) = super::data::show(session, name)?;
    text.push_str(&shared_text);
    text.push_str(&unmonitored(&comparison, &apply_command(session, file)));
    text.push_str(&lines(&comparison.notes()));
    let result = serde_json::json!({
        "replicated": replicated,
        "shared": shared,
        "lowered_quorums": comparison.settings.lowered_quorums,
        "files": reports(&comparison),
        "errors": comparison.errors,
    });
    print_result(json, &result, text)
}

pub(crate) fn diff(session: &mut FleetClient, file: Option<&Path>, json: bool) -> Result<(), Failure> {
    let comparison = compare(session, file)?;
    let differences = by_difference(&comparison);
    let is_invalid = comparison.files.iter().any(|file| file.report.invalid);
    let mut text = String::new();
    let mut table = render::table(&["setting", "replicated", "file"]);
    let mut has_rows = false;
    let apply = apply_command(session, file);
    for (difference, files) in &differences {
        if let Some(replicated) = &difference.replicated {
            let in_file = format!("{}{}", or_none(&difference.file), which(&comparison, files));
            table.add_row([difference.label(), or_none(replicated).to_owned(), in_file]);
            has_rows = true;
        }
    }
    if has_rows {
        text.push_str(&format!(
            "{}\nThe replicated values are in force. To keep them, edit the file. To commit the file's values, \
             run: {apply}\n",
            render::indent(&table)
        ));
    } else if let Some(files) =
        comparison.labels(|file| !file.report.invalid).filter(|_| differences.is_empty())
    {
        text.push_str(&format!("The replicated settings match {files}.\n"));
    }
    text.push_str(&unmonitored(&comparison, &apply));
    text.push_str(&lines(&comparison.notes()));
    // These are not replicated settings, so they do not change the exit status.
    let status = if file.is_some() { None } else { session.status_once().ok() };
    let between_sentinels = status.map(|status| status.sentinel_differences).unwrap_or_default();
    text.push_str(&SentinelDifference::lines(&between_sentinels));
    let differs = is_invalid || !differences.is_empty();
    let result = serde_json::json!({
        "differs": differs,
        "files": reports(&comparison),
        "sentinel_differences": between_sentinels,
        "errors": comparison.errors,
    });
    print_result(json, &result, text)?;
    if differs { Err(Failure::silent(1)) } else { Ok(()) }
}

fn reports(comparison: &Comparison) -> Vec<&FileReport> {
    comparison.files.iter().map(|file| &file.report).collect()
}

/// Each distinct difference, with the ids of the sentinels whose files have it.
fn by_difference(comparison: &Comparison) -> BTreeMap<&Difference, Vec<String>> {
    let mut merged: BTreeMap<&Difference, Vec<String>> = BTreeMap::new();
    for file in &comparison.files {
        for difference in &file.report.differences {
            merged.entry(difference).or_default().push(file.report.sentinel.to_string());
        }
    }
    merged
}

/// Names the sentinels, unless all files agree.
fn which(comparison: &Comparison, sentinels: &[String]) -> String {
    match sentinels.len() == comparison.files.len() {
        true => String::new(),
        false => format!(" (sentinel {})", sentinels.join(", ")),
    }
}

/// The command that commits the values of the compared files.
fn apply_command(session: &FleetClient, file: Option<&Path>) -> String {
    match file {
        Some(file) => session.command(&["config", "apply", &file.to_string_lossy()]),
        None => session.command(&["config", "apply"]),
    }
}

fn unmonitored(comparison: &Comparison, apply: &str) -> String {
    let differences = by_difference(comparison);
    let missing = differences.iter().filter(|(difference, _)| difference.replicated.is_none());
    let sentences = missing.map(|(Difference { name, .. }, files)| {
        let which = which(comparison, files);
        match comparison.settings.removed_groups.contains(name) {
            true => format!(
                "The group {name} was removed, but is still in the file{which}. Delete it there, or run: \
                 {apply} --restore-removed\n"
            ),
            false => format!(
                "The group {name} is in the file{which}, but is not monitored. To add it, run: {apply}\n"
            ),
        }
    });
    sentences.collect()
}

pub(crate) fn lines(notes: &[String]) -> String {
    notes.iter().map(|note| format!("{note}\n")).collect()
}
