//! `vedette backup` and `vedette restore` on real processes.

mod atomic;
mod cluster;
pub(crate) mod data;
mod files;
mod group;
mod partial;
mod rollback;
pub(crate) mod shared;

use crate::support::Ended;
use crate::support::fleet::Fleet;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Runs `vedette` in a directory of the test, against one sentinel.
struct Operator<'a> {
    dir: &'a Path,
    sentinel: u16,
}

impl Operator<'_> {
    fn of(fleet: &Fleet) -> Operator<'_> {
        Operator { dir: fleet.dir.path(), sentinel: fleet.sentinels[0].port }
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
        command.args(line.split(' ')).args(["--sentinel", &format!("127.0.0.1:{}", self.sentinel)]);
        command.current_dir(self.dir).env("TMPDIR", self.dir).env("VEDETTE_CLI_CONFIG", "");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run(&self, line: &str, input: &[u8]) -> Ended {
        let mut child = self.spawn(line);
        // A command that refuses its input may not read all of it.
        let _ = child.stdin.take().unwrap().write_all(input);
        Ended::of(child)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Ended {
        let ended = self.run(line, b"");
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32, message: &str) {
        let ended = self.run(line, b"");
        assert!(ended.code == Some(code) && ended.stderr.contains(message), "{line}: {ended:?}");
    }

    #[track_caller]
    fn stdout(&self, line: &str) -> Vec<u8> {
        let output = self.spawn(line).wait_with_output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}
