//! Publishes a new master address, after a failover or because the configured address was not the master.

use super::Group;
use super::scribe::{Scribe, detail};
use crate::model::event::EventKind;
use crate::model::{Address, Epoch, Offset};
use crate::sentinel::decision::Cause;

impl Group {
    /// Makes `to` the master, at a new epoch. Allowed only while no master has been seen.
    pub(super) fn relocate(&mut self, epoch: Epoch, to: &Address, scribe: &mut Scribe<'_>) {
        let new = self.run_id.is_none() && self.failover.is_none() && epoch > self.last_epoch;
        if !new || !self.replicas.remove(to) {
            return;
        }
        let old = std::mem::replace(&mut self.master, to.clone());
        self.replicas.insert(old.clone());
        (self.epoch, self.last_epoch) = (epoch, epoch);
        self.refused = None;
        self.down.remove(to);
        self.gone_since.remove(to);
        self.odd_roles.clear();
        if std::mem::take(&mut self.odown) {
            scribe.master(EventKind::ODownEnd, self, &old, "");
        }
        scribe.tell(EventKind::NewEpoch, self, None, epoch.to_string());
        self.tell_switch(&old, Cause::WrongRole, None, scribe);
    }

    /// Emits `+switch-master`. `offset` is the new master's offset when it was selected.
    pub(super) fn tell_switch(
        &self,
        old: &Address,
        cause: Cause,
        offset: Option<Offset>,
        scribe: &mut Scribe<'_>,
    ) {
        let (name, new) = (&self.name, &self.master);
        let payload = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
        let event = scribe.tell(EventKind::SwitchMaster, self, Some(new), payload);
        detail(event, "from", old);
        detail(event, "to", new);
        detail(event, "cause", cause.name());
        if let Some(offset) = offset {
            detail(event, "offset", offset);
        }
        for replica in &self.replicas {
            scribe.replica(EventKind::Replica, self, replica, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ReplId, RunId};
    use crate::sentinel::decision::{Decision, Entry};
    use crate::sentinel::ledger::Ledger;
    use crate::sentinel::settings::Settings;

    #[test]
    fn a_group_moves_only_while_nobody_was_seen_as_its_master_and_only_within_itself() {
        let at = |port| Address::new("h", port);
        let group = || "m".to_owned();
        let mut ledger = Ledger::default();
        let mut agree = |index, decisions| ledger.apply(index, &Entry { at_ms: 0, by: 1, decisions });
        let settings = Settings::with_quorum(2);
        agree(
            1,
            vec![
                Decision::Monitor { group: group(), address: at(1), settings, configured: true },
                Decision::AddReplica { group: group(), address: at(2) },
            ],
        );
        assert!(agree(2, vec![Decision::Relocate { group: group(), to: at(3) }]).is_empty());
        let told = agree(3, vec![Decision::Relocate { group: group(), to: at(2) }]);
        let told: Vec<(EventKind, Epoch)> = told.iter().map(|event| (event.kind, event.epoch)).collect();
        let kinds = [EventKind::NewEpoch, EventKind::SwitchMaster, EventKind::Replica];
        assert_eq!(told, kinds.map(|kind| (kind, 3)));
        let seen = Decision::Identity {
            group: group(),
            epoch: 3,
            run_id: RunId::parse("a").unwrap(),
            history: ReplId::parse("b").unwrap(),
            bundled: false,
            before: None,
        };
        agree(4, vec![seen]);
        assert!(agree(5, vec![Decision::Relocate { group: group(), to: at(1) }]).is_empty());
        let group = ledger.group("m").unwrap();
        assert_eq!((&group.master, group.epoch, group.knows(&at(1))), (&at(2), 3, true));
    }
}
