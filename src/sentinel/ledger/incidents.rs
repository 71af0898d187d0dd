//! Builds an incident record for each failover from applied entries and their events. It changes no other
//! state, and the number and size of records are bounded. Local observations enter only through decisions.

use super::Group;
use super::decision::{Decision, Entry};
use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::incident::{
    Copy, Evidence, Incident, LossReport, Outcome, SLOW_CAUSE, Step, StepKind, format_byte_count,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Limit on records in the whole fleet. The lower per-group limit keeps one flapping group from evicting the
/// records of the others.
pub(crate) const INCIDENTS_MAX: usize = 128;
const PER_GROUP_MAX: usize = 24;
/// A failover with the maximum number of replicas produces more steps than a record needs.
const STEPS_MAX: usize = 64;
const COPIES_MAX: usize = 24;
/// For an asynchronous master that had served alone, if this leader never saw its offset.
const LONE_MASTER_VERDICT: &str = "any writes since the sync set became empty; every WAIT kept";
const TEXT_BYTES_MAX: usize = 160;
/// Abort reasons are longer because they include servers and a remedy.
const REASON_BYTES_MAX: usize = 480;

/// Oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incidents {
    kept: VecDeque<Arc<Incident>>,
}

impl Incidents {
    /// Newest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.kept.iter().rev()
    }

    /// The incidents of one group, newest first.
    pub(crate) fn of(&self, group: &str) -> impl Iterator<Item = &Arc<Incident>> {
        self.iter().filter(move |incident| incident.group == group)
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Incident>> {
        self.iter().find(|incident| incident.id == id)
    }

    /// Whether the return of this old master has yet to be recorded.
    pub(super) fn awaits(&self, group: &str, epoch: u64, instance: &Address) -> bool {
        let found = self.of(group).find(|i| i.epoch == epoch && i.old_master == *instance);
        found.is_some_and(|incident| incident.receipt.returned_ms.is_none())
    }

    /// The group's unfinished incident, if any.
    fn open(&mut self, group: &str) -> Option<&mut Incident> {
        let newest = self.kept.iter_mut().rev().find(|incident| incident.group == group)?;
        newest.outcome.is_open().then(|| Arc::make_mut(newest))
    }

    /// Records one applied entry. `events` are its events, and `before` those of earlier entries.
    pub(super) fn record(
        &mut self,
        entry: &Entry,
        events: &[Event],
        before: &VecDeque<Event>,
        groups: &BTreeMap<String, Group>,
    ) {
        for (at, event) in events.iter().enumerate() {
            if event.kind == EventKind::TryFailover {
                let earlier = events[..at].iter().rev().chain(before.iter().rev());
                self.begin(entry, event, earlier, groups.get(&event.group));
            } else if let Some(incident) = self.open(&event.group) {
                incident.on_event(entry, event);
            }
        }
        for decision in &entry.decisions {
            match decision {
                Decision::Evidence { group, evidence } => {
                    if let Some(incident) = self.open(group)
                        && incident.evidence.is_none()
                    {
                        incident.record_evidence(entry, evidence);
                    }
                }
                Decision::Copies { group, epoch, master, replicas } => {
                    if let Some(incident) = self.at(group, *epoch) {
                        incident.record_copies(entry, master.as_ref(), replicas);
                    }
                }
                Decision::Returned { group, epoch, instance, offset, divergent_bytes, saved_as } => {
                    if let Some(incident) = self.at(group, *epoch).filter(|i| i.old_master == *instance) {
                        incident.record_return(entry, *offset, *divergent_bytes, saved_as.as_deref());
                    }
                }
                _ => {}
            }
        }
    }

    /// Call it after `record`. Earlier log versions report this risk only in an event, which is soon evicted.
    pub(super) fn record_risks_of_kept_masters(&mut self, entry: &Entry) {
        for decision in &entry.decisions {
            if let Decision::Reconfirm { group, epoch, lost, risk: Some(risk), .. } = decision
                && let Some(incident) = self.at(group, *epoch).filter(|i| i.outcome == Outcome::Kept)
            {
                let risk = truncate_text(risk);
                // A known amount says more than the risk does.
                if matches!(lost, None | Some(0)) {
                    incident.receipt.verdict = format!("acknowledged writes may be lost: {risk}");
                }
                incident.receipt.risk = Some(risk);
            }
        }
    }

    fn at(&mut self, group: &str, epoch: u64) -> Option<&mut Incident> {
        let found = self.kept.iter_mut().rev().find(|i| i.group == group && i.epoch == epoch)?;
        Some(Arc::make_mut(found))
    }

    fn begin<'a>(
        &mut self,
        entry: &Entry,
        event: &Event,
        earlier: impl Iterator<Item = &'a Event>,
        group: Option<&Group>,
    ) {
        let failover = group.and_then(|group| group.failover.as_ref()).filter(|f| f.epoch == event.epoch);
        let Some(old_master) = event.instance.clone() else { return };
        let cause = event.detail("cause").map(str::to_owned);
        let planned = failover.is_some_and(|failover| failover.cause.planned());
        let synchronous = group.is_some_and(|group| {
            !group.durability_in_force().is_async() && group.sets.iter().all(|set| !set.degraded)
        });
        let mut incident = Incident {
            id: Incident::id_of(&event.group, event.epoch),
            group: event.group.clone(),
            epoch: event.epoch,
            cause: cause.unwrap_or_default(),
            planned,
            old_master: old_master.clone(),
            target: failover.and_then(|failover| failover.target.clone()),
            successor: None,
            outcome: Outcome::Open,
            reason: None,
            leaders: Vec::new(),
            earlier_attempts: 0,
            evidence: None,
            copies: Vec::new(),
            receipt: LossReport { synchronous, ..LossReport::default() },
            steps: Vec::new(),
            steps_dropped: 0,
            outage_ms: None,
            repair_ms: None,
        };
        for health_event in down_events(earlier, &event.group, &old_master) {
            let step = if health_event.kind == EventKind::ODown { StepKind::Quorum } else { StepKind::Down };
            let text = health_event.payload.split_once('#').map_or("", |(_, text)| text);
            let text =
                health_event.detail("reason").map_or(text.to_owned(), |said| format!("{text}: {said}"));
            incident.add_step(entry, step, health_event.at_ms, Some(&old_master), &text);
        }
        if let Some(slow) = group.and_then(Group::slow_switchover) {
            incident.add_step(entry, StepKind::Quorum, entry.at_ms, Some(&old_master), &slow.evidence);
        }
        let cause = incident.cause.clone();
        incident.add_step(entry, StepKind::Began, entry.at_ms, Some(&old_master), &format!("cause: {cause}"));
        // Merge consecutive failed automatic attempts for the same master into one record.
        let last = self.kept.iter().rposition(|known| known.group == event.group);
        if let Some(at) = last
            && let known = &self.kept[at]
            && known.outcome == Outcome::Aborted
            && !known.planned
            && !planned
            && known.old_master == old_master
        {
            incident.earlier_attempts = known.earlier_attempts + 1;
            self.kept.remove(at);
        }
        self.make_room(&event.group);
        self.kept.push_back(Arc::new(incident));
    }

    /// Evicts the oldest record, preferring finished ones.
    fn make_room(&mut self, group: &str) {
        let drop_oldest = |kept: &mut VecDeque<Arc<Incident>>, wanted: &dyn Fn(&Incident) -> bool| {
            let over = kept.iter().position(|i| wanted(i) && !i.outcome.is_open());
            if let Some(at) = over.or_else(|| kept.iter().position(|i| wanted(i))) {
                kept.remove(at);
            }
        };
        if self.kept.iter().filter(|i| i.group == group).count() >= PER_GROUP_MAX {
            drop_oldest(&mut self.kept, &|incident| incident.group == group);
        }
        if self.kept.len() >= INCIDENTS_MAX {
            drop_oldest(&mut self.kept, &|_| true);
        }
    }
}

/// The master's down events since it was last healthy, oldest first.
fn down_events<'a>(
    earlier: impl Iterator<Item = &'a Event>,
    group: &str,
    master: &Address,
) -> impl Iterator<Item = &'a Event> {
    let mut found: Vec<&Event> = Vec::new();
    for event in earlier.filter(|event| event.group == group) {
        let about_it = event.instance.as_ref() == Some(master);
        match event.kind {
            EventKind::SDown | EventKind::ODown
                if about_it && !found.iter().any(|known| known.kind == event.kind) =>
            {
                found.push(event);
            }
            EventKind::SDownEnd | EventKind::ODownEnd if about_it => break,
            EventKind::SwitchMaster | EventKind::Monitor => break,
            _ => {}
        }
    }
    found.into_iter().rev()
}

fn truncate_text(text: &str) -> String {
    truncate_to(text, TEXT_BYTES_MAX)
}

fn truncate_to(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let end = (0..=max_bytes).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}...", &text[..end])
}

fn reason(event: &Event) -> Option<String> {
    event.detail("reason").map(|reason| truncate_to(reason, REASON_BYTES_MAX))
}

impl Incident {
    /// Inserts a step in failover order. The clocks of two leaders may differ, so log order takes precedence
    /// over timestamps.
    fn add_step(
        &mut self,
        entry: &Entry,
        kind: StepKind,
        at_ms: u64,
        instance: Option<&Address>,
        text: &str,
    ) {
        if !self.leaders.contains(&entry.by) {
            self.leaders.push(entry.by);
        }
        if self.steps.len() >= STEPS_MAX {
            self.steps_dropped += 1;
            return;
        }
        let is_observation = kind <= StepKind::Quorum || matches!(kind, StepKind::Stopped | StepKind::Frozen);
        let place = if is_observation {
            let later = |step: &Step| step.step > kind || (step.step == kind && step.at_ms > at_ms);
            self.steps.iter().position(later).unwrap_or(self.steps.len())
        } else {
            self.steps.len()
        };
        let at_ms = match self.steps.last().filter(|_| !is_observation) {
            Some(last) => at_ms.max(last.at_ms),
            None => at_ms,
        };
        let step =
            Step { at_ms, step: kind, instance: instance.cloned(), by: entry.by, text: truncate_text(text) };
        self.steps.insert(place, step);
    }

    /// Updates an open incident with an event of its group.
    fn on_event(&mut self, entry: &Entry, event: &Event) {
        let instance = event.instance.as_ref();
        let at = entry.at_ms;
        match event.kind {
            EventKind::SelectedReplica => self.record_successor(entry, event),
            EventKind::PromotedReplica => self.add_step(entry, StepKind::Promoted, at, instance, ""),
            EventKind::SwitchMaster => {
                let epoch = format!("clients are told, epoch {}", event.epoch);
                self.add_step(entry, StepKind::Published, at, instance, &epoch);
                self.outcome = Outcome::Published;
                self.count_outage(at);
            }
            EventKind::ReconfSent => self.add_step(entry, StepKind::ReconfSent, at, instance, ""),
            EventKind::ReconfDone => {
                let count = self.in_sync().count() + 1;
                self.add_step(entry, StepKind::InSync, at, instance, &format!("replica number {count}"));
                let synced = self.steps.last().map_or(at, |step| step.at_ms);
                let began = self.step(StepKind::Began).map(|step| step.at_ms);
                self.repair_ms = began.map(|began| synced.saturating_sub(began));
            }
            EventKind::FailoverEndTimeout => {
                self.outcome = Outcome::EndedLate;
                self.add_step(entry, StepKind::Ended, at, None, "with replicas still to be re-pointed");
            }
            EventKind::FailoverEnd => {
                self.outcome = Outcome::Ended;
                self.add_step(entry, StepKind::Ended, at, None, "every replica that can be reached follows");
            }
            EventKind::Reconfirmed => {
                self.outcome = Outcome::Kept;
                self.reason = reason(event);
                let text = self.reason.clone().unwrap_or_default();
                self.add_step(entry, StepKind::Kept, at, instance, &text);
                self.count_outage(at);
                self.receipt.settle_as_stored();
                let lost = event.detail("lost_bytes").and_then(|bytes| bytes.parse().ok());
                self.receipt.verdict = match lost {
                    // Writes after the last probe are unknown.
                    None | Some(0) => format!("none known: {text}"),
                    Some(bytes) => format!("at least {} of writes: {text}", format_byte_count(bytes)),
                };
            }
            EventKind::MonitorEnd => {
                self.record_abort(entry, Some("the group is no longer watched".to_owned()))
            }
            kind if kind.ends_attempt() && event.epoch == self.epoch => {
                self.record_abort(entry, reason(event))
            }
            _ => {}
        }
    }

    /// Computes the outage, which ends at the newest step. It starts at the last valid reply, or else at the
    /// first committed down event. A leader elected after the master was lost may know neither.
    fn count_outage(&mut self, at_ms: u64) {
        let served = self.steps.last().map_or(at_ms, |step| step.at_ms);
        let was_lost = self.evidence.as_ref().is_some_and(|evidence| evidence.was_lost);
        let counts =
            |step: &&Step| step.step < StepKind::Began || (step.step == StepKind::Began && !was_lost);
        let from = self.steps.iter().filter(counts).map(|step| (step.step, step.at_ms)).min();
        self.outage_ms = from.map(|(_, from)| served.saturating_sub(from));
    }

    fn record_abort(&mut self, entry: &Entry, reason: Option<String>) {
        self.outcome = Outcome::Aborted;
        let text = reason.clone().unwrap_or_default();
        self.reason = reason;
        self.add_step(entry, StepKind::Aborted, entry.at_ms, None, &text);
        self.receipt.settle_as_stored();
    }

    fn record_successor(&mut self, entry: &Entry, event: &Event) {
        let chosen = entry.decisions.iter().find_map(|decision| match decision {
            Decision::Promote { group, epoch, successor, offset, offsets, risk, .. }
                if *group == self.group && *epoch == self.epoch =>
            {
                Some((successor, *offset, offsets, risk))
            }
            _ => None,
        });
        let Some((successor, offset, offsets, risk)) = chosen else { return };
        let best = offsets.iter().map(|(_, offset)| *offset).max().unwrap_or(offset);
        let ties = offsets.iter().filter(|(_, other)| *other == offset).count();
        let why = match () {
            () if risk.is_some() => format!("offset {offset}, the best that could be had"),
            () if self.cause == SLOW_CAUSE => format!("clearly faster than the master, at offset {offset}"),
            () if self.target.as_ref() == Some(successor) => format!("asked for by name, at offset {offset}"),
            () if offset < best => format!("offset {offset}; others with more may not be promoted"),
            () if ties > 1 => {
                format!("offset {offset}, which {ties} have; by priority, then by name")
            }
            () if offsets.len() > 1 => format!("offset {offset}, the largest of {} frozen", offsets.len()),
            () => format!("offset {offset}, the only one frozen"),
        };
        self.successor = Some(successor.clone());
        self.receipt.successor_offset = Some(offset);
        self.receipt.waits_kept = Some(risk.is_none());
        self.receipt.risk = risk.as_deref().map(truncate_text);
        self.add_step(entry, StepKind::Chosen, entry.at_ms, event.instance.as_ref(), &why);
        self.receipt.settle_as_stored();
        if event.detail("alone_since_ms").is_some() && risk.is_none() && self.receipt.bytes_at_least.is_none()
        {
            self.receipt.verdict = LONE_MASTER_VERDICT.to_owned();
        }
    }

    fn record_evidence(&mut self, entry: &Entry, evidence: &Evidence) {
        let master = self.old_master.clone();
        if let Some(at) = evidence.last_answer_ms.filter(|_| !self.planned || evidence.was_lost) {
            self.add_step(entry, StepKind::LastAnswer, at, Some(&master), "");
        }
        if let Some(at) = evidence.suspected_ms {
            self.add_step(
                entry,
                StepKind::Suspected,
                at,
                Some(&master),
                &format!("by sentinel {}", evidence.observer),
            );
        }
        if let Some(asked_at) = evidence.asked_at
            && let Some(began) = self.steps.iter_mut().find(|step| step.step == StepKind::Began)
        {
            began.text.push_str(&format!(", asked for at sentinel {asked_at}"));
        }
        self.receipt.master_offset = evidence.master_offset;
        self.receipt.master_offset_ms = evidence.master_offset_ms;
        let mut evidence = evidence.clone();
        evidence.witnesses.truncate(COPIES_MAX);
        self.evidence = Some(evidence);
    }

    fn record_copies(&mut self, entry: &Entry, master: Option<&Copy>, replicas: &[Copy]) {
        if let Some(master) = master {
            let text = format!("at offset {}", master.offset);
            self.add_step(entry, StepKind::Stopped, master.at_ms, Some(&master.address), &text);
            self.receipt.master_offset = Some(master.offset);
            self.receipt.master_offset_ms = Some(master.at_ms);
            self.receipt.master_stopped = true;
        }
        for copy in replicas.iter().take(COPIES_MAX) {
            // Copies are committed when a successor is selected, and again if that attempt is aborted.
            let frozen =
                |step: &Step| step.step == StepKind::Frozen && step.instance.as_ref() == Some(&copy.address);
            if self.steps.iter().any(|step| frozen(step) && step.at_ms == copy.at_ms) {
                continue;
            }
            let text = if copy.counts { "" } else { ", of another history or never synced" };
            let text = format!("at offset {}{text}", copy.offset);
            self.add_step(entry, StepKind::Frozen, copy.at_ms, Some(&copy.address), &text);
        }
        self.copies = replicas.iter().take(COPIES_MAX).cloned().collect();
        let verdict = std::mem::take(&mut self.receipt.verdict);
        self.receipt.settle_as_stored();
        if self.outcome == Outcome::Kept
            || (verdict == LONE_MASTER_VERDICT && self.receipt.bytes_at_least.is_none())
        {
            self.receipt.verdict = verdict;
        }
    }

    fn record_return(&mut self, entry: &Entry, offset: u64, bytes: Option<u64>, saved_as: Option<&str>) {
        if self.receipt.returned_ms.is_some() {
            return;
        }
        let master = self.old_master.clone();
        self.receipt.returned_ms = Some(entry.at_ms);
        self.receipt.divergent_bytes = bytes;
        let text = match bytes {
            Some(0) => format!("at offset {offset}, with nothing of its own"),
            Some(bytes) => {
                format!("at offset {offset}, with {} that nobody else has", format_byte_count(bytes))
            }
            None => format!("at offset {offset} of another history"),
        };
        self.add_step(entry, StepKind::Returned, entry.at_ms, Some(&master), &text);
        if let Some(file) = saved_as {
            self.receipt.saved_as = Some(truncate_text(file));
            self.add_step(
                entry,
                StepKind::Saved,
                entry.at_ms,
                Some(&master),
                &format!("as {file} in its directory"),
            );
        }
        self.receipt.settle_as_stored();
    }
}

#[cfg(test)]
#[path = "incidents_tests.rs"]
mod tests;
