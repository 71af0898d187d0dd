//! Routes replies, push messages and commands to the cluster rules, and proposes their decisions.

use super::Sentinel;
use crate::base::model::Address;
use crate::base::model::cluster::status::{ClusterStatus, Plan};
use crate::base::model::remedy::ClusterWarning;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::cluster::abandon::{self, Step};
use crate::sentinel::cluster::{ClusterView, Clusters, Context, Proposal};
use crate::sentinel::fleet::command::ClusterCommand;
use crate::sentinel::fleet::leadership::takeover::split_into_entries;
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::{Action, Request};

/// The [`Context`] of a sentinel. It is a macro for the same reason as `view!`.
macro_rules! context {
    ($sentinel:ident, $now:expr, $actions:expr) => {
        Context {
            now: $now,
            is_leader: $sentinel.is_active_leader(),
            is_fresh: $sentinel.is_fresh($now),
            ledger: &$sentinel.ledger,
            configured: &$sentinel.config.clusters,
            monitor: &mut $sentinel.monitor,
            actions: $actions,
        }
    };
}

impl Sentinel {
    pub fn cluster_statuses(&self, now: Instant) -> Vec<ClusterStatus> {
        self.described_clusters(now).into_iter().map(|(status, _)| status).collect()
    }

    pub(super) fn described_clusters(&self, now: Instant) -> Vec<(ClusterStatus, Vec<ClusterWarning>)> {
        self.clusters.statuses(self.cluster_view(now), &self.config.clusters)
    }

    /// What the command would do, or its error reply.
    pub(crate) fn cluster_plan(&self, now: Instant, command: &ClusterCommand) -> Result<Plan, String> {
        self.clusters.plan(self.cluster_view(now), &self.config.clusters, command)
    }

    fn cluster_view(&self, now: Instant) -> ClusterView<'_> {
        ClusterView { now, ledger: &self.ledger, registry: self.monitor.registry() }
    }

    /// Returns whether any work was due. A single-node fleet has applied the proposals on return, so more may be.
    pub(super) fn run_clusters(&mut self, now: Now, actions: &mut Vec<Action>) -> bool {
        if self.clusters.next_deadline().is_none_or(|at| at > now.mono) {
            return false;
        }
        let mut context = context!(self, now.mono, actions);
        let Proposal { decisions, mut entries, command } = self.clusters.run(&mut context);
        entries.extend(split_into_entries(decisions.into_iter().map(Decision::Cluster).collect()));
        for entry in entries {
            self.clusters.proposed(self.consensus.last_index() + 1, now.mono);
            // A lost proposal is repeated after its timeout.
            let _ = self.propose(now, entry, actions);
        }
        if let Some((reply_to, decision)) = command {
            let index = self.consensus.last_index() + 1;
            self.propose_for_client(now, reply_to, vec![Decision::Cluster(decision)], actions);
            if self.consensus.last_index() >= index && self.ledger.applied < index {
                self.clusters.proposed(index, now.mono);
            }
        }
        true
    }

    pub(super) fn submit_cluster_command(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        command: ClusterCommand,
        actions: &mut Vec<Action>,
    ) {
        let mut context = context!(self, now, actions);
        self.clusters.submit(&mut context, reply_to, command);
    }

    /// The decisions for `ABANDON-SHARD`, or its error reply.
    pub(super) fn abandon_shard(
        &mut self,
        now: Now,
        cluster: &str,
        shard: &str,
        actions: &mut Vec<Action>,
    ) -> Result<Vec<Decision>, String> {
        let lease_end = self.groups.get(shard).map_or(now.mono, |runtime| runtime.lease().end());
        match abandon::decide(self.cluster_view(now.mono), &self.peers, lease_end, cluster, shard)? {
            Step::Abandon(decision) => Ok(vec![decision]),
            Step::EndExport(decision) => {
                self.propose(now, vec![decision], actions)?;
                Err(format!("TRYAGAIN the running move of '{shard}' is being aborted"))
            }
        }
    }

    pub(super) fn on_cluster_reply(
        &mut self,
        now: Instant,
        address: &Address,
        request: &Request,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let Some(instance) = self.monitor.registry().get(address) else { return };
        if self.config.clusters.is_empty()
            && instance.current_info().is_none_or(|info| info.cluster().is_none())
        {
            return;
        }
        let Some(group) = self.ledger.group(&instance.group) else { return };
        let mut context = context!(self, now, actions);
        self.clusters.on_reply(&mut context, group, address, request, reply);
    }

    pub(super) fn on_cluster_push(
        &mut self,
        now: Instant,
        address: &Address,
        message: &[Reply],
        actions: &mut Vec<Action>,
    ) {
        let group =
            self.monitor.registry().get(address).and_then(|instance| self.ledger.group(&instance.group));
        if let Some(group) = group.filter(|group| group.shard_of().is_some()) {
            Clusters::on_push_message(&mut context!(self, now, actions), group, address, message);
        }
    }
}
