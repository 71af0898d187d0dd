//! Interaction with the operator: progress on stderr, the confirmation, and signals.

use crate::client::Failure;
use crate::client::interrupt::Interrupt;
use std::io::{IsTerminal, Write};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Interval between status lines when stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Operator {
    is_terminal: bool,
    last_status: Option<Instant>,
    interrupt: Interrupt,
    confirmation: Confirmation,
}

enum Confirmation {
    NotAsked,
    /// Delivers the line that the operator types.
    Asked(mpsc::Receiver<String>),
    Given,
}

impl Operator {
    /// From here on, the first signal only sets a flag, so that the command can stop between two steps.
    pub(crate) fn new(is_confirmed: bool) -> Result<Self, Failure> {
        let interrupt = Interrupt::listen()?;
        let is_terminal = std::io::stderr().is_terminal();
        let must_ask = !is_confirmed && is_terminal && std::io::stdin().is_terminal();
        let confirmation = if must_ask { Confirmation::NotAsked } else { Confirmation::Given };
        Ok(Operator { is_terminal, last_status: None, interrupt, confirmation })
    }

    pub(crate) fn check_interrupt(&self) -> Result<(), String> {
        if self.interrupt.is_set() { Err("interrupted".to_owned()) } else { Ok(()) }
    }

    pub(crate) fn interrupt(&self) -> Interrupt {
        self.interrupt.clone()
    }

    /// Prints a line that stays.
    pub(crate) fn note(&self, text: &str) {
        write_stderr(&format!("{}{text}\n", if self.is_terminal { "\r\x1b[K" } else { "" }));
    }

    pub(crate) fn clear_status(&self) {
        if self.is_terminal {
            write_stderr("\r\x1b[K");
        }
    }

    /// Shows a line that the next one replaces.
    pub(crate) fn status(&mut self, text: &str) {
        if matches!(self.confirmation, Confirmation::Asked(_)) {
            // It would overwrite what the operator is typing.
            return;
        }
        if self.is_terminal {
            write_stderr(&format!("\r\x1b[K{text}"));
        } else if self.last_status.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.last_status = Some(Instant::now());
            self.note(text);
        }
    }

    /// Asks on the first call and never blocks, so that the servers stay watched. Any answer but yes is an
    /// error.
    pub(crate) fn confirm_cutover(&mut self, question: &str) -> Result<bool, String> {
        match &self.confirmation {
            Confirmation::Given => return Ok(true),
            Confirmation::NotAsked => {
                self.note(question);
                let (sender, receiver) = mpsc::channel();
                std::thread::spawn(move || sender.send(read_answer()));
                self.confirmation = Confirmation::Asked(receiver);
            }
            Confirmation::Asked(receiver) => match receiver.try_recv() {
                Err(mpsc::TryRecvError::Empty) => {}
                Ok(answer) if answer == "yes" || answer == "y" => self.confirmation = Confirmation::Given,
                _ => return Err("the cutover was declined".to_owned()),
            },
        }
        Ok(false)
    }
}

/// Skips other input, because a stray key press must not discard a long copy. The end of input means no.
fn read_answer() -> String {
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let answer = line.trim().to_ascii_lowercase();
        if matches!(answer.as_str(), "yes" | "y" | "no" | "n") {
            return answer;
        }
        write_stderr("Type yes or no:\n");
    }
    "no".to_owned()
}

/// Progress output is best effort, so write errors are ignored.
fn write_stderr(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}
