//! Limits the rate of warnings that clients can cause, because a failure affects many at once and they retry.

use parking_lot::Mutex;
use slog::{Logger, debug, warn};
use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Warnings {
    logger: Logger,
    /// For each kind, when it was last logged and how many were suppressed since.
    kinds: Mutex<BTreeMap<&'static str, (Instant, u64)>>,
}

impl Warnings {
    pub(super) fn new(logger: &Logger) -> Self {
        Warnings { logger: logger.clone(), kinds: Mutex::default() }
    }

    /// Each `kind` has its own limit, so that a frequent warning cannot hide a rare one.
    pub(super) fn log(&self, kind: &'static str, message: Arguments<'_>) {
        match self.admit(kind) {
            None => debug!(self.logger, "{}", message),
            Some(0) => warn!(self.logger, "{}", message),
            Some(suppressed) => warn!(self.logger, "{}", message; "suppressed" => suppressed),
        }
    }

    pub(super) fn log_refusal(&self, reason: &str) {
        self.log("refusal", format_args!("refusing clients: {reason}"));
    }

    /// If a warning is due, returns how many were suppressed before it.
    fn admit(&self, kind: &'static str) -> Option<u64> {
        let mut kinds = self.kinds.lock();
        if let Some((_, suppressed)) = kinds.get_mut(kind).filter(|(at, _)| at.elapsed() < INTERVAL) {
            *suppressed += 1;
            return None;
        }
        Some(kinds.insert(kind, (Instant::now(), 0)).map_or(0, |(_, suppressed)| suppressed))
    }
}
