//! The outcome of pause, resume and acknowledge in words, for the command line and the status page.

use crate::base::model::explain::Explanation;
use crate::base::model::status::Status;
use std::time::Duration;

/// How long a follower may take to apply a committed entry.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// What blocks an automatic failover of the group.
pub(crate) fn blockers(explanation: &Explanation) -> Vec<String> {
    let lasting = explanation.blockers.iter().filter(|blocker| blocker.what != "failing-over");
    lasting.map(|blocker| format!("{}: {}", blocker.what, blocker.reason)).collect()
}

/// The holds of the fleet and its groups. `command` turns arguments into a command line.
pub(crate) fn of_fleet(status: &Status, command: impl Fn(&[&str]) -> String) -> Vec<String> {
    let fleet = status.held.iter().map(|held| format!("the whole fleet: {}", held.reason));
    let groups = status.groups.iter().filter_map(|group| {
        let (state, action) = match (&group.policy.paused, group.policy.flapping) {
            (Some(_), _) => ("in maintenance", "resume"),
            (None, true) => ("flapping", "acknowledge"),
            (None, false) => return None,
        };
        Some(format!("{}: {state}; end that with: {}", group.name, command(&[action, &group.name])))
    });
    fleet.chain(groups).collect()
}

pub(crate) fn paused(subject: &str, end: &str) -> String {
    format!("{subject} is in maintenance {end}")
}

pub(crate) fn resumed(
    group: &str,
    was_paused: bool,
    left: Option<Vec<String>>,
    check_command: &str,
) -> String {
    if was_paused {
        return format!("{group}: maintenance is over{}", describe_blockers(left, check_command));
    }
    let held = left.filter(|left| !left.is_empty()).map(|left| describe_blockers(Some(left), ""));
    format!("{group}: nothing changed, it was not in maintenance{}", held.unwrap_or_default())
}

pub(crate) fn acknowledged(left: Option<Vec<String>>, check_command: &str) -> String {
    format!("acknowledged{}", describe_blockers(left, check_command))
}

/// Ends the confirmation message with the remaining failover blockers, one per line. The command has already
/// succeeded, so a failed lookup (`None`) is not an error.
fn describe_blockers(left: Option<Vec<String>>, check_command: &str) -> String {
    match left {
        Some(left) if left.is_empty() => ", automatic failovers are enabled again".to_owned(),
        Some(left) => format!(", but automatic failovers are still held back\n  {}", left.join("\n  ")),
        None => format!("; to see whether anything else blocks failovers, run: {check_command}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_blockers_are_listed() {
        let describe = |left| describe_blockers(left, "vedette explain m");
        assert_eq!(describe(Some(Vec::new())), ", automatic failovers are enabled again");
        let text = describe(Some(vec!["pause: the group is in maintenance".to_owned()]));
        assert!(text.contains("still held back") && text.contains("in maintenance"), "{text}");
        assert!(describe(None).contains("vedette explain m"));
    }
}
