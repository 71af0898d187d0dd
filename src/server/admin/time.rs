//! TIME.

use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::commands::CommandError;

type Done = Result<(), CommandError>;

pub(crate) fn time(us: u64, out: &mut Writer<'_>) -> Done {
    out.array(2);
    out.bulk_integer((us / 1_000_000) as i64);
    out.bulk_integer((us % 1_000_000) as i64);
    Ok(())
}

#[rustfmt::skip]
pub(crate) const TIME: Command =
    Command::new("time", Exactly(1), LOADING | STALE | FAST, "Returns the server time.")
        .docs(DocGroup::Server, "2.6.0", "O(1)").tips("nondeterministic_output");
