//! The SENTINEL subcommands for maintenance, holds and failover previews. They are validated here, and the
//! leader executes those that change state.

use super::Outcome;
use super::family::Call;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::ledger::policy::PolicyCommand;

/// PAUSE, RESUME, ACKNOWLEDGE.
pub(super) fn command(call: &mut Call<'_, '_>) -> Outcome {
    let fleet = call.argv[1].eq_ignore_ascii_case(b"ACKNOWLEDGE") && call.argv[2] == b"*";
    if !fleet && call.known_group().is_none() {
        return Outcome::Replied;
    }
    let args: Result<Vec<&str>, _> = call.argv[1..].iter().map(|word| std::str::from_utf8(word)).collect();
    let Ok(args) = args else { return call.error("ERR The arguments are not valid UTF-8") };
    match PolicyCommand::from_client(&args) {
        Ok(command) => Outcome::Submit { command: Command::Policy(command), count: None },
        Err(error) => call.error(&error),
    }
}

/// Answered from this sentinel's local view. The reply states whether that view is current.
pub(super) fn explain(call: &mut Call<'_, '_>) -> Outcome {
    match call.known_group() {
        Some(index) => Outcome::Explain { group: call.facts.groups[index].name.clone() },
        None => Outcome::Replied,
    }
}
