//! Recognizes a server that returns with data that its group has lost.
//!
//! An empty server with a new node uuid looks like a member that has lost its directory, so the group may continue
//! without data. The member may instead have moved to an unknown address, or its volume was not mounted. It then has
//! the last copy (P15), so it is treated as foreign until an operator decides.

use super::ownership::Verdict;
use crate::base::model::ReplId;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;

/// The verdict on a replica with the group's id, unless it may be overwritten.
pub(super) fn verdict(group: &Group, info: &InstanceInfo) -> Option<Verdict> {
    if is_held_by(group, info) {
        let reason = "it has data from before the group continued with an empty master";
        return Some(Verdict::Foreign(reason.to_owned()));
    }
    // Its replication ID and its keys are unknown until it has loaded.
    let may_hold = info.loading && is_unrecorded(group, info) && lost_ids(group).next().is_some();
    may_hold.then_some(Verdict::Pending)
}

pub(crate) fn is_held_by(group: &Group, info: &InstanceInfo) -> bool {
    is_unrecorded(group, info) && info.keys > 0 && lost_ids(group).any(|id| info.history.as_ref() == Some(id))
}

/// A recorded server was read, awaited or given up by an operator before the group continued.
fn is_unrecorded(group: &Group, info: &InstanceInfo) -> bool {
    group.settings.safe()
        && group.id.is_some()
        && info.awaiting()
        && group.servers.values().all(|record| record.node.as_deref() != info.node())
}

/// The earlier replication IDs of which the group has kept nothing.
fn lost_ids(group: &Group) -> impl Iterator<Item = &ReplId> {
    let kept = group.ancestors.iter().take_while(|ancestor| ancestor.up_to > 0).count();
    group.ancestors.iter().skip(kept).map(|ancestor| &ancestor.history)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::policy::Mode;
    use crate::base::model::{Address, GroupId};
    use crate::base::stdx::time::Instant;
    use crate::sentinel::ledger::Ancestor;
    use crate::sentinel::ledger::settings::group::Settings;

    #[test]
    fn only_an_unrecorded_server_with_lost_data_is_left_alone() {
        let mut group = Group::new("m", &Address::new("h", 1), &Settings::with_quorum(1), 1);
        (group.id, group.history) = (GroupId::parse(&"a".repeat(32)), ReplId::parse("now"));
        group.servers.entry(Address::new("h", 2)).or_default().node = Some("recorded".into());
        let ancestor = |(id, up_to)| Ancestor::new(ReplId::parse(id).unwrap(), up_to);
        group.ancestors = [("kept", 10), ("lost", 0), ("older", 10)].map(ancestor).into();
        let outcome = |group: &Group, node: &str, history: &str, keys: u64, loading: u8| {
            let text = format!(
                "run_id:new\nrole:slave\nloading:{loading}\nmaster_replid:{history}\nvedette_role:awaiting\n\
                 vedette_epoch:1\nvedette_node:{node}\ndb0:keys={keys},expires=0\n"
            );
            match verdict(group, &InstanceInfo::read(&text, Instant::ZERO, 0).unwrap()) {
                None => "ours",
                Some(Verdict::Pending) => "pending",
                Some(_) => "foreign",
            }
        };
        for (node, history, keys, loading, expected) in [
            ("other", "lost", 5, 0, "foreign"),
            ("other", "older", 5, 0, "foreign"),
            ("other", "unknown", 0, 1, "pending"),
            ("other", "lost", 0, 0, "ours"),
            ("other", "kept", 5, 0, "ours"),
            ("other", "now", 5, 0, "ours"),
            ("recorded", "lost", 5, 0, "ours"),
            ("recorded", "unknown", 0, 1, "ours"),
        ] {
            assert_eq!(outcome(&group, node, history, keys, loading), expected, "{node} {history} {keys}");
        }
        group.settings.mode = Mode::Available;
        assert_eq!(outcome(&group, "other", "lost", 5, 0), "ours");
    }
}
