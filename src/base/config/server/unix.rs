//! Unix socket directives: path, group and permissions.

use super::ServerConfig;
use super::directives::{Directive, start};
use super::values::{maybe, single_arg};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnixConfig {
    /// `None`: no Unix socket.
    pub path: Option<PathBuf>,
    /// File permissions. `None`: determined by the umask.
    pub mode: Option<u32>,
    /// The name or number of the group that owns the file. `None`: that of the process.
    pub group: Option<String>,
}

fn set_mode(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    let mode = u32::from_str_radix(single_arg(args)?, 8)
        .map_err(|_| "argument couldn't be parsed as an octal number")?;
    if mode > 0o777 {
        return Err("argument must be between 0 and 777 inclusive".into());
    }
    // As in Redis, 0 keeps the default permissions.
    config.unix.mode = (mode != 0).then_some(mode);
    Ok(())
}

pub(super) const ROWS: &[Directive] = &[
    start(
        "unixsocket",
        |c| c.unix.path.as_ref().map_or_else(String::new, |path| path.display().to_string()),
        |c, w| maybe(w).map(|v| c.unix.path = v.map(PathBuf::from)),
    ),
    start("unixsocketperm", |c| format!("{:o}", c.unix.mode.unwrap_or(0)), set_mode),
    start(
        "unixsocketgroup",
        |c| c.unix.group.clone().unwrap_or_default(),
        |c, w| maybe(w).map(|v| c.unix.group = v),
    ),
];
