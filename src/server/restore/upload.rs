//! `VEDETTE RESTORE`: receives the data of a restore. Nothing here changes the live data set.

use super::job::{Job, Stage, Summary};
use super::{Current, File, Restore};
use crate::base::model::persistence::Persistence;
use crate::base::model::restore::RestoreId;
use crate::base::resp::Writer;
use crate::base::session::Session;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::Now;
use crate::data::commands::{CommandError, CommandResult};
use crate::data::rdb::LoadOptions;
use crate::data::store::eviction::Policy;
use crate::server::context::Context;
use crate::server::function::Functions;
use crate::server::memory::evict::policy_of;
use crate::server::persistence::configured_kind;
use crate::server::supervision::state::commands::number_at;
use crate::server::{Action, Level};
use bytes::Bytes;

/// Above this, the reply to DATA waits until half of it is consumed.
const QUEUED_BYTES_MAX: usize = 4 << 20;

pub(crate) struct MemoryUse {
    pub used_bytes: u64,
    /// What would remain without keys.
    pub empty_bytes: u64,
}

pub(crate) enum Request<'a> {
    Begin(RestoreId),
    Data(RestoreId, &'a [u8]),
    Finish(RestoreId),
    Status,
}

impl<'a> Request<'a> {
    /// `args` follow `VEDETTE RESTORE`.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, CommandError> {
        let is = |index: usize, word: &str| args[index].eq_ignore_ascii_case(word.as_bytes());
        Ok(match args.len() {
            1 if is(0, "STATUS") => Request::Status,
            2 if is(0, "FINISH") => Request::Finish(number_at(args, 1)?),
            3 if is(0, "DATA") => Request::Data(number_at(args, 1)?, args[2]),
            3 if is(0, "BEGIN") && is(2, "REPLACE") => Request::Begin(number_at(args, 1)?),
            _ => {
                return Err(
                    "ERR expected VEDETTE RESTORE BEGIN id REPLACE, DATA id bytes, FINISH id or STATUS"
                        .into(),
                );
            }
        })
    }
}

impl Restore {
    pub(crate) fn begin_upload(
        &mut self,
        cx: &mut Context,
        memory: &MemoryUse,
        now: Now,
        id: RestoreId,
        options: LoadOptions,
    ) -> CommandResult {
        // A second upload under one ID could replace data that the sentinels are committing.
        if self.ended == Some(id) || self.current.as_ref().is_some_and(|current| current.id >= id) {
            return Err(CommandError::Text(format!(
                "ERR restore {id} has already begun or ended; start a new one"
            )));
        }
        if self.holds_clients() {
            return Err("TRYAGAIN the previous restore has not finished on this server".into());
        }
        let policy = policy_of(&cx.config.memory);
        let stage = Stage {
            id,
            is_persistent: configured_kind(&cx.config) != Persistence::None,
            options,
            now_ms: now.wall.as_millis(),
            hides_keys: cx.config.stock.hides_user_data,
            max_bytes: Some(cx.config.memory.max_bytes).filter(|max| *max > 0).unwrap_or(u64::MAX),
            may_evict_any_key: policy != Policy::NoEviction && !policy.is_volatile(),
            used_bytes: memory.used_bytes.saturating_sub(self.staging_bytes()),
            empty_bytes: memory.empty_bytes,
        };
        cx.actions.extend([Job::Discard, Job::Stage(Box::new(stage))].map(Action::Restore));
        self.current = Some(Current::new(id, false, File::Receiving));
        Ok(())
    }

    fn check_receiving(&self, id: RestoreId) -> CommandResult {
        match self.current.as_ref().filter(|current| current.id == id).map(|current| &current.file) {
            Some(File::Receiving) => Ok(()),
            Some(File::Missing(why)) => Err(CommandError::Text(format!("ERR {why}"))),
            _ => Err(CommandError::Text(format!(
                "ERR restore {id} is not being received; `vedette status` shows whether it was aborted"
            ))),
        }
    }

    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        id: RestoreId,
        chunk: &[u8],
        out: &mut Writer<'_>,
    ) -> CommandResult {
        self.check_receiving(id)?;
        self.queued_bytes += chunk.len();
        cx.actions.push(Action::Restore(Job::Data(Bytes::copy_from_slice(chunk))));
        if self.queued_bytes > QUEUED_BYTES_MAX {
            self.senders.push(session.id);
            cx.block(session);
        } else {
            out.ok();
        }
        Ok(())
    }

    pub(crate) fn consumed(&mut self, cx: &mut Context, bytes: usize) {
        self.queued_bytes -= bytes;
        if self.queued_bytes <= QUEUED_BYTES_MAX / 2 {
            self.senders.drain(..).for_each(|id| cx.unblock(id, Bytes::from_static(b"+OK\r\n"), None));
        }
    }

    pub(crate) fn finish_upload(&self, cx: &mut Context, id: RestoreId) -> CommandResult {
        self.check_receiving(id)?;
        cx.actions.push(Action::Restore(Job::Finish));
        Ok(())
    }

    pub(crate) fn staged(&mut self, cx: &mut Context, id: RestoreId, result: Result<Summary, String>) {
        let is_awaited = |current: &&mut Current| current.id == id && matches!(current.file, File::Receiving);
        let Some(current) = self.current.as_mut().filter(is_awaited) else { return };
        let checked = result.and_then(|summary| match Functions::check(cx, &summary.functions) {
            Ok(()) => Ok(summary),
            Err(why) => {
                Err(format!("a function library does not load ({why}); --match '*' restores only the keys"))
            }
        });
        match checked {
            Ok(summary) => {
                cx.log(Level::Info, format!("restore {id}: {} keys are staged", summary.keys));
                (current.file, current.summary) = (File::Staged, summary);
            }
            Err(why) => {
                cx.log(Level::Warning, format!("restore {id} cannot be staged: {why}"));
                cx.actions.push(Action::Restore(Job::Discard));
                current.file = File::Missing(one_line(&why).into_owned());
            }
        }
    }
}
