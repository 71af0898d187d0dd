//! Replicated drill state: one lease, a bounded list of results, and an event for each state change.

use super::Ledger;
use super::events::{EventWriter, detail};
use crate::base::model::drill::{Scenario, Scorecard, Verdict};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Scorecards kept in the replicated state: 3 months of weekly drills, plus some manual ones.
pub(crate) const CARDS_MAX: usize = 20;

/// The replicated state of drills.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drills {
    pub last_id: u64,
    pub running: Option<Drill>,
    /// Oldest first.
    pub cards: VecDeque<Scorecard>,
    /// The last due time handled for each schedule.
    pub considered: BTreeMap<String, Considered>,
    pub last_ended_ms: u64,
}

/// The lease of the running drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    pub id: u64,
    pub started_ms: u64,
    /// The master at the start. It may be switched back to afterwards.
    pub master: Address,
    pub plan: Plan,
}

/// The parameters of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The schedule's name, or empty for a manual drill.
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    pub slo_gap_ms: Option<u64>,
    /// Switch back to the old master afterwards with a planned switchover.
    pub go_back: bool,
    /// The node that runs the drill. `run_id` identifies its process, because a restart loses the drill.
    pub by: NodeId,
    pub run_id: String,
}

/// A due time of a schedule. Each is handled once, even across leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Considered {
    pub due_ms: u64,
    /// Why it was not run; empty when it was.
    pub skipped: String,
}

/// Log decisions about drills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrillDecision {
    /// `due_ms` is the scheduled time, if this is a scheduled drill.
    Begin {
        plan: Plan,
        due_ms: Option<u64>,
    },
    Skip {
        name: String,
        group: String,
        due_ms: u64,
        reason: String,
    },
    End {
        card: Box<Scorecard>,
    },
    /// An operator requested a stop. The sentinel that runs the drill ends it with a scorecard.
    Abort {
        id: u64,
        reason: String,
    },
}

impl Ledger {
    pub(super) fn apply_drill(&mut self, decision: &DrillDecision, writer: &mut EventWriter<'_>) {
        match decision {
            DrillDecision::Begin { plan, due_ms } => {
                if let Some(due_ms) = due_ms {
                    self.record_due_time(&plan.name, *due_ms, "");
                }
                let Some(group) = self.groups.get(&plan.group) else { return };
                if self.drills.running.is_some() {
                    return;
                }
                self.drills.last_id += 1;
                let id = self.drills.last_id;
                let (started_ms, master) = (writer.at_ms, group.master.clone());
                let extra = format!("drill {id} {}", plan.scenario.name());
                let event = writer.master(EventKind::DrillStart, group, &master, &extra);
                detail(event, "drill", id);
                detail(event, "scenario", plan.scenario.name());
                if !plan.name.is_empty() {
                    detail(event, "schedule", &plan.name);
                }
                self.drills.running = Some(Drill { id, started_ms, master, plan: plan.clone() });
            }
            DrillDecision::Skip { name, group, due_ms, reason } => {
                if self.drills.considered.get(name).is_some_and(|known| known.due_ms >= *due_ms) {
                    return;
                }
                self.record_due_time(name, *due_ms, reason);
                let extra = format!("drill {name} {reason}");
                let event = self.emit_drill_event(EventKind::DrillSkipped, group, &extra, writer);
                detail(event, "schedule", name);
                detail(event, "reason", reason);
            }
            DrillDecision::End { card } => self.end_drill(card, writer),
            // The sentinel that runs the drill acts on this when it applies the entry.
            DrillDecision::Abort { .. } => {}
        }
    }

    /// Emits a drill event. If the group was removed, the event names no server.
    fn emit_drill_event<'a>(
        &self,
        kind: EventKind,
        group: &str,
        extra: &str,
        writer: &'a mut EventWriter<'_>,
    ) -> &'a mut Event {
        if let Some(group) = self.groups.get(group) {
            return writer.master(kind, group, &group.master, extra);
        }
        let event = writer.fleet(kind, format!("{group} {extra}"));
        group.clone_into(&mut event.group);
        event
    }

    /// Whether a drill is running on this group, so that its failures are intentional.
    pub(crate) fn is_drilled(&self, group: &str) -> bool {
        self.drills.running.as_ref().is_some_and(|running| running.plan.group == group)
    }

    fn record_due_time(&mut self, name: &str, due_ms: u64, skipped: &str) {
        let considered = Considered { due_ms, skipped: skipped.to_owned() };
        self.drills.considered.insert(name.to_owned(), considered);
    }

    fn end_drill(&mut self, card: &Scorecard, writer: &mut EventWriter<'_>) {
        if self.drills.running.as_ref().is_none_or(|running| running.id != card.id) {
            return;
        }
        self.drills.running = None;
        self.drills.last_ended_ms = writer.at_ms;
        self.drills.cards.push_back(card.clone());
        while self.drills.cards.len() > CARDS_MAX {
            self.drills.cards.pop_front();
        }
        let alarm = match card.verdict {
            Verdict::SloMissed => Some(EventKind::DrillSloMissed),
            Verdict::Failed => Some(EventKind::DrillFailed),
            Verdict::Passed | Verdict::Aborted => None,
        };
        for kind in [EventKind::DrillEnd].into_iter().chain(alarm) {
            let extra = format!("drill {} {} {}", card.id, card.scenario.name(), card.verdict.name());
            let event = self.emit_drill_event(kind, &card.group, &extra, writer);
            detail(event, "drill", card.id);
            detail(event, "scenario", card.scenario.name());
            detail(event, "verdict", card.verdict.name());
            detail(event, "summary", &card.summary);
            if let Some(gap_us) = card.gap_us {
                detail(event, "gap_ms", gap_us / 1000);
            }
            if let Some(slo) = card.slo_gap_ms {
                detail(event, "slo_gap_ms", slo);
            }
            if !card.name.is_empty() {
                detail(event, "schedule", &card.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::ledger::Group;
    use crate::sentinel::ledger::decision::{Decision, Entry};
    use crate::sentinel::ledger::settings::group::Settings;

    fn commit(ledger: &mut Ledger, decision: DrillDecision) -> Vec<EventKind> {
        let entry = Entry { at_ms: 1000, by: 1, decisions: vec![Decision::Drill(decision)] };
        let index = ledger.applied + 1;
        ledger.apply(index, &entry).into_iter().map(|event| event.kind).collect()
    }

    fn begin(run_id: &str) -> DrillDecision {
        let plan = Plan {
            name: String::new(),
            group: "m".into(),
            scenario: Scenario::Kill,
            slo_gap_ms: None,
            go_back: false,
            by: 1,
            run_id: run_id.into(),
        };
        DrillDecision::Begin { plan, due_ms: None }
    }

    fn end(id: u64, verdict: Verdict) -> DrillDecision {
        let card = Scorecard { verdict, ..Scorecard::aborted("m", Scenario::Kill, id, "") };
        DrillDecision::End { card: Box::new(card) }
    }

    #[test]
    fn one_drill_at_a_time_and_its_results_are_bounded() {
        let mut ledger = Ledger::default();
        ledger
            .groups
            .insert("m".into(), Group::new("m", &Address::new("h", 1), &Settings::with_quorum(1), 1));
        assert_eq!(commit(&mut ledger, begin("a")), [EventKind::DrillStart]);
        assert!(ledger.is_drilled("m") && !ledger.is_drilled("other"));
        assert_eq!(commit(&mut ledger, begin("b")), []);
        assert_eq!(commit(&mut ledger, end(7, Verdict::Passed)), [], "another drill's result");
        let failed = commit(&mut ledger, end(1, Verdict::Failed));
        assert_eq!(failed, [EventKind::DrillEnd, EventKind::DrillFailed]);
        assert!(ledger.drills.running.is_none());
        for id in 2..40 {
            commit(&mut ledger, begin("a"));
            let events = commit(&mut ledger, end(id, Verdict::SloMissed));
            assert_eq!(events, [EventKind::DrillEnd, EventKind::DrillSloMissed]);
        }
        assert_eq!(ledger.drills.cards.len(), CARDS_MAX);
        assert_eq!(Ledger::decode(&ledger.encode()), Ok(ledger));
    }

    /// An event with a placeholder master address would make the next snapshot unreadable.
    #[test]
    fn drill_of_removed_group_keeps_snapshot_readable() {
        let mut ledger = Ledger::default();
        let (name, group, reason) = ("weekly".to_owned(), "gone".to_owned(), "no group".to_owned());
        let skipped = commit(&mut ledger, DrillDecision::Skip { name, group, due_ms: 1, reason });
        assert_eq!(skipped, [EventKind::DrillSkipped]);
        assert_eq!(ledger.events[0].group, "gone");
        assert_eq!(Ledger::decode(&ledger.encode()), Ok(ledger));
    }
}
