//! Follows a requested switchover through status snapshots, and words its outcome. The command line and the status
//! page share it.

use super::Address;
use super::event::{Event, EventKind};
use super::event_cursor::EventCursor;
use super::incident::Incident;
use super::incident_summary::{self, Naming};
use super::status::{GroupStatus, Status};
use crate::base::model::problems::ProblemKind;
use crate::base::model::situation::Situation;
use crate::base::model::status::ReportedRole;
use std::time::Duration;

/// If the master is down, an attempt that was aborted in favour of a new one is retried within this time.
const RETRY_GRACE: Duration = Duration::from_secs(2);
/// With FORCE, an abort that was already in flight may be reported first, and reaching the servers takes
/// time.
const FORCE_GRACE: Duration = Duration::from_secs(5);
/// Replicas normally follow the new master within this time.
const NOTICE_AFTER: Duration = Duration::from_secs(3);
/// The situation of a group whose master the sentinels have not adopted.
const UNKNOWN_MASTER: Situation = Situation::Problem(ProblemKind::MasterWrongRole);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    /// The new master serves, but its replicas are late. The text says so.
    AwaitsReplicas(String),
    Done,
    /// The text has the reason, and says which server is the master.
    Aborted(String),
}

pub(crate) struct Watcher {
    name: String,
    old_master: Address,
    is_forced: bool,
    /// Reinstalled sentinels wait for an absent member. With `--force` they adopt the master, which emits no event.
    adopts_master: bool,
    cursor: EventCursor,
    has_switched: bool,
    /// When to report failure, and the reason. Cleared if another attempt starts first.
    aborted: Option<(Duration, String)>,
}

impl Watcher {
    /// `before` and its `group` predate the request.
    pub(crate) fn new(before: &Status, group: &GroupStatus, is_forced: bool) -> Self {
        Watcher {
            name: group.name.clone(),
            old_master: group.master.address.clone(),
            is_forced,
            adopts_master: group.situation == UNKNOWN_MASTER && group.master.role == ReportedRole::Master,
            cursor: EventCursor::from_now(before),
            has_switched: false,
            aborted: None,
        }
    }

    /// `group` is from `status`, and `elapsed` counts from the request.
    pub(crate) fn observe(&mut self, status: &Status, group: &GroupStatus, elapsed: Duration) -> Progress {
        for event in self.cursor.take_new(status).into_iter().filter(|event| event.group == group.name) {
            if event.kind == EventKind::Reconfirmed {
                return Progress::Done;
            }
            self.note(event, elapsed);
        }
        let master = &group.master.address;
        if let Some((_, reason)) = self.aborted.as_ref().filter(|(at, _)| *at <= elapsed) {
            // The reason may be that the master is down, and a later failover may have replaced it already.
            let result = match *master == self.old_master {
                true => "the master did not change".to_owned(),
                false => format!("a later failover has made {master} the master"),
            };
            return Progress::Aborted(format!("the failover was aborted: {reason}; {result}"));
        }
        // The status holds only the newest events, so a large group can displace `+switch-master`.
        self.has_switched |= *master != self.old_master;
        let is_adopted = self.adopts_master
            && group.situation != UNKNOWN_MASTER
            && group.master.role == ReportedRole::Master;
        if (self.has_switched || is_adopted) && group.failover.is_none() {
            Progress::Done
        } else if self.has_switched && elapsed > NOTICE_AFTER {
            Progress::AwaitsReplicas(format!("{master} is the master; waiting for the replicas to follow it"))
        } else {
            Progress::Running
        }
    }

    fn note(&mut self, event: &Event, elapsed: Duration) {
        self.has_switched |= event.kind == EventKind::SwitchMaster;
        if event.kind == EventKind::TryFailover {
            self.aborted = None;
        } else if event.kind.ends_attempt() {
            let reason = event.detail("reason").unwrap_or(event.kind.row().summary);
            let grace = match event.kind {
                _ if self.is_forced => FORCE_GRACE,
                EventKind::AbortCaughtUp => RETRY_GRACE,
                _ => Duration::ZERO,
            };
            self.aborted = Some((elapsed + grace, reason.to_owned()));
        }
    }

    /// The message of a caller that stops waiting.
    pub(crate) fn unfinished(&self, waited: Duration) -> String {
        format!("{}: not finished after {} s; the failover continues", self.name, waited.as_secs())
    }
}

/// The failover that chose the group's master, and the line that describes it. That line only names the master if newer
/// incidents have displaced this one from the status.
pub(crate) fn outcome<'a>(status: &'a Status, group: &GroupStatus) -> (Option<&'a Incident>, String) {
    let mut incidents = status.incidents.iter().map(|incident| &**incident);
    let incident = incidents.find(|incident| incident.group == group.name && incident.epoch == group.epoch);
    let line = incident.and_then(|incident| incident_summary::outcome(incident, status, Naming::HostAndPort));
    let line = line.unwrap_or_else(|| format!("{} is the master", group.master.address));
    (incident, format!("{}: {line}", group.name))
}
