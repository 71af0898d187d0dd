//! Runs the optional features of a combined world. A world without any gets no event and no random number from here.

mod archive_link;
mod archiver;
mod moments;
mod proxied_writes;
mod proxy;
mod restore;
mod restored_data;
mod users;

use super::STEP_US;
use crate::simulation::SECOND;
use crate::simulation::combined::Count;
use crate::simulation::combined::features::{Bug, Feature, FeatureCount};
use crate::simulation::process::{ConnectionId, Process};
use crate::simulation::world::cluster::ClusterEvent;
use crate::simulation::world::processes::Content;
use crate::simulation::world::{Event, MS, World};
use vedette::sentinel::ledger::Ledger;

const TURN_US: u64 = 20 * MS;
/// How long the features may take to finish their work once every server and sentinel is healthy.
const FINISH_MAX_US: u64 = 12 * SECOND;
/// The numbers by which the transport tells these clients from the direct writers.
const FIRST_PROXY_CLIENT: usize = 1000;
const FIRST_ARCHIVE_CLIENT: usize = 2000;

/// A driver is taken out while it acts on the world. The checkers stay, because the world calls them meanwhile.
#[derive(Default)]
pub(super) struct FeatureState {
    proxy: Option<proxy::Proxy>,
    restore: Option<restore::RestoreCommand>,
    restored_data: Option<restored_data::RestoredData>,
    users: Option<users::Users>,
    archiver: Option<archiver::Archiver>,
    master_history: moments::MasterHistory,
}

impl World {
    pub(super) fn has_feature(&self, feature: Feature) -> bool {
        self.plan.combined.as_ref().is_some_and(|plan| plan.features.has(feature))
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.combined().plan.features.bug == Some(bug)
    }

    fn features(&mut self) -> &mut FeatureState {
        &mut self.combined_mut().features
    }

    fn count_feature(&mut self, count: FeatureCount, by: u64) {
        self.checker().counts.increase(Count::Feature(count), by);
    }

    fn drive<T, R>(
        &mut self,
        field: fn(&mut FeatureState) -> &mut Option<T>,
        act: impl FnOnce(&mut T, &mut World) -> R,
    ) -> Option<R> {
        let mut driver = field(self.features()).take()?;
        let result = act(&mut driver, self);
        *field(self.features()) = Some(driver);
        Some(result)
    }

    pub(super) fn start_features(&mut self) {
        if self.combined().plan.features.is_empty() {
            return;
        }
        self.features().proxy = self.has_feature(Feature::Proxy).then(|| proxy::Proxy::new(self));
        self.features().users = self.has_feature(Feature::Users).then(|| users::Users::new(self.rng.fork()));
        self.features().archiver = self.has_feature(Feature::Archive).then(archiver::Archiver::default);
        self.feature_turn();
    }

    pub(in crate::simulation::world) fn feature_turn(&mut self) {
        self.schedule(self.now_us + TURN_US, Event::Cluster(ClusterEvent::FeatureTurn));
        self.drive(|state| &mut state.proxy, proxy::Proxy::take_turn);
        self.drive(|state| &mut state.restore, restore::RestoreCommand::take_turn);
        self.check_restored_data();
        self.drive(|state| &mut state.users, users::Users::take_turn);
        self.drive(|state| &mut state.archiver, archiver::Archiver::take_turn);
    }

    /// True in one turn of each period.
    fn is_turn_of(&self, period_ms: u64) -> bool {
        self.now_us % (period_ms * MS) < TURN_US
    }

    pub(in crate::simulation::world) fn combined_client_receives(
        &mut self,
        client: usize,
        connection: ConnectionId,
        content: Content,
    ) {
        if client < FIRST_PROXY_CLIENT {
            return self.writer_receives(client, connection, content);
        }
        let bytes = if let Content::Data(bytes) = content { Some(bytes) } else { None };
        match client.checked_sub(FIRST_ARCHIVE_CLIENT) {
            Some(group) => self.drive(
                |state| &mut state.archiver,
                |archiver, world| archiver.receive(world, group, connection, bytes),
            ),
            None => {
                self.drive(|state| &mut state.proxy, |proxy, world| proxy.receive(world, connection, bytes))
            }
        };
    }

    /// Called after each input of a server, before anything can stop it.
    pub(in crate::simulation::world) fn observe_features(&mut self, node: usize) {
        if self.has_feature(Feature::Restore)
            && self.process_on(node).is_some_and(Process::is_loading_restore)
        {
            self.on_restore_switch();
        }
        if self.has_feature(Feature::Archive) {
            self.record_master_data(node);
        }
    }

    /// Lets the features finish their work, unless a host is missing or a group waits for an operator.
    pub(super) fn finish_features(&mut self) {
        let deadline_us = self.now_us + FINISH_MAX_US;
        while let Some(reason) = self.unfinished_feature()
            && !self.checkers.failed()
            && self.start_blocker().is_none()
        {
            if self.now_us > deadline_us {
                self.checkers.fail(violation!(I65, "{reason}"));
            }
            self.run_until(self.now_us + STEP_US);
        }
        self.drive(|state| &mut state.proxy, proxy::Proxy::finish);
        self.drive(|state| &mut state.archiver, archiver::Archiver::finish);
    }

    fn unfinished_feature(&mut self) -> Option<String> {
        self.restore_blocker().or_else(|| self.drive(|state| &mut state.users, users::Users::blocker)?)
    }

    fn process_on(&self, node: usize) -> Option<&Process> {
        self.cluster().processes[node].process.as_ref()
    }

    fn answers_clients(&self, node: usize) -> bool {
        self.process_on(node).is_some()
            && !self.nodes[node].paused
            && self.network.reachable(self.client_host(), self.node_host(node))
    }

    fn is_master_with_lease(&mut self, node: usize) -> bool {
        let serves =
            |info: &str| info.contains("vedette_role:master") && info.contains("vedette_vouched:yes");
        !self.nodes[node].paused
            && self.process_on(node).is_some_and(|process| !process.has_replica_link())
            && self
                .query_process(node, &["INFO", "vedette"])
                .is_some_and(|info| info.as_str().is_some_and(serves))
    }

    /// The first sentinel that answers a program on the client host, and its ledger.
    fn answering_sentinel(&self) -> Option<(usize, &Ledger)> {
        let answers = |index: &usize| {
            self.answer(*index).is_some() && self.network.reachable(self.client_host(), *index)
        };
        let index = (0..self.sentinels.len()).find(answers)?;
        Some((index, self.sentinels[index].core.as_ref()?.ledger()))
    }
}
