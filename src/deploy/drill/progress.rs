//! Drill progress on stderr: one line per step and, on a terminal, a running clock below them.

use crate::client::progress::Progress;
use crate::ops::drill::run;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const TICK: Duration = Duration::from_millis(100);

/// Prints progress until the sender is dropped.
pub(super) async fn print_progress(title: String, mut lines: mpsc::UnboundedReceiver<run::Progress>) {
    let display = Progress::of_messages();
    let began = Instant::now();
    let mut tick = tokio::time::interval(TICK);
    let mut step = String::from("starting");
    loop {
        tokio::select! {
            line = lines.recv() => {
                let Some(run::Progress { at, text }) = line else { return };
                display.note(&format!("{title}  {:>8.3} s  {text}", at.as_secs_f64()));
                step = text;
            }
            _ = tick.tick(), if display.is_visible() => {
                let step: String = step.chars().take(48).collect();
                display.set_message(format!("{title}  {:>6.1} s  \u{2026} {step}", began.elapsed().as_secs_f64()));
            }
        }
    }
}
