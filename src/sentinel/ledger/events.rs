//! Builds the events of an applied entry, with consecutive IDs and payloads in Redis Sentinel's format.

use super::Group;
use super::old_levels::ApplyRules;
use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind, Subject};

/// Collects the events of one entry.
pub(crate) struct EventWriter<'a> {
    pub(super) at_ms: u64,
    /// Those of the ledger's feature level.
    pub(super) rules: ApplyRules,
    /// The leader's run ID.
    pub(super) leader: String,
    pub(super) last_id: &'a mut u64,
    pub(super) out: Vec<Event>,
}

impl EventWriter<'_> {
    pub(super) fn emit(
        &mut self,
        kind: EventKind,
        group: &Group,
        instance: Option<&Address>,
        payload: String,
    ) -> &mut Event {
        *self.last_id += 1;
        let epoch = group.failover.as_ref().map_or(group.epoch, |f| f.epoch);
        self.out.push(Event {
            id: *self.last_id,
            at_ms: self.at_ms,
            kind,
            group: group.name.clone(),
            epoch,
            instance: instance.cloned(),
            payload,
            details: Vec::new(),
        });
        let last = self.out.len() - 1;
        &mut self.out[last]
    }

    /// Emits an event that belongs to no group.
    pub(super) fn fleet(&mut self, kind: EventKind, payload: String) -> &mut Event {
        *self.last_id += 1;
        self.out.push(Event {
            id: *self.last_id,
            at_ms: self.at_ms,
            kind,
            group: String::new(),
            epoch: 0,
            instance: None,
            payload,
            details: Vec::new(),
        });
        let last = self.out.len() - 1;
        &mut self.out[last]
    }

    /// Emits an event about the master at the given address, which may be a former master.
    pub(super) fn master(
        &mut self,
        kind: EventKind,
        group: &Group,
        master: &Address,
        extra: &str,
    ) -> &mut Event {
        let subject = Subject::Master { group: &group.name, address: master };
        self.emit(kind, group, Some(master), append_extra(subject.to_string(), extra))
    }

    pub(super) fn replica(
        &mut self,
        kind: EventKind,
        group: &Group,
        replica: &Address,
        extra: &str,
    ) -> &mut Event {
        let subject = Subject::Replica { address: replica, group: &group.name, master: &group.master };
        self.emit(kind, group, Some(replica), append_extra(subject.to_string(), extra))
    }

    pub(super) fn instance(
        &mut self,
        kind: EventKind,
        group: &Group,
        instance: &Address,
        extra: &str,
    ) -> &mut Event {
        if group.master == *instance {
            self.master(kind, group, instance, extra)
        } else {
            self.replica(kind, group, instance, extra)
        }
    }

    /// Emits an event about the sentinel with this run ID or, without one, about a server.
    pub(super) fn process(
        &mut self,
        kind: EventKind,
        group: &Group,
        address: &Address,
        sentinel: Option<&str>,
        extra: &str,
    ) -> &mut Event {
        let Some(run_id) = sentinel else { return self.instance(kind, group, address, extra) };
        let subject = Subject::Sentinel { run_id, address, group: &group.name, master: &group.master };
        self.emit(kind, group, Some(address), append_extra(subject.to_string(), extra))
    }
}

fn append_extra(mut subject: String, extra: &str) -> String {
    if !extra.is_empty() {
        subject.push(' ');
        subject.push_str(extra);
    }
    subject
}

pub(super) fn detail(event: &mut Event, name: &str, value: impl ToString) {
    event.details.push((name.to_owned(), value.to_string()));
}
