//! DURABILITY: lets a connection opt out of its group's synchronous mode.

use super::Commits;
use crate::base::model::Durability;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::Session;
use crate::data::commands::CommandError;

pub(crate) fn durability(
    commits: &Commits,
    session: &mut Session,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    match argv {
        [_] => {
            let mode = if session.skips_commit { Durability::Async } else { commits.mode };
            out.bulk(mode.name().as_bytes());
            return Ok(());
        }
        [_, mode] if mode.eq_ignore_ascii_case(b"async") => session.skips_commit = true,
        [_, mode] if mode.eq_ignore_ascii_case(b"default") => session.skips_commit = false,
        _ => {
            return Err(
                "ERR DURABILITY takes ASYNC or DEFAULT; the mode of the group is set with SENTINEL SET \
                        NAME durability MODE"
                    .into(),
            );
        }
    }
    out.ok();
    Ok(())
}

#[rustfmt::skip]
pub(crate) const DURABILITY: Command =
    Command::new("durability", AtLeast(1), NO_SCRIPT | LOADING | STALE | FAST | NO_MULTI,
        "Returns the connection's durability mode, or opts out of a synchronous one.")
        .acl(acl::CONNECTION).extension("@connection");
