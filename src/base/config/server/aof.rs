//! Append-only file (AOF) settings.

use super::values::single_arg;

/// The `appendfsync` policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Before a write is acknowledged.
    Always,
    EverySecond,
    /// Leave flushing to the kernel.
    Never,
}

impl Fsync {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Fsync::Always => "always",
            Fsync::EverySecond => "everysec",
            Fsync::Never => "no",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Fsync> {
        let all = [Fsync::Always, Fsync::EverySecond, Fsync::Never];
        all.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(text))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AofConfig {
    pub enabled: bool,
    /// `appenddirname`, inside `dir`.
    pub directory: String,
    /// `appendfilename`: the prefix of the AOF file names.
    pub filename: String,
    pub fsync: Fsync,
    /// Rewrite automatically when the AOF has grown by this percentage; 0: never.
    pub rewrite_percentage: u64,
    pub rewrite_min_bytes: u64,
    pub no_fsync_on_rewrite: bool,
    /// Truncate an incomplete last command on load instead of failing.
    pub load_truncated: bool,
    pub timestamps: bool,
    /// Write the base file as an RDB snapshot instead of commands.
    pub rdb_preamble: bool,
    /// Keep files superseded by a new base, and list them in the manifest.
    pub keep_history: bool,
}

impl Default for AofConfig {
    fn default() -> Self {
        AofConfig {
            enabled: false,
            directory: "appendonlydir".into(),
            filename: "appendonly.aof".into(),
            fsync: Fsync::EverySecond,
            rewrite_percentage: 100,
            rewrite_min_bytes: 64 << 20,
            no_fsync_on_rewrite: false,
            load_truncated: true,
            timestamps: false,
            rdb_preamble: true,
            keep_history: false,
        }
    }
}

/// Parses a file name. Paths are rejected so that the name cannot escape its directory.
pub(super) fn plain_name(args: &[String], directive: &str) -> Result<String, String> {
    let name = single_arg(args)?;
    if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\n', '\r', '\0']) {
        return Err(format!("{directive} can't be a path, just a name"));
    }
    Ok(name.to_owned())
}
