//! The problems of servers whose users or settings differ.
//!
//! A mere difference is a notice. It may be deliberate, and a rolling change of the servers' files waits for a healthy
//! status after each server.

use super::Problem;
use crate::base::model::Address;
use crate::base::model::differences::{Differences, SettingDifference, UserDifference, UserMismatch};
use crate::base::stdx::text::shell_word;
use std::collections::BTreeSet;

const USERS_SHOWN_MAX: usize = 3;

/// `owner` is the group's cluster, or the group itself.
pub(super) fn problems(group: &str, owner: &str, found: &Differences) -> impl Iterator<Item = Problem> {
    [
        unapplied(group, owner, found),
        users(group, owner, found),
        overridden(group, found),
        settings(group, owner, found),
    ]
    .into_iter()
    .flatten()
}

fn unapplied(group: &str, owner: &str, found: &Differences) -> Option<Problem> {
    let failed = || found.unapplied.iter().filter(|it| it.failed);
    let first = failed().next()?;
    let evidence =
        format!("{} has not applied the shared users and settings: {}.", first.server, first.reason);
    let servers = distinct(failed().map(|it| &it.server));
    let problem = Problem { servers, ..Problem::new("shared-state-not-applied", group, evidence) };
    if first.settings.is_empty() {
        return Some(problem);
    }
    let keys = first.settings.join(" ");
    Some(problem.append_remedy(&format!("To withdraw a setting, run `vedette config unset {owner} {keys}`.")))
}

fn users(group: &str, owner: &str, found: &Differences) -> Option<Problem> {
    let source = &found.users.first()?.reference;
    let mut evidence = Vec::from_iter(found.users.iter().take(USERS_SHOWN_MAX).map(describe_user));
    if found.users.len() > USERS_SHOWN_MAX {
        evidence.push("There are more differences.".to_owned());
    }
    let servers = distinct(found.users.iter().map(|it| &it.server));
    let problem = Problem { servers, ..Problem::new("users-differ", group, evidence.join(" ")) };
    Some(match found.can_adopt {
        true => problem.with_remedy(&format!(
            "Give all servers the users of one, for example with `vedette config adopt {owner} --from {source}`. \
             First correct a differing requirepass on its server."
        )),
        false => problem,
    })
}

fn overridden(group: &str, found: &Differences) -> Option<Problem> {
    let first = found.overridden_files.first()?;
    let users = BTreeSet::from_iter(found.overridden_files.iter().flat_map(|file| &file.users));
    let mut names = Vec::from_iter(users.iter().take(USERS_SHOWN_MAX).map(|name| format!("'{name}'")));
    names.extend((users.len() > USERS_SHOWN_MAX).then(|| "and more".to_owned()));
    let servers = distinct(found.overridden_files.iter().map(|file| &file.server));
    let place = match servers.len() {
        1 => first.server.to_string(),
        count => format!("{} and {} more", first.server, count - 1),
    };
    let evidence =
        format!("The files of {place} define users that were changed later: {}.", names.join(", "));
    let problem = Problem { servers, ..Problem::new("users-overridden", group, evidence) };
    Some(match first.is_aclfile {
        true => problem,
        false => problem.with_remedy(
            "Send the server CONFIG REWRITE to write the group's users into its file, or correct its user lines \
             and restart it.",
        ),
    })
}

fn describe_user(UserDifference { user, server, reference, mismatch }: &UserDifference) -> String {
    let Some(user) = user else { return format!("{server} has other users than {reference}.") };
    match mismatch {
        UserMismatch::Missing => format!("User '{user}' exists on {reference}, but not on {server}."),
        UserMismatch::Extra => format!("User '{user}' exists on {server}, but not on {reference}."),
        UserMismatch::Passwords => {
            format!("User '{user}' has other passwords on {server} than on {reference}.")
        }
        UserMismatch::Rules => format!("User '{user}' has other rules on {server} than on {reference}."),
    }
}

fn settings(group: &str, owner: &str, found: &Differences) -> Option<Problem> {
    if found.settings.is_empty() {
        return None;
    }
    let evidence = Vec::from_iter(found.settings.iter().map(|it| describe_setting(owner, it)));
    let (settable, manual): (Vec<_>, Vec<_>) = found.settings.iter().partition(|it| it.can_set);
    let mut remedy = Vec::new();
    if !settable.is_empty() {
        let pairs = Vec::from_iter(settable.iter().map(|it| format!("{} {}", it.name, quoted(&it.expected))));
        let pairs = pairs.join(" ");
        remedy.push(format!(
            "Set one value for all servers, for example with `vedette config set {owner} {pairs}`."
        ));
    }
    if !manual.is_empty() {
        let names = Vec::from_iter(manual.iter().map(|it| it.name.as_str())).join(", ");
        remedy.push(format!(
            "Change {names} in the server's file and with CONFIG SET; restart the server only if it refuses that."
        ));
    }
    let servers = distinct(found.settings.iter().map(|it| &it.server));
    let problem = Problem { servers, ..Problem::new("settings-differ", group, evidence.join(" ")) };
    Some(problem.with_remedy(&remedy.join(" ")))
}

fn describe_setting(owner: &str, difference: &SettingDifference) -> String {
    let SettingDifference { name, server, value, reference, expected, .. } = difference;
    let other =
        reference.as_ref().map_or_else(|| format!("{owner} sets"), |address| format!("{address} has"));
    format!("{server} has {name} {}, but {other} {}.", quoted(value), quoted(expected))
}

fn quoted(value: &str) -> String {
    if value.is_empty() { "''".to_owned() } else { shell_word(value) }
}

fn distinct<'a>(servers: impl Iterator<Item = &'a Address>) -> Vec<Address> {
    BTreeSet::from_iter(servers).into_iter().cloned().collect()
}
