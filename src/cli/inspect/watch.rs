//! `vedette watch`: the fleet live on a terminal; without one, a line per event until it is stopped.

use crate::cli::connection::client::Client;
use crate::cli::interrupt::Interrupt;
use crate::cli::output::events::{self, EventCursor};
use crate::cli::output::screen::{self, Screen, View};
use crate::cli::{Failure, SentinelOptions, print};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::IsTerminal;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(500);

pub(in crate::cli) fn run(options: &SentinelOptions) -> Result<(), Failure> {
    let client = Client::connect(options)?;
    if std::io::stdout().is_terminal() { on_screen(options, client) } else { as_lines(options, client) }
}

fn on_screen(options: &SentinelOptions, client: Client) -> Result<(), Failure> {
    let interrupt = Interrupt::listen()?;
    let mut screen = Screen::open()?;
    let mut client = Some(client);
    let mut view =
        View { title: format!("sentinel {}", options.sentinel), raw_events: true, ..View::default() };
    loop {
        view.error = None;
        match fetch(options, &mut client) {
            Ok(status) => view.status = Some(status),
            Err(failure) => view.error = Some(failure.message),
        }
        screen.draw(&view)?;
        // Exit from the loop rather than in the signal handler, so that the terminal is restored.
        if screen::quit_requested(POLL)? || interrupt.is_set() {
            return Ok(());
        }
    }
}

fn as_lines(options: &SentinelOptions, client: Client) -> Result<(), Failure> {
    let mut client = Some(client);
    let mut cursor = EventCursor::default();
    let mut connected = true;
    loop {
        match fetch(options, &mut client) {
            Ok(status) => {
                connected = true;
                for event in cursor.take_new(&status) {
                    print(events::line(event) + "\n")?;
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

/// Fetches the status, reconnecting if the previous connection failed.
fn fetch(
    options: &SentinelOptions,
    client: &mut Option<Client>,
) -> Result<crate::model::status::Status, Failure> {
    let mut connection = match client.take() {
        Some(open) => open,
        None => Client::connect(options)?,
    };
    let status = connection.status()?;
    *client = Some(connection);
    Ok(status)
}
