//! One sample in one form, and a connection that runs it.

use super::samples::{KEYS, Mark, Sample};
use crate::support::{DEADLINE, ReadSome};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;
use vedette::base::resp::{Reply, encode, reply};
use vedette::base::stdx::split_args::split_words;

/// Stands for each reply that a closed connection did not deliver.
pub(super) const CLOSED: &str = "closed";
/// A `PING` with this argument follows each case, because not every request has exactly one reply.
const END: &str = "end-of-case";
/// Long enough for most first replies, so that a new connection seldom competes with many handshakes.
const FIRST_REPLY_WAIT: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Alone,
    Pipeline,
    Transaction,
    Script,
}

impl Form {
    pub(super) const ALL: [Form; 4] = [Form::Alone, Form::Pipeline, Form::Transaction, Form::Script];

    pub(super) fn name(self) -> &'static str {
        ["alone", "pipeline", "transaction", "script"][self as usize]
    }

    /// Where writes fail, a write before the sample would hide it.
    pub(super) fn requests(self, sample: &Sample, can_write: bool) -> String {
        let (requests, write) = (&sample.requests, if can_write { "INCR $count; " } else { "" });
        let call = |request| format!("EVAL return(redis.call(unpack(ARGV))) 1 $count {request}");
        match self {
            Form::Alone => requests.clone(),
            Form::Pipeline => format!("{write}GET $count; {requests}; INCR $count; GET $count"),
            Form::Transaction => format!("MULTI; {write}GET $count; {requests}; EXEC"),
            Form::Script => Vec::from_iter(requests.split("; ").map(call)).join("; "),
        }
    }
}

/// Gives one side of one case its own keys, channels and libraries, so that cases can run side by side.
pub(super) struct Names {
    pub(super) tag: &'static str,
    /// All have the same length, because servers truncate the arguments in errors.
    pub(super) id: String,
}

impl Names {
    pub(super) fn encode(&self, requests: &str) -> Vec<u8> {
        let requests = requests.replace('$', &format!("{{{}}}%", self.tag)).replace('%', &self.id);
        let mut bytes = Vec::new();
        for request in requests.split("; ").filter(|request| !request.is_empty()) {
            encode::command(&mut bytes, &split_words(request.as_bytes()).unwrap());
        }
        bytes
    }

    pub(super) fn encode_setup(&self, requests: &str) -> Vec<u8> {
        let used = KEYS.iter().filter(|(key, ..)| requests.contains(key));
        used.flat_map(|(_, setup, _)| self.encode(setup)).collect()
    }

    pub(super) fn encode_reads(&self, requests: &str) -> Vec<u8> {
        let used = KEYS.iter().filter(|(key, ..)| requests.contains(key));
        used.flat_map(|(_, _, reads)| self.encode(reads)).collect()
    }

    pub(super) fn show(&self, reply: &Reply, mark: Mark) -> String {
        show(reply, mark).replace(&self.id, "%")
    }
}

fn show(reply: &Reply, mark: Mark) -> String {
    let varies = matches!(mark, Mark::ValueVaries | Mark::ErrorVaries);
    match reply {
        Reply::Error(text) if mark != Mark::ErrorVaries || !text.contains("ERR ") => format!("-{text}"),
        // The reply of EXEC, whose errors are compared.
        Reply::Array(items) if !varies || items.iter().any(|item| show(item, mark).starts_with('-')) => {
            format!("[{}]", Vec::from_iter(items.iter().map(|item| show(item, mark))).join(", "))
        }
        Reply::Simple(text) if text == "QUEUED" || !varies => format!("+{text}"),
        _ if varies => "value".to_owned(),
        Reply::Bulk(bytes) => format!("\"{}\"", bytes.escape_ascii()),
        Reply::Integer(value) => format!(":{value}"),
        other => format!("{other:?}"),
    }
}

pub(super) struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Connection {
    pub(super) fn open(port: u16) -> Connection {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Connection { stream, input: Vec::new() }
    }

    /// Sends a case. [`Self::finish`] returns its replies.
    pub(super) fn start(port: u16, names: &Names, requests: &str) -> Connection {
        let mut connection = Connection::open(port);
        connection.stream.write_all(&names.encode(requests)).unwrap();
        connection.stream.set_read_timeout(Some(FIRST_REPLY_WAIT)).unwrap();
        let _ = connection.stream.peek(&mut [0]);
        connection.stream.set_read_timeout(Some(DEADLINE)).unwrap();
        // A failure shows as a closed connection when the replies are read.
        let _ = connection.stream.write_all(format!("PING {END}\r\n").as_bytes());
        connection
    }

    pub(super) fn send(&mut self, requests: &[u8]) {
        self.stream.write_all(&[requests, format!("PING {END}\r\n").as_bytes()].concat()).unwrap();
    }

    /// The replies to one [`Self::send`], which must not close the connection.
    pub(super) fn receive(&mut self) -> Vec<Reply> {
        let (replies, is_closed) = self.finish();
        assert!(!is_closed, "the connection was closed after {replies:?}");
        replies
    }

    /// Returns the replies, and whether the connection was closed before the end of the case.
    pub(super) fn finish(&mut self) -> (Vec<Reply>, bool) {
        let (mut replies, mut chunk) = (Vec::new(), [0; 4096]);
        loop {
            while let Some((reply, len)) = reply::parse(&self.input, 1 << 30).unwrap() {
                self.input.drain(..len);
                if reply.as_array().and_then(<[Reply]>::last).unwrap_or(&reply).as_str() == Some(END) {
                    return (replies, false);
                }
                // MONITOR also shows the other cases.
                if !matches!(&reply, Reply::Simple(line) if line.contains(" [") && line.ends_with('"')) {
                    replies.push(reply);
                }
            }
            match self.stream.read_some(&mut chunk) {
                Ok(count @ 1..) => self.input.extend_from_slice(&chunk[..count]),
                Err(error) if error.kind() != ErrorKind::ConnectionReset => {
                    panic!("{error} after {replies:?}")
                }
                _ => return (replies, true),
            }
        }
    }
}
