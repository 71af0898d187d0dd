//! Progress on stderr: a bar on a terminal, and otherwise a line every few seconds. Threads can share it.

use crate::client::output::summary::counted;
use indicatif::{BinaryBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

/// Interval between progress lines when there is no terminal.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The bar also shows the elapsed time while a server prepares its snapshot.
const TICK_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Progress {
    bar: ProgressBar,
    format: fn(u64) -> String,
    /// `None` on a terminal.
    last_line: Option<Mutex<Instant>>,
}

pub(crate) struct Tracked<P, R> {
    progress: P,
    from: R,
}

impl Progress {
    pub(crate) fn of_keys(activity: &str, total: u64) -> Self {
        Progress::new(activity, Some(total), "{human_pos} of {human_len} keys", |keys| {
            counted(keys as usize, "key")
        })
    }

    pub(crate) fn of_bytes(activity: &str, total: Option<u64>) -> Self {
        let amounts =
            if total.is_some() { "{binary_bytes} of {binary_total_bytes}" } else { "{binary_bytes}" };
        Progress::new(activity, total, amounts, |bytes| BinaryBytes(bytes).to_string())
    }

    /// For a step without a measure. `advance(0)` prints its line.
    pub(crate) fn of_wait(activity: &str) -> Self {
        Progress::new(activity, None, "", |_| "in progress".to_owned())
    }

    fn new(activity: &str, total: Option<u64>, amounts: &str, format: fn(u64) -> String) -> Self {
        let gauge = if total.is_some() { "{bar:20} {percent:>3}%" } else { "{spinner}" };
        let mut progress =
            Progress::with_template(&format!("{{msg}} {gauge}  {amounts}  {{elapsed}}"), total);
        progress.format = format;
        progress.set_message(activity.to_owned());
        if progress.is_visible() {
            progress.bar.enable_steady_tick(TICK_INTERVAL);
        }
        progress
    }

    /// A line of text that each `set_message` replaces.
    pub(crate) fn of_messages() -> Self {
        Progress::with_template("{msg}", None)
    }

    /// Takes a template of `indicatif`. The line is drawn only when it changes.
    pub(crate) fn with_template(template: &str, total: Option<u64>) -> Self {
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr()).with_style(style);
        let last_line = bar.is_hidden().then(|| Mutex::new(Instant::now()));
        Progress { bar, format: |amount| amount.to_string(), last_line }
    }

    /// Whether stderr is a terminal that can redraw a line.
    pub(crate) fn is_visible(&self) -> bool {
        self.last_line.is_none()
    }

    pub(crate) fn set_message(&self, message: String) {
        self.bar.set_message(message);
    }

    /// Removes the message at once, whatever the refresh rate.
    pub(crate) fn clear_message(&self) {
        self.bar.set_message("");
        self.bar.force_draw();
    }

    /// Unlike `advance_to`, this can go back, and it prints nothing without a terminal.
    pub(crate) fn set_position(&self, position: u64) {
        self.bar.set_position(position);
    }

    /// Prints a line that stays, above the bar.
    pub(crate) fn note(&self, line: &str) {
        self.bar.suspend(|| note(line));
    }

    pub(crate) fn advance(&self, amount: u64) {
        self.bar.inc(amount);
        if let Some(mut last_line) = self.last_line.as_ref().and_then(Mutex::try_lock)
            && last_line.elapsed() >= LOG_INTERVAL
        {
            *last_line = Instant::now();
            let total =
                self.bar.length().map_or(String::new(), |total| format!(" of {}", (self.format)(total)));
            note(&format!("{}: {}{total}", self.bar.message(), (self.format)(self.bar.position())));
        }
    }

    pub(crate) fn advance_to(&self, position: u64) {
        self.advance(position.saturating_sub(self.bar.position()));
    }

    /// Counts the bytes that are read.
    pub(crate) fn track<R: Read>(&self, from: R) -> Tracked<&Self, R> {
        Tracked { progress: self, from }
    }

    /// Like `track`, for a reader that outlives the caller.
    pub(crate) fn into_tracked<R: Read>(self, from: R) -> Tracked<Self, R> {
        Tracked { progress: self, from }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

impl<P: Borrow<Progress>, R: Read> Read for Tracked<P, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.progress.borrow().advance(count as u64);
        Ok(count)
    }
}

/// Progress output is best effort, so write errors are ignored.
pub(crate) fn note(line: &str) {
    // One write, so that the output of a child process cannot split the line.
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

pub(crate) fn warn(warning: &str) {
    note(&format!("warning: {warning}"));
}
