//! The field maps that describe a master, replica or sentinel. Redis Sentinel's fields come first, in its
//! order, followed by the `vedette-*` fields.

use super::facts::{ApiSnapshot, GroupFacts, InstanceFacts, PeerFacts, ReplicaFacts};
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::named::Name;
use crate::base::model::server_fault::ServerFault;
use crate::base::resp::Writer;
use std::fmt::Display;

/// Collects fields in order and writes them as one map.
#[derive(Default)]
struct Fields(Vec<(&'static str, String)>);

impl Fields {
    fn add(&mut self, name: &'static str, value: impl Display) -> &mut Self {
        self.0.push((name, value.to_string()));
        self
    }

    fn write(&self, reply: &mut Writer<'_>) {
        reply.map(self.0.len());
        for (name, value) in &self.0 {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }
}

pub(crate) fn master(facts: &ApiSnapshot, group: &GroupFacts, reply: &mut Writer<'_>) {
    master_fields(facts, group).write(reply);
}

pub(super) fn master_for_proxy(facts: &ApiSnapshot, group: &GroupFacts, reply: &mut Writer<'_>) {
    // The address of a joining sentinel is not confirmed yet.
    let members = facts.members.iter().filter(|member| member.state != "joining");
    let addresses = Vec::from_iter(members.filter_map(|member| Some(member.address.as_ref()?.to_string())));
    let refuses_writes = matches!(group.master_fault, Some(ServerFault::Disk | ServerFault::MinReplicas));
    master_fields(facts, group)
        .add("vedette-members", addresses.join(","))
        .add("vedette-refuses-writes", yes_no(refuses_writes))
        .write(reply);
}

fn master_fields(facts: &ApiSnapshot, group: &GroupFacts) -> Fields {
    let failing_over = group.failover_state.is_some();
    let mut more = Vec::new();
    if failing_over {
        more.push("failover_in_progress");
        more.extend(group.failover_forced.then_some("force_failover"));
    }
    let flags = flags("master", &group.master, more);
    let mut fields = Fields::default();
    common(&mut fields, &group.name, &group.master, &flags, group.failover_state.as_deref(), group);
    reported(&mut fields, &group.master);
    fields
        .add("config-epoch", group.epoch)
        .add("num-slaves", group.replicas.len())
        .add("num-other-sentinels", facts.peers.len())
        .add("quorum", group.quorum)
        .add("failover-timeout", group.failover_timeout_ms)
        .add("parallel-syncs", group.parallel_syncs);
    for (name, script) in [
        ("notification-script", &group.notification_script),
        ("client-reconfig-script", &group.client_reconfig_script),
    ] {
        if let Some(path) = script {
            fields.add(name, path);
        }
    }
    let members: Vec<String> = group.in_sync.iter().map(ToString::to_string).collect();
    fields
        .add("vedette-epoch", group.epoch)
        .add("vedette-mode", group.mode.name())
        .add("vedette-fresh", yes_no(facts.fresh))
        .add("vedette-situation", if failing_over { "failover" } else { &group.situation })
        .add("vedette-in-sync-set", members.join(","))
        .add("vedette-sync-quorum", group.sync_quorum)
        .add("vedette-bundled", yes_no(group.master.bundled))
        .add("vedette-offset", group.master.offset.unwrap_or(0))
        .add("vedette-lease-ms", group.lease_ms.unwrap_or(0))
        .add("vedette-vouched-by-replicas", yes_no(group.by_replicas));
    if !group.durability.is_async() {
        durability(&mut fields, &group.durability);
    }
    fields
}

fn durability(fields: &mut Fields, status: &DurabilityStatus) {
    fields
        .add("vedette-durability", status.mode)
        .add("vedette-durability-wanted", status.wanted)
        .add("vedette-durability-refusal", status.refusal.as_deref().unwrap_or(""))
        .add("vedette-when-degraded", status.when_degraded)
        .add("vedette-degraded", yes_no(status.degraded))
        .add("vedette-degraded-since-ms", status.degraded_since_ms.unwrap_or(0))
        .add("vedette-degraded-total-ms", status.degraded_total_ms);
    if let Some(latency) = status.commit_latency {
        fields.add("vedette-commit-p50-usec", latency.p50_us).add("vedette-commit-p99-usec", latency.p99_us);
    }
}

pub(crate) fn replica(group: &GroupFacts, replica: &ReplicaFacts, reply: &mut Writer<'_>) {
    let instance = &replica.instance;
    let mut more = Vec::new();
    // Clients read this flag as "the master is unusable", so it is set only while there is no usable master.
    if group.master.s_down_ms.is_some() && !replica.link_up {
        more.push("master_down");
    }
    if replica.promoted {
        more.push("promoted");
    }
    more.extend(replica.reconf);
    let flags = flags("slave", instance, more);
    let mut fields = Fields::default();
    common(&mut fields, &instance.address.to_string(), instance, &flags, None, group);
    reported(&mut fields, instance);
    fields
        .add("master-link-down-time", replica.link_down_ms)
        .add("master-link-status", if replica.link_up { "ok" } else { "err" })
        .add("master-host", replica.follows.as_ref().map_or("?", |master| &master.host))
        .add("master-port", replica.follows.as_ref().map_or(0, |master| master.port))
        .add("slave-priority", replica.priority)
        .add("slave-repl-offset", instance.offset.unwrap_or(0))
        .add("replica-announced", u8::from(replica.is_announced))
        .add("vedette-in-sync", yes_no(replica.in_sync))
        .add("vedette-bundled", yes_no(instance.bundled));
    if let Some((_, zone)) = group.zones.iter().find(|(address, _)| *address == instance.address) {
        fields.add("zone", zone);
    }
    fields.write(reply);
}

pub(crate) fn sentinel(group: &GroupFacts, facts: &ApiSnapshot, peer: &PeerFacts, reply: &mut Writer<'_>) {
    let silent_ms = peer.heard_ms.unwrap_or(0);
    let down = (!peer.connected && silent_ms >= group.down_after_ms)
        .then_some(silent_ms - group.down_after_ms.min(silent_ms));
    let mut flags = Vec::new();
    flags.extend(down.map(|_| "s_down"));
    flags.push("sentinel");
    if !peer.connected {
        flags.push("disconnected");
    }
    // The node ID serves as the name until the peer's run ID is known.
    let name = if peer.run_id.is_empty() { peer.id.to_string() } else { peer.run_id.clone() };
    let leads = facts.raft_leader == Some(peer.id);
    let mut fields = Fields::default();
    fields
        .add("name", &name)
        .add("ip", &peer.address.host)
        .add("port", peer.address.port)
        .add("runid", &peer.run_id)
        .add("flags", flags.join(","))
        .add("link-pending-commands", 0)
        .add("link-refcount", 1)
        .add("last-ping-sent", if peer.connected { 0 } else { silent_ms })
        .add("last-ok-ping-reply", silent_ms)
        .add("last-ping-reply", silent_ms);
    if let Some(down) = down {
        fields.add("s-down-time", down);
    }
    fields
        .add("down-after-milliseconds", group.down_after_ms)
        .add("last-hello-message", silent_ms)
        .add("voted-leader", "?")
        .add("voted-leader-epoch", 0)
        .add("vedette-id", peer.id)
        .add("vedette-raft-leader", yes_no(leads));
    fields.write(reply);
}

fn common(
    fields: &mut Fields,
    name: &str,
    instance: &InstanceFacts,
    flags: &str,
    failover_state: Option<&str>,
    group: &GroupFacts,
) {
    fields
        .add("name", name)
        .add("ip", &instance.address.host)
        .add("port", instance.address.port)
        .add("runid", &instance.run_id)
        .add("flags", flags)
        .add("link-pending-commands", instance.pending)
        .add("link-refcount", 1);
    if let Some(state) = failover_state {
        fields.add("failover-state", state);
    }
    fields
        .add("last-ping-sent", instance.ping_sent_ms.unwrap_or(0))
        .add("last-ok-ping-reply", instance.last_ok_ms)
        .add("last-ping-reply", instance.last_reply_ms);
    if let Some(down) = instance.s_down_ms {
        fields.add("s-down-time", down);
    }
    if let Some(down) = instance.o_down_ms {
        fields.add("o-down-time", down);
    }
    fields.add("down-after-milliseconds", group.down_after_ms);
}

fn reported(fields: &mut Fields, instance: &InstanceFacts) {
    fields
        .add("info-refresh", instance.info_age_ms.unwrap_or(0))
        .add("role-reported", if instance.reports_master { "master" } else { "slave" })
        .add("role-reported-time", instance.role_reported_ms);
}

/// The `flags` field, in the order of Redis Sentinel, because some clients compare the whole string.
fn flags(
    kind: &'static str,
    instance: &InstanceFacts,
    more: impl IntoIterator<Item = &'static str>,
) -> String {
    let mut flags = Vec::new();
    flags.extend(instance.s_down_ms.map(|_| "s_down"));
    flags.extend(instance.o_down_ms.map(|_| "o_down"));
    flags.push(kind);
    if !instance.connected {
        flags.push("disconnected");
    }
    flags.extend(more);
    flags.join(",")
}

fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}
