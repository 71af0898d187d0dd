//! WAITAOF: blocks a client until earlier writes are fsynced locally and on enough replicas.

use super::{Aof, State};
use crate::base::model::Offset;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use bytes::Bytes;

#[derive(Debug)]
struct Wait {
    session: SessionId,
    /// AOF position to wait for.
    position: u64,
    /// Replication offset to wait for.
    offset: Offset,
    local: usize,
    replicas: usize,
    deadline: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Waits(Vec<Wait>);

impl Waits {
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Removes the session's wait. Returns whether it had one.
    pub(crate) fn forget(&mut self, session: SessionId) -> bool {
        let before = self.0.len();
        self.0.retain(|wait| wait.session != session);
        self.0.len() < before
    }

    /// Makes the session's wait time out at the next check. Returns whether it had one.
    pub(crate) fn expire(&mut self, session: SessionId) -> bool {
        let wait = self.0.iter_mut().find(|wait| wait.session == session);
        wait.map(|wait| wait.deadline = Some(Instant::ZERO)).is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(|wait| wait.deadline).min()
    }

    pub(crate) fn take_all(&mut self) -> Vec<SessionId> {
        self.0.drain(..).map(|wait| wait.session).collect()
    }
}

pub(crate) struct WaitRequest {
    local: usize,
    replicas: usize,
    deadline: Option<Instant>,
}

impl WaitRequest {
    /// WAITAOF numlocal numreplicas timeout.
    pub(crate) fn parse(now: Now, argv: &[&[u8]]) -> Result<Self, CommandError> {
        let number = |word: &[u8]| parse_i64(word).ok_or(CommandError::NotInteger);
        let local = number(argv[1])?;
        if !(0..=1).contains(&local) {
            return Err("ERR value is out of range, value must between 0 and 1".into());
        }
        let replicas = usize::try_from(number(argv[2])?).map_err(|_| CommandError::NotPositive)?;
        let timeout = parse_i64(argv[3]).ok_or("ERR timeout is not an integer or out of range")?;
        let timeout = u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?;
        let deadline = (timeout > 0).then(|| now.mono + Duration::from_millis(timeout));
        Ok(WaitRequest { local: local as usize, replicas, deadline })
    }
}

impl Aof {
    fn local_count(&self, cx: &Context, position: u64) -> usize {
        usize::from(self.state == State::On && cx.gate.durable() >= position)
    }

    /// Makes the writer report fsyncs while WAITAOF or a commit may wait for one.
    pub(super) fn update_fsync_watch(&self) {
        self.queue.watch(self.commits_await_fsync || !self.waits.0.is_empty());
    }

    /// Replies to WAITAOF, or blocks the session.
    pub(crate) fn waitaof(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        session: &mut Session,
        request: WaitRequest,
        in_exec: bool,
        out: &mut Writer<'_>,
    ) -> Result<(), CommandError> {
        let WaitRequest { local, replicas, deadline } = request;
        if replication.is_replica() {
            return Err("ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and are not propagated.".into());
        }
        if local > 0 && self.state == State::Off {
            return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".into());
        }
        // Waits for the writes of all clients, which include this session's.
        let (position, offset) = (self.position(), replication.stream().offset());
        let have = (self.local_count(cx, position), replication.count_synced(offset));
        let cannot_block = session.multi.is_some() || in_exec;
        if (have.0 >= local && have.1 >= replicas) || cannot_block {
            out.array(2);
            out.integer(have.0 as i64);
            out.integer(have.1 as i64);
            return Ok(());
        }
        self.waits.0.push(Wait { session: session.id, position, offset, local, replicas, deadline });
        self.queue.watch(true);
        if replicas > 0 {
            replication.want_acknowledgements();
        }
        cx.block(session);
        Ok(())
    }

    /// Replies to clients whose WAITAOF is satisfied or has timed out.
    pub(crate) fn end_waits(&mut self, cx: &mut Context, replication: &Replicator, now: Now) {
        if self.waits.0.is_empty() {
            return;
        }
        let mut waits = std::mem::take(&mut self.waits);
        let mut done = Vec::new();
        waits.0.retain(|wait| {
            let have = (self.local_count(cx, wait.position), replication.count_synced(wait.offset));
            let late = wait.deadline.is_some_and(|deadline| deadline <= now.mono);
            // The AOF was disabled, so the local fsync will never happen.
            let is_unsatisfiable = wait.local > 0 && self.state == State::Off;
            let over = late || is_unsatisfiable || (have.0 >= wait.local && have.1 >= wait.replicas);
            if over {
                done.push((wait.session, have));
            }
            !over
        });
        self.waits = waits;
        self.update_fsync_watch();
        for (session, (local, replicas)) in done {
            cx.unblock(session, Bytes::from(format!("*2\r\n:{local}\r\n:{replicas}\r\n")), None);
        }
    }

    /// The fsynced replication offset of this replica. `None` without a valid AOF.
    pub(crate) fn fsynced_offset(&mut self, durable: u64) -> Option<Offset> {
        (self.state == State::On).then(|| self.synced_offset(durable))
    }
}

#[rustfmt::skip]
pub(crate) const WAITAOF: Command =
    Command::new("waitaof", Exactly(4), BLOCKING,
        "Blocks until earlier writes are fsynced locally and on replicas.")
        .report_with(NO_SCRIPT).report_without(BLOCKING).acl(acl::CONNECTION)
        .docs(DocGroup::Generic, "7.2.0", "O(1)").args("numlocal:int numreplicas:int timeout:int")
        .tips("request_policy:all_shards response_policy:agg_min");
