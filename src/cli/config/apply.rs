//! `vedette config apply`: commits the keys that a configuration file names, and adds its missing groups.
//!
//! Each group is a step of its own. A failed step does not stop the others, and repeating the command finishes
//! what is left.

use super::change::{self, Assignment, Change};
use super::show::lines;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::Address;
use crate::base::model::settings::{Difference, RENAME_COMMAND, Scope, SettingValues, renamed_commands};
use crate::client::fleet::FleetClient;
use crate::client::{Failure, print_result};
use crate::deploy::comparison::{Comparison, File, read_local};
use std::path::Path;

pub(crate) struct Options {
    pub(crate) dry_run: bool,
    pub(crate) restore_removed: bool,
    pub(crate) json: bool,
}

#[derive(Default, serde::Serialize)]
struct Report {
    dry_run: bool,
    added: Vec<Added>,
    changes: Vec<Change>,
    notes: Vec<String>,
    errors: Vec<String>,
}

#[derive(serde::Serialize)]
struct Added {
    name: String,
    address: Address,
}

pub(crate) fn run(session: &mut FleetClient, file: Option<&Path>, options: &Options) -> Result<(), Failure> {
    let local = file.map(read_local).transpose()?;
    let mut comparison = Comparison::fetch(session.target())?;
    let mut report = Report { dry_run: options.dry_run, notes: comparison.notes(), ..Report::default() };
    comparison = comparison.with_local(local.as_ref());
    let mut wanted = agreed_values(session, &comparison)?;
    let mut settings = comparison.settings;

    for (name, group) in
        wanted.groups.iter_mut().filter(|(name, _)| !settings.replicated.groups.contains_key(*name))
    {
        if settings.removed_groups.contains(name) && !options.restore_removed {
            report.notes.push(format!(
                "The group {name} was removed and is not added again. Delete it from the file, or pass --restore-removed."
            ));
            continue;
        }
        group.values.append(&mut group.defaults);
        let quorum = group.values.get("quorum").cloned().unwrap_or_default();
        let mut result = change::check_quorum(&[("quorum".to_owned(), quorum.clone())], settings.voters);
        if !options.dry_run {
            result = result.and_then(|()| change::monitor(session, name, &group.address, &quorum));
        }
        match result {
            Ok(()) => report.added.push(Added { name: name.clone(), address: group.address.clone() }),
            Err(failure) => report.errors.push(format!("{name} was not added: {}", failure.message)),
        }
    }
    if !options.dry_run && !report.added.is_empty() {
        let has_all =
            |values: &SettingValues| report.added.iter().all(|added| values.groups.contains_key(&added.name));
        settings = Comparison::fetch_until(session.target(), has_all)?.settings;
    }

    let mut differences = settings.replicated.differences_from(&wanted);
    differences.retain(|difference| difference.replicated.is_some());
    for section in differences.chunk_by(|a, b| (a.scope, &a.name) == (b.scope, &b.name)) {
        let (scope, name) = (section[0].scope, section[0].name.as_str());
        let result = assignments(section, &settings.replicated, local.as_ref()).and_then(|assignments| {
            change::check_quorum(&assignments, settings.voters)?;
            if options.dry_run { Ok(()) } else { change::commit(session, scope, name, &assignments) }
        });
        match result {
            Ok(()) => report.changes.extend(section.iter().map(|difference| Change {
                scope,
                name: name.to_owned(),
                key: difference.key.clone(),
                old: difference.replicated.clone().unwrap_or_default(),
                new: difference.file.clone(),
            })),
            Err(failure) => {
                let name = if scope == Scope::Fleet { "the fleet" } else { name };
                report
                    .errors
                    .push(format!("the settings of {name} did not take effect: {}", failure.message));
            }
        }
    }
    if !options.dry_run && report.errors.is_empty() {
        // This also covers added groups, and modes that an earlier run has committed.
        let result = super::durability::wait_for_groups(session, |name| wanted.groups.contains_key(name));
        report.errors.extend(result.err().map(|failure| failure.message));
    }
    for name in wanted.clusters.keys().filter(|name| !settings.replicated.clusters.contains_key(*name)) {
        report.notes.push(format!(
            "The cluster {name} does not exist yet; see `{}`, and create it with vedette cluster create.",
            session.command(&["cluster", "status"])
        ));
    }
    print_result(options.json, &report, text(&report))?;
    if report.errors.is_empty() { Ok(()) } else { Err(Failure::new(report.errors.join("\n  "))) }
}

/// The values of the files. While an edit has reached only some of them, it is not clear which one is meant.
fn agreed_values(session: &FleetClient, comparison: &Comparison) -> Result<SettingValues, Failure> {
    const REMEDY: &str = "or name the file to apply. Nothing was changed";
    if let Some(files) = comparison.labels(|file| file.report.invalid) {
        return Err(Failure::new(format!(
            "cannot load {files}; correct the errors that vedette check reports, {REMEDY}"
        )));
    }
    if let Some(files) = comparison.labels(|file| !file.omits_defaults) {
        return Err(Failure::new(format!(
            "an older sentinel does not report which keys are in {files}; finish the upgrade, {REMEDY}"
        )));
    }
    let Some(first) = comparison.files.first() else { return Ok(SettingValues::default()) };
    let disagrees = |file: &File| {
        file.values.sections().ne(first.values.sections())
            || file.report.differences != first.report.differences
    };
    match comparison.labels(disagrees) {
        Some(others) => Err(Failure::new(format!(
            "{} does not agree with {others}; make the same edit in all files (see `{}`), {REMEDY}",
            first.label,
            session.command(&["config", "diff"])
        ))),
        None => Ok(first.values.clone()),
    }
}

fn assignments(
    differences: &[Difference],
    replicated: &SettingValues,
    local: Option<&SentinelConfig>,
) -> Result<Vec<Assignment>, Failure> {
    let mut assignments = Vec::new();
    for Difference { scope, name, key, file, .. } in differences {
        if key != RENAME_COMMAND {
            assignments.push((key.clone(), file.clone()));
            continue;
        }
        let master = local.and_then(|config| config.masters.iter().find(|master| master.name == *name));
        if master.is_none() && !file.is_empty() {
            return Err(Failure::new(
                "sentinels do not reveal the names in rename-commands; repeat the command with the path of the file",
            ));
        }
        let wanted = || master.into_iter().flat_map(|master| &master.rename_commands);
        let current = replicated.of(*scope, name).and_then(|values| values.get(key));
        let is_dropped = |command: &&str| !wanted().any(|(kept, _)| kept.eq_ignore_ascii_case(command));
        // Renaming a command to itself removes its entry.
        let dropped = renamed_commands(current.map_or("", String::as_str)).filter(is_dropped);
        assignments.extend(dropped.map(|command| (key.clone(), format!("{command} {command}"))));
        assignments.extend(wanted().map(|(old, new)| (key.clone(), format!("{old} {new}"))));
    }
    Ok(assignments)
}

fn text(report: &Report) -> String {
    let mut text = String::new();
    for Added { name, address } in &report.added {
        let verb = if report.dry_run { "would be added" } else { "added" };
        text.push_str(&format!("{name}: {verb}, with master {address}\n"));
    }
    text.extend(report.changes.iter().map(Change::line));
    if text.is_empty() && report.errors.is_empty() {
        text.push_str("Nothing to change.\n");
    } else if report.dry_run {
        text.push_str("This was a dry run; nothing was changed.\n");
    }
    text + &lines(&report.notes)
}
