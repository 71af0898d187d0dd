//! The sentinels' record of this restore. They end a restore that is not renewed, so a killed command is noticed.

use super::Job;
use crate::base::model::restore::{RestoreId, RestoreStatus};
use crate::base::model::status::Status;
use crate::base::stdx::text::one_line;
use crate::client::fleet::{FleetClient, Sent};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// How long the sentinel in use may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Texts go into the Raft log.
const TEXT_BYTES_MAX: usize = 500;

/// Begins the token of a disaster recovery, by which a repeated command recognizes an unfinished one.
pub(super) const RECOVERY_PREFIX: &str = "recovery-";

pub(super) struct Record {
    name: String,
    id: RestoreId,
    /// Why the sentinels refused a renewal.
    refusal: Arc<OnceLock<String>>,
    /// Dropping it ends the renewals.
    _renewing: mpsc::Sender<()>,
}

impl Record {
    /// Every later status of the job's session includes the record, so its slot map is final.
    pub(super) fn begin(job: &mut Job, source: &str, saved: Option<&str>) -> Result<Self, String> {
        let prefix = if job.shared.is_recovery() { RECOVERY_PREFIX } else { "" };
        let (name, token) = (job.options.name.clone(), format!("{prefix}{:032x}", fastrand::u128(..)));
        let method = if job.method.is_atomic { "STAGED" } else { "WRITING" };
        let scope = if job.replaces_all() { "REPLACE" } else { "MERGE" };
        let (source, saved) = (shorten(source), saved.map(shorten));
        let mut args = vec!["SENTINEL", "RESTORE", "BEGIN", &name, &token, method, scope, &source];
        args.extend(saved.as_deref());
        job.session.request(&args).map_err(|failure| failure.message)?;
        let find_id = |status: &Status| restores(status).find(|it| it.token == token).map(|it| it.id);
        let polled = job.session.poll(APPLY_TIMEOUT, |status| find_id(status).is_some());
        let id = find_id(&polled.map_err(|failure| failure.message)?.0)
            .ok_or_else(|| format!("another restore of {name} has begun"))?;

        let (renewing, dropped) = mpsc::channel();
        let record = Record { name, id, refusal: Arc::default(), _renewing: renewing };
        let (mut session, renew, refusal) =
            (job.session.duplicate(), record.args("RENEW"), record.refusal.clone());
        // The main thread may wait for one server for longer than the sentinels wait for a renewal.
        std::thread::spawn(move || {
            while dropped.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Sent::Refused(failure) = session.send(&renew) {
                    refusal.get_or_init(|| failure.message);
                    return;
                }
            }
        });
        Ok(record)
    }

    pub(super) fn id(&self) -> RestoreId {
        self.id
    }

    /// Fails once the sentinels have ended the restore. Another one may be running then.
    pub(super) fn check_open(&self) -> Result<(), String> {
        self.refusal.get().map_or(Ok(()), |reason| Err(format!("the sentinels ended the restore ({reason})")))
    }

    /// `None` if a later restore has replaced it.
    pub(super) fn find<'a>(&self, status: &'a Status) -> Option<&'a RestoreStatus> {
        restores(status).find(|restore| restore.name == self.name && restore.id == self.id)
    }

    pub(super) fn args(&self, action: &str) -> Vec<String> {
        ["SENTINEL", "RESTORE", action, &self.name, &self.id.to_string()].map(str::to_owned).to_vec()
    }

    /// Sends COMMIT, or ABORT or FAIL with a reason.
    pub(super) fn end(
        &self,
        session: &mut FleetClient,
        action: &str,
        reason: Option<&str>,
    ) -> Result<(), String> {
        let mut args = self.args(action);
        args.extend(reason.map(shorten));
        session.request(&Vec::from_iter(args.iter().map(String::as_str))).map_err(|failure| failure.message)
    }
}

fn restores(status: &Status) -> impl Iterator<Item = &RestoreStatus> {
    status.groups.iter().filter_map(|group| group.restore.as_ref())
}

fn shorten(text: &str) -> String {
    let fits = |(at, character): &(usize, char)| at + character.len_utf8() <= TEXT_BYTES_MAX;
    one_line(text).char_indices().take_while(fits).map(|(_, character)| character).collect()
}
