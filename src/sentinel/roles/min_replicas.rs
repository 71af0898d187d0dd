//! Manages `min-replicas-to-write` on a stock master. This bounds the writes that an isolated master can
//! still acknowledge (guarantee P3 for stock servers). Bundled masters use leases instead.
//!
//! Invariants: an operator's higher value is kept, and the operator's value is restored when the server is
//! demoted. A master whose replicas are gone accepts writes again as soon as a leader sees that, and an event
//! reports it. Every value is committed before it is set, so a later leader can tell the fleet's values from
//! an operator's.

use crate::base::model::Address;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Group, Managed, MinReplicas};
use crate::sentinel::monitor::info::Role;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::acknowledgers;
use crate::sentinel::replicas::replica_count::ReplicaCount;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

/// How often to verify that the server still has the managed values.
const READ_EVERY: Duration = Duration::from_secs(5);
const RESTORE_RETRY: Duration = Duration::from_secs(2);
const READ_AGAIN: Duration = Duration::from_millis(500);
/// Added to down-after to cover the server's whole-second clock, its 1 s cron, and the time a leader needs to
/// notice a lost replica. A healthy master is thus never blocked before its sync set has shrunk.
const LAG_SPARE_S: u64 = 3;
const REDIS_DEFAULT: MinReplicas = MinReplicas { count: 0, lag_s: 10 };

/// What this leader knows of the master's two settings.
#[derive(Debug, Default)]
pub(crate) struct MinReplicasManager {
    /// The server and connection generation that this state describes.
    connection: Option<(Address, u64)>,
    observed: Option<MinReplicas>,
    read_at: Option<Instant>,
    /// The committed value, once seen on the server. A later difference is an external change.
    verified: Option<MinReplicas>,
    /// Nothing is read or set for a while after a refusal.
    refused_at: Option<Instant>,
    /// The master pings its replicas less often than every second.
    slow_ping_period: bool,
    /// When each server's original values were last restored. Avoids repeating it while the commit is
    /// pending.
    restored_at: BTreeMap<Address, Instant>,
    pub(crate) replica_count: ReplicaCount,
}

impl MinReplicasManager {
    /// Records the reply to CONFIG GET, or an error from CONFIG GET or CONFIG SET.
    pub(crate) fn answered(&mut self, now: Instant, from: &Address, generation: u64, reply: &Reply) {
        if self.connection.as_ref() != Some(&(from.clone(), generation)) {
            return;
        }
        if reply.error().is_some() {
            self.refused_at = Some(now);
        } else if let Some(shown) = read(reply) {
            self.observed = Some(shown);
            self.slow_ping_period =
                value(reply, "repl-ping-replica-period").is_some_and(|seconds| seconds > 1);
        }
    }
}

/// Finds a numeric setting in a CONFIG GET reply, whose name and value pairs may be in any order.
fn value(reply: &Reply, name: &str) -> Option<u64> {
    let pair = reply.as_array()?.as_chunks::<2>().0.iter().find(|pair| pair[0].as_str() == Some(name))?;
    pair[1].as_str()?.parse().ok()
}

fn read(reply: &Reply) -> Option<MinReplicas> {
    let count = usize::try_from(value(reply, "min-replicas-to-write")?).ok()?;
    Some(MinReplicas { count, lag_s: value(reply, "min-replicas-max-lag")? })
}

/// The value to set, given the wanted count and the operator's original value.
fn combine(wanted: usize, lag_s: u64, own: MinReplicas) -> MinReplicas {
    // A maximum lag of 0 turns the check off, whatever the count.
    let own_count = if own.lag_s == 0 { 0 } else { own.count };
    if own_count >= wanted.max(1) {
        return own;
    }
    MinReplicas { count: wanted, lag_s: if own_count > 0 { own.lag_s } else { lag_s } }
}

/// The requests that restore the operator's values before a group is removed, because no sentinel would lower
/// them afterwards. If the removal fails, management resumes.
pub(crate) fn restore_requests(group: &Group) -> impl Iterator<Item = (&Address, Request)> {
    group
        .managed
        .iter()
        .flat_map(|(address, managed)| set_requests(managed.own).map(|request| (address, request)))
}

/// Sets the lag first, so that a new count never applies with the old lag.
fn set_requests(value: MinReplicas) -> [Request; 2] {
    [Request::SetMinReplicasLag { lag_s: value.lag_s }, Request::SetMinReplicas { count: value.count }]
}

impl MinReplicasManager {
    /// `is_lowered`: `start_role` may have changed the master's value, which must not be taken for the operator's.
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, is_lowered: bool) {
        self.restore_demoted(view, out);
        if is_lowered {
            self.connection = None;
            return;
        }
        if view.group.bundled || view.group.confirm || !view.master_matches_ledger() {
            return;
        }
        let master = view.group.master.clone();
        let Some(instance) = view.registry.get(&master) else { return };
        let Some(run_id) = instance.current_info().and_then(|info| info.run_id.clone()) else { return };
        let known = view.group.managed.get(&master).cloned();
        if !view.group.settings.manage_min_replicas {
            if known.is_some_and(|known| self.restore(view, out, &master, known.own)) {
                unmanage(view, out, &master);
            }
            return;
        }
        let of = Some((master.clone(), instance.generation));
        if self.connection != of {
            let restored_at = std::mem::take(&mut self.restored_at);
            *self = MinReplicasManager { connection: of, restored_at, ..MinReplicasManager::default() };
        }
        if self.refused_at.is_some_and(|at| view.now.since(at) < READ_EVERY) {
            return;
        }
        // Without writes, only pings show a replica that its master is alive (guarantee P5: no failover of a
        // live master), and the default period of 10 s is longer than down-after.
        if std::mem::take(&mut self.slow_ping_period) {
            out.send(view, &master, Request::SetPingPeriod);
        }
        let pace = if self.observed.is_some() { READ_EVERY } else { READ_AGAIN };
        if self.read_at.is_none_or(|at| view.now.since(at) >= pace) {
            self.read_at = Some(view.now);
            out.send(view, &master, Request::ReadMinReplicas);
        }
        let Some(shown) = self.observed else { return };
        // An external CONFIG REWRITE may have saved the managed value, which then survives a restart.
        let known = known.filter(|known| known.run_id == run_id || known.value == shown);
        let (wanted, lag_s) = wanted_min_replicas(view);
        let own = match &known {
            // The lost majority committed this value, and the surviving log has missed that.
            None if view.group.recovered.is_some() && shown.lag_s == lag_s => REDIS_DEFAULT,
            // Nothing to set or report yet.
            None if wanted == 0 => return,
            None => shown,
            Some(known) if self.is_operator_value(view, shown, known) => shown,
            Some(known) => known.own,
        };
        let value = combine(wanted, lag_s, own);
        debug_assert!(
            own.lag_s == 0 || value.count >= own.count,
            "{value:?} is below the operator's {own:?}"
        );
        let highest_count =
            known.as_ref().filter(|known| known.run_id == run_id).map_or(0, |known| known.highest_count);
        let highest_count = highest_count.max(value.count);
        let new = |known: &Managed| known.own != own || known.value != value || known.run_id != run_id;
        if known.as_ref().is_none_or(new) {
            out.propose(Decision::Manage {
                group: view.group.name.clone(),
                instance: master,
                managed: Managed { run_id, own, value, highest_count },
                full: value.count >= view.group.sync_set().quorum,
            });
        } else if shown == value {
            self.verified = Some(value);
            if value.count > 0 && value != own {
                self.replica_count.tick(view, out, value);
            }
        } else if set_min_replicas(view, out, &master, value) {
            // Read back at once: OK is trusted only when the server shows the value.
            self.observed = None;
            self.read_at = Some(view.now);
            out.send(view, &master, Request::ReadMinReplicas);
        }
    }

    /// Whether the observed value is neither the committed one nor one that this fleet could have set
    /// earlier.
    fn is_operator_value(&self, view: &GroupView, shown: MinReplicas, known: &Managed) -> bool {
        if shown == known.value {
            return false;
        }
        let verified = self.verified == Some(known.value);
        let ours_at_most = view.group.sync_set().quorum.max(known.highest_count).max(known.own.count);
        verified || shown.count > ours_at_most
    }

    /// Restores the operator's values on servers that are no longer master.
    fn restore_demoted(&mut self, view: &GroupView, out: &mut Output) {
        for (address, managed) in &view.group.managed {
            if *address == view.group.master {
                continue;
            }
            let info = view.info(address);
            let forgotten = !view.group.knows(address);
            let demoted = info.is_some_and(|info| info.role == Role::Replica);
            if forgotten || (demoted && self.restore(view, out, address, managed.own)) {
                unmanage(view, out, address);
            }
        }
    }

    fn restore(&mut self, view: &GroupView, out: &mut Output, address: &Address, own: MinReplicas) -> bool {
        let last = self.restored_at.get(address);
        if last.is_some_and(|at| view.now.since(*at) < RESTORE_RETRY)
            || !set_min_replicas(view, out, address, own)
        {
            return false;
        }
        self.restored_at.insert(address.clone(), view.now);
        true
    }
}

/// The sync quorum, capped by the number of streaming members, and the maximum lag. Lowering it is safe:
/// the leader reaches the master and has quorum contact, so no other server can be promoted meanwhile.
pub(crate) fn wanted_min_replicas(view: &GroupView) -> (usize, u64) {
    let set = view.group.sync_set();
    let streams = |address: &Address| {
        let replica = view.registry.get(address).filter(|i| !sdown::suspect(i, view.group, view.now));
        let info = replica.and_then(Instance::current_info);
        info.is_some_and(|info| info.follows(&view.group.master) && info.link_up)
    };
    let streaming = set.members.keys().filter(|address| streams(address)).count();
    // A master counts a replica only once it is online and has acknowledged recently, and refuses writes
    // while it counts too few. Compare counts, not addresses, because the master may list a replica under
    // another name.
    let lag_s = view.group.settings.down_after_ms.div_ceil(1000) + LAG_SPARE_S;
    let master = view.master_info();
    let counted = master.map_or(0, |info| info.replicas_with_lag_up_to(lag_s - LAG_SPARE_S));
    let streaming = streaming.min(counted);
    // A failover does not wait for these, so they must not keep a replaced master writable. The value stays within
    // the members, so that the master does not refuse writes when such a replica leaves.
    let listed = master.into_iter().flat_map(|info| &info.replicas);
    let exempt = listed.filter(|it| it.online && acknowledgers::is_exempt(view.group, &it.address)).count();
    (streaming.min(set.quorum + exempt), lag_s)
}

pub(super) fn set_min_replicas(
    view: &GroupView,
    out: &mut Output,
    address: &Address,
    value: MinReplicas,
) -> bool {
    set_requests(value).into_iter().all(|request| out.send(view, address, request))
}

fn unmanage(view: &GroupView, out: &mut Output, address: &Address) {
    let (group, instance) = (view.group.name.clone(), address.clone());
    out.propose(Decision::Unmanage { group, instance });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(count: usize, lag_s: u64) -> MinReplicas {
        MinReplicas { count, lag_s }
    }

    #[test]
    fn higher_operator_value_is_kept_and_lower_is_raised() {
        for (wanted, own, set) in [
            (1, pair(0, 10), pair(1, 8)),
            (1, pair(1, 5), pair(1, 5)),
            (1, pair(3, 5), pair(3, 5)),
            (2, pair(1, 5), pair(2, 5)),
            (1, pair(2, 0), pair(1, 8)),
            (0, pair(0, 10), pair(0, 8)),
            (0, pair(2, 10), pair(2, 10)),
        ] {
            assert_eq!(combine(wanted, 8, own), set, "{wanted} {own:?}");
        }
    }

    #[test]
    fn replies_from_other_connection_are_ignored() {
        let address = Address::new("h", 1);
        let text = |text: &str| Reply::Bulk(text.as_bytes().to_vec());
        let reply = Reply::Array(vec![
            text("min-replicas-max-lag"),
            text("10"),
            text("min-replicas-to-write"),
            text("2"),
        ]);
        let mut state =
            MinReplicasManager { connection: Some((address.clone(), 3)), ..MinReplicasManager::default() };
        state.answered(Instant::ZERO, &address, 2, &reply);
        assert_eq!(state.observed, None);
        state.answered(Instant::ZERO, &address, 3, &Reply::Array(vec![text("min-replicas-to-write")]));
        assert_eq!((state.observed, state.refused_at), (None, None));
        state.answered(Instant::ZERO, &address, 3, &reply);
        assert_eq!(state.observed, Some(pair(2, 10)));
        state.answered(Instant::ZERO, &address, 3, &Reply::Error("NOPERM".into()));
        assert!(state.refused_at.is_some());
    }
}
