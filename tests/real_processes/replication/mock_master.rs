//! A scripted master, for streams that no installed server produces.

use crate::support::ReadSome;
use crate::support::{Process, eventually};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use vedette::base::resp::{encode, reply};

pub const REPLID: &str = "0123456789abcdef0123456789abcdef01234567";

/// An RDB file with the result of these commands.
pub fn snapshot(commands: &[&str]) -> Vec<u8> {
    let source = Process::vedette(&[]);
    let mut wire = source.connect();
    for command in commands.iter().chain(&["SAVE"]) {
        assert_eq!(wire.line(command).error(), None, "{command}");
    }
    std::fs::read(source.path("dump.rdb")).unwrap()
}

/// Arguments are separated by spaces, or by `|` if the command has one.
pub fn encoded(commands: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands {
        let separator = if command.contains('|') { '|' } else { ' ' };
        encode::command(&mut bytes, &command.split(separator).collect::<Vec<_>>());
    }
    bytes
}

pub struct MockMaster {
    listener: TcpListener,
    pub port: u16,
}

/// One connection from a replica.
pub struct MockLink {
    stream: TcpStream,
    buffer: Vec<u8>,
    /// The replication offset after all that was sent.
    pub offset: u64,
}

impl MockMaster {
    pub fn start() -> MockMaster {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        MockMaster { port: listener.local_addr().unwrap().port(), listener }
    }

    pub fn accept(&self) -> MockLink {
        let mut accepted = None;
        eventually("a replica connects", || {
            accepted = self.listener.accept().ok();
            accepted.is_some()
        });
        let (stream, _) = accepted.unwrap();
        stream.set_read_timeout(Some(crate::support::DEADLINE)).unwrap();
        MockLink { stream, buffer: Vec::new(), offset: 0 }
    }

    /// Accepts a replica that must ask for a full sync, and sends it `snapshot` at offset 100.
    #[track_caller]
    pub fn full_sync(&self, snapshot: &[u8]) -> MockLink {
        let mut link = self.accept();
        assert_eq!(link.handshake("+OK").as_deref(), Some("PSYNC ? -1"));
        link.offset = 100;
        link.write(format!("+FULLRESYNC {REPLID} 100\r\n${}\r\n", snapshot.len()).as_bytes());
        link.write(snapshot);
        link
    }
}

impl MockLink {
    /// Answers everything before PSYNC, which it returns. `None`: the replica disconnected instead.
    pub fn handshake(&mut self, group_reply: &str) -> Option<String> {
        loop {
            let request = self.request()?;
            if request.starts_with("PSYNC") {
                return Some(request);
            }
            let reply = if request.starts_with("REPLCONF vedette-group") { group_reply } else { "+OK" };
            self.write(format!("{reply}\r\n").as_bytes());
        }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Sends the commands and a request for an acknowledgement, in one piece.
    pub fn propagate(&mut self, commands: &[&str]) {
        let bytes = [encoded(commands), encoded(&["REPLCONF GETACK *"])].concat();
        self.offset += bytes.len() as u64;
        self.write(&bytes);
    }

    #[track_caller]
    pub fn wait_for_ack(&mut self) {
        while self.ack().expect("the replica stays connected") < self.offset {}
    }

    /// The highest offset that the replica acknowledges before it disconnects.
    pub fn last_ack(&mut self) -> u64 {
        std::iter::from_fn(|| self.ack()).max().unwrap_or(0)
    }

    fn ack(&mut self) -> Option<u64> {
        let request = self.request()?;
        let args: Vec<&str> = request.split(' ').collect();
        assert_eq!(args[..2], ["REPLCONF", "ACK"]);
        Some(args[2].parse().unwrap())
    }

    fn request(&mut self) -> Option<String> {
        let mut piece = [0; 1024];
        loop {
            // A replica sends line breaks while it loads a snapshot.
            self.buffer.drain(..self.buffer.iter().take_while(|&&byte| byte == b'\n').count());
            if let Some((request, used)) = reply::parse(&self.buffer, 1 << 20).unwrap() {
                self.buffer.drain(..used);
                let args: Vec<&str> = request.as_array()?.iter().filter_map(|word| word.as_str()).collect();
                return Some(args.join(" "));
            }
            match self.stream.read_some(&mut piece) {
                Ok(0) => return None,
                Ok(count) => self.buffer.extend_from_slice(&piece[..count]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => return None,
                Err(error) => panic!("the replica neither writes nor disconnects: {error}"),
            }
        }
    }
}
