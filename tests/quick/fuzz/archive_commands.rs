//! Fuzzes the arguments of `SENTINEL ARCHIVE`.

use super::Verdict;
use vedette::base::stdx::Rng;
use vedette::sentinel::Command;

/// A command is refused, or reaches the other sentinels unchanged and without control characters.
pub(super) fn archive_command(input: &[u8], _: &mut Rng) -> Verdict {
    let words = [&b"SENTINEL"[..], b"ARCHIVE"].into_iter().chain(input.split(|byte| *byte == b' '));
    let Some(command) = Command::from_client(&Vec::from_iter(words)) else { return Ok(()) };
    let words = command.words();
    match Command::parse(&words) {
        Some(relayed) if relayed == command && !words.concat().iter().any(u8::is_ascii_control) => Ok(()),
        other => Err(format!("{command:?} is relayed as {other:?}")),
    }
}
