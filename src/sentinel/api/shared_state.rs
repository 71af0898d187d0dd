//! SENTINEL SHARED: the users and settings that all servers of a group or cluster share.

use super::Outcome;
use super::family::Call;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::shared_state::SharedCommand;

pub(super) const HELP: &[&str] = &[
    "SHARED STATUS <name>",
    "    Return the shared settings and user names of a group or cluster as JSON.",
    "SHARED SET <name> <setting> <value> [<setting> <value> ...]",
    "    Change settings on all of its present and future servers.",
    "SHARED UNSET <name> <setting> [<setting> ...]",
    "    Return to each server's own values.",
];

pub(super) fn shared(call: &mut Call<'_, '_>) -> Outcome {
    let args: Result<Vec<&str>, _> = call.argv[2..].iter().map(|word| std::str::from_utf8(word)).collect();
    match args.as_deref() {
        Err(_) => call.error("ERR names and values must be UTF-8 text"),
        Ok([verb, name]) if verb.eq_ignore_ascii_case("STATUS") => match call.facts.fresh {
            true => Outcome::SharedStatus { name: (*name).to_owned() },
            false => call.error(super::NO_MAJORITY),
        },
        Ok(args) => match SharedCommand::parse(args) {
            Ok(command) => Outcome::Submit { command: Command::Shared(Box::new(command)), count: None },
            Err(error) => call.error(&error),
        },
    }
}
