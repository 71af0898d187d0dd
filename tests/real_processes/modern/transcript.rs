//! Replays the files in `transcripts/`, which hold commands and the replies that stock servers gave.
//!
//! | Line | Meaning |
//! |---|---|
//! | `peers NAME...` | The servers that answer this file. Vedette must reply as the first one does. |
//! | `directives WORD...` | Arguments for every server. |
//! | `> COMMAND` | The reply must be equal. `2>` uses a second connection. |
//! | `>~ COMMAND` | The lines of the reply may come in any order. |
//! | `>? COMMAND` | The reply is not compared. |
//! | `< REPLY` | Recorded, together with the pushes that precede it. |
//! | `<NAME REPLY` | Recorded from a further peer, where it differs from the first. |
//!
//! `VEDETTE_BLESS=1` records the replies again. `VEDETTE_STORY=TEXT` selects files by name.

use crate::support::ReadSome;
use crate::support::{DEADLINE, Peer, Process};
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use vedette::base::resp::reply::parse;
use vedette::base::stdx::split_args::split_words;

struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Connection { stream, buffer: Vec::new() }
    }

    fn frame(&mut self) -> Vec<u8> {
        loop {
            if let Some((_, used)) = parse(&self.buffer, 1 << 26).expect("a reply") {
                return self.buffer.drain(..used).collect();
            }
            let mut chunk = [0; 16384];
            match self.stream.read_some(&mut chunk) {
                Ok(0) => return b"(closed)".to_vec(),
                read => self.buffer.extend_from_slice(&chunk[..read.expect("the server answers")]),
            }
        }
    }

    fn ask(&mut self, argv: &[Vec<u8>]) -> Vec<u8> {
        let mut request = Vec::new();
        vedette::base::resp::encode::command(&mut request, argv);
        self.stream.write_all(&request).unwrap();
        let is_answered_by_push = argv[0].to_ascii_lowercase().ends_with(b"subscribe");
        let mut reply = Vec::new();
        loop {
            let frame = self.frame();
            reply.extend_from_slice(&frame);
            if frame[0] != b'>' || is_answered_by_push {
                return reply;
            }
        }
    }
}

struct Step {
    /// The comments and the command line, as they stand in the file.
    source: String,
    connection: usize,
    mode: Option<char>,
    argv: Vec<Vec<u8>>,
    /// Pairs of peer name and reply. The first peer has the empty name.
    recorded: Vec<(String, String)>,
}

impl Step {
    fn expected(&self, peer: &str) -> Option<&str> {
        let of = |name: &str| self.recorded.iter().find(|(from, _)| from == name);
        of(peer).or_else(|| of("")).map(|(_, reply)| reply.as_str())
    }
}

struct Transcript {
    path: PathBuf,
    peers: Vec<Peer>,
    directives: Vec<String>,
    steps: Vec<Step>,
}

impl Transcript {
    fn read(path: &Path) -> Self {
        let (mut peers, mut directives, mut steps) = (Vec::new(), Vec::new(), Vec::<Step>::new());
        let mut source = String::new();
        for line in std::fs::read_to_string(path).unwrap().lines() {
            let (head, rest) = line.split_once(' ').unwrap_or((line, ""));
            if let Some(peer) = head.strip_prefix('<') {
                steps.last_mut().expect("a command").recorded.push((peer.to_owned(), rest.to_owned()));
                continue;
            }
            source += &format!("{line}\n");
            let by_name = |name| Peer::ALL.into_iter().find(|peer| peer.name() == name).expect("a peer");
            match head.split_once('>') {
                _ if head.is_empty() || head.starts_with('#') => {}
                _ if head == "peers" => peers = rest.split(' ').map(by_name).collect(),
                _ if head == "directives" => directives = rest.split(' ').map(str::to_owned).collect(),
                Some((connection, mode)) => steps.push(Step {
                    source: std::mem::take(&mut source),
                    connection: usize::from(connection == "2"),
                    mode: mode.chars().next(),
                    argv: split_words(rest.as_bytes()).expect("balanced quotes"),
                    recorded: Vec::new(),
                }),
                None => panic!("{}: unknown line: {line}", path.display()),
            }
        }
        assert!(!peers.is_empty() && !steps.is_empty(), "{} needs peers and commands", path.display());
        Transcript { path: path.to_owned(), peers, directives, steps }
    }

    fn all() -> Vec<Self> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real_processes/modern/transcripts");
        let wanted = std::env::var("VEDETTE_STORY").unwrap_or_default();
        let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let paths = paths.filter(|path| path.file_name().unwrap().to_string_lossy().contains(&wanted));
        let all: Vec<Self> = paths.map(|path| Transcript::read(&path)).collect();
        assert!(!all.is_empty(), "no transcript is named {wanted}");
        all
    }

    fn directives(&self) -> Vec<&str> {
        self.directives.iter().map(String::as_str).collect()
    }

    /// Returns the reply to each step, or `None` where it is not compared.
    fn run(&self, server: &Process) -> Vec<Option<String>> {
        let mut connections = [Connection::open(server.port), Connection::open(server.port)];
        let mut run_step = |step: &Step| {
            let reply = connections[step.connection].ask(&step.argv).escape_ascii().to_string();
            let mut lines: Vec<&str> = reply.split_inclusive("\\r\\n").collect();
            match step.mode {
                Some('?') => return None,
                Some('~') => lines.sort_unstable(),
                _ => {}
            }
            Some(lines.concat())
        };
        self.steps.iter().map(&mut run_step).collect()
    }

    fn differences(&self, peer: &str, server: &Process) -> Vec<String> {
        let replies = self.steps.iter().zip(self.run(server));
        let describe = |(step, reply): (&Step, Option<String>)| {
            let command = step.source.lines().last().unwrap_or_default();
            let expected = step.expected(peer);
            format!("{}: {command}\n  got      {reply:?}\n  recorded {expected:?}", self.path.display())
        };
        replies.filter(|(step, reply)| reply.as_deref() != step.expected(peer)).map(describe).collect()
    }

    fn record(&self) {
        let start = |peer| Process::peer(peer, &self.directives()).expect("recording needs every peer");
        let replies: Vec<_> = self.peers.iter().map(|&peer| self.run(&start(peer))).collect();
        let mut text = String::new();
        for (at, step) in self.steps.iter().enumerate() {
            text += &step.source;
            for (rank, peer) in self.peers.iter().enumerate() {
                match &replies[rank][at] {
                    Some(reply) if rank == 0 => text += &format!("< {reply}\n"),
                    Some(reply) if replies[rank][at] != replies[0][at] => {
                        text += &format!("<{} {reply}\n", peer.name());
                    }
                    _ => {}
                }
            }
        }
        std::fs::write(&self.path, text).unwrap();
    }
}

#[test]
fn vedette_gives_the_recorded_replies() {
    let mut differences = Vec::new();
    for transcript in Transcript::all() {
        let directives = [transcript.directives(), vec!["--redis-compatibility", "latest"]].concat();
        differences.extend(transcript.differences("", &Process::vedette(&directives)));
    }
    assert!(differences.is_empty(), "{} replies differ\n{}", differences.len(), differences.join("\n"));
}

#[test]
fn peers_give_the_recorded_replies() {
    if std::env::var_os("VEDETTE_BLESS").is_some() {
        Transcript::all().iter().for_each(Transcript::record);
    }
    let mut differences = Vec::new();
    for transcript in Transcript::all() {
        for &peer in &transcript.peers {
            if let Some(server) = Process::peer(peer, &transcript.directives()) {
                differences.extend(transcript.differences(peer.name(), &server));
            }
        }
    }
    assert!(differences.is_empty(), "{} replies differ\n{}", differences.len(), differences.join("\n"));
}
