//! SENTINEL DRILL: starts, aborts and queries drills. Requests are validated here and decided by the leader.

use super::family::Call;
use super::{DrillQuery, Outcome};
use crate::sentinel::drill::DrillCommand;
use crate::sentinel::fleet::command::Command;

pub(super) const HELP: &[&str] = &[
    "DRILL START <master-name> <scenario> [SLO-GAP-MS <ms>] [COOL-DOWN-SECONDS <s>] [STAY] [DRYRUN]",
    "    Run a failover drill (planned, hang or kill) on this fleet, if all safety checks pass.",
    "DRILL ABORT | STATUS | LIST | REPORT <id>",
    "    Abort the running drill, show its status, list all drills, or show a scorecard (JSON).",
];

pub(super) fn drill(call: &mut Call<'_, '_>) -> Outcome {
    let args: Option<Vec<&str>> = call.argv[2..].iter().map(|word| std::str::from_utf8(word).ok()).collect();
    let Some(args) = args else { return call.error("ERR the arguments are not valid UTF-8") };
    let is = |verb: &str| args[0].eq_ignore_ascii_case(verb);
    match args.as_slice() {
        [_] if is("STATUS") => Outcome::Drill(DrillQuery::Status),
        [_] if is("LIST") => Outcome::Drill(DrillQuery::List),
        [_, id] if is("REPORT") => match id.parse() {
            Ok(id) => Outcome::Drill(DrillQuery::Report { id }),
            Err(_) => call.error("ERR the id of a drill is a number; see SENTINEL DRILL LIST"),
        },
        args => match DrillCommand::from_client(args) {
            Ok(command) => Outcome::Submit { command: Command::Drill(command), count: None },
            Err(error) => call.error(&error),
        },
    }
}
