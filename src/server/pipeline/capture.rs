//! Buffers the commands that a script propagates, so that they reach replicas and the AOF together when it ends.

use super::packed_args::PackedArgs;

/// Bits of `redis.set_repl`.
pub(crate) const TO_AOF: u8 = 1;
pub(crate) const TO_REPLICAS: u8 = 2;

/// A command for replicas and the AOF, buffered until its script ends.
#[derive(Debug)]
pub(crate) struct Captured {
    pub(crate) db: usize,
    pub(crate) args: PackedArgs,
    pub(crate) targets: u8,
}

impl Captured {
    pub(crate) fn new(db: usize, argv: &[&[u8]], targets: u8) -> Self {
        Captured { db, args: PackedArgs::of(argv), targets }
    }
}

/// Collects propagated commands while a command called by a script runs.
#[derive(Debug)]
pub(crate) struct Capture {
    pub effects: Vec<Captured>,
    pub targets: u8,
}
