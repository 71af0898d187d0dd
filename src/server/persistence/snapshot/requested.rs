//! A snapshot that a slot move or a restore asks for. Any snapshot that begins after the request satisfies it.

use crate::base::config::server::ServerConfig;
use crate::base::model::persistence::Persistence as Kind;
use crate::server::persistence::{Persistence, configured_kind};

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

impl Persistence {
    /// Does nothing unless snapshots are this server's persistence.
    pub(crate) fn request_snapshot(&mut self, config: &ServerConfig) {
        let is_needed = configured_kind(config) == Kind::Snapshots;
        self.snapshot.request = if is_needed { Request::Due } else { Request::None };
    }

    /// `None` until the last request is satisfied or has failed.
    pub(crate) fn requested_snapshot_result(&self) -> Option<Result<(), String>> {
        match &self.snapshot.request {
            Request::None => Some(Ok(())),
            Request::Due | Request::Running => None,
            Request::Ended(result) => Some(result.clone()),
        }
    }

    /// Like [`Self::requested_snapshot_result`], but also waits for the AOF base of a replaced data set.
    pub(crate) fn replacement_result(&self) -> Option<Result<(), String>> {
        if self.aof.lacks_base() {
            return self
                .aof
                .has_retry_delay()
                .then(|| Err("the append-only file cannot be rewritten".to_owned()));
        }
        self.requested_snapshot_result()
    }

    pub(crate) fn set_clients_wait(&mut self, clients_wait: bool) {
        self.snapshot.clients_wait = clients_wait;
    }

    /// Also true after the snapshot was cancelled.
    pub(crate) fn is_requested_snapshot_due(&self) -> bool {
        let snapshot = &self.snapshot;
        matches!(snapshot.request, Request::Due | Request::Running)
            && !snapshot.is_walking()
            && !snapshot.scheduled
    }
}
