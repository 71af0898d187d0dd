//! `vedette watch`: the fleet live on a terminal; without one, a line per event until it is stopped.

use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::output::events::{self, EventCursor};
use crate::client::output::screen::{self, Screen, View};
use crate::client::{Failure, SentinelOptions, print};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::IsTerminal;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(500);

pub(in crate::cli) fn run(options: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let mut source = FleetClient::without_peers(options.resolve()?);
    // Later failures are retried, but this one usually means a wrong address or password.
    source.status_once()?;
    if std::io::stdout().is_terminal() && !json { on_screen(source) } else { as_lines(source, json) }
}

fn on_screen(mut source: FleetClient) -> Result<(), Failure> {
    let interrupt = Interrupt::listen()?;
    let mut screen = Screen::open()?;
    let mut view = View { raw_events: true, ..View::default() };
    loop {
        view.error = None;
        match source.status_once() {
            Ok(status) => view.status = Some(status),
            Err(failure) => view.error = Some(failure.message),
        }
        view.title = format!("sentinel {}", source.address());
        screen.draw(&view)?;
        // Exit from the loop rather than in the signal handler, so that the terminal is restored.
        if screen::quit_requested(POLL)? || interrupt.is_set() {
            return Ok(());
        }
    }
}

fn as_lines(mut source: FleetClient, json: bool) -> Result<(), Failure> {
    let mut cursor = EventCursor::default();
    let mut connected = true;
    loop {
        match source.status_once() {
            Ok(status) => {
                connected = true;
                for event in cursor.take_new(&status) {
                    let line = if json { serde_json::json!(event).to_string() } else { events::line(event) };
                    print(line + "\n")?;
                }
            }
            Err(failure) if connected => {
                connected = false;
                eprintln!("vedette: {}; retrying", failure.message);
            }
            Err(_) => {}
        }
        if stdout_closes_within(POLL)? {
            return Ok(());
        }
    }
}

/// Waits up to `wait`. Returns true if the reader closed stdout, as `| head` does.
fn stdout_closes_within(wait: Duration) -> Result<bool, Failure> {
    let stdout = std::io::stdout();
    let mut fds = [PollFd::new(&stdout, PollFlags::empty())];
    let wait = Timespec::try_from(wait).ok();
    match poll(&mut fds, wait.as_ref()) {
        Ok(0) | Err(Errno::INTR) => Ok(false),
        Ok(_) => Ok(true),
        Err(error) => Err(Failure::new(format!("cannot write: {error}"))),
    }
}
