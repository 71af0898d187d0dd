//! Drill progress on stderr: one line per step and, on a terminal, a running clock below them.

use crate::ops::drill::run::Progress;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const TICK: Duration = Duration::from_millis(100);

/// Prints progress until the sender is dropped.
pub(super) async fn print_progress(title: String, mut lines: mpsc::UnboundedReceiver<Progress>) {
    let live = std::io::stderr().is_terminal();
    let began = Instant::now();
    let mut tick = tokio::time::interval(TICK);
    let mut step = String::from("starting");
    loop {
        tokio::select! {
            line = lines.recv() => {
                clear_line(live);
                let Some(Progress { at, text }) = line else { return };
                write_stderr(&format!("{title}  {:>8.3} s  {text}\n", at.as_secs_f64()));
                step = text;
            }
            _ = tick.tick(), if live => {
                clear_line(live);
                let step: String = step.chars().take(48).collect();
                write_stderr(&format!("{title}  {:>6.1} s  \u{2026} {step}", began.elapsed().as_secs_f64()));
            }
        }
    }
}

/// Prints a standalone line to stderr.
pub(super) fn note(text: &str) {
    write_stderr(&format!("{text}\n"));
}

fn clear_line(live: bool) {
    if live {
        write_stderr("\r\x1b[K");
    }
}

/// Progress output is best effort, so write errors are ignored.
fn write_stderr(text: &str) {
    let mut stderr = std::io::stderr().lock();
    let _ = stderr.write_all(text.as_bytes());
    let _ = stderr.flush();
}
