//! Handlers for BLPOP and related commands. Each locates the timeout and keys among its arguments.

use super::{BlockingRequest, Done, Kind};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::{Server, ServerRow};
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

fn bmpop(
    kind: Kind,
    s: &mut Server,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let count = parse_i64(argv[2]).and_then(|count| usize::try_from(count).ok()).filter(|&count| count > 0);
    let count = count.ok_or("ERR numkeys should be greater than 0")?;
    // If arguments are missing, the non-blocking command reports the error.
    let keys = argv.get(3..3usize.saturating_add(count)).unwrap_or(&[]);
    s.wait_or_reply(c, now, BlockingRequest { kind, argv, timeout: argv[1], keys }, out)
}

fn blmpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bmpop(Kind::Many("LMPOP"), s, c, now, argv, out)
}

fn bzmpop(s: &mut Server, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    bmpop(Kind::Many("ZMPOP"), s, c, now, argv, out)
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    // As in Redis 7.2, scripts may call these commands, which then do not block.
    Command::new("blpop", AtLeast(3), WRITE | BLOCKING,
        "Pops the first element of the first non-empty list, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::List, "2.0.0", "O(N)").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .run(blpop),
    Command::new("brpop", AtLeast(3), WRITE | BLOCKING,
        "Pops the last element of the first non-empty list, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST).keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::List, "2.0.0", "O(N)").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .run(brpop),
    Command::new("blmove", Exactly(6), WRITE | DENYOOM | BLOCKING,
        "Moves an element between lists, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "6.2.0", "O(1)")
        .args("source:key destination:key1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) timeout:double")
        .run(bmove),
    Command::new("brpoplpush", Exactly(4), WRITE | DENYOOM | BLOCKING,
        "Moves the last element of a list to the head of another, or waits for one.")
        .report_with(NO_SCRIPT).acl(acl::LIST)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE), KeySpec::at(2, RW | INSERT)])
        .docs(DocGroup::List, "2.2.0", "O(1)").args("source:key destination:key1 timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .deprecated("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments")
        .run(bmove),
    Command::new("blmpop", AtLeast(5), WRITE | BLOCKING,
        "Pops elements from the first non-empty list, or waits for one.")
        .acl(acl::LIST).keys(&[KeySpec::counted(2, RW | ACCESS | DELETE)])
        .docs(DocGroup::List, "7.0.0", "O(N+M)")
        .args("timeout:double numkeys:int key:key... where(LEFT|RIGHT) [COUNT=count:int]")
        .run(blmpop),
    Command::new("bzpopmin", AtLeast(3), WRITE | BLOCKING,
        "Pops the lowest member of the first non-empty sorted set, or waits for one.")
        .report_with(NO_SCRIPT | FAST).acl(acl::SORTEDSET)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N))").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .run(bzpopmin),
    Command::new("bzpopmax", AtLeast(3), WRITE | BLOCKING,
        "Pops the highest member of the first non-empty sorted set, or waits for one.")
        .report_with(NO_SCRIPT | FAST).acl(acl::SORTEDSET)
        .keys(&[KeySpec::at(1, RW | ACCESS | DELETE).range(-2, 1, 0)])
        .docs(DocGroup::SortedSet, "5.0.0", "O(log(N))").args("key:key... timeout:double")
        .history(&[("6.0.0", "`timeout` may have parts of a second.")])
        .run(bzpopmax),
    Command::new("bzmpop", AtLeast(5), WRITE | BLOCKING,
        "Pops members from the first non-empty sorted set, or waits for one.")
        .acl(acl::SORTEDSET).keys(&[KeySpec::counted(2, RW | ACCESS | DELETE)])
        .docs(DocGroup::SortedSet, "7.0.0", "O(K)")
        .args("timeout:double numkeys:int key:key... where(MIN|MAX) [COUNT=count:int]")
        .run(bzmpop),
];
