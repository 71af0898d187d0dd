//! A running `vedette up` whose stdout is read line by line. Its servers and sentinels end with it.

use super::Daemon;
use crate::support::vedette;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) struct Up {
    pub(crate) process: Daemon,
    /// The lines read so far.
    pub(crate) output: Vec<String>,
    /// The mutex lets the threads of a test share the fleet.
    lines: Mutex<mpsc::Receiver<String>>,
    _stderr: tempfile::TempPath,
}

impl Up {
    /// `flags` is split at spaces. Without `dir`, the fleet is temporary.
    pub(crate) fn start(dir: Option<&Path>, flags: &str) -> Self {
        let dir = dir.into_iter().flat_map(|dir| ["--dir", dir.to_str().unwrap()]);
        Up::run(vedette(), ["up"].into_iter().chain(dir).chain(flags.split_whitespace()))
    }

    /// Runs a command that is or executes `vedette up`.
    pub(crate) fn run<'a>(program: PathBuf, args: impl IntoIterator<Item = &'a str>) -> Self {
        let stderr = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let args = args.into_iter().map(str::to_owned).collect();
        let mut process = Daemon::new("up".into(), 0, program, args, stderr.to_path_buf());
        let stdout = BufReader::new(process.start_piped());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Up { process, output: Vec::new(), lines: Mutex::new(lines), _stderr: stderr }
    }

    /// Waits for the next line that contains `words` and returns it.
    pub(crate) fn wait_for(&mut self, words: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.get_mut().unwrap().recv_timeout(left);
            let line =
                line.unwrap_or_else(|error| panic!("'{words}' was not printed: {error}\n{}", self.log()));
            self.output.push(line.clone());
            if line.contains(words) {
                return line;
            }
        }
    }

    pub(crate) fn next_line(&mut self) -> String {
        self.wait_for("")
    }

    /// Parses the summary into `server-1` -> (role, port, pid).
    pub(crate) fn summary(&mut self) -> BTreeMap<String, (String, u16, i32)> {
        self.wait_for("The fleet is up");
        self.wait_for("status page");
        let parse = |line: &String| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [role, address, "pid", pid, name] = words[..] else { return None };
            let port = address.rsplit(':').next()?.parse().ok()?;
            Some((name.to_owned(), (role.to_owned(), port, pid.parse().ok()?)))
        };
        self.output.iter().filter_map(parse).collect()
    }

    /// Sends the signal and asserts a clean exit. Returns the lines that were not read yet.
    #[track_caller]
    pub(crate) fn stop(&mut self, signal: Signal) -> Vec<String> {
        self.process.signal(signal);
        assert_eq!(self.process.wait().code(), Some(0), "{}", self.log());
        let lines = self.lines.get_mut().unwrap();
        std::iter::from_fn(|| lines.recv_timeout(TIMEOUT).ok()).collect()
    }

    pub(super) fn log(&self) -> String {
        format!("--- up\n{}\n{}", self.output.join("\n"), self.process.log())
    }
}
