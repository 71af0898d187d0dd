//! A stock server's scan cursor is valid only in that process; another would skip elements without an error. After a
//! change of master the scan therefore starts again. It then repeats elements, which every scan may do.

use crate::base::resp::Argv;
use crate::base::stdx::sha1;
use crate::proxy::commands::encode_request;
use crate::proxy::framing::with_argv;
use crate::proxy::request::Request;
use crate::proxy::scan_cursors::{CursorId, ScanCursors};

/// Each command, and the position of its cursor.
const COMMANDS: [(&str, usize); 4] = [("scan", 1), ("hscan", 2), ("sscan", 2), ("zscan", 2)];

/// Takes any reply of the master of `epoch`.
pub(super) fn note_reply(cursors: &ScanCursors, request: &Request, reply: &[u8], epoch: u64) {
    let Some(index) = command_index(request) else { return };
    // The cursor is the third line, so the elements need not be parsed.
    let lines = reply.strip_prefix(b"*2\r\n$").map(|rest| rest.split(|&byte| byte == b'\n'));
    let Some(next) = lines.and_then(|mut lines| lines.nth(1)).map(<[u8]>::trim_ascii_end) else { return };
    let [used, returned] = [None, Some(next)].map(|cursor| cursor_id(request, index, cursor));
    cursors.advance(used, (next != b"0").then_some(returned), epoch);
}

fn command_index(request: &Request) -> Option<usize> {
    COMMANDS.iter().position(|(name, _)| *name == request.command.name())
}

/// Without `cursor`, that of the request is used.
fn cursor_id(request: &Request, index: usize, cursor: Option<&[u8]>) -> CursorId {
    let position = COMMANDS[index].1;
    with_argv(&request.bytes, |argv| {
        let mut parts = Vec::from_iter(argv.iter().copied().take(position).skip(1));
        parts.extend(cursor.or(argv.get(position).copied()));
        sha1::bytes(&parts.join(&b' '))
    })
}

/// Covers the cursors that came through another proxy.
pub(super) struct PlainScans {
    /// The epoch in which each command was last sent. Scans of single keys often run inside a SCAN.
    epochs: [u64; COMMANDS.len()],
}

impl PlainScans {
    pub(super) fn new(epoch: u64) -> Self {
        PlainScans { epochs: [epoch; COMMANDS.len()] }
    }

    /// Takes a request that is about to be sent to the master of `epoch`.
    pub(super) fn reset_stale_cursor(&mut self, cursors: &ScanCursors, request: &mut Request, epoch: u64) {
        let Some(index) = command_index(request) else { return };
        let is_stale = cursors.take_stale(cursor_id(request, index, None), epoch);
        if std::mem::replace(&mut self.epochs[index], epoch) == epoch && !is_stale {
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
