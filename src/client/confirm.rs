//! Asks the operator to confirm a command that is hard to undo.

use super::Failure;
use std::io::{BufRead, IsTerminal, Read};

const ANSWER_BYTES_MAX: u64 = 64;

/// Whether an operator can see a question and answer it.
pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// `action` completes "Type yes to", and `flag_effect` completes "add --yes to".
pub(crate) fn ask(action: &str, flag_effect: &str) -> Result<(), Failure> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(Failure::usage(format!(
            "there is no terminal to ask for confirmation; add --yes to {flag_effect}. Nothing was changed"
        )));
    }
    eprint!("Type yes to {action}: ");
    let mut answer = String::new();
    stdin.lock().take(ANSWER_BYTES_MAX).read_line(&mut answer)?;
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err(Failure::new("not confirmed; nothing was changed")),
    }
}
