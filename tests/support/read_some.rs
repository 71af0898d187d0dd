//! Socket reads that survive signals.

use std::io::{ErrorKind, Read, Result};

pub(crate) trait ReadSome: Read {
    /// Like `read`, but repeats an interrupted call. The kernel does not restart a read that has a timeout,
    /// and the child process of any other test can interrupt it with SIGCHLD.
    fn read_some(&mut self, buffer: &mut [u8]) -> Result<usize> {
        loop {
            match self.read(buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl<R: Read> ReadSome for R {}
