//! The progress of slot moves on stderr: one line per step and, on a terminal, a progress bar below them.

use crate::base::model::cluster::status::{MoveState, MoveStatus};
use crate::client::output::cluster::{move_state, move_title};
use crate::client::progress::{LOG_INTERVAL, Progress};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const REPORT_WAIT_AFTER: Duration = Duration::from_secs(1);
/// Steps of the bar per slot, so that it also advances within a single slot.
const STEPS_PER_SLOT: u64 = 100;

pub(crate) struct MoveProgress {
    bar: Progress,
    /// The last reported step of each move.
    reported: BTreeMap<u64, (MoveState, u32, Option<String>)>,
    last_line: Instant,
    /// When a move was last seen with a running attempt.
    last_running: Instant,
}

impl MoveProgress {
    pub(crate) fn new(moves: &[MoveStatus]) -> Self {
        let total: u64 = moves.iter().map(steps).sum();
        let bar = Progress::with_template("{bar:20} {percent:>3}%  {elapsed}  {wide_msg}", Some(total));
        MoveProgress {
            bar,
            reported: BTreeMap::new(),
            last_line: Instant::now(),
            last_running: Instant::now(),
        }
    }

    pub(crate) fn update(&mut self, moves: &[MoveStatus]) {
        let is_due = !self.bar.is_visible() && self.last_line.elapsed() >= LOG_INTERVAL;
        let is_running = |entry: &MoveStatus| matches!(entry.state, MoveState::Copying | MoveState::Handover);
        if moves.iter().any(is_running) {
            self.last_running = Instant::now();
        }
        let is_stalled = self.last_running.max(self.last_line).elapsed() >= REPORT_WAIT_AFTER;
        for entry in moves {
            let step = (entry.state, entry.attempts, entry.reason.clone());
            let is_notable = match entry.state {
                // A short wait before the first attempt is normal, and so is waiting for another move.
                MoveState::Queued => entry.reason.is_some() && (entry.attempts > 0 || is_stalled),
                MoveState::Copying | MoveState::Handover => !self.bar.is_visible(),
                MoveState::Committed | MoveState::Failed | MoveState::Cancelled => true,
            };
            let is_new = is_notable && self.reported.insert(entry.id, step.clone()) != Some(step);
            if is_new || (is_due && entry.state == MoveState::Copying) {
                self.last_line = Instant::now();
                self.bar.note(&format!("{}: {}", move_title(entry), move_state(entry)));
            }
        }
        let open = || moves.iter().filter(|entry| entry.state.is_open());
        let current = open().find(|entry| is_running(entry)).or_else(|| open().next());
        if let Some(entry) = current {
            self.bar.set_message(format!("move {}: {}", entry.id, move_state(entry)));
        }
        self.bar.set_position(moves.iter().map(steps_done).sum());
    }
}

fn steps(entry: &MoveStatus) -> u64 {
    entry.slots.len() as u64 * STEPS_PER_SLOT
}

fn steps_done(entry: &MoveStatus) -> u64 {
    match entry.state {
        MoveState::Queued => 0,
        MoveState::Copying => {
            steps(entry).saturating_mul(entry.keys_sent.min(entry.keys_total)) / entry.keys_total.max(1)
        }
        _ => steps(entry),
    }
}
