//! The problems of servers whose users or settings differ.
//!
//! A mere difference is a notice. It may be deliberate, and a rolling change of the servers' files waits for a healthy
//! status after each server.

use super::{Problem, ProblemKind};
use crate::base::model::Address;
use crate::base::model::differences::{Differences, SettingDifference, UserDifference, UserMismatch};
use crate::base::model::remedy::{Action, Step};
use crate::base::stdx::text::shell_word;
use std::collections::BTreeSet;

const USERS_SHOWN_MAX: usize = 3;
const SERVERS_SHOWN_MAX: usize = 5;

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
    let problem = Problem { servers, ..Problem::new(ProblemKind::SharedStateNotApplied, group, evidence) };
    if first.settings.is_empty() {
        return Some(problem);
    }
    let keys = first.settings.iter().map(String::as_str);
    let unset = Vec::from_iter(["config", "unset", owner].into_iter().chain(keys));
    Some(problem.append(Step::new(Action::Configure, "To withdraw a setting, run").command(&unset)))
}

fn users(group: &str, owner: &str, found: &Differences) -> Option<Problem> {
    let source = &found.users.first()?.reference;
    let mut evidence = Vec::from_iter(found.users.iter().take(USERS_SHOWN_MAX).map(describe_user));
    if found.users.len() > USERS_SHOWN_MAX {
        evidence.push("There are more differences.".to_owned());
    }
    let servers = distinct(found.users.iter().map(|it| &it.server));
    let problem = Problem { servers, ..Problem::new(ProblemKind::UsersDiffer, group, evidence.join(" ")) };
    Some(match found.can_adopt {
        true => problem.with_steps([
            Step::new(Action::Configure, "First correct a differing requirepass on its server"),
            Step::new(Action::Configure, "Give all servers the users of one, for example with")
                .command(&["config", "adopt", owner, "--from", &source.to_string()])
                .losing("the users and passwords that only the other servers have"),
        ]),
        false => problem,
    })
}

fn overridden(group: &str, found: &Differences) -> Option<Problem> {
    let first = found.overridden_files.first()?;
    let users = BTreeSet::from_iter(found.overridden_files.iter().flat_map(|file| &file.users));
    let mut names = Vec::from_iter(users.iter().take(USERS_SHOWN_MAX).map(|name| format!("'{name}'")));
    names.extend((users.len() > USERS_SHOWN_MAX).then(|| "and more".to_owned()));
    let servers = distinct(found.overridden_files.iter().map(|file| &file.server));
    let mut place = Vec::from_iter(servers.iter().take(SERVERS_SHOWN_MAX).map(Address::to_string)).join(", ");
    if servers.len() > SERVERS_SHOWN_MAX {
        place += &format!(" and {} more", servers.len() - SERVERS_SHOWN_MAX);
    }
    let evidence = format!(
        "The files of {place} differ from the users in effect: {}. An edited line takes effect once every server's \
         file has the same edit.",
        names.join(", ")
    );
    let problem = Problem { servers, ..Problem::new(ProblemKind::UsersOverridden, group, evidence) };
    let load = Step::new(
        Action::Configure,
        "To give the file's users to the group instead, send that server ACL LOAD",
    );
    Some(if first.is_aclfile {
        problem.append(load.losing("the users that the file lacks"))
    } else {
        problem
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
        let pairs = settable.iter().flat_map(|it| [it.name.as_str(), it.expected.as_str()]);
        let set = Vec::from_iter(["config", "set", owner].into_iter().chain(pairs));
        remedy.push(
            Step::new(Action::Configure, "Set one value for all servers, for example with").command(&set),
        );
    }
    if !manual.is_empty() {
        let names = Vec::from_iter(manual.iter().map(|it| it.name.as_str())).join(", ");
        let text = format!(
            "Change {names} in the server's file and with CONFIG SET; restart the server only if it refuses that"
        );
        remedy.push(Step::new(Action::Configure, text));
    }
    let servers = distinct(found.settings.iter().map(|it| &it.server));
    let problem = Problem { servers, ..Problem::new(ProblemKind::SettingsDiffer, group, evidence.join(" ")) };
    Some(problem.with_steps(remedy))
}

fn describe_setting(owner: &str, difference: &SettingDifference) -> String {
    let SettingDifference { name, server, value, reference, expected, .. } = difference;
    let other =
        reference.as_ref().map_or_else(|| format!("{owner} sets"), |address| format!("{address} has"));
    format!("{server} has {name} {}, but {other} {}.", shell_word(value), shell_word(expected))
}

fn distinct<'a>(servers: impl Iterator<Item = &'a Address>) -> Vec<Address> {
    BTreeSet::from_iter(servers).into_iter().cloned().collect()
}
