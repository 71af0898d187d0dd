//! Progress on stderr: a bar on a terminal, and otherwise a line every few seconds. Threads can share it.

use crate::client::output::summary::counted;
use indicatif::{BinaryBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::io::{self, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

const LOG_INTERVAL: Duration = Duration::from_secs(5);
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
        let is_terminal = io::stderr().is_terminal();
        let target = if is_terminal { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let gauge = if total.is_some() { "{bar:20} {percent:>3}%" } else { "{spinner}" };
        let style = ProgressStyle::with_template(&format!("{{msg}} {gauge}  {amounts}  {{elapsed}}"));
        let bar = ProgressBar::with_draw_target(total, target)
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
            .with_message(activity.to_owned());
        if is_terminal {
            bar.enable_steady_tick(TICK_INTERVAL);
        }
        Progress { bar, format, last_line: (!is_terminal).then(|| Mutex::new(Instant::now())) }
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
    let _ = writeln!(io::stderr(), "{line}");
}

pub(crate) fn warn(warning: &str) {
    note(&format!("warning: {warning}"));
}
