//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `daemon::agent`"]
pub mod agent_loop {
    pub use crate::daemon::agent::{Fatal, run};
}

#[deprecated = "moved to `daemon::delivery::alert_sender`"]
pub mod alert_sender {
    pub use crate::daemon::delivery::alert_sender::{
        AlertSender, StartError, check, merge_status as lay_over,
    };
}

#[deprecated = "moved to `daemon::server::aof_writer`"]
pub mod aof_writer {
    pub use crate::daemon::server::aof_writer::AofWriter;
}

#[deprecated = "moved to `io::process::clock`"]
pub mod clock {
    pub use crate::io::process::clock::{mono, now, wall_micros};
}

#[deprecated = "moved to `daemon::delivery::hook_runner`"]
pub mod errand_runner {
    pub use crate::daemon::delivery::hook_runner::{HookEvent as News, HookRunner as ErrandRunner, Report};
}

#[deprecated = "moved to `lock`"]
pub mod lock {
    pub use crate::lock::{Access, Auth, Keeper, NotHeld, Place, StartError, State};
}

#[deprecated = "moved to `io::process::logging`"]
pub mod logging {
    pub use crate::io::process::logging::{
        LogFormat, LogGuard, LogLevel, level_name, level_named, set_level, start, start_in_file,
    };
}

#[deprecated = "moved to `io::process::memory_meter`"]
pub mod memory_meter {
    pub use crate::io::process::memory_meter::{Counting, allocated_bytes, flush, purge, take_peak_bytes};
}

#[deprecated = "moved to `io::process::reload`"]
pub mod reload {
    pub use crate::io::process::reload::{ReloadReason as Why, watch};
}

#[deprecated = "moved to `daemon::server::passwords`"]
pub mod secret_files {
    pub use crate::daemon::server::passwords::SecretFiles;
}

#[deprecated = "moved to `daemon::sentinel`"]
pub mod sentinel_loop {
    pub use crate::daemon::sentinel::{
        Fatal, check_tls_and_cluster_secret as unfit_material, check_users as wrong_users, run,
    };
}

#[deprecated = "moved to `daemon::server`"]
pub mod server_loop {
    pub use crate::daemon::server::{ServerError, run};
}

#[deprecated = "moved to `io::process::shutdown`"]
pub mod shutdown {
    pub use crate::io::process::shutdown::{Shutdown, Signals};
}

#[deprecated = "moved to `daemon::server::snapshot_writer`"]
pub mod snapshot_writer {
    pub use crate::daemon::server::snapshot_writer::{SnapshotJob as Order, start};
}

#[deprecated = "moved to `daemon::server::state_writer`"]
pub mod state_writer {
    pub use crate::daemon::server::state_writer::{StateWrite as Order, StateWriter};
}

#[deprecated = "moved to `io::process::systemd`"]
pub mod systemd {
    pub use crate::io::process::systemd::Notifier;
}

#[deprecated = "moved to `io::secrets::tls_files`"]
pub mod tls_files {
    pub use crate::io::secrets::tls_files::{
        TlsClientFiles as Dialling, TlsServerFiles as Serving, log_reload_results as tell_of_reload, read,
    };
}

#[deprecated = "moved to `ops::drill::run`"]
pub use crate::ops::drill::run as drill;

#[deprecated = "moved to `io::process`"]
pub use crate::io::process;

#[deprecated = "moved to `io::secrets`"]
pub use crate::io::secrets;
