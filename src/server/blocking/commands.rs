//! Handlers for BLPOP and related commands. Each locates the timeout and keys among its arguments.

use super::{BlockingRequest, Done, Kind};
use crate::resp::Writer;
use crate::resp::spec::{Arity, BLOCKING, CommandSpec, DENYOOM, Flags, KEY_1_2, Keys, NO_KEYS, WRITE};
use crate::server::{Server, ServerCommand};
use crate::session::Session;
use crate::stdx::number::parse_i64;
use crate::stdx::time::Now;

fn bpop(kind: Kind, s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let last = argv.len() - 1;
    s.wait_or_reply(c, now, BlockingRequest { kind, argv, timeout: argv[last], keys: &argv[1..last] }, out)
}

fn blpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bpop(Kind::Pop("LPOP"), s, c, now, argv, out)
}

fn brpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bpop(Kind::Pop("RPOP"), s, c, now, argv, out)
}

fn bzpopmin(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bpop(Kind::ZPop("ZPOPMIN"), s, c, now, argv, out)
}

fn bzpopmax(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bpop(Kind::ZPop("ZPOPMAX"), s, c, now, argv, out)
}

/// BLMOVE and BRPOPLPUSH.
fn bmove(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let timeout = argv[argv.len() - 1];
    s.wait_or_reply(c, now, BlockingRequest { kind: Kind::Move, argv, timeout, keys: &argv[1..2] }, out)
}

fn many(kind: Kind, s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let count = parse_i64(argv[2]).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
    let count = count.ok_or("ERR numkeys should be greater than 0")?;
    // If arguments are missing, the non-blocking command reports the error.
    let keys = argv.get(3..3usize.saturating_add(count)).unwrap_or(&[]);
    s.wait_or_reply(c, now, BlockingRequest { kind, argv, timeout: argv[1], keys }, out)
}

fn blmpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    many(Kind::Many("LMPOP"), s, c, now, argv, out)
}

fn bzmpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    many(Kind::Many("ZMPOP"), s, c, now, argv, out)
}

const fn row(
    name: &'static str,
    arity: Arity,
    flags: Flags,
    keys: Keys,
    category: &'static str,
    handler: crate::server::Handler,
) -> ServerCommand {
    let summary = "Blocking variant of the command without the B prefix. Waits for data until the timeout.";
    ServerCommand {
        spec: CommandSpec { name, arity, flags: WRITE | BLOCKING | flags, keys, category, summary },
        handler,
    }
}

const ALL_BUT_LAST: Keys = Keys { first: 1, last: -2, step: 1 };

use Arity::{AtLeast, Exactly};
pub const COMMANDS: &[ServerCommand] = &[
    row("blpop", AtLeast(3), 0, ALL_BUT_LAST, "@list", blpop),
    row("brpop", AtLeast(3), 0, ALL_BUT_LAST, "@list", brpop),
    row("blmove", Exactly(6), DENYOOM, KEY_1_2, "@list", bmove),
    row("brpoplpush", Exactly(4), DENYOOM, KEY_1_2, "@list", bmove),
    row("blmpop", AtLeast(5), 0, NO_KEYS, "@list", blmpop),
    row("bzpopmin", AtLeast(3), 0, ALL_BUT_LAST, "@sortedset", bzpopmin),
    row("bzpopmax", AtLeast(3), 0, ALL_BUT_LAST, "@sortedset", bzpopmax),
    row("bzmpop", AtLeast(5), 0, NO_KEYS, "@sortedset", bzmpop),
];
