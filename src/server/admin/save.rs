//! The rows of SAVE, BGSAVE and LASTSAVE.

use crate::resp::command::prelude::*;
use crate::server::ServerRow;
use crate::server::persistence::snapshot;

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("save", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        "Writes a snapshot and waits for it.")
        .docs(DocGroup::Server, "1.0.0", "O(N)")
        .run(snapshot::save),
    Command::new("bgsave", AtLeast(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Writes a snapshot.")
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("[SCHEDULE@3.2.2]")
        .history(&[("3.2.2", "`SCHEDULE`.")])
        .run(snapshot::bgsave),
    Command::new("lastsave", Exactly(1), LOADING | STALE | FAST,
        "Returns the time of the last successful save.")
        .acl(acl::ADMIN | acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(1)").tips("nondeterministic_output")
        .run(snapshot::lastsave),
];
