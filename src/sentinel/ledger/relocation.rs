//! Publishes a new master address, after a failover or because the configured address was not the master.

use super::Group;
use super::decision::Cause;
use super::events::{EventWriter, detail};
use crate::base::model::event::EventKind;
use crate::base::model::{Address, Epoch, Offset};

impl Group {
    /// Makes `to` the master, at a new epoch. Allowed only while no master has been seen.
    pub(super) fn relocate(&mut self, epoch: Epoch, to: &Address, writer: &mut EventWriter<'_>) {
        let new = self.run_id.is_none() && self.failover.is_none() && epoch > self.last_epoch;
        if !new || !self.replicas.remove(to) {
            return;
        }
        let old = std::mem::replace(&mut self.master, to.clone());
        self.replicas.insert(old.clone());
        (self.epoch, self.last_epoch) = (epoch, epoch);
        self.refused = None;
        self.master_modified = false;
        self.down.remove(to);
        self.gone_since.remove(to);
        self.odd_roles.clear();
        if std::mem::take(&mut self.odown) {
            writer.master(EventKind::ODownEnd, self, &old, "");
        }
        writer.emit(EventKind::NewEpoch, self, None, epoch.to_string());
        self.emit_switch_master(&old, Cause::WrongRole, None, writer);
    }

    /// Emits `+switch-master`. `offset` is the new master's offset when it was selected.
    pub(super) fn emit_switch_master(
        &self,
        old: &Address,
        cause: Cause,
        offset: Option<Offset>,
        writer: &mut EventWriter<'_>,
    ) {
        let (name, new) = (&self.name, &self.master);
        let payload = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
        let event = writer.emit(EventKind::SwitchMaster, self, Some(new), payload);
        detail(event, "from", old);
        detail(event, "to", new);
        detail(event, "cause", self.cause_name(cause));
        if let Some(offset) = offset {
            detail(event, "offset", offset);
        }
        for replica in &self.replicas {
            writer.replica(EventKind::Replica, self, replica, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::{ReplId, RunId};
    use crate::sentinel::ledger::Ledger;
    use crate::sentinel::ledger::decision::{Decision, Entry};
    use crate::sentinel::ledger::settings::group::Settings;

    #[test]
    fn relocate_requires_unseen_master_and_known_replica() {
        let at = |port| Address::new("h", port);
        let group = || "m".to_owned();
        let mut ledger = Ledger::default();
        let mut commit = |index, decisions| ledger.apply(index, &Entry { at_ms: 0, by: 1, decisions });
        let settings = Settings::with_quorum(2);
        commit(
            1,
            vec![
                Decision::Monitor { group: group(), address: at(1), settings, configured: true },
                Decision::AddReplica { group: group(), address: at(2) },
            ],
        );
        assert!(commit(2, vec![Decision::Relocate { group: group(), to: at(3) }]).is_empty());
        let events = commit(3, vec![Decision::Relocate { group: group(), to: at(2) }]);
        let events: Vec<(EventKind, Epoch)> = events.iter().map(|event| (event.kind, event.epoch)).collect();
        let kinds = [EventKind::NewEpoch, EventKind::SwitchMaster, EventKind::Replica];
        assert_eq!(events, kinds.map(|kind| (kind, 3)));
        let seen = Decision::Identity {
            group: group(),
            epoch: 3,
            run_id: RunId::parse("a").unwrap(),
            history: ReplId::parse("b").unwrap(),
            bundled: false,
            before: None,
        };
        commit(4, vec![seen]);
        assert!(commit(5, vec![Decision::Relocate { group: group(), to: at(1) }]).is_empty());
        let group = ledger.group("m").unwrap();
        assert_eq!((&group.master, group.epoch, group.knows(&at(1))), (&at(2), 3, true));
    }
}
