//! Routes probes, replies and credentials of the monitored instances.

use super::Sentinel;
use crate::base::config::Secret;
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::Reply;
use crate::base::resp::link::RequestId;
use crate::base::stdx::time::Instant;
use crate::sentinel::monitor::probe::{HelloSender, Urgency};
use crate::sentinel::{Action, Request};
use std::collections::BTreeMap;

impl Sentinel {
    /// Loads the current secrets from the files. They apply to new logins; established links stay open.
    pub fn take_credentials(
        &mut self,
        by_group: BTreeMap<String, Auth>,
        cluster: Option<&Secret>,
        actions: &mut Vec<Action>,
    ) {
        self.monitor.set_credentials(&self.ledger, by_group, cluster, actions);
    }

    /// Records a span in which the caller handled inputs and wrote requests, so that it is not taken for a server's delay.
    pub(crate) fn note_own_work(&mut self, began: Instant, ended: Instant) {
        self.monitor.note_own_work(began, ended);
    }

    pub(super) fn probe_instance(&mut self, now: Instant, address: &Address, actions: &mut Vec<Action>) {
        let is_follower = self.consensus.leader().is_some_and(|leader| leader != self.config.id);
        let node = view!(self);
        let urgency_of = |group: &str| match self.groups.get(group) {
            Some(runtime) => {
                Urgency { urgent: runtime.is_urgent(), degraded: runtime.is_degraded(), is_follower }
            }
            None => Urgency::UNKNOWN,
        };
        let hello_sender = || {
            let sender = HelloSender { address: node.local.address(), run_id: &node.local.identity().run_id };
            node.is_fresh(now).then_some(sender)
        };
        self.monitor.probe_instance(now, address, &self.ledger, urgency_of, hello_sender, actions);
    }

    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        address: &Address,
        id: RequestId,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let Some((group, asked)) = self.monitor.complete_request(now, address, id) else { return };
        let is_retired = self.monitor.registry().get(address).is_none();
        match self.groups.get_mut(&group) {
            Some(runtime) if is_retired => runtime.on_retired_reply(address, &asked.request, reply),
            Some(runtime) => runtime.note_outcome(address, &asked.request, reply),
            None => {}
        }
        let changed = match &asked.request {
            Request::Ping => {
                self.monitor.measure_if_late(now, &self.ledger, address, &asked);
                self.monitor.on_probe_reply(now, &self.ledger, address, &asked, reply)
            }
            Request::SampleDelay | Request::SampleClock | Request::SampleUsage { .. } => {
                self.monitor.on_sample_reply(now, &self.ledger, address, &asked, reply, actions);
                false
            }
            Request::Hello { .. } | Request::CountListeners | Request::ListBlockedClients => {
                self.monitor.on_probe_reply(now, &self.ledger, address, &asked, reply)
            }
            Request::Info => {
                let slow_fsyncs = self.monitor.slow_fsyncs(address);
                let info_changed = self.monitor.on_probe_reply(now, &self.ledger, address, &asked, reply);
                if slow_fsyncs.is_some() && self.monitor.slow_fsyncs(address) > slow_fsyncs {
                    self.monitor.measure_master(now, &self.ledger, address);
                }
                let verdict_changed = self.monitor.identify_servers(now, &self.ledger, &group, actions);
                self.monitor.check_pause(now, &self.ledger, address, actions);
                self.monitor.read_configuration(now, &self.ledger, address, actions);
                self.monitor.check_readiness(now, &self.ledger, address, actions);
                self.on_shared_reply(now, address, &asked.request, reply, actions);
                self.on_cluster_reply(now, address, &asked.request, reply, actions);
                info_changed || verdict_changed
            }
            Request::CheckReadiness { .. } | Request::TestPermission { .. } => {
                self.monitor.on_readiness_reply(address, &asked.request, asked.at, reply);
                false
            }
            Request::Map { .. } | Request::GetMap { .. } => {
                self.on_cluster_reply(now, address, &asked.request, reply, actions);
                false
            }
            Request::Shared { .. } => {
                self.on_shared_reply(now, address, &asked.request, reply, actions);
                self.setting_checks.on_reply(id, &asked.request, reply)
            }
            // INFO shows which fleet the server obeys, and the progress of a restore.
            Request::Fleet { .. } | Request::Switch { .. } | Request::EndRestore { .. } => false,
            Request::ReadSettings { .. }
            | Request::ReadUsers
            | Request::SetSetting { .. }
            | Request::CheckSettings { .. } => {
                self.monitor.on_configuration_reply(now, address, &asked.request, reply);
                self.setting_checks.on_reply(id, &asked.request, reply)
            }
            Request::ListClients => {
                let run_id = &self.local.identity().run_id;
                self.monitor.note_clients(now, address, reply, &self.ledger, &self.peers, run_id);
                self.monitor.identify_servers(now, &self.ledger, &group, actions) || is_retired
            }
            _ if is_retired => true,
            Request::RelayedLease { to, .. } => {
                self.relay_lease_reply(*to, &group, address, reply, actions);
                false
            }
            _ => self.on_command_reply(now, &group, address, &asked, reply),
        };
        // During a failover, the next step may be waiting for this reply.
        if changed || self.ledger.group(&group).is_some_and(|group| group.failing_over()) {
            self.monitor.wake_group(&group, now);
        }
    }
}
