//! A server's part in an all-or-nothing restore (P19); see `docs/internals/proxy-and-archive.md#the-all-or-nothing-restore`.
//!
//! No client reaches the data between the switch and the end of the restore. Switching twice therefore gives the
//! same data, and the staged file is the only state that must survive a restart.
//!
//! Servers up to 0.4.0 could also stage a file for a merge. It is still loaded as one, because a replacement would
//! delete keys.

mod hold;
pub mod job;
pub(crate) mod upload;

use crate::base::model::Epoch;
use crate::base::model::restore::{RestoreId, ServerPhase, ServerReport};
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::{CommandError, CommandResult};
use crate::data::rdb::{Dialect, LoadOptions};
use crate::server::context::Context;
use crate::server::function::Functions;
use crate::server::persistence::Persistence;
use crate::server::pipeline::admit::{Candidate, Rejection};
use crate::server::{Action, Level};
use hold::Hold;
use job::{DataSet, Job, LinkedBase, Load, Summary};

const SAVE_RETRY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Restore {
    current: Option<Current>,
    hold: Option<Hold>,
    /// The last restore that the sentinels have ended. It stays current until its load is over.
    ended: Option<RestoreId>,
    queued_bytes: usize,
    /// Sessions that wait for room in the queue.
    senders: Vec<SessionId>,
    staging_meter: Option<fn() -> u64>,
}

struct Current {
    id: RestoreId,
    merges: bool,
    file: File,
    summary: Summary,
    data: Data,
    /// The master of this epoch must switch.
    switch_in: Option<Epoch>,
    has_temporary_base: bool,
}

enum File {
    Receiving,
    Staged,
    Missing(String),
}

/// What the keyspace holds.
#[derive(PartialEq, Eq)]
enum Data {
    /// The old data, or data from a restart or a full sync, which may be either.
    Unknown,
    Loading,
    Saving {
        requested_at: Instant,
        error: Option<String>,
    },
    Saved,
}

impl Current {
    fn new(id: RestoreId, merges: bool, file: File) -> Self {
        Current {
            id,
            merges,
            file,
            summary: Summary::default(),
            data: Data::Unknown,
            switch_in: None,
            has_temporary_base: false,
        }
    }

    fn save(&mut self, cx: &Context, persistence: &mut Persistence, now: Instant) {
        persistence.request_snapshot(&cx.config);
        persistence.aof_mut().clear_retry_delay();
        self.data = Data::Saving { requested_at: now, error: None };
    }
}

impl Restore {
    /// The data files may already be the restored ones, so clients wait until the sentinels have decided.
    pub(crate) fn recover(&mut self, now: Instant, id: RestoreId, merges: bool) {
        self.current = Some(Current::new(id, merges, File::Staged));
        self.hold = Some(Hold::new(now));
    }

    pub(crate) fn set_staging_meter(&mut self, meter: fn() -> u64) {
        self.staging_meter = Some(meter);
    }

    /// Memory that `maxmemory` excludes, so that staging evicts no live key.
    pub(crate) fn staging_bytes(&self) -> u64 {
        self.queued_bytes as u64 + self.staging_meter.map_or(0, |meter| meter())
    }

    #[inline]
    pub(crate) fn holds_clients(&self) -> bool {
        self.hold.is_some()
    }

    #[inline]
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        id: SessionId,
        candidate: &Candidate<'_>,
    ) -> Result<(), Rejection> {
        self.hold.as_mut().map_or(Ok(()), |hold| hold.admit(now, id, candidate))
    }

    pub(crate) fn is_holding(&self, id: SessionId) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.sessions.contains(&id))
    }

    pub(crate) fn is_staged(&self, id: RestoreId) -> bool {
        self.current.as_ref().is_some_and(|current| current.id == id && matches!(current.file, File::Staged))
    }

    /// Handles `VEDETTE SWITCH`. Returns whether the data set is already the restored one.
    pub(crate) fn order_switch(
        &mut self,
        now: Instant,
        id: RestoreId,
        epoch: Epoch,
    ) -> Result<bool, CommandError> {
        self.check_order(id)?;
        let missing = || Current::new(id, false, File::Missing("it has not received the backup".to_owned()));
        let current = self.current.get_or_insert_with(missing);
        current.switch_in = current.switch_in.max(Some(epoch));
        self.hold.get_or_insert_with(|| Hold::new(now));
        Ok(current.data != Data::Unknown)
    }

    fn check_order(&self, id: RestoreId) -> CommandResult {
        let is_stale =
            self.ended == Some(id) || self.current.as_ref().is_some_and(|current| current.id != id);
        if is_stale {
            Err(CommandError::Text(format!("ERR restore {id} is not the current one")))
        } else {
            Ok(())
        }
    }

    /// The restore that the master of `epoch` must switch to.
    pub(crate) fn due_switch(&self, epoch: Epoch) -> Option<RestoreId> {
        let current = self.current.as_ref()?;
        let is_due = current.switch_in == Some(epoch) && current.data == Data::Unknown;
        (is_due && self.is_staged(current.id)).then_some(current.id)
    }

    /// Leaves the keyspace empty until [`Self::install`]. No snapshot may be running.
    pub(crate) fn begin_load(&mut self, cx: &mut Context, now: Now, options: LoadOptions) {
        let Some(current) = &mut self.current else { return };
        current.data = Data::Loading;
        self.hold.get_or_insert_with(|| Hold::new(now.mono));
        let mut base = options.empty_keyspace();
        if current.merges {
            base.inherit(&cx.keyspace, (now.wall.as_millis() / 1000) as u32);
            std::mem::swap(&mut base, &mut cx.keyspace);
        } else {
            cx.keyspace.clear_all();
        }
        let may_link_base = !current.merges && cx.config.aof.enabled && cx.config.aof.rdb_preamble;
        let load = Load { may_link_base, base, old: cx.keyspace.take_garbage(), options };
        cx.log(Level::Warning, format!("restore {}: switching to the staged data", current.id));
        cx.actions.push(Action::Restore(Job::Load(Box::new(load))));
    }

    pub(crate) fn install(
        &mut self,
        cx: &mut Context,
        persistence: &mut Persistence,
        functions: &mut Functions,
        now: Instant,
        data: DataSet,
    ) {
        let Some(current) = &mut self.current else { return };
        let loaded = data.loaded;
        if !current.merges {
            functions.replace_all(cx, &loaded.functions);
        }
        cx.keyspace.replace_data(loaded.keyspace);
        // A part of a cluster's backup may hold newer types than its version says.
        current.has_temporary_base = data.linked_base.is_some_and(|base| {
            base == LinkedBase::Temporary || !Dialect::Redis10.holds(cx.keyspace.format_needs())
        });
        cx.metrics.stats.dirty += current.summary.keys.max(1);
        cx.log(
            Level::Info,
            format!("restore {}: the data set has {} keys", current.id, cx.keyspace.total_len()),
        );
        current.save(cx, persistence, now);
    }

    /// The master's stream states that the data at this offset is the restored one.
    pub(crate) fn confirm(
        &mut self,
        cx: &Context,
        persistence: &mut Persistence,
        now: Instant,
        id: RestoreId,
    ) {
        if let Some(current) = self.current.as_mut().filter(|it| it.id == id && it.data == Data::Unknown) {
            self.hold.get_or_insert_with(|| Hold::new(now));
            current.save(cx, persistence, now);
        }
    }

    pub(crate) fn on_full_sync(&mut self) {
        if let Some(current) = &mut self.current {
            current.data = Data::Unknown;
        }
    }

    /// Handles `VEDETTE ENDRESTORE`.
    pub(crate) fn order_end(&mut self, cx: &mut Context, persistence: &mut Persistence, id: RestoreId) {
        let Some(current) = self.current.as_ref().filter(|current| current.id == id) else { return };
        self.ended = Some(id);
        if current.data != Data::Loading {
            if current.has_temporary_base && cx.config.aof.enabled {
                persistence.aof_mut().schedule_rewrite();
            }
            self.current = None;
            self.hold.take().into_iter().for_each(|mut hold| hold.resume(cx));
            cx.actions.push(Action::Restore(Job::Discard));
            cx.log(Level::Info, format!("restore {id} has ended"));
        }
    }

    pub(crate) fn tick(
        &mut self,
        cx: &mut Context,
        persistence: &mut Persistence,
        now: Instant,
        is_supervised: bool,
    ) {
        persistence.set_clients_wait(self.holds_clients());
        let Some(current) = &mut self.current else { return };
        if let Some(hold) = &mut self.hold {
            hold.tick(cx, now);
        }
        if let Data::Saving { requested_at, error } = &mut current.data {
            match persistence.replacement_result() {
                None => {}
                // Until the old data is freed, it would cause the eviction of restored keys.
                Some(Ok(())) if cx.config.memory.max_bytes > 0 && cx.keyspace.is_freeing() => {}
                Some(Ok(())) => current.data = Data::Saved,
                Some(Err(why)) => {
                    *error = Some(why);
                    if now.since(*requested_at) >= SAVE_RETRY {
                        *requested_at = now;
                        persistence.request_snapshot(&cx.config);
                    }
                }
            }
        }
        let id = current.id;
        if self.ended == Some(id) || !is_supervised {
            self.order_end(cx, persistence, id);
        }
    }

    /// The [`ServerReport`] as JSON.
    pub(crate) fn report(&self) -> Option<String> {
        let Current { id, file, summary, data, .. } = self.current.as_ref()?;
        let (phase, error) = match (data, file) {
            (Data::Unknown, File::Receiving) => (ServerPhase::Receiving, None),
            (Data::Unknown, File::Staged) => (ServerPhase::Staged, None),
            (Data::Unknown, File::Missing(why)) => (ServerPhase::Failed, Some(why.clone())),
            (Data::Loading, _) => (ServerPhase::Loading, None),
            (Data::Saving { error, .. }, _) => (ServerPhase::Saving, error.clone()),
            (Data::Saved, _) => (ServerPhase::Switched, None),
        };
        let report = ServerReport {
            id: *id,
            phase,
            holds_clients: self.holds_clients(),
            keys: summary.keys,
            expired: summary.expired,
            libraries: summary.functions.len() as u64,
            memory_bytes: summary.memory_bytes,
            error,
        };
        serde_json::to_string(&report).ok()
    }
}
