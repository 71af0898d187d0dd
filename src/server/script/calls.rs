//! Commands called by scripts: their lookup, and the checks and bookkeeping around their execution.

use super::channel::ScriptResponse;
use super::sandbox::MEMORY_BYTES_MAX;
use super::{Exchange, Run};
use crate::base::model::cluster::Slot;
use crate::base::resp::{Argv, Writer};
use crate::server::common::table::{CommandId, LookupError, Table};
use crate::server::context::Context;
use crate::server::pipeline::admit::{Origin, ScriptState};
use crate::server::pipeline::renames::Renames;

/// Reply buffer capacity retained between calls.
const REPLY_BYTES_KEPT: usize = 16 << 10;

/// Finds a script's command, restores its original name in `argv`, and checks its arity.
#[inline]
pub(crate) fn find_command(
    table: &Table,
    renames: &Renames,
    argv: &mut [&[u8]],
) -> Result<CommandId, &'static str> {
    const UNKNOWN: &str = "ERR Unknown Redis command called from script";
    let is_enabled = renames.translate(argv);
    let id = table.find(argv[0]).filter(|_| is_enabled).ok_or(UNKNOWN)?;
    match table.takes(id, argv) {
        Ok(()) => Ok(id),
        Err(LookupError::Arity(..)) => Err("ERR Wrong number of args calling Redis command from script"),
        Err(LookupError::UnknownSubcommand) => Err(UNKNOWN),
    }
}

impl Run {
    pub(crate) fn origin(&self) -> Origin {
        Origin::Script(ScriptState {
            is_read_only: self.read_only,
            allows_oom: self.allow_oom,
            is_replayed: self.obeys,
            has_written: self.wrote,
        })
    }

    /// Checks the slot of a command against the slots that the script has used.
    pub(crate) fn check_slot(&mut self, slot: Option<Slot>) -> Result<(), &'static str> {
        if self.is_single_slot && slot.is_some_and(|slot| *self.slot.get_or_insert(slot) != slot) {
            return Err("ERR Script attempted to access keys that do not hash to the same slot");
        }
        Ok(())
    }

    /// Reuses `reply` for the reply to the next command.
    #[inline]
    pub(crate) fn reply_writer<'a>(&self, reply: &'a mut Vec<u8>) -> Writer<'a> {
        reply.clear();
        reply.shrink_to(REPLY_BYTES_KEPT);
        Writer::with_room(reply, self.speaker.protocol, MEMORY_BYTES_MAX)
    }

    /// `redis.acl_check_cmd`: checks permissions without writing to the ACL log.
    pub(crate) fn check_acl(&self, cx: &Context, renames: &Renames, argv: &[Vec<u8>]) -> ScriptResponse {
        let mut argv: Argv<'_> = argv.iter().map(Vec::as_slice).collect();
        let is_enabled = renames.translate(&mut argv);
        let Some(id) = cx.table.find(argv[0]).filter(|_| is_enabled) else {
            return refused("ERR Invalid command passed to redis.acl_check_cmd()");
        };
        if cx.config.compatibility.has_latest_forms() && cx.table.takes(id, &argv).is_err() {
            return refused("ERR Wrong number of args for redis.acl_check_cmd()");
        }
        let allowed = cx.hub.auth.acl.user(&self.speaker.user).is_some_and(|user| {
            user.is_unlimited() || {
                let keys = cx.table.entry(id).command.key_positions(&argv);
                let index = crate::base::session::acl::catalogue::of_request(&argv);
                user.check(index, &argv, keys, cx.hub.db_context(&self.speaker)).is_none()
            }
        });
        if allowed { ScriptResponse::Yes } else { ScriptResponse::No }
    }
}

impl Exchange {
    /// Replies with an error, and counts the command like a rejected client command.
    pub(crate) fn reject(&mut self, cx: &mut Context, text: &str) {
        self.refuse(text);
        cx.metrics.stats.error(text);
        let argv = self.words.argv();
        if let Some(id) = argv.first().and_then(|name| cx.table.find(name)) {
            cx.metrics.stats.calls[cx.table.slot(id, &argv)].rejected += 1;
        }
    }
}

fn refused(text: &str) -> ScriptResponse {
    ScriptResponse::Refused(text.to_owned())
}
