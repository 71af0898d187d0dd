//! A stock server's scan cursor is valid only in that process; another would skip elements without an error. After a
//! change of master the scan therefore starts again. It then repeats elements, which every scan may do.

use crate::base::resp::Argv;
use crate::proxy::commands::encode_request;
use crate::proxy::framing::with_argv;
use crate::proxy::request::Request;

/// Each command, and the position of its cursor.
const COMMANDS: [(&str, usize); 4] = [("scan", 1), ("hscan", 2), ("sscan", 2), ("zscan", 2)];

pub(super) struct PlainScans {
    /// The epoch in which each command was last sent. Scans of single keys often run inside a SCAN.
    epochs: [u64; COMMANDS.len()],
}

impl PlainScans {
    pub(super) fn new(epoch: u64) -> Self {
        PlainScans { epochs: [epoch; COMMANDS.len()] }
    }

    /// Takes a request that is about to be sent to the master of `epoch`.
    pub(super) fn reset_stale_cursor(&mut self, request: &mut Request, epoch: u64) {
        let Some(index) = COMMANDS.iter().position(|(name, _)| *name == request.command.name()) else {
            return;
        };
        if std::mem::replace(&mut self.epochs[index], epoch) == epoch {
            return;
        }
        request.bytes = with_argv(&request.bytes, |argv| {
            let mut argv = Argv::from_slice(argv);
            if let Some(cursor) =
                argv.get_mut(COMMANDS[index].1).filter(|it| it.iter().all(u8::is_ascii_digit))
            {
                *cursor = b"0";
            }
            encode_request(&argv).into()
        });
    }
}
