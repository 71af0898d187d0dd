//! How the running command reaches replicas: directly, inside MULTI, or when its script ends.

use super::capture::{Capture, Captured, TO_REPLICAS};
use crate::server::replication::Replicator;

#[derive(Debug, Default)]
pub(crate) struct Propagation {
    /// Number of commands that have changed data.
    pub writes: u64,
    /// The running command comes from the master or the AOF.
    pub obeys: bool,
    /// The client has CLIENT NO-TOUCH set, so reads do not update access statistics.
    pub no_touch: bool,
    /// Inside EXEC: propagated commands are wrapped in MULTI and EXEC.
    pub in_exec: bool,
    /// Effects are wrapped in one transaction until their completion record follows.
    pub(crate) is_recording: bool,
    /// The value of `writes` when the last recorded script or transaction began.
    pub(crate) writes_before_script: u64,
    multi_written: bool,
    /// A command called by a script has failed. A caller that reads this flag resets it before running the
    /// script.
    pub(crate) script_call_failed: bool,
    /// Set while a script calls a command: propagation is buffered until the script ends.
    pub capture: Option<Capture>,
}

impl Propagation {
    /// Whether propagated commands belong inside MULTI and EXEC.
    #[inline]
    pub(crate) fn is_atomic(&self) -> bool {
        self.in_exec | self.is_recording
    }

    /// Propagates one command to replicas only, such as a command that changes no data.
    #[inline]
    pub(crate) fn feed_replicas(&mut self, replication: &mut Replicator, db: usize, argv: &[&[u8]]) {
        if let Some(capture) = &mut self.capture {
            let targets = capture.targets & TO_REPLICAS;
            return capture.effects.push(Captured::new(db, argv, targets));
        }
        if self.is_atomic() && !self.multi_written {
            self.multi_written = true;
            replication.feed(db, &[b"MULTI"]);
        }
        replication.feed(db, argv);
    }

    /// Whether replicas got a MULTI, which the caller must now close.
    pub(crate) fn take_open_multi(&mut self) -> bool {
        std::mem::take(&mut self.multi_written)
    }
}
