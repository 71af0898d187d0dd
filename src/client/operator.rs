//! Interaction with the operator: progress on stderr, the confirmation, and signals.

use crate::client::Failure;
use crate::client::confirm::is_interactive;
use crate::client::interrupt::Interrupt;
use crate::client::progress::{LOG_INTERVAL, Progress, note};
use std::sync::mpsc;
use std::time::Instant;

pub(crate) struct Operator {
    progress: Progress,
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
        let must_ask = !is_confirmed && is_interactive();
        let confirmation = if must_ask { Confirmation::NotAsked } else { Confirmation::Given };
        Ok(Operator { progress: Progress::of_messages(), last_status: None, interrupt, confirmation })
    }

    pub(crate) fn check_interrupt(&self) -> Result<(), String> {
        if self.interrupt.is_set() { Err("interrupted".to_owned()) } else { Ok(()) }
    }

    pub(crate) fn interrupt(&self) -> Interrupt {
        self.interrupt.clone()
    }

    /// Prints a line that stays.
    pub(crate) fn note(&self, text: &str) {
        self.clear_status();
        note(text);
    }

    pub(crate) fn clear_status(&self) {
        self.progress.clear_message();
    }

    /// Shows a line that the next one replaces.
    pub(crate) fn status(&mut self, text: &str) {
        if matches!(self.confirmation, Confirmation::Asked(_)) {
            // It would overwrite what the operator is typing.
            return;
        }
        if self.progress.is_visible() {
            self.progress.set_message(text.to_owned());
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
        note("Type yes or no:");
    }
    "no".to_owned()
}
