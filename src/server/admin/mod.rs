//! Administrative commands: introspection, configuration and shutdown.

pub(super) mod command;
mod command_reply;
pub(crate) mod config;
pub(super) mod debug;
pub(crate) mod digest;
pub(super) mod info;
pub(crate) mod memory;
pub(super) mod rewrite;
pub(crate) mod shutdown;
pub(super) mod time;
pub(super) mod unsupported;
pub(super) mod verify;

/// Details of the process and its host, reported by INFO.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProcessInfo {
    pub os: String,
    pub executable: String,
    /// Empty if the server runs without a configuration file.
    pub config_file: String,
    /// The machine that its container runs on.
    pub machine: Option<&'static str>,
    /// `no` or `systemd`.
    pub supervised: String,
    /// Name of the monotonic clock source.
    pub monotonic_clock: &'static str,
}

/// What INFO reports about the process.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub process_id: u32,
    pub place: ProcessInfo,
    /// User and system CPU time of the process, updated periodically.
    pub cpu_seconds: [f64; 2],
    /// User and system CPU time of the main thread, which runs the background work.
    pub first_thread_seconds: [f64; 2],
}
