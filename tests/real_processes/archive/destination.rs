//! An archive's location, and the commands and archivers that run against it.

use super::Minio;
use crate::support::{Ended, eventually_with_logs, vedette};
use age::secrecy::ExposeSecret;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::SystemTime;
use tempfile::{NamedTempFile, TempDir, TempPath};
use vedette::base::stdx::calendar::rfc3339;
use vedette::base::stdx::time::Wall;

/// `vedette` without the developer's credentials, proxies and profile, so that it stays on loopback.
pub(super) fn command() -> Command {
    let mut command = Command::new(vedette());
    for (name, _) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        if upper.starts_with("AWS_") || upper.ends_with("_PROXY") {
            command.env_remove(name);
        }
    }
    command.env("AWS_EC2_METADATA_DISABLED", "true").env("VEDETTE_CLI_CONFIG", "");
    command
}

fn wall_clock() -> Wall {
    Wall(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64)
}

/// The current time, for `--at`.
pub(super) fn now() -> String {
    rfc3339(wall_clock())
}

pub(super) struct Destination {
    pub(super) url: String,
    environment: Vec<(&'static str, String)>,
    storage: TempDir,
    scratch: TempDir,
}

impl Destination {
    fn new(url: String, environment: Vec<(&'static str, String)>) -> Destination {
        Destination { url, environment, storage: TempDir::new().unwrap(), scratch: TempDir::new().unwrap() }
    }

    pub(super) fn directory() -> Destination {
        let mut destination = Destination::new(String::new(), Vec::new());
        destination.url = format!("file://{}/mount/archive", destination.storage.path().display());
        fs::create_dir(destination.storage.path().join("disk")).unwrap();
        fs::write(destination.storage.path().join("not-a-directory"), "").unwrap();
        destination.set_outage(false);
        destination
    }

    pub(super) fn s3(minio: &Minio) -> Destination {
        Destination::new(format!("s3://{}/some/prefix", Minio::BUCKET), minio.environment())
    }

    pub(super) fn with_variable(mut self, name: &'static str, value: &str) -> Destination {
        self.environment.push((name, value.to_owned()));
        self
    }

    /// The directory of a `file://` archive, also during an outage.
    pub(super) fn root(&self) -> PathBuf {
        self.storage.path().join("disk/archive")
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let (mut files, mut directories) = (Vec::new(), vec![self.root()]);
        while let Some(directory) = directories.pop() {
            for path in fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()) {
                if path.is_dir() { directories.push(path) } else { files.push(path) }
            }
        }
        files.retain(|path| !path.file_name().unwrap().to_string_lossy().starts_with('.'));
        files.sort();
        files
    }

    /// Redirects a symbolic link in the URL's path, because permissions would not stop root.
    pub(super) fn set_outage(&self, is_down: bool) {
        let link = self.storage.path().join("next");
        symlink(if is_down { "not-a-directory" } else { "disk" }, &link).unwrap();
        fs::rename(link, self.storage.path().join("mount")).unwrap();
    }

    /// The working directory and TMPDIR of the commands.
    pub(super) fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// `line` is split at spaces, and the argument `URL` stands for the archive.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = command();
        command
            .args(line.split_whitespace().map(|word| if word == "URL" { self.url.as_str() } else { word }));
        command.envs(self.environment.clone()).env("TMPDIR", self.scratch()).current_dir(self.scratch());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    pub(super) fn run(&self, line: &str) -> Ended {
        Ended::of(self.command(line).spawn().unwrap())
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> Ended {
        let ended = self.run(line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    }

    #[track_caller]
    pub(super) fn fails(&self, line: &str, code: i32, message: &str) {
        let ended = self.run(line);
        assert!(ended.code == Some(code) && ended.stderr.contains(message), "{line}: {ended:?}");
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> serde_json::Value {
        self.ok(line).json()
    }

    pub(super) fn archiver(&self, name: &str, sentinel: u16, extra: &[&str]) -> Archiver {
        let log = NamedTempFile::new().unwrap().into_temp_path();
        let output = || File::options().append(true).open(&log).unwrap();
        let mut command =
            self.command(&format!("archive run {name} --to URL --sentinel 127.0.0.1:{sentinel}"));
        let child = command.args(extra).stdout(output()).stderr(output()).spawn().unwrap();
        Archiver { command, child, log }
    }

    /// Waits until everything that was written before this call can be restored.
    #[track_caller]
    pub(super) fn await_archived(&self, archiver: &Archiver) {
        let since = wall_clock().0;
        let logs = || format!("{}\n{:?}", archiver.log(), self.run("archive list URL"));
        eventually_with_logs("the archive is up to date", logs, || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            let listed =
                serde_json::from_str::<serde_json::Value>(&self.run("archive list URL --json").stdout);
            let periods = listed.ok().and_then(|listed| listed["archives"][0]["periods"].as_array().cloned());
            periods.iter().flatten().any(|period| period["to_ms"].as_u64() > Some(since))
        });
    }

    /// Writes an identity file into the scratch directory and returns its recipient.
    #[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
    pub(super) fn key_pair(&self, file_name: &str) -> String {
        let identity = age::x25519::Identity::generate();
        fs::write(self.scratch().join(file_name), identity.to_string().expose_secret()).unwrap();
        identity.to_public().to_string()
    }
}

/// A running `vedette archive run`, killed when dropped.
pub(super) struct Archiver {
    command: Command,
    child: Child,
    log: TempPath,
}

impl Archiver {
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(super) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    pub(super) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and returns the exit code.
    pub(super) fn terminate(&mut self) -> Option<i32> {
        assert!(self.is_running(), "{}", self.log());
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        let log = self.log.to_path_buf();
        eventually_with_logs(
            "the archiver exits",
            || fs::read_to_string(&log).unwrap(),
            || !self.is_running(),
        );
        self.child.wait().unwrap().code()
    }

    pub(super) fn restart(&mut self) {
        self.kill();
        self.child = self.command.spawn().unwrap();
    }

    /// The peak resident bytes, without the program's code, which is large in a test build.
    pub(super) fn peak_memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let kib = |name| -> u64 {
            status.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse().unwrap()
        };
        (kib("VmHWM:") - kib("RssFile:")) * 1024
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.kill();
    }
}
