//! Tells the relay's connections how far a graceful stop has come, and which of their requests it cancels.

use crate::proxy::commands::CommandTable;
use crate::proxy::framing::RequestFramer;
use crate::proxy::io::stop::{Cancellations, PendingCancel};
use tokio::sync::watch;

/// Bounds the cost for each request. This covers a blocking command with hundreds of keys.
const INSPECTED_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Serving,
    Cancelling,
    Draining,
}

pub(super) struct Stages {
    stage: watch::Sender<Stage>,
    pub(super) cancellations: Cancellations,
    commands: CommandTable,
}

impl Stages {
    pub(super) fn new() -> Self {
        let stage = watch::Sender::new(Stage::Serving);
        Stages { stage, cancellations: Cancellations::default(), commands: CommandTable::new() }
    }

    pub(super) fn begin(&self, stage: Stage) {
        self.stage.send_replace(stage);
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stage.borrow() != Stage::Serving
    }

    pub(super) fn is_draining(&self) -> bool {
        *self.stage.borrow() == Stage::Draining
    }

    /// The caller counts as pending from this call on, so that the stop cannot miss a connection that wakes late.
    pub(super) async fn cancelling(&self) -> PendingCancel {
        let pending = self.cancellations.add();
        self.reached(Stage::Cancelling).await;
        pending
    }

    pub(super) async fn draining(&self) {
        self.reached(Stage::Draining).await;
    }

    async fn reached(&self, stage: Stage) {
        // `self` keeps the sender alive.
        let _ = self.stage.subscribe().wait_for(|current| *current >= stage).await.map(drop);
    }

    pub(super) fn begins_with_blocking_command(&self, bytes: &[u8]) -> bool {
        let mut framer = RequestFramer::default();
        let first = framer.next(&bytes[..bytes.len().min(INSPECTED_BYTES_MAX)], true).ok().flatten();
        first.is_some_and(|(_, argv)| {
            !argv.is_empty() && self.commands.classify(&argv).class.waits_for_element()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_that_waits_for_an_element_is_blocking() {
        let stages = Stages::new();
        for (bytes, is_blocking) in [
            ("*3\r\n$5\r\nbrpop\r\n$1\r\nq\r\n$1\r\n0\r\n", true),
            ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >\r\n", true),
            ("XREADGROUP GROUP g c STREAMS s >\r\n", false),
            ("WAIT 1 0\r\n", false),
            ("MULTI\r\nBRPOP q 0\r\nEXEC\r\n", false),
            ("*3\r\n$5\r\nbrpop\r\n", false),
            ("*x\r\n", false),
            ("\r\n", false),
        ] {
            assert_eq!(stages.begins_with_blocking_command(bytes.as_bytes()), is_blocking, "{bytes:?}");
        }
    }
}
