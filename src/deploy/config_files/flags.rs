//! The flags with which daemons are started. `vedette check` reads them from systemd units too.

use super::fleet_options::FleetOptions;
use super::load::{self, Loaded};
use crate::base::config::ConfigError;
use crate::base::config::environment::Environment;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::Flags;
use crate::io::process::logging::{LogFormat, LogLevel};
use std::path::{Path, PathBuf};

/// Options shared by all long-running commands.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ProcessOptions {
    /// Log level: error, warning, info, debug or trace [default: info]
    #[arg(long, global = true, display_order = 900, env = "VEDETTE_LOG_LEVEL", value_name = "LEVEL")]
    pub(crate) log_level: Option<LogLevel>,
    /// Format of the log lines on stderr
    #[arg(
        long,
        global = true,
        display_order = 900,
        default_value = "auto",
        env = "VEDETTE_LOG_FORMAT",
        value_name = "FORMAT"
    )]
    pub(crate) log_format: LogFormat,
    /// Exit when this parent process exits, for any reason
    #[arg(long, hide = true, value_name = "PID")]
    pub(crate) parent: Option<i32>,
}

/// Startup options of a sentinel: its configuration file and the flags that override it.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct SentinelStart {
    /// The sentinel.yaml, or an unmodified Redis sentinel.conf (which needs --id and --peers, or
    /// --bootstrap-expect). Optional if the settings are in VEDETTE_SENTINEL_* variables
    #[arg(value_name = "FILE", conflicts_with = "config")]
    pub(crate) file: Option<PathBuf>,
    /// Same as the FILE argument
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) fleet: FleetOptions,
    /// File with the shared secret that sentinels use to authenticate each other
    #[arg(long, value_name = "FILE")]
    pub(crate) cluster_secret_file: Option<PathBuf>,
    /// Run beside Redis Sentinel: change nothing, and report what Vedette would have done and when. Needs no
    /// --id or --peers
    #[arg(long, conflicts_with_all = ["bootstrap_expect", "join"])]
    pub(crate) observe: bool,
}

impl SentinelStart {
    /// Reads `text`, the content of `file`, and applies the variables and these flags.
    pub(crate) fn load(
        &self,
        file: &Path,
        text: &str,
        environment: &Environment,
    ) -> Result<Loaded<SentinelConfig>, Vec<ConfigError>> {
        let (fleet, secret) = (self.fleet.as_fleet(), self.cluster_secret_file.as_deref());
        let flags = Flags { fleet: &fleet, cluster_secret_file: secret, observe: self.observe };
        load::sentinel_with_flags(file, text, flags, environment)
    }
}
