//! [`Archives`]: the health of archives. Every sentinel keeps the archivers' reports in memory, so that an election
//! restarts no timeout. The leader commits only changes of state, which therefore survive restarts.

mod archivers;

use super::fleet::command::Command;
use super::fleet::command::archive::{ArchiveCommand, ArchiveReport, ArchiverRole};
use super::fleet::proposals::notify;
use super::fleet::view::NodeView;
use super::ledger::archives::{ARCHIVES_MAX, ArchiveDecision, ArchiveId, ArchiveRecord};
use super::ledger::decision::Decision;
use super::{Action, SessionId};
use crate::base::model::archive_status::{ArchiveState, ArchiveStatus};
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::time::{Duration, Instant, Now};
use archivers::{Archivers, STOPPED_AFTER};
use std::collections::BTreeMap;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than an election, during which reports still arrive.
const CONTACT_LOST_AFTER: Duration = Duration::from_secs(5);
/// Keeps an entry well below its size limit.
const CHANGES_PER_ENTRY: usize = 32;

#[derive(Debug, Default)]
struct Tracked {
    archivers: Archivers,
    was_registered: bool,
}

/// A period in which this sentinel ran and had quorum contact, so that it has missed no reports.
#[derive(Clone, Copy, Debug)]
struct Contact {
    since: Instant,
    until: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Archives {
    tracked: BTreeMap<ArchiveId, Tracked>,
    contact: Option<Contact>,
    checked_at: Option<Instant>,
}

impl Archives {
    /// Answers an archiver with its role, and relays its report to the other sentinels.
    pub(crate) fn on_report(
        &mut self,
        node: &NodeView<'_>,
        now: Instant,
        session: SessionId,
        report: &ArchiveReport,
        actions: &mut Vec<Action>,
    ) {
        let mut bytes = Vec::new();
        let mut reply = Writer::new(&mut bytes, Protocol::Resp2);
        if let Some(error) = self.refusal(node, now, &report.archive) {
            reply.error(error);
        } else {
            let archivers = &mut self.tracked.entry(report.archive.clone()).or_default().archivers;
            // The assigned role counts at once, so that the next standby is not activated too.
            let report = ArchiveReport { role: archivers.role_for(now, report), ..report.clone() };
            reply.simple(if report.role == ArchiverRole::Active { "ACTIVE" } else { "STANDBY" });
            archivers.record(now, report.clone());
            let command = Command::Archive(ArchiveCommand::Report(Box::new(report)));
            let connected = node.peers.iter().filter(|(_, peer)| peer.connected);
            actions.extend(connected.map(|(id, _)| Action::SendPeer { to: *id, message: notify(&command) }));
        }
        actions.push(Action::Respond { session, bytes });
    }

    pub(crate) fn on_relayed_report(&mut self, now: Instant, report: ArchiveReport) {
        if self.has_room_for(&report.archive) {
            self.tracked.entry(report.archive.clone()).or_default().archivers.record(now, report);
        }
    }

    fn refusal(&self, node: &NodeView<'_>, now: Instant, id: &ArchiveId) -> Option<&'static str> {
        if !node.is_fresh(now) && self.contact_since(now).is_none() {
            Some("NOQUORUM This sentinel has no contact with the majority; report to another one")
        } else if !node.ledger.has_group_or_cluster(&id.name) {
            Some("ERR No such group or cluster")
        } else if !self.has_room_for(id) {
            Some("ERR too many archives; remove one with `vedette archive forget`")
        } else {
            None
        }
    }

    fn has_room_for(&self, id: &ArchiveId) -> bool {
        self.tracked.len() < ARCHIVES_MAX || self.tracked.contains_key(id)
    }

    fn contact_since(&self, now: Instant) -> Option<Instant> {
        self.contact
            .filter(|contact| now.since(contact.until) < CONTACT_LOST_AFTER)
            .map(|contact| contact.since)
    }

    /// Expires old reports. On the leader, returns the changes to commit.
    pub(crate) fn check(&mut self, node: &NodeView<'_>, now: Now) -> Vec<Decision> {
        let tick = Some(now.mono.down_to(CHECK_INTERVAL));
        if std::mem::replace(&mut self.checked_at, tick) == tick || !node.is_fresh(now.mono) {
            return Vec::new();
        }
        let since = self.contact_since(now.mono).unwrap_or(now.mono);
        self.contact = Some(Contact { since, until: now.mono });
        let ledger = node.ledger;
        for record in &ledger.archives {
            self.tracked.entry(record.id.clone()).or_default().was_registered = true;
        }
        self.tracked.retain(|id, tracked| {
            tracked.archivers.expire(now.mono);
            // Earlier reports must not register a forgotten archive again.
            ledger.archive(id).is_some() || !(tracked.was_registered || tracked.archivers.is_empty())
        });
        if !node.is_active_leader() {
            return Vec::new();
        }
        let may_have_missed_reports = now.mono.since(since) < STOPPED_AFTER;
        let changes = self.tracked.iter().filter_map(|(id, Tracked { archivers, .. })| {
            match (ledger.archive(id), ledger.has_group_or_cluster(&id.name)) {
                (None, false) => None,
                (None, true) => (ledger.archives.len() < ARCHIVES_MAX)
                    .then(|| ArchiveDecision::Register(next_record(id, None, archivers, now))),
                (Some(_), false) => Some(ArchiveDecision::Forget(id.clone())),
                (Some(_), true) if may_have_missed_reports && !archivers.are_healthy() => None,
                (Some(old), true) => {
                    let new = next_record(id, Some(old), archivers, now);
                    ((new.state, new.gap) != (old.state, old.gap)).then_some(ArchiveDecision::Update(new))
                }
            }
        });
        changes.take(CHANGES_PER_ENTRY).map(Decision::Archive).collect()
    }

    pub(crate) fn statuses(&self, node: &NodeView<'_>, now: Now) -> Vec<ArchiveStatus> {
        let (ledger, now_ms) = (node.ledger, now.wall.as_millis());
        let unheard = Archivers::default();
        let registered = ledger.archives.iter().map(|record| {
            let archivers = self.tracked.get(&record.id).map_or(&unheard, |tracked| &tracked.archivers);
            ArchiveStatus {
                name: record.id.name.clone(),
                is_cluster: ledger.clusters.contains_key(&record.id.name),
                destination: record.id.destination.clone(),
                state: record.state,
                since_ms: record.since_ms,
                age_ms: record.ends_ms.map(|end| now_ms.saturating_sub(end)).or(archivers.age_ms(now.mono)),
                archivers: archivers.ids(now.mono, ArchiverRole::Active),
                standbys: archivers.ids(now.mono, ArchiverRole::Standby),
                error: archivers.error().or_else(|| record.error.clone()),
                gap: record.gap,
                notices: archivers.notices(),
            }
        });
        let is_missing = |name: &&String| {
            ledger.has_group_or_cluster(name) && ledger.archives.iter().all(|record| record.id.name != **name)
        };
        let missing = node.config.expect_archives.iter().filter(is_missing).map(|name| ArchiveStatus {
            name: name.clone(),
            is_cluster: ledger.clusters.contains_key(name),
            state: ArchiveState::Missing,
            since_ms: now_ms.saturating_sub(now.mono.since(node.local.started_at()).as_millis() as u64),
            ..ArchiveStatus::default()
        });
        registered.chain(missing).collect()
    }
}

fn next_record(
    id: &ArchiveId,
    old: Option<&ArchiveRecord>,
    archivers: &Archivers,
    now: Now,
) -> ArchiveRecord {
    let (age_ms, now_ms) = (archivers.age_ms(now.mono), now.wall.as_millis());
    let has_data = age_ms.is_some() || old.is_some_and(|old| old.has_data);
    let state = archivers.state(now.mono, has_data);
    ArchiveRecord {
        id: id.clone(),
        state,
        since_ms: old.filter(|old| old.state == state).map_or(now_ms, |old| old.since_ms),
        has_data,
        ends_ms: age_ms.filter(|_| state == ArchiveState::Stopped).map(|age| now_ms.saturating_sub(age)),
        error: archivers.error(),
        gap: archivers.gap().max(old.and_then(|old| old.gap)),
    }
}
