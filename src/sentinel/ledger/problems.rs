//! The problems that are open in the ledger. The event history is too short to show them, so webhooks that keep
//! alerts open need this list after a restart or a snapshot.

use super::events::{EventWriter, detail};
use super::{Group, Ledger};
use crate::base::model::event::{EventKind, Subject};
use crate::base::model::event_pairs::id::OpenProblems;
use crate::base::model::named::Name;

impl Ledger {
    /// The ledger does not keep when each problem began, so the events are dated `now_ms`.
    pub(crate) fn open_problems(&self, now_ms: u64) -> OpenProblems {
        let rules = self.apply_rules();
        let mut writer =
            EventWriter { at_ms: now_ms, rules, leader: String::new(), last_id: &mut 0, out: Vec::new() };
        for group in self.groups.values() {
            // The operator has accepted that the servers of an abandoned shard stay down.
            if !group.is_abandoned() {
                group.list_problems(&mut writer);
            }
            for node in &group.silent {
                let Some(voter) = self.voters.get(node) else { continue };
                let (Some(address), run_id) = (&voter.address, &voter.run_id) else { continue };
                let subject =
                    Subject::Sentinel { run_id, address, group: &group.name, master: &group.master };
                detail(
                    writer.emit(EventKind::SDown, group, Some(address), subject.to_string()),
                    "sentinel",
                    node,
                );
            }
        }
        if let Some(held) = self.held.as_ref().filter(|held| !held.acknowledged) {
            writer.fleet(EventKind::FailoversHeld, held.reason.clone());
        }
        for (name, state) in &self.webhook_states {
            if let Some(reason) = &state.disabled {
                detail(writer.fleet(EventKind::WebhookDisabled, name.clone()), "reason", reason);
            }
        }
        let mut events = writer.out;
        events.iter_mut().for_each(|event| event.id = 0);
        events.extend(self.alert_events());
        OpenProblems { as_of: self.last_event_id, events }
    }
}

impl Group {
    /// Restarted without cluster mode, the servers of an abandoned shard form an ordinary group again.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.abandoned_in_layout.is_some() && (self.history.is_none() || !self.announced.is_empty())
    }

    fn list_problems(&self, writer: &mut EventWriter<'_>) {
        for (open, kind) in [
            (self.odown, EventKind::ODown),
            (self.unreachable, EventKind::Unreachable),
            (self.lease_lost, EventKind::LeaseLost),
            (self.other_sentinels, EventKind::OtherSentinels),
        ] {
            if open {
                writer.master(kind, self, &self.master, "");
            }
        }
        // As in the status, reduced protection is expected during maintenance.
        let is_silenced = self.policy.pause.is_some();
        if self.degraded_since_ms.is_some() && !is_silenced {
            self.emit_degraded(writer);
        }
        self.emit_durability_refusal(writer);
        self.emit_data_differs(writer);
        self.emit_verify_failed(writer);
        if let Some(held) = &self.policy.held {
            let event = writer.master(EventKind::FailoverHeld, self, &self.master, held.guard.name());
            detail(event, "reason", &held.reason);
        }
        // Status does not list an address that a new server has replaced, so its alert ends too.
        for server in
            self.down.iter().filter(|at| **at == self.master || !(is_silenced || self.is_replaced(at)))
        {
            writer.instance(EventKind::SDown, self, server, "");
        }
        for (server, state) in self.retired.running() {
            self.emit_retired_master(server, state, writer);
        }
        for server in &self.foreign {
            writer.instance(EventKind::ForeignData, self, server, "");
        }
        for (server, text) in &self.refusing {
            writer.instance(EventKind::CommandRefused, self, server, text);
        }
        for (server, record) in &self.servers {
            if let Some(error) = &record.apply_error {
                let event = writer.instance(EventKind::ApplyError, self, server, &format!("#error {error}"));
                detail(event, "reason", error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::event::CATALOGUE;
    use crate::base::model::event_pairs::ProblemTransition;
    use crate::base::model::event_pairs::id::ProblemId;
    use crate::sentinel::ledger::decision::{Decision, Entry};
    use crate::sentinel::ledger::settings::group::Settings;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_of_problem_is_listed() {
        let kinds =
            CATALOGUE.iter().map(|row| row.kind).filter(|kind| kind.turn() == ProblemTransition::Begins);
        assert_eq!(kinds.collect::<BTreeSet<_>>(), OpenProblems::KINDS.iter().copied().collect());
    }

    #[test]
    fn listed_problems_have_the_ids_of_their_opening_events() {
        let at = |port| Address::new("10.0.0.1", port);
        let group = || "m".to_owned();
        let flag = |port, kind, text: &str| Decision::Flag {
            group: group(),
            instance: at(port),
            kind,
            text: text.to_owned(),
            reason: None,
        };
        let settings = Settings::with_quorum(1);
        let decisions = vec![
            Decision::Sentinel { node: 3, uuid: "u".into(), run_id: "c0ffee".into(), address: at(9) },
            Decision::Monitor { group: group(), address: at(1), settings, configured: false },
            Decision::AddReplica { group: group(), address: at(2) },
            Decision::Silence { node: 3, silent_ms: 3_600_000 },
            flag(1, EventKind::SDown, ""),
            flag(1, EventKind::ODown, "#quorum 2/2"),
            flag(1, EventKind::LeaseLost, ""),
            flag(2, EventKind::ForeignData, "#keys 5"),
            flag(2, EventKind::CommandRefused, "#command CONFIG GET not permitted"),
            flag(2, EventKind::CommandRefused, "#command SLAVEOF not permitted"),
        ];
        let mut ledger = Ledger::default();
        let events = ledger.apply(1, &Entry { at_ms: 1, by: 1, decisions });
        let ids = |events: &[crate::base::model::event::Event]| -> BTreeSet<ProblemId> {
            let opening = events.iter().filter(|event| event.kind.turn() == ProblemTransition::Begins);
            opening.map(|event| ProblemId::new(event.kind, event)).collect()
        };
        let open = ledger.open_problems(2);
        assert_eq!((open.events.len(), open.as_of), (7, ledger.last_event_id));
        assert_eq!(ids(&open.events), ids(&events));
    }
}
