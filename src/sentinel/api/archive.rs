//! SENTINEL ARCHIVE: the reports of archivers, and the removal of an archive from the status.

use super::Outcome;
use super::change::submit;
use super::family::Call;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::command::archive::ArchiveCommand;

pub(super) const HELP: &[&str] = &[
    "ARCHIVE FORGET <name> [<destination>]",
    "    Stop expecting an archive of this group or cluster.",
    "ARCHIVE REPORT <name> <destination> <archiver> <role> [<option> <value> ...]",
    "    Record the progress of vedette archive run, and return ACTIVE or STANDBY.",
];

pub(super) fn archive(call: &mut Call<'_, '_>) -> Outcome {
    let args: Option<Vec<&str>> = call.argv[2..].iter().map(|word| std::str::from_utf8(word).ok()).collect();
    let Some(args) = args else { return call.error("ERR the arguments are not valid UTF-8") };
    match ArchiveCommand::parse(&args) {
        Ok(command) => submit(Command::Archive(command)),
        Err(error) => call.error(&error),
    }
}
