//! SENTINEL FAILOVER: starts, schedules, cancels or queries a failover. Requests are validated here so that
//! errors are returned at once. The leader executes them.

use super::Outcome;
use super::change::{known_name, submit};
use super::family::Call;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::failover_args::FailoverRequest;

pub(super) const HELP: &[&str] = &[
    "FAILOVER <master-name> [COORDINATED] [TO <host>:<port>] [TIMEOUT <ms>] [AT <time>] [FORCE]",
    "    Switch masters without losing writes. AT schedules it; FORCE accepts data loss.",
    "FAILOVER <master-name> SCHEDULED | CANCEL",
    "    Show or cancel the scheduled switchover.",
];

pub(super) fn failover(call: &mut Call<'_, '_>) -> Outcome {
    let wish = match FailoverRequest::parse(&call.argv[3..]) {
        Ok(wish) => wish,
        Err(error) => return call.error(&error),
    };
    let Some(index) = call.known_group() else { return Outcome::Replied };
    if wish != FailoverRequest::Scheduled {
        return match known_name(call) {
            Some(name) => submit(Command::Failover { name, wish }),
            None => Outcome::Replied,
        };
    }
    let scheduled = call.facts.groups[index].scheduled.as_ref();
    let mut fields = Vec::new();
    if let Some(scheduled) = scheduled {
        fields.extend(["at".to_owned(), rfc3339(Wall(scheduled.at_ms))]);
        if let Some(to) = &scheduled.target {
            fields.extend(["to".to_owned(), to.to_string()]);
        }
        if scheduled.timeout_ms != 0 {
            fields.extend(["timeout".to_owned(), scheduled.timeout_ms.to_string()]);
        }
    }
    call.reply.array(fields.len());
    for word in &fields {
        call.reply.bulk(word.as_bytes());
    }
    Outcome::Replied
}
