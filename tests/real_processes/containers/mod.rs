//! What containers need: settings from variables, health probes and the proxy.

mod daemons;
mod dns;
mod health;
mod pre_stop;
mod proxy;
mod replica_reads;
mod scale_up;
mod settings;

use crate::support::{Wire, eventually_with_logs, free_port, send_signal};
use std::fs::File;
use std::process::{Child, Command, Stdio};

/// A `vedette` command with its own variables and working directory.
struct Setup {
    dir: tempfile::TempDir,
    variables: Vec<(String, String)>,
    port: u16,
}

impl Setup {
    fn new() -> Self {
        Setup { dir: tempfile::tempdir().unwrap(), variables: Vec::new(), port: free_port() }
    }

    fn server(master: u16) -> Self {
        let setup = Setup::new();
        let port = setup.port;
        setup.server_at(port, master)
    }

    /// A server that is the master if `port` is `master`.
    fn server_at(mut self, port: u16, master: u16) -> Self {
        self.port = port;
        self.set("VEDETTE_SERVER_PORT", port)
            .set("VEDETTE_SERVER_SAVE", "")
            .set("VEDETTE_SERVER_REPL_DISKLESS_SYNC_DELAY", 0)
            .set("VEDETTE_SERVER_INITIAL_MASTER", format!("127.0.0.1 {master}"))
    }

    /// The only sentinel of a fleet with the group `m`.
    fn sentinel(master: u16) -> Self {
        let setup = Setup::new();
        let port = setup.port;
        setup
            .set("VEDETTE_SENTINEL_ID", 1)
            .set("VEDETTE_SENTINEL_DIR", "state")
            .set("VEDETTE_SENTINEL_PORT", port)
            .set("VEDETTE_SENTINEL_PEERS", format!("1=127.0.0.1:{port}"))
            .set("VEDETTE_SENTINEL_MASTERS__0__NAME", "m")
            .set("VEDETTE_SENTINEL_MASTERS__0__ADDRESS", format!("127.0.0.1:{master}"))
            .set("VEDETTE_SENTINEL_MASTERS__0__QUORUM", 1)
    }

    fn set(mut self, name: &str, value: impl ToString) -> Self {
        self.variables.push((name.to_owned(), value.to_string()));
        self
    }

    fn file(self, name: &str, text: &str) -> Self {
        std::fs::write(self.dir.path().join(name), text).unwrap();
        self
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
        command.args(args.split(' ')).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("VEDETTE_CLI_CONFIG", "").envs(self.variables.iter().cloned());
        command
    }

    /// The exit status and the output.
    fn run(&self, args: &str) -> (i32, String) {
        let output = self.command(args).output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        )
    }

    #[track_caller]
    fn expect(&self, args: &str, status: i32, text: &str) {
        let (found, output) = self.run(args);
        assert!(found == status && output.contains(text), "{args}: status {found}: {output}");
    }

    /// Starts the command and waits until it listens.
    #[track_caller]
    fn start(self, args: &str) -> Daemon {
        let log = File::create(self.dir.path().join("log")).unwrap();
        let child = self.command(args).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let daemon = Daemon { child, setup: self };
        daemon.until("it listens", || Wire::try_connect(daemon.port).is_some());
        daemon
    }
}

struct Daemon {
    child: Child,
    setup: Setup,
}

impl std::ops::Deref for Daemon {
    type Target = Setup;

    fn deref(&self) -> &Setup {
        &self.setup
    }
}

impl Daemon {
    fn connect(&self) -> Wire {
        Wire::connect(self.port)
    }

    #[track_caller]
    fn until(&self, what: &str, condition: impl FnMut() -> bool) {
        eventually_with_logs(what, || self.read("log"), condition);
    }

    #[track_caller]
    fn until_logged(&self, text: &str) {
        self.until(text, || self.read("log").contains(text));
    }

    #[track_caller]
    fn until_ready(&self, kind: &str) {
        let probe = || self.run(&format!("health {kind} --ready"));
        eventually_with_logs("it is ready", || probe().1 + &self.read("log"), || probe().0 == 0);
    }

    fn signal(&self, name: &str) {
        assert!(send_signal(name, self.child.id()));
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
