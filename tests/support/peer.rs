//! Current Redis and Valkey, which are optional. `tests/run` installs them where conda-forge is available.

use super::available;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Redis8,
    Valkey9,
}

impl Peer {
    pub const ALL: [Peer; 2] = [Peer::Redis8, Peer::Valkey9];

    pub fn name(self) -> &'static str {
        match self {
            Peer::Redis8 => "redis8",
            Peer::Valkey9 => "valkey9",
        }
    }

    /// The server program. If it is not installed, reports the calling test as not run.
    pub fn server_program(self) -> Option<PathBuf> {
        let (variable, program) = match self {
            Peer::Redis8 => ("REDIS8_BIN", "redis-server"),
            Peer::Valkey9 => ("VALKEY9_BIN", "valkey-server"),
        };
        let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers").join(self.name());
        let folder = std::env::var_os(variable).map_or_else(|| installed.join("bin"), PathBuf::from);
        available(&[self.name()]).then(|| folder.join(program))
    }
}
