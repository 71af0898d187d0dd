//! The SENTINEL subcommands that report this sentinel's view of masters, replicas and sentinels.
//!
//! A sentinel that may be out of date never presents an address of a safe-mode group as current (P7). Lists
//! return the last known state with every server flagged as down. Queries for one master return nil or an
//! error.

use super::facts::{ApiSnapshot, GroupFacts, InstanceFacts};
use super::family::Call;
use super::{Outcome, instance};
use crate::base::model::Address;
use crate::base::model::policy::Mode;
use crate::base::resp::Writer;
use crate::sentinel::ledger::{Group, Phase};
use std::borrow::Cow;

/// redis-py tries the next sentinel after a LOADING error, but passes other errors on to the application.
const NO_GROUPS_YET: &str = "LOADING This sentinel has not received the list of masters from the majority, ask another one; \
    if that majority is lost for good, use `vedette recover`";

impl Call<'_, '_> {
    /// Returns the index of the named group, or writes an error reply.
    pub(super) fn known_group(&mut self) -> Option<usize> {
        let found = self.facts.groups.iter().position(|group| group.name.as_bytes() == self.argv[2]);
        if found.is_none() {
            self.error("ERR No such master with that name");
        }
        found
    }

    /// Like `known_group`, but also writes an error if the group's addresses are withheld.
    pub(super) fn shown_group(&mut self) -> Option<usize> {
        let index = self.known_group()?;
        if withheld(self.facts, &self.facts.groups[index]) {
            self.error(super::NO_MAJORITY);
            return None;
        }
        Some(index)
    }
}

/// Whether this group's addresses must not be presented as current, because this sentinel may be out of date
/// (P7).
fn withheld(facts: &ApiSnapshot, group: &GroupFacts) -> bool {
    facts.left || (!facts.fresh && group.mode == Mode::Safe)
}

/// Whether the committed master may already be a replica. A switchover demotes a stock master, and disconnects its
/// clients, before every sentinel has applied the switch.
pub(crate) fn is_handing_over(group: &Group) -> bool {
    let switchover = group.failover.as_ref().filter(|it| it.cause.planned() && group.failing_over());
    !group.bundled && switchover.is_some_and(|it| it.standby.is_some() || it.phase == Phase::Promoted)
}

/// The group as it may appear in a list. Client libraries skip servers flagged `s_down` or `disconnected`.
fn listed<'a>(facts: &ApiSnapshot, group: &'a GroupFacts) -> Cow<'a, GroupFacts> {
    if !withheld(facts, group) {
        return Cow::Borrowed(group);
    }
    let flag = |instance: &mut InstanceFacts| {
        instance.s_down_ms.get_or_insert(0);
        instance.connected = false;
    };
    let mut group = group.clone();
    flag(&mut group.master);
    group.replicas.iter_mut().for_each(|replica| flag(&mut replica.instance));
    Cow::Owned(group)
}

pub(super) fn masters(call: &mut Call<'_, '_>) -> Outcome {
    let facts = call.facts;
    if facts.groups.is_empty() && !facts.fresh {
        return call.error(NO_GROUPS_YET);
    }
    call.reply.array(facts.groups.len());
    for group in &facts.groups {
        instance::master(facts, &listed(facts, group), call.reply);
    }
    Outcome::Replied
}

/// Returns an error for a withheld group, because Lettuce and radix use the address in this reply without
/// checking its flags.
pub(super) fn master(call: &mut Call<'_, '_>) -> Outcome {
    let facts = call.facts;
    if let Some(index) = call.shown_group() {
        instance::master(facts, &facts.groups[index], call.reply);
    }
    Outcome::Replied
}

/// SENTINEL MASTER for a proxy. It includes the sentinels' addresses, so that a proxy follows host changes without a
/// further permission. Returns false if the ordinary reply applies.
pub(crate) fn master_for_proxy(facts: &ApiSnapshot, name: &[u8], reply: &mut Writer<'_>) -> bool {
    let Some(group) = facts.group(name).filter(|group| !withheld(facts, group)) else { return false };
    instance::master_for_proxy(facts, group, reply);
    true
}

pub(super) fn replicas(call: &mut Call<'_, '_>) -> Outcome {
    let facts = call.facts;
    if let Some(index) = call.known_group() {
        let group = &*listed(facts, &facts.groups[index]);
        // Unannounced replicas are monitored and may be promoted, but are hidden from clients (see
        // redis.conf).
        let shown = || group.replicas.iter().filter(|replica| replica.is_announced);
        call.reply.array(shown().count());
        for replica in shown() {
            instance::replica(group, replica, call.reply);
        }
    }
    Outcome::Replied
}

pub(super) fn sentinels(call: &mut Call<'_, '_>) -> Outcome {
    let facts = call.facts;
    if let Some(index) = call.known_group() {
        call.reply.array(facts.peers.len());
        for peer in &facts.peers {
            instance::sentinel(&facts.groups[index], facts, peer, call.reply);
        }
    }
    Outcome::Replied
}

pub(super) fn master_address(call: &mut Call<'_, '_>) -> Outcome {
    match call.facts.group(call.argv[2]).filter(|group| !withheld(call.facts, group)) {
        None => write_address(None, call.reply),
        Some(group) => write_address(Some(&group.master.address), call.reply),
    }
    Outcome::Replied
}

/// The answer to GET-MASTER-ADDR-BY-NAME.
pub(crate) fn write_address(master: Option<&Address>, reply: &mut Writer<'_>) {
    let Some(master) = master else { return reply.null_array() };
    reply.array(2);
    reply.bulk(master.host.as_bytes());
    reply.bulk_integer(i64::from(master.port));
}

/// Sent by other Sentinel implementations. Reports the local view but never grants a vote, because Raft
/// elects the leader here.
pub(super) fn is_master_down(call: &mut Call<'_, '_>) -> Outcome {
    let number = |word: &[u8]| std::str::from_utf8(word).ok().and_then(|text| text.parse::<i64>().ok());
    let (Some(port), Some(_)) = (number(call.argv[3]), number(call.argv[4])) else {
        return call.error("ERR value is not an integer or out of range");
    };
    let down = call.facts.fresh
        && call.facts.groups.iter().any(|group| {
            let master = &group.master;
            master.address.host.as_bytes() == call.argv[2]
                && i64::from(master.address.port) == port
                && master.s_down_ms.is_some()
        });
    call.reply.array(3);
    call.reply.integer(i64::from(down));
    call.reply.bulk(b"*");
    call.reply.integer(0);
    Outcome::Replied
}

pub(super) fn ckquorum(call: &mut Call<'_, '_>) -> Outcome {
    let Some(index) = call.known_group() else { return Outcome::Replied };
    let (usable, quorum) = (call.facts.usable(), call.facts.groups[index].quorum);
    let no_quorum = usable < quorum;
    let no_majority = usable < call.facts.voters() / 2 + 1;
    if !no_quorum && !no_majority {
        call.reply.simple(&format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        ));
        return Outcome::Replied;
    }
    let mut reasons = Vec::new();
    if no_quorum {
        reasons.push("Not enough available Sentinels to reach the specified quorum for this master");
    }
    if no_majority {
        reasons.push("Not enough available Sentinels to reach the majority and authorize a failover");
        reasons.push("If that majority is lost for good, use `vedette recover`");
    }
    call.error(&format!("NOQUORUM {usable} usable Sentinels. {}", reasons.join(". ")))
}

pub(super) fn info_cache(call: &mut Call<'_, '_>) -> Outcome {
    let names = &call.argv[2..];
    let wanted = |group: &&GroupFacts| names.is_empty() || names.contains(&group.name.as_bytes());
    let groups: Vec<&GroupFacts> = call.facts.groups.iter().filter(wanted).collect();
    call.reply.array(groups.len() * 2);
    for group in groups {
        call.reply.bulk(group.name.as_bytes());
        call.reply.array(group.replicas.len() + 1);
        let replicas = group.replicas.iter().map(|replica| &replica.instance);
        for instance in std::iter::once(&group.master).chain(replicas) {
            call.reply.array(2);
            call.reply.integer(instance.info_age_ms.unwrap_or(0) as i64);
            match &instance.info {
                Some(text) => call.reply.bulk(text.as_bytes()),
                None => call.reply.null(),
            }
        }
    }
    Outcome::Replied
}

pub(super) const VOUCH_HELP: &[&str] = &[
    "VOUCH <master-name> <host> <port>",
    "    Whether this server is the committed master. Returns master, other or undecided; epoch; down-after.",
];

/// Used by the agents that run next to stock servers; see docs/stock-servers.md#fencing.
/// Replies `master`, `other` or, during a failover, `undecided`. Requires quorum contact in every group mode.
pub(super) fn vouch(call: &mut Call<'_, '_>) -> Outcome {
    let Some(index) = call.known_group() else { return Outcome::Replied };
    if !call.facts.fresh {
        return call.error(super::NO_MAJORITY);
    }
    let group = &call.facts.groups[index];
    let master = &group.master.address;
    let port = std::str::from_utf8(call.argv[4]).ok().and_then(|port| port.parse().ok());
    let is_master = master.host.as_bytes() == call.argv[3] && Some(master.port) == port;
    let verdict: &[u8] = match (&group.failover_state, is_master) {
        (Some(_), _) if !group.switchover_awaits_hook => b"undecided",
        (_, true) => b"master",
        (_, false) => b"other",
    };
    call.reply.array(3);
    call.reply.bulk(verdict);
    call.reply.integer(group.epoch as i64);
    call.reply.integer(group.down_after_ms as i64);
    Outcome::Replied
}
