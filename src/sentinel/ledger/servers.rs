//! Replicated records about the server at each address, apart from its role. The leader keeps them up to
//! date, and they survive a restart of all sentinels.

use super::Group;
use super::events::{EventWriter, detail};
use crate::base::config::ignored_replicas;
use crate::base::model::event::EventKind;
use crate::base::model::{Address, Offset, RunId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerRecord {
    /// The process that `node` and `listed_as` were read from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) run_id: Option<RunId>,
    /// The node uuid of a bundled server, by which it is recognised at any address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// For a host name: the address under which the master lists this replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) listed_as: Option<Address>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) absence: Option<Absence>,
    /// It is absent, and receives the stream through another replica.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) chained: bool,
    /// A new address joined the group while this one did not answer.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) replaced: bool,
    /// It was the master and has not been seen as a replica since, so it would restart as a master.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_master: bool,
    /// Why the replica cannot apply its master's stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) apply_error: Option<String>,
    /// The process here that ran at the same time as another server with its node uuid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) duplicate: Option<RunId>,
    /// No client had called `WAIT` when its stock master was last read, so it has confirmed no write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) wait_unused: bool,
    /// The zone that it reports, or else that of its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) zone: Option<String>,
}

impl ServerRecord {
    /// Whether it acknowledges writes to the master although the sentinels cannot reach it.
    pub(crate) fn confirms_while_absent(&self) -> bool {
        !self.chained && self.absence.is_some_and(|absence| absence.up_to == Offset::MAX)
    }

    /// False once it is known to receive nothing from the master directly.
    pub(crate) fn may_be_connected(&self) -> bool {
        self.absence.is_none() || self.confirms_while_absent()
    }
}

/// A replica that does not answer and is in no open sync set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absence {
    /// It holds no write beyond this offset.
    pub(crate) up_to: Offset,
    /// A settled sync set without it holds everything that it acknowledged.
    pub(crate) covered: bool,
}

impl Group {
    pub(crate) fn is_replaced(&self, address: &Address) -> bool {
        self.servers.get(address).is_some_and(|record| record.replaced)
    }

    pub(crate) fn absence(&self, address: &Address) -> Option<Absence> {
        self.servers.get(address)?.absence
    }

    pub(crate) fn may_be_connected_non_member(&self, address: &Address) -> bool {
        !self.in_open_set(address) && self.servers.get(address).is_none_or(ServerRecord::may_be_connected)
    }

    /// Whether `ignore-replicas` excludes this address. It excludes neither the master, nor an old master that
    /// has yet to be demoted.
    pub(crate) fn ignores(&self, address: &Address) -> bool {
        let record = self.servers.get(address);
        let is_listed = |name: &Address| ignored_replicas::matches(&self.settings.ignore_replicas, name);
        (is_listed(address) || record.and_then(|record| record.listed_as.as_ref()).is_some_and(is_listed))
            && *address != self.master
            && !record.is_some_and(|record| record.was_master)
    }

    /// The address under which the master lists this process, which is how it counts it for WAIT.
    pub(crate) fn listed_address<'a>(&'a self, address: &'a Address, run_id: &RunId) -> &'a Address {
        let record = self.servers.get(address).filter(|record| record.run_id.as_ref() == Some(run_id));
        record.and_then(|record| record.listed_as.as_ref()).unwrap_or(address)
    }

    pub(super) fn set_record(
        &mut self,
        address: &Address,
        record: ServerRecord,
        writer: &mut EventWriter<'_>,
    ) {
        let had_error = self.servers.remove(address).is_some_and(|old| old.apply_error.is_some());
        match (&record.apply_error, had_error) {
            (Some(error), false) => {
                let event = writer.instance(EventKind::ApplyError, self, address, &format!("#error {error}"));
                detail(event, "reason", error);
            }
            (None, true) => {
                writer.instance(EventKind::ApplyErrorEnd, self, address, "");
            }
            _ => {}
        }
        if record != ServerRecord::default() {
            self.servers.insert(address.clone(), record);
        }
    }

    /// Clears the absence of the master and of the sync set members, because they receive acknowledged writes
    /// from this entry on.
    pub(super) fn note_members_present(&mut self) {
        let members = &self.sets[self.sets.len() - 1].members;
        for (address, record) in &mut self.servers {
            if *address == self.master || (members.contains_key(address) && record.absence.is_some()) {
                record.absence = None;
                record.replaced = false;
                record.chained = false;
            }
        }
        self.servers.retain(|_, record| *record != ServerRecord::default());
    }
}
