//! Runs `vedette` and redis-cli, and captures their output.

use crate::support::external;
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

pub(crate) fn vedette() -> PathBuf {
    PathBuf::from(env!("CARGO_BIN_EXE_vedette"))
}

/// How a command ended.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    pub(crate) fn of(child: Child) -> Ended {
        let output = child.wait_with_output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ended { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Starts `vedette` with its output captured.
pub(crate) fn spawn_vedette<'a>(args: impl IntoIterator<Item = &'a str>) -> Child {
    let mut command = Command::new(vedette());
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// What redis-cli prints for one command, errors included.
pub(crate) fn redis_cli(port: u16, flags: &[String], args: &[&str]) -> String {
    let output = external("redis-cli")
        .args(["-h", "127.0.0.1", "-p", &port.to_string()])
        .args(flags)
        .args(args)
        .output()
        .unwrap_or_else(|error| panic!("redis-cli cannot be run: {error}"));
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&text).trim_end().to_owned()
}
