//! The input of `decide`: what is known of each server of a group.
//!
//! An attempt reads the copies from frozen servers, and a preview takes them from the last INFO. Nothing here judges
//! which copy should survive.

use super::aof_restart::AofState;
use super::loss::{Loss, OffsetHistory};
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::{self, Copies, Coverage, Evidence};
use crate::sentinel::monitor::servers::standing::Standing;
use crate::sentinel::rule::GroupView;

/// What one sentinel knows of a group at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Observed<'a> {
    pub group: &'a Group,
    pub registry: &'a Registry,
    pub offsets: &'a OffsetHistory,
    pub now: Instant,
}

impl<'a> Observed<'a> {
    pub(crate) fn of(view: &GroupView<'a>, offsets: &'a OffsetHistory) -> Self {
        Observed { group: view.group, registry: view.registry, offsets, now: view.now }
    }

    pub(super) fn info(&self, address: &Address) -> Option<&'a InstanceInfo> {
        self.registry.get(address).and_then(Instance::current_info)
    }

    pub(super) fn standing<'b>(&'b self, address: &'b Address) -> Standing<'b> {
        Standing::of(self.group, self.registry, address, self.now)
    }

    /// The server at the master's address, before it was read.
    pub(super) fn master(&self) -> Master<'a> {
        Master { server: self.registry.get(&self.group.master), ..Master::default() }
    }

    /// The reachable replicas that are not among `read`.
    pub(super) fn pending_replicas<'b>(&'b self, read: &'b Copies) -> impl Iterator<Item = &'b Address> {
        let is_reachable =
            |server: &Instance| server.may_answer() && !sdown::down(server, self.group, self.now);
        self.group.replicas.iter().filter(move |address| {
            self.registry.get(address).is_some_and(is_reachable) && !read.contains_key(address)
        })
    }
}

/// The server at the master's address. The default is a master that is gone.
#[derive(Clone, Default)]
pub(super) struct Master<'a> {
    pub server: Option<&'a Instance>,
    /// Its data, once it has stopped taking writes.
    pub copy: Option<FrozenReplica>,
    /// The committed process has answered as master since the attempt began.
    pub is_back: bool,
    /// It answered as master a moment ago, perhaps before the attempt began.
    pub has_just_answered: bool,
    pub aof: AofState,
}

impl<'a> Master<'a> {
    pub(super) fn info(&self) -> Option<&'a InstanceInfo> {
        self.server?.current_info()
    }

    /// Whether a server of another installation has taken the address.
    pub(super) fn is_foreign(&self) -> bool {
        self.server.is_some_and(|it| it.possibly_foreign_info().is_some() && it.ownership.foreign().is_some())
    }

    /// Like `is_foreign`, and also after that server has stopped answering.
    pub(super) fn was_foreign(&self) -> bool {
        self.server.is_some_and(|it| it.ownership.foreign().is_some())
    }

    pub(super) fn is_loading(&self) -> bool {
        self.server.is_some_and(|it| it.up() && it.loads())
    }

    pub(super) fn is_refusing_service(&self) -> bool {
        self.server.is_some_and(sdown::is_refusing_service)
    }

    pub(super) fn has_modified_files(&self) -> bool {
        self.info().is_some_and(InstanceInfo::holds_modified_data)
    }
}

/// Where the copies come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Frozen,
    LastInfo,
}

#[derive(Clone)]
pub(crate) struct GroupCopies<'a> {
    pub(super) observed: Observed<'a>,
    pub(super) source: Source,
    pub(super) master: Master<'a>,
    pub replicas: Copies,
    /// Whether these copies include every confirmed write.
    pub coverage: Coverage,
}

impl<'a> GroupCopies<'a> {
    pub(super) fn new(observed: Observed<'a>, source: Source, master: Master<'a>, replicas: Copies) -> Self {
        let evidence = Evidence {
            is_preview: source == Source::LastInfo,
            ..Evidence::new(observed.group, observed.registry, master.copy.as_ref(), &replicas)
        };
        let coverage = coverage::assess(observed.group, &evidence);
        GroupCopies { observed, source, master, replicas, coverage }
    }

    /// The highest offset of the committed replication history that a replica holds.
    pub(crate) fn best_offset(&self) -> Option<Offset> {
        self.replicas.values().filter_map(|copy| copy.holds(self.observed.group)).max()
    }

    /// Whether a new process answers at the master's address.
    pub(super) fn has_master_restarted(&self) -> bool {
        let Observed { group, now, .. } = self.observed;
        self.master.server.is_some_and(|server| !sdown::down(server, group, now))
            && self.master.info().is_some_and(|info| info.run_id != group.run_id)
    }

    pub(super) fn pending_replicas(&self) -> impl Iterator<Item = &Address> {
        self.observed.pending_replicas(&self.replicas)
    }

    /// Whether an unread replica is connected, even if it counts as down. It may be busy, or its reply may be queued.
    pub(super) fn has_unread_connected_replica(&self) -> bool {
        let mut unread = self.observed.group.replicas.iter().filter(|at| !self.replicas.contains_key(at));
        unread.any(|at| self.observed.registry.get(at).is_some_and(Instance::may_answer))
    }

    pub(super) fn disk_refuses_writes(&self, address: &Address) -> bool {
        self.observed.registry.get(address).is_some_and(Instance::disk_refuses_writes)
    }

    /// Whether the reply to FENCE is newer than the INFO that shows where this replica's backlog starts.
    pub(super) fn has_outdated_info(&self, address: &Address) -> bool {
        let read = self.observed.info(address).zip(self.replicas.get(address));
        self.source == Source::Frozen && read.is_some_and(|(info, copy)| info.offset < copy.offset)
    }

    pub(super) fn is_in_full_sync(&self, source: &Address, target: &Address) -> bool {
        self.observed.info(source).is_some()
            && self.observed.info(target).is_some_and(|info| info.syncing || info.loading)
    }

    /// For each sync set member that has restarted from its shutdown snapshot, how long it has been back.
    pub(super) fn restarted_members(&self) -> impl Iterator<Item = Duration> {
        let Observed { group, registry, now, .. } = self.observed;
        let is_saved_member =
            |copy: &FrozenReplica| copy.files.saved_by.as_ref().is_some_and(|id| group.counts_process(id));
        let restarted = self.replicas.iter().filter(move |(_, copy)| is_saved_member(copy));
        restarted.filter_map(move |(at, _)| Some(now.since(registry.get(at)?.link_since)))
    }

    /// Whether every replica lacks a write that the master had more than `lag` before that replica was read.
    pub(super) fn all_replicas_lag(&self, lag: Duration) -> bool {
        let Observed { group, offsets, .. } = self.observed;
        let mut holders = self.replicas.values().filter_map(|copy| Some((copy.at, copy.holds(group)?)));
        holders.all(|(read_at, held)| {
            offsets.first_seen_beyond(group, held).is_some_and(|at| read_at.since(at) > lag)
        })
    }

    /// The estimated loss if this replica takes over at `offset`. A replica that still streams is compared with what the
    /// master had when that replica was read.
    pub(crate) fn loss(&self, address: &Address, offset: Offset) -> Option<Loss> {
        let Observed { group, offsets, now, .. } = self.observed;
        let streaming = self.replicas.get(address).filter(|_| self.source == Source::LastInfo);
        offsets.loss(group, offset, streaming.map_or(now, |copy| copy.at))
    }

    /// The replicas that may become the group's data although they lack its replication IDs.
    pub(super) fn promotable(&self, replicas: &Copies, overrides_guess: bool) -> Copies {
        let mut replicas = replicas.clone();
        replicas
            .retain(|address, copy| self.observed.standing(address).may_be_promoted(copy, overrides_guess));
        replicas
    }
}

/// The data of a master that has lost its role. One that is syncing or loading holds neither its old data nor the new.
pub(super) fn complete_copy(info: &InstanceInfo) -> Option<FrozenReplica> {
    FrozenReplica::from_facts(info).filter(|_| !info.syncing && !info.loading)
}
