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
        available(&[self.name()]).then(|| bin_folder(self.name(), variable).join(program))
    }
}

/// Redis 6.2, for a test that requires `redis6`. It lacks too much to be compared with the bundled server.
pub(super) fn redis6_program() -> PathBuf {
    bin_folder("redis6", "REDIS6_BIN").join("redis-server")
}

fn bin_folder(name: &str, variable: &str) -> PathBuf {
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/peers").join(name);
    std::env::var_os(variable).map_or_else(|| installed.join("bin"), PathBuf::from)
}
