//! The reply to `PSYNC ? -1`: the snapshot's position, and then the RDB file without its framing.

use super::snapshot::MARK_BYTES;
use crate::base::model::Offset;
use crate::base::stdx::text::one_line;
use std::io::{self, ErrorKind, Read};

const LINE_BYTES_MAX: usize = 1024;
const CHUNK_BYTES: usize = 64 * 1024;

/// Reading it yields the RDB file.
pub struct Transfer<R> {
    pub replid: String,
    pub offset: Offset,
    from: R,
    buffer: Vec<u8>,
    end: End,
}

enum End {
    /// The line that announces the end has not been read.
    Unknown,
    /// This many bytes are left.
    After(u64),
    Mark(Vec<u8>),
}

impl<R: Read> Transfer<R> {
    /// Returns as soon as the server has begun the snapshot. The inner error is the server's error reply.
    pub fn begin(from: R) -> io::Result<Result<Self, String>> {
        let mut transfer =
            Transfer { replid: String::new(), offset: 0, from, buffer: Vec::new(), end: End::Unknown };
        let line = transfer.line()?;
        if let Some(error) = line.strip_prefix('-') {
            return Ok(Err(error.to_owned()));
        }
        let mut words = line.strip_prefix("+FULLRESYNC ").unwrap_or_default().split(' ');
        let (Some(replid), Some(Ok(offset))) = (words.next(), words.next().map(str::parse::<Offset>)) else {
            return Err(unexpected(&line));
        };
        (transfer.replid, transfer.offset) = (replid.to_owned(), offset);
        Ok(Ok(transfer))
    }

    /// Skips the empty lines that a server sends while it prepares the snapshot.
    fn line(&mut self) -> io::Result<String> {
        loop {
            match self.buffer.iter().position(|&byte| byte == b'\n') {
                Some(end) => {
                    let line: Vec<u8> = self.buffer.drain(..=end).collect();
                    if !line.trim_ascii().is_empty() {
                        return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                    }
                }
                None if self.buffer.len() > LINE_BYTES_MAX => return Err(unexpected("a very long line")),
                None => self.fill()?,
            }
        }
    }

    fn read_end(&mut self) -> io::Result<End> {
        let line = self.line()?;
        match (line.strip_prefix("$EOF:"), line.strip_prefix('$').map(str::parse::<u64>)) {
            (Some(mark), _) if mark.len() == MARK_BYTES => Ok(End::Mark(mark.into())),
            (_, Some(Ok(length))) => Ok(End::After(length)),
            _ => Err(unexpected(&line)),
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let filled = self.buffer.len();
        self.buffer.resize(filled + CHUNK_BYTES, 0);
        let read = self.from.read(&mut self.buffer[filled..]);
        self.buffer.truncate(filled + read.as_ref().map_or(0, |count| *count));
        match read? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
            _ => Ok(()),
        }
    }
}

impl<R: Read> Read for Transfer<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let available = match &self.end {
                End::Unknown => {
                    self.end = self.read_end()?;
                    continue;
                }
                End::After(0) => return Ok(0),
                End::After(left) => self.buffer.len().min(usize::try_from(*left).unwrap_or(usize::MAX)),
                // The server sends nothing after the mark, so it can only be at the end of the buffer.
                End::Mark(mark) if self.buffer.ends_with(mark) => {
                    self.end = End::After((self.buffer.len() - MARK_BYTES) as u64);
                    continue;
                }
                End::Mark(_) => self.buffer.len().saturating_sub(MARK_BYTES),
            };
            if available == 0 {
                self.fill()?;
                continue;
            }
            let count = available.min(out.len());
            out[..count].copy_from_slice(&self.buffer[..count]);
            self.buffer.drain(..count);
            if let End::After(left) = &mut self.end {
                *left -= count as u64;
            }
            return Ok(count);
        }
    }
}

fn unexpected(line: &str) -> io::Error {
    let shown: String = one_line(line).chars().take(100).collect();
    io::Error::new(ErrorKind::InvalidData, format!("unexpected reply to PSYNC: {shown}"))
}
