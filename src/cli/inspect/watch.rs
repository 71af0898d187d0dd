//! `vedette watch`: the fleet live on a terminal; without one, a line per event until it is stopped.

use crate::base::model::status::Status;
use crate::client::interrupt::Interrupt;
use crate::client::output::events::{self, EventCursor};
use crate::client::output::screen::{self, Screen, View};
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions, print};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::IsTerminal;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(500);

pub(in crate::cli) fn run(options: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let source = Source::open(options)?;
    if std::io::stdout().is_terminal() && !json { on_screen(source) } else { as_lines(source, json) }
}

fn on_screen(mut source: Source) -> Result<(), Failure> {
    let interrupt = Interrupt::listen()?;
    let mut screen = Screen::open()?;
    let mut view = View { raw_events: true, ..View::default() };
    loop {
        view.error = None;
        match source.fetch() {
            Ok(status) => view.status = Some(status),
            Err(failure) => view.error = Some(failure.message),
        }
        view.title = format!("sentinel {}", source.target.current());
        screen.draw(&view)?;
        // Exit from the loop rather than in the signal handler, so that the terminal is restored.
        if screen::quit_requested(POLL)? || interrupt.is_set() {
            return Ok(());
        }
    }
}

fn as_lines(mut source: Source, json: bool) -> Result<(), Failure> {
    let mut cursor = EventCursor::default();
    let mut connected = true;
    loop {
        match source.fetch() {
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

/// The sentinel being watched. It changes only to another of the given sentinels, so that watching a single
/// one keeps showing that sentinel's view.
struct Source {
    target: Target,
    client: Option<Client>,
}

impl Source {
    fn open(options: &SentinelOptions) -> Result<Self, Failure> {
        let target = options.resolve()?;
        Ok(Source { client: Some(Client::connect_any(&target)?), target })
    }

    /// Fetches the status. Chooses a sentinel again if the previous one failed or had no quorum contact.
    fn fetch(&mut self) -> Result<Status, Failure> {
        let mut client = self.client.take().map_or_else(|| Client::connect_any(&self.target), Ok)?;
        self.target.set_current(client.address());
        let status = client.status().inspect_err(|_| self.target.advance())?;
        if status.fresh || self.target.sentinels.len() == 1 {
            self.client = Some(client);
        }
        Ok(status)
    }
}
