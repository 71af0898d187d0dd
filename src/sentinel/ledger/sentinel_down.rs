//! Tracks sentinels that are down. One decision records how long a sentinel has been unreachable, for all
//! groups. Each group emits `+sdown` once that time reaches its own down-after.

use super::Ledger;
use super::events::{EventWriter, detail};
use crate::base::model::NodeId;
use crate::base::model::event::{EventKind, Subject};

impl Ledger {
    /// Records how long a sentinel has been silent. 0 means that it is reachable again or was removed.
    pub(super) fn record_silence(&mut self, node: NodeId, silent_ms: u64, writer: &mut EventWriter<'_>) {
        let Some(voter) = self.voters.get(&node) else { return };
        let (Some(address), run_id) = (&voter.address, &voter.run_id) else { return };
        let mut first = None;
        for group in self.groups.values_mut() {
            let (kind, changed) = match silent_ms {
                0 => (EventKind::SDownEnd, group.silent.remove(&node)),
                _ => {
                    let down = silent_ms >= group.settings.down_after_ms;
                    (EventKind::SDown, down && group.silent.insert(node))
                }
            };
            if !changed {
                continue;
            }
            let subject = Subject::Sentinel { run_id, address, group: &group.name, master: &group.master };
            let event = writer.emit(kind, group, Some(address), subject.to_string());
            detail(event, "sentinel", node);
            match first {
                // Lets subscribers to all groups skip the duplicates.
                Some(first) => detail(event, "same_as", first),
                None => first = Some(event.id),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::sentinel::ledger::MemberDecision;
    use crate::sentinel::ledger::decision::{Decision, Entry};
    use crate::sentinel::ledger::settings::group::Settings;

    fn commit(ledger: &mut Ledger, decisions: Vec<Decision>) -> Vec<String> {
        let events = ledger.apply(ledger.applied + 1, &Entry { at_ms: 1, by: 1, decisions });
        let line = |event: &crate::base::model::event::Event| {
            let same = event.detail("same_as").map_or(String::new(), |id| format!(" as {id}"));
            format!("{} {} {}{same}", event.id, event.kind.name(), event.payload)
        };
        events.iter().map(line).collect()
    }

    #[test]
    fn sdown_follows_each_groups_down_after_and_ends_on_removal() {
        let at = |port| Address::new("10.0.0.1", port);
        let monitor = |name: &str, port, down_after_ms| {
            let settings = Settings { down_after_ms, ..Settings::with_quorum(1) };
            Decision::Monitor { group: name.into(), address: at(port), settings, configured: false }
        };
        let mut ledger = Ledger::default();
        let members = (1..=3).map(|id| (id, at(id as u16))).collect();
        let sentinel =
            Decision::Sentinel { node: 3, uuid: "u".into(), run_id: "c0ffee".into(), address: at(3) };
        let founded = Decision::Member(MemberDecision::Founded { members });
        commit(&mut ledger, vec![founded, sentinel]);
        commit(&mut ledger, vec![monitor("a", 10, 1000), monitor("b", 20, 1000), monitor("c", 30, 9000)]);
        let from = ledger.last_event_id;
        let silence = |silent_ms| vec![Decision::Silence { node: 3, silent_ms }];
        let line = |id, sign: &str, group: &str, port: u16, same: &str| {
            let id = from + id;
            format!("{id} {sign}sdown sentinel c0ffee 10.0.0.1 3 @ {group} 10.0.0.1 {port}{same}")
        };

        assert!(commit(&mut ledger, silence(999)).is_empty());
        let same = format!(" as {}", from + 1);
        let events = commit(&mut ledger, silence(1000));
        assert_eq!(events, [line(1, "+", "a", 10, ""), line(2, "+", "b", 20, &same)]);
        assert!(commit(&mut ledger, silence(5000)).is_empty(), "once");
        assert_eq!(commit(&mut ledger, silence(9100)), [line(3, "+", "c", 30, "")]);

        let same = format!(" as {}", from + 4);
        let gone = commit(&mut ledger, vec![Decision::Member(MemberDecision::Gone { id: 3 })]);
        let ends = [line(4, "-", "a", 10, ""), line(5, "-", "b", 20, &same), line(6, "-", "c", 30, &same)];
        assert_eq!(gone[..3], ends);
        assert!(gone[3].contains("-sentinel 3 "), "{gone:?}");
        assert!(commit(&mut ledger, silence(9100)).is_empty(), "the sentinel is no longer a member");
    }
}
