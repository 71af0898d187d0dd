//! A single test sentinel: its configuration, process and query helpers.

use crate::support::fleet::Daemon;
use crate::support::{Wire, eventually, eventually_with_logs, vedette};
use std::fs;
use std::path::{Path, PathBuf};
use vedette::base::resp::Reply;

pub struct TestSentinel {
    pub process: Daemon,
    pub port: u16,
    pub home: PathBuf,
}

/// Starts sentinel `id` of a fleet on these ports; `text` is extra configuration.
pub fn sentinel(dir: &Path, id: usize, ports: &[u16], text: &str) -> TestSentinel {
    let (program, args) = (vedette(), Vec::new());
    sentinel_with_wrapper(dir, id, ports, text, program, args)
}

/// Starts it through a wrapper program that execs it; `args` precede the sentinel's own.
pub fn sentinel_with_wrapper(
    dir: &Path,
    id: usize,
    ports: &[u16],
    text: &str,
    program: PathBuf,
    args: Vec<String>,
) -> TestSentinel {
    let name = format!("sentinel-{id}");
    let (home, port) = (dir.join(&name), ports[id - 1]);
    let peers: String = ports
        .iter()
        .enumerate()
        .map(|(index, port)| format!("  - {{ id: {}, address: \"127.0.0.1:{port}\" }}\n", index + 1))
        .collect();
    let config = dir.join(format!("{name}.yaml"));
    fs::write(&config, format!("id: {id}\nport: {port}\ndir: {}\npeers:\n{peers}{text}", home.display()))
        .unwrap();
    let own = ["sentinel".to_owned(), "--config".to_owned(), config.display().to_string()];
    let args = args.into_iter().chain(own).collect();
    let mut process = Daemon::new(name.clone(), port, program, args, dir.join(format!("{name}.log")));
    process.start();
    TestSentinel { process, port, home }
}

impl TestSentinel {
    /// Returns `None` if the sentinel does not reply.
    pub fn ask(&self, args: &[&str]) -> Option<Reply> {
        Wire::try_connect(self.port)?.try_ask(args)
    }

    pub fn status(&self) -> String {
        let reply = self.ask(&["SENTINEL", "STATUS"]);
        reply.as_ref().and_then(Reply::as_str).unwrap_or_default().to_owned()
    }

    pub fn await_status(&self, part: &str) {
        let what = format!("{part} in the status of {}", self.process.name);
        eventually_with_logs(&what, || self.process.log(), || self.status().contains(part));
    }

    pub fn await_log(&self, part: &str) {
        eventually(&format!("{part} in the log of {}", self.process.name), || {
            self.process.log().contains(part)
        });
    }
}
