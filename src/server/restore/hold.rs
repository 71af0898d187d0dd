//! Keeps clients from the data while the shards switch. Requests wait in their connections at first, and get
//! LOADING if the switch takes long.

use crate::base::model::safeguard::Safeguard;
use crate::base::resp::spec::{READONLY, RUNS_SCRIPT, WRITE};
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::context::Context;
use crate::server::pipeline::admit::{Candidate, Rejection};
use bytes::Bytes;
use std::collections::BTreeSet;

const WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) struct Hold {
    refuses_at: Instant,
    pub(super) sessions: BTreeSet<SessionId>,
}

impl Hold {
    pub(super) fn new(now: Instant) -> Self {
        Hold { refuses_at: now + WAIT_MAX, sessions: BTreeSet::new() }
    }

    #[cold]
    pub(super) fn admit(
        &mut self,
        now: Instant,
        id: SessionId,
        candidate: &Candidate<'_>,
    ) -> Result<(), Rejection> {
        let flags =
            candidate.command.subcommand(candidate.argv).map_or(0, |row| row.spec.flags) | candidate.flags;
        let is_any =
            |names: &[&str]| names.iter().any(|name| candidate.argv[1].eq_ignore_ascii_case(name.as_bytes()));
        let uses_data = match candidate.name {
            "exec" | "function" | "debug" => true,
            "cluster" => is_any(&["countkeysinslot", "getkeysinslot"]),
            _ => flags & (READONLY | WRITE | RUNS_SCRIPT) != 0,
        };
        if !uses_data || !Safeguard::RestoreHold.is_enabled() {
            return Ok(());
        }
        if now >= self.refuses_at {
            return Err(Rejection::Unavailable("LOADING Redis is loading the dataset in memory".into()));
        }
        self.sessions.insert(id);
        Err(Rejection::Held)
    }

    pub(super) fn tick(&mut self, cx: &mut Context, now: Instant) {
        if now >= self.refuses_at {
            self.resume(cx);
        }
    }

    pub(super) fn resume(&mut self, cx: &mut Context) {
        for id in std::mem::take(&mut self.sessions) {
            if let Some(session) = cx.hub.session_mut(id) {
                session.outbox.resume(Bytes::new(), None);
            }
        }
    }
}
