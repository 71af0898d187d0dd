//! Prints the result of a command.

use super::Failure;
use std::io::Write;

/// Writes to stdout. A closed pipe (`| head`) ends the command with status 0.
pub(crate) fn print(bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(bytes.as_ref()).and_then(|()| stdout.flush()) {
        // The reader closed the pipe, as `| head` does.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Err(Failure::silent(0)),
        other => Ok(other?),
    }
}

pub(crate) fn print_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    let mut text = serde_json::to_string_pretty(value).map_err(|error| Failure::new(error.to_string()))?;
    text.push('\n');
    print(text)
}

/// Prints the result of a command: `value` with `--json`, and otherwise `text`.
pub(crate) fn print_result(
    json: bool,
    value: &impl serde::Serialize,
    text: impl AsRef<[u8]>,
) -> Result<(), Failure> {
    if json { print_json(value) } else { print(text) }
}
