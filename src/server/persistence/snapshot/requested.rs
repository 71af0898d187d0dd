//! A snapshot that a slot move asks for. Any snapshot that begins after the request satisfies it.

use crate::model::persistence::Persistence;
use crate::server::Server;
use crate::stdx::time::Now;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Request {
    #[default]
    None,
    Due,
    Running,
    Ended(Result<(), String>),
}

impl Request {
    pub(super) fn snapshot_began(&mut self) {
        if *self == Request::Due {
            *self = Request::Running;
        }
    }

    pub(super) fn snapshot_ended(&mut self, result: &Result<(), String>) {
        if *self == Request::Running {
            *self = Request::Ended(result.clone());
        }
    }
}

impl Server {
    pub(crate) fn persistence(&self) -> Persistence {
        if self.cx.config.aof.enabled {
            Persistence::Aof
        } else if self.cx.config.save.is_empty() {
            Persistence::None
        } else {
            Persistence::Snapshots
        }
    }

    /// Does nothing unless snapshots are this server's persistence.
    pub(crate) fn request_snapshot(&mut self) {
        let is_needed = self.persistence() == Persistence::Snapshots;
        self.persistence.snapshot.request = if is_needed { Request::Due } else { Request::None };
    }

    /// `None` until the last request is satisfied or has failed.
    pub(crate) fn requested_snapshot_result(&self) -> Option<Result<(), String>> {
        match &self.persistence.snapshot.request {
            Request::None => Some(Ok(())),
            Request::Due | Request::Running => None,
            Request::Ended(result) => Some(result.clone()),
        }
    }

    /// Also starts again after a snapshot was cancelled.
    pub(super) fn begin_requested_snapshot(&mut self, now: Now) {
        let snapshot = &self.persistence.snapshot;
        if matches!(snapshot.request, Request::Due | Request::Running)
            && !snapshot.is_walking()
            && !snapshot.scheduled
            && self.begin_save(now, None).is_ok()
            && let Some(running) = &mut self.persistence.snapshot.running
        {
            running.is_for_move = true;
        }
    }
}
