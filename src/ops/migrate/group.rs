//! The group that is being migrated: its status, its sentinels, and connections to its servers.

use super::MigrateOptions;
use crate::base::model::Address;
use crate::base::model::shared_state::SharedStatus;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::client::Failure;
use crate::client::data::connection::{Access, Connection};
use crate::client::dataset::{find_group, groups_named};
use crate::client::fleet::{FleetClient, Sent};
use crate::client::operator::Operator;
use crate::ops::failover;
use crate::ops::persistence::{Setting, shared_set};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Replicas continue with a partial resync after a switchover, so this need not cover a full sync.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Stock,
    Bundled,
}

impl Kind {
    pub(super) fn of(server: &InstanceStatus) -> Kind {
        if server.bundled { Kind::Bundled } else { Kind::Stock }
    }
}

pub(super) struct Group {
    name: String,
    session: FleetClient,
    access: Arc<Access>,
    /// For the commands that messages suggest.
    pub(super) options: MigrateOptions,
}

impl Group {
    /// Without a name, finds the only group.
    pub(super) fn find(
        status: &Status,
        name: Option<&str>,
        session: FleetClient,
        access: Arc<Access>,
        options: &MigrateOptions,
    ) -> Result<Self, Failure> {
        match groups_named(status, name)?.as_slice() {
            [group] => Ok(Group { name: group.name.clone(), session, access, options: options.clone() }),
            _ => Err(Failure::usage("a cluster already runs on Vedette servers; name a group")),
        }
    }

    pub(super) fn status_command(&self) -> String {
        self.options.sentinel.command(&["status"])
    }

    pub(super) fn status(&mut self) -> Result<GroupStatus, Failure> {
        find_group(&self.session.status()?, &self.name).cloned()
    }

    pub(super) fn connect(&self, address: &Address) -> Connection {
        Connection::new(address, &self.access)
    }

    /// Returns whether the condition came to hold within `limit`.
    pub(super) fn wait(
        &mut self,
        limit: Duration,
        condition: impl Fn(&GroupStatus) -> bool,
    ) -> Result<bool, Failure> {
        let holds = |status: &Status| find_group(status, &self.name).is_ok_and(&condition);
        Ok(self.session.poll(limit, holds)?.1)
    }

    /// Sends `SENTINEL subcommand NAME args...`, which must be safe to repeat.
    pub(super) fn request(&mut self, subcommand: &str, args: &[&str]) -> Result<(), Failure> {
        self.session.request(&[&["SENTINEL", subcommand, self.name.as_str()], args].concat())
    }

    pub(super) fn share(&mut self, settings: &[Setting]) -> Result<(), Failure> {
        self.session.request(&shared_set(&self.name, settings))
    }

    pub(super) fn unshare(&mut self, key: &str) -> Result<(), Failure> {
        self.session.request(&["SENTINEL", "SHARED", "UNSET", &self.name, key])
    }

    /// Empty if the user may not read them. That user cannot have shared any either.
    pub(super) fn shared_settings(&mut self) -> BTreeMap<String, String> {
        let command = ["SENTINEL", "SHARED", "STATUS", &self.name].map(str::to_owned);
        let Sent::Accepted(reply) = self.session.send(&command) else { return BTreeMap::new() };
        let state = serde_json::from_slice::<SharedStatus>(reply.as_bytes().unwrap_or_default());
        state.map(|state| state.settings).unwrap_or_default()
    }

    /// Makes a planned switchover, and gives the other servers time to follow the new master.
    pub(super) fn switch_to(&mut self, successor: &Address, operator: &Operator) -> Result<(), Failure> {
        operator.check_interrupt().map_err(Failure::new)?;
        operator.note(failover::switch_over(self.session.target(), &self.name, Some(successor))?.trim_end());
        let has_followed = |replica: &InstanceStatus| replica.sdown || is_following(replica, successor);
        // The report shows any replica that has not.
        self.wait(FOLLOW_TIMEOUT, |status| {
            status.master.address == *successor && status.replicas.iter().all(has_followed)
        })
        .map(drop)
    }
}

pub(super) fn is_following(replica: &InstanceStatus, master: &Address) -> bool {
    replica.in_sync_set && replica.link_up == Some(true) && replica.follows.as_ref() == Some(master)
}

/// Finds a replica by its process, because the sentinels may know it by another host name than the operator.
pub(super) fn replica_with_run_id<'a>(status: &'a GroupStatus, run_id: &str) -> Option<&'a InstanceStatus> {
    status.replicas.iter().find(|replica| replica.run_id.as_deref() == Some(run_id))
}
