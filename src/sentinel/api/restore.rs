//! SENTINEL RESTORE: the record through which `vedette restore` begins, commits and follows a restore.

use super::Outcome;
use super::family::Call;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::restore::RestoreCommand;

pub(super) const HELP: &[&str] = &[
    "RESTORE STATUS <name>",
    "    Return the running or last restore of a group or cluster as JSON.",
    "RESTORE BEGIN <name> <token> STAGED|WRITING REPLACE|MERGE <source> [<saved-file>]",
    "    Record the start of a restore. Used by `vedette restore`.",
    "RESTORE RENEW|COMMIT|DISMISS <name> <id>",
    "    Keep the restore open, commit it, or forget one that has ended.",
    "RESTORE ABORT|FAIL <name> <id> <reason>",
    "    End the restore with the old data, or as incomplete.",
];

pub(super) fn restore(call: &mut Call<'_, '_>) -> Outcome {
    let args = Vec::from_iter(call.argv[2..].iter().map(|word| String::from_utf8_lossy(word)));
    if let [verb, name] = args.as_slice()
        && verb.eq_ignore_ascii_case("STATUS")
    {
        if !call.facts.fresh {
            return call.error(super::NO_MAJORITY);
        }
        let records = call.facts.groups.iter().filter_map(|group| group.restore.as_ref());
        // Only a stalled shard has the reason.
        let latest = records.filter(|it| it.name == *name).max_by_key(|it| (it.id, it.reason.is_some()));
        match latest.and_then(|status| serde_json::to_vec(status).ok()) {
            Some(json) => call.reply.bulk(&json),
            None => call.reply.null(),
        }
        return Outcome::Replied;
    }
    match RestoreCommand::parse(&args) {
        Ok(command) => Outcome::Submit { command: Command::Restore(Box::new(command)), count: None },
        Err(error) => call.error(error),
    }
}
