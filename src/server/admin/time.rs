//! TIME.

use crate::commands::CommandError;
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::Server;
use crate::server::ServerRow;
use crate::session::Session;
use crate::stdx::time::Now;

type Done = Result<(), CommandError>;

fn time(s: &mut Server, _: &mut Session, now: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let us = s.cx.wall_micros(now);
    out.array(2);
    out.bulk_integer((us / 1_000_000) as i64);
    out.bulk_integer((us % 1_000_000) as i64);
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("time", Exactly(1), LOADING | STALE | FAST, "Returns the server time.")
        .docs(DocGroup::Server, "2.6.0", "O(1)").tips("nondeterministic_output")
        .run(time),
];
