//! Runs Debian's redis-server on a free port in a temporary directory, and kills it when dropped.

use crate::support::{DEADLINE, free_port};
use crate::support::{ReadSome, external};
use std::io::Write;
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use vedette::base::resp::Protocol;
use vedette::base::resp::reply::parse;

pub struct Stock {
    child: Option<(Child, tempfile::TempDir)>,
    stream: TcpStream,
    buffer: Vec<u8>,
    start: usize,
}

impl Stock {
    pub fn start() -> Stock {
        let dir = tempfile::tempdir().expect("a directory for redis-server");
        for _ in 0..5 {
            // Another process may take the port first, hence the retries.
            let port = free_port();
            let mut child = external("redis-server")
                // SORT depends on the locale.
                .env("LC_ALL", "C")
                .args([
                    "--port",
                    &port.to_string(),
                    "--bind",
                    "127.0.0.1",
                    "--save",
                    "",
                    "--appendonly",
                    "no",
                ])
                .arg("--dir")
                .arg(dir.path())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .unwrap();
            let deadline = Instant::now() + DEADLINE;
            while Instant::now() < deadline && child.try_wait().is_ok_and(|status| status.is_none()) {
                if let Ok(stream) = TcpStream::connect(("127.0.0.1", port)) {
                    stream.set_nodelay(true).expect("a socket option");
                    stream.set_read_timeout(Some(DEADLINE)).expect("a socket option");
                    return Stock { child: Some((child, dir)), stream, buffer: Vec::new(), start: 0 };
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        panic!("redis-server does not answer on any port it was given");
    }

    /// Connects to a server whose process the caller owns.
    pub fn connect(port: u16) -> Stock {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        stream.set_nodelay(true).expect("a socket option");
        stream.set_read_timeout(Some(DEADLINE)).expect("a socket option");
        Stock { child: None, stream, buffer: Vec::new(), start: 0 }
    }

    pub fn port(&self) -> u16 {
        self.stream.peer_addr().expect("a connected socket").port()
    }

    /// Flushes all data and switches the connection to `protocol`.
    pub fn reset(&mut self, protocol: Protocol) {
        let version = if protocol == Protocol::Resp3 { "3" } else { "2" };
        self.send(format!("FLUSHALL\r\nHELLO {version}\r\n").as_bytes());
        assert_eq!(self.receive(), b"+OK\r\n");
        self.receive();
    }

    pub fn ask(&mut self, argv: &[Vec<u8>]) -> Vec<u8> {
        let mut request = Vec::new();
        vedette::base::resp::encode::command(&mut request, argv);
        self.send(&request);
        self.receive()
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("redis-server takes commands");
    }

    /// The bytes of one reply.
    pub fn receive(&mut self) -> Vec<u8> {
        loop {
            let rest = &self.buffer[self.start..];
            if let Some((_, used)) = parse(rest, 1 << 26).expect("a reply") {
                let reply = rest[..used].to_vec();
                self.start += used;
                if self.start == self.buffer.len() {
                    self.buffer.clear();
                    self.start = 0;
                }
                return reply;
            }
            let mut chunk = [0; 65536];
            let count = self.stream.read_some(&mut chunk).expect("the server answers in time");
            assert!(count > 0, "redis-server closed the connection");
            self.buffer.extend_from_slice(&chunk[..count]);
        }
    }
}

impl Drop for Stock {
    fn drop(&mut self) {
        if let Some((child, _)) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
