//! The table that decides what a link does with a request, given the state of its shard.

use crate::base::resp::spec::WRITE;
use crate::proxy::request::{Effect, Request, Step};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShardState {
    Serving,
    /// The master serves reads, but lacks the replicas or the disk for writes.
    ReadOnly,
    /// The link's last attempt to use the master failed, and the sentinels do not report it as down.
    Unreachable,
    /// The sentinels report the master as objectively down.
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Needs no completion record. This includes administrative commands.
    Read,
    Write,
    /// A script, message or EXEC on a plain link, which the server refuses only if it does write.
    PossibleWrite,
    /// PUBLISH or SPUBLISH on an attached link.
    Message,
    /// EVAL or EVALSHA on an attached link. The server refuses it before it can know whether the script writes.
    Script,
    /// FCALL on an attached link.
    Function,
    /// SCRIPT LOAD or SCRIPT FLUSH on an attached link. An asynchronous master refuses only the session for it.
    ScriptCacheChange,
    /// A part of a fan-out whose reply can do without this shard.
    OptionalPart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Pending,
    /// A read-only master has refused the request, or the session for it.
    Refused,
    /// The request has not run, and may wait no longer.
    Expired,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    Send,
    /// Later requests wait for its reply, because after a refusal all of them would have to be sent again.
    SendAlone,
    /// Without a completion record if the server offers that, and otherwise alone.
    SendUnrecorded,
    /// Alone, without a session, and in its `_RO` form if it has one. If that fails, the request is a write again.
    SendAsRead,
    /// The link keeps trying to reach a master.
    Wait,
    /// The fan-out continues without this shard.
    Skip,
    /// The client gets MASTERDOWN.
    Fail,
    /// The client is closed without an error.
    Close,
}

impl RequestKind {
    pub(super) fn of(request: &Request, is_attached: bool) -> Self {
        let details = request.details();
        let may_become_read =
            request.step == Step::Outside && !details.was_tried_as_read && !details.must_stay_on_shard;
        match request.command.name() {
            _ if details.is_optional => Self::OptionalPart,
            _ if request.effect != Effect::Recorded => Self::Read,
            _ if !is_attached && !request.command.has_flag(WRITE) => Self::PossibleWrite,
            _ if request.is_message() => Self::Message,
            "eval" | "evalsha" if may_become_read => Self::Script,
            "fcall" if may_become_read => Self::Function,
            "script|load" | "script|flush" if may_become_read => Self::ScriptCacheChange,
            _ => Self::Write,
        }
    }
}

/// The first matching row decides. `has_other_shards` means that the client can still use the keys of another shard.
pub(super) fn treatment(
    kind: RequestKind,
    state: ShardState,
    progress: Progress,
    has_other_shards: bool,
) -> Treatment {
    use Progress::{Expired, Pending, Refused};
    use RequestKind::{
        Function, Message, OptionalPart, PossibleWrite, Read, Script, ScriptCacheChange, Write,
    };
    use ShardState::{Down, ReadOnly, Serving, Unreachable};
    match (state, kind, progress) {
        // A script can catch the error of a write under EVAL_RO, so that form is the last resort.
        (ReadOnly, Script | Function, Expired) => Treatment::SendAsRead,
        // A direct client gets an error too.
        (ReadOnly, _, Expired) => Treatment::Fail,
        // Closing would also fail the requests for the other shards.
        (_, _, Expired) if has_other_shards => Treatment::Fail,
        // Job workers reconnect after a close, but exit on an error.
        (_, _, Expired) => Treatment::Close,

        (Serving, _, _) => Treatment::Send,

        (ReadOnly, OptionalPart, Refused) => Treatment::Skip,
        (ReadOnly, Message, Refused) => Treatment::SendUnrecorded,
        // FCALL_RO rejects a function that may write before it starts.
        (ReadOnly, Function, Refused) => Treatment::SendAsRead,
        // Repeating it is harmless, so it needs no record.
        (ReadOnly, ScriptCacheChange, Refused) => Treatment::SendAsRead,
        (ReadOnly, Read, _) | (ReadOnly, PossibleWrite | Message | OptionalPart, Pending) => Treatment::Send,
        (ReadOnly, Write | PossibleWrite | Script | Function | ScriptCacheChange, _) => Treatment::SendAlone,

        (Down, OptionalPart, _) => Treatment::Skip,
        (Unreachable | Down, _, _) => Treatment::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{Expired, Pending, Refused};
    use super::RequestKind::{
        Function, Message, OptionalPart, PossibleWrite, Read, Script, ScriptCacheChange, Write,
    };
    use super::ShardState::{Down, ReadOnly, Serving, Unreachable};
    use super::Treatment::{Close, Fail, Send, SendAlone, SendAsRead, SendUnrecorded, Skip, Wait};
    use super::*;
    use crate::base::stdx::time::Instant;
    use crate::proxy::commands::CommandTable;

    const KINDS: [RequestKind; 8] =
        [Read, Write, PossibleWrite, Message, Script, Function, ScriptCacheChange, OptionalPart];

    #[test]
    fn a_read_only_master_serves_all_that_needs_no_write() {
        let expected = [
            [Send, Send, Fail],
            [SendAlone, SendAlone, Fail],
            [Send, SendAlone, Fail],
            [Send, SendUnrecorded, Fail],
            [SendAlone, SendAlone, SendAsRead],
            [SendAlone, SendAsRead, SendAsRead],
            [SendAlone, SendAsRead, Fail],
            [Send, Skip, Fail],
        ];
        for has_other_shards in [false, true] {
            let row =
                |kind| [Pending, Refused, Expired].map(|it| treatment(kind, ReadOnly, it, has_other_shards));
            assert_eq!(KINDS.map(row), expected);
        }
    }

    #[test]
    fn without_a_master_requests_wait_and_get_an_error_only_beside_other_shards() {
        for kind in KINDS {
            let when_down = if kind == OptionalPart { Skip } else { Wait };
            for (state, expected) in [(Serving, Send), (Unreachable, Wait), (Down, when_down)] {
                for (has_other_shards, last) in [(false, Close), (true, Fail)] {
                    let row =
                        [Pending, Refused, Expired].map(|it| treatment(kind, state, it, has_other_shards));
                    assert_eq!(row, [expected, expected, last], "{kind:?}, {state:?}");
                }
            }
        }
    }

    #[test]
    fn the_kind_depends_on_the_command_and_the_link() {
        let commands = CommandTable::new();
        for (line, expected) in [
            ("GET a", [Read, Read]),
            ("EVAL_RO x 0", [Read, Read]),
            ("SET a 1", [Write, Write]),
            ("BLPOP a 0", [Write, Write]),
            ("PUBLISH a 1", [Message, PossibleWrite]),
            ("EVALSHA x 0", [Script, PossibleWrite]),
            ("SCRIPT LOAD x", [ScriptCacheChange, PossibleWrite]),
            ("FCALL f 0", [Function, PossibleWrite]),
        ] {
            let command = commands.classify(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
            let request = Request::new(line.into(), command, 0, Instant::ZERO);
            assert_eq!([true, false].map(|it| RequestKind::of(&request, it)), expected, "{line}");
        }
    }
}
