//! Cluster mode in the engine: the order in which a new slot map or role takes effect, and the command adapters.

use crate::base::model::cluster::{ClusterMap, ServerReport, Slot, SlotSet, key_slot};
use crate::base::resp::Writer;
use crate::base::resp::spec::WRITE;
use crate::base::session::Session;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::scan::scan_slots;
use crate::data::commands::{CommandError, Handler, flush};
use crate::server::cluster::commands::{self, require_cluster_mode};
use crate::server::cluster::link::LinkLogin;
use crate::server::cluster::moves::is_save_record;
use crate::server::cluster::replies::LocalNode;
use crate::server::cluster::routing::{CLUSTER_DOWN, Lease, node_id};
use crate::server::cluster::{MapRequest, trim};
use crate::server::common::table::CommandId;
use crate::server::pipeline::admit::Rejection;
use crate::server::pipeline::route::{self, Router};
use crate::server::proxied::link::slots;
use crate::server::{Server, ServerRow};

type Done = Result<(), CommandError>;

impl Server {
    /// Applies a new map, role or epoch to everything that depends on them.
    fn on_topology_changed(&mut self, now: Now) {
        self.cluster.update_role(&self.replication, self.persistence.is_loading());
        self.cluster.update_bus_peers(&mut self.cx, &self.replication, &mut self.commits, now);
        let lost = self.cluster.update_owned_slots(&mut self.cx, &self.replication);
        self.invalidate_slots(&lost);
        if self.cluster.update_moves(&mut self.cx, &self.replication, now) {
            self.retry_waiting_clients(now);
        }
        self.retry_waiting_clients(now);
        self.propagate_ownership(now);
    }

    /// Runs at the end of every turn in cluster mode. Comparing roles here covers every path that changes one.
    pub(crate) fn end_cluster_turn(&mut self, now: Now) {
        self.cluster.flush_bus(&mut self.cx, &mut self.commits, now);
        if self.cluster.has_role_changed(&self.replication, self.persistence.is_loading()) {
            self.on_topology_changed(now);
        } else {
            self.propagate_ownership(now);
        }
    }

    fn propagate_ownership(&mut self, now: Now) {
        if self.cluster.must_propagate_ownership()
            && !self.replication.is_loading()
            && !(self.persistence.is_loading() || self.scripting.is_busy() || self.stream_is_held())
            && let Some(foreign) = self.cluster.propagate_ownership(&mut self.cx, &mut self.replication, now)
        {
            self.trim_slots(&foreign);
        }
    }

    /// Keys of a lost slot change on another server from now on, so cached copies and watches become invalid.
    fn invalidate_slots(&mut self, lost: &SlotSet) {
        if !lost.is_empty() {
            let is_lost = |key: &[u8]| lost.contains(key_slot(key));
            self.transactions.touch_matching(|_, key| is_lost(key));
            self.cx.hub.invalidate_where(is_lost);
        }
    }

    /// Handles a REPLCONF from the master's stream.
    pub(crate) fn apply_cluster_replconf(&mut self, argv: &[&[u8]]) {
        if let Some(lost) = self.cluster.apply_slots_record(&self.cx, argv) {
            self.invalidate_slots(&lost);
        }
        if is_save_record(argv) {
            self.persistence.request_snapshot(&self.cx.config);
        }
    }

    /// Deletes all keys of these slots and propagates one record for them.
    pub(crate) fn trim_slots(&mut self, slots: &SlotSet) {
        if slots.is_empty() {
            return;
        }
        let dropped = self.cx.keyspace.drop_slots(slots);
        self.measure_flushed_keys();
        self.cx.metrics.stats.dirty += dropped as u64;
        self.propagation.writes += 1;
        self.transactions.touch_matching(|db, key| db == 0 && slots.contains(key_slot(key)));
        if dropped > 0 && self.cx.hub.tracking.is_on() {
            self.cx.hub.invalidate_where(|key| slots.contains(key_slot(key)));
        }
        self.feed(0, &Vec::from_iter(trim::record(slots).iter().map(String::as_bytes)));
    }

    /// VEDETTE MAP and VEDETTE GETMAP.
    pub(crate) fn map_command(
        &mut self,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        let MapRequest { group, group_id, map } = MapRequest::parse(argv)?;
        if !self.cx.config.cluster.enabled {
            return Err("ERR this server is not in cluster mode; restart it with cluster-enabled yes".into());
        }
        self.supervisor.check_identity(
            &self.replication,
            &String::from_utf8_lossy(group),
            group_id.as_ref(),
        )?;
        if let Some(map) = map {
            self.supervisor.admit_map(now.mono, session.id)?;
            if self.cluster.accept_map(&mut self.cx, &self.replication, map)? {
                self.on_topology_changed(now);
            }
            self.replication.add_sentinel(session.id);
            out.ok();
        } else if let Some(map) = self.cluster.encoded_map() {
            out.bulk(&map);
        } else {
            out.null();
        }
        Ok(())
    }

    /// Installs the map from the map file. It serves nothing until a sentinel confirms it. Call it after
    /// [`Server::restore`], because only a supervised server has a map.
    pub fn restore_map(&mut self, now: Now, map: ClusterMap) {
        if self.cx.config.cluster.enabled && self.is_supervised() && map.validate().is_ok() {
            self.cluster.restore_map(map, &self.replication.supervision().group);
            self.on_topology_changed(now);
        }
    }

    pub(crate) fn forget_map(&mut self, now: Now) {
        if self.cluster.forget_map(&mut self.cx) {
            self.on_topology_changed(now);
        }
    }

    /// Routes held requests and blocked clients again.
    pub(super) fn retry_waiting_clients(&mut self, now: Now) {
        self.cluster.resume_held_requests(&self.cx, None);
        // A master that waits for its lease may learn of its successor from the map first.
        self.replication.resume_held_writes(&mut self.cx, false);
        self.reroute_blocked(now.mono);
    }

    /// Ends holds that have timed out, and those that waited for the write lease. Runs before the write hold's
    /// tick, which resets its timeout.
    pub(crate) fn tick_holds(&mut self, now: Now) {
        if self.replication.write_hold().has_timed_out() && !self.replication.lacks_lease(now.mono) {
            return self.retry_waiting_clients(now);
        }
        self.cluster.resume_held_requests(&self.cx, Some(now.mono));
        if self.cluster.have_blocked_clients_timed_out(now.mono) {
            self.reroute_blocked(now.mono);
        }
    }

    pub(crate) fn router(&self, now: Instant) -> Router<'_> {
        let lease = Lease {
            is_missing: self.replication.lacks_lease(now),
            is_needed_for_reads: self.access().reads_need_lease(),
        };
        Router { cx: &self.cx, cluster: &self.cluster, replication: &self.replication, lease }
    }

    /// Checks that this server may run a client's request now.
    pub(crate) fn route(
        &mut self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
    ) -> Result<(), Rejection> {
        let entry = self.cx.table.entry(id);
        let slot = route::single_key_slot(entry, argv);
        if !slot.is_some_and(|slot| self.cluster.serves_slot_fully(&self.replication, slot)) {
            let flags = || self.flags_of_request(&entry.spec, argv);
            if !self.router(now.mono).may_run_now(&self.transactions, session, id, argv, flags)? {
                if self.cluster.hold_request(&self.replication, now.mono, session.id) {
                    return Err(Rejection::Held);
                }
                // A closed connection makes clients fetch the map from another server.
                session.close = true;
                return Err(Rejection::Unavailable(CLUSTER_DOWN.into()));
            }
            if session.multi.is_none() {
                self.check_cluster_rules(id, argv)?;
            }
        }
        self.cluster.end_hold(session.id);
        Ok(())
    }

    /// Runs a data command of an attached link. One for all keys covers the slots by which it was routed.
    pub(super) fn call_data_by_slots(
        &mut self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        handler: Handler,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        let spec = &self.cx.table.entry(id).spec;
        if spec.name == "scan" {
            return self.call_data(now, session.db, scan_slots, argv, out);
        }
        let covered = session.link.slots.take_if(|_| slots::covers_all_keys(spec.name));
        let hidden = covered.and_then(|covered| slots::hidden_during_and_after(&self.cluster, &covered));
        let Some((during, after)) = hidden else {
            return self.call_data(now, session.db, handler, argv, out);
        };
        if spec.has(WRITE) {
            return self.flush_slots(&during.complement(), argv, out);
        }
        self.cx.keyspace.set_hidden_slots(&during);
        let result = self.call_data(now, session.db, handler, argv, out);
        self.cx.keyspace.set_hidden_slots(&after);
        result
    }

    /// FLUSHALL or FLUSHDB for a part of this shard. The other slots get their own request, and may already have new keys.
    fn flush_slots(&mut self, slots: &SlotSet, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
        flush::parse_lazy(argv)?;
        self.cluster.observe_effect(&mut self.cx, argv);
        self.trim_slots(slots);
        self.blocking.signal_all();
        if argv[0].eq_ignore_ascii_case(b"flushall") {
            self.persistence.on_flushall(&self.cx.config);
        }
        out.ok();
        Ok(())
    }

    pub(crate) fn route_script_call(
        &mut self,
        now: Now,
        session: &Session,
        id: CommandId,
        argv: &[&[u8]],
        has_written: bool,
    ) -> Result<Option<Slot>, CommandError> {
        if session.link.runs_proxied_script {
            slots::check_script_call(&self.cluster, self.cx.table.entry(id).spec.name, argv)?;
        }
        let slot = self.router(now.mono).route_script_call(session, id, argv, has_written)?;
        self.check_cluster_rules(id, argv).map(|()| slot)
    }

    pub(crate) fn check_cluster_rules(&mut self, id: CommandId, argv: &[&[u8]]) -> Done {
        let is_supervised = self.is_supervised();
        route::check_rules(&mut self.cluster, is_supervised, self.cx.table.entry(id), argv)
    }

    pub(crate) fn cluster_report(&self) -> ServerReport {
        let used_bytes = self.memory.used_bytes(&self.cx).saturating_sub(self.not_counted_bytes());
        self.cluster.report(&self.cx, &self.replication, used_bytes, self.memory.eviction().startup_bytes)
    }

    /// The ID under which the slot map lists this server. `None` outside cluster mode.
    pub(crate) fn bus_node_id(&self) -> Option<String> {
        self.cx.config.cluster.enabled.then(|| node_id(&self.replication))
    }

    pub(crate) fn link_login(&self) -> LinkLogin {
        LinkLogin::new(&self.cx.config)
    }
}

fn cluster(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    let local = LocalNode {
        replication: &server.replication,
        is_loading: server.persistence.is_loading(),
        is_isolated: server.replication.is_isolated(now.mono),
    };
    server.cluster.command(&mut server.cx, local, session, now, argv, out)
}

/// Has no effect, because slots move atomically and no server answers ASK.
fn asking(server: &mut Server, _: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    require_cluster_mode(&server.cx.config)?;
    out.ok();
    Ok(())
}

/// READONLY and READWRITE.
fn set_read_mode(
    server: &mut Server,
    session: &mut Session,
    _: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    // Redis rejects both on a standalone server, where they matter only to a client that gets REDIRECT.
    if !session.follows_redirects {
        require_cluster_mode(&server.cx.config)?;
    }
    session.is_readonly = argv[0].eq_ignore_ascii_case(b"readonly");
    out.ok();
    Ok(())
}

fn trimslots(server: &mut Server, _: &mut Session, _: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    if !server.propagation.obeys {
        return Err("ERR TRIMSLOTS is accepted only from the master or the append-only file".into());
    }
    let slots = trim::parse_ranges(&argv[1..]).ok_or(
        "ERR expected RANGES, the number of ranges, and a first and last slot (0 to 16383) for each",
    )?;
    server.trim_slots(&slots);
    out.ok();
    Ok(())
}

pub(crate) const ROWS: &[ServerRow] = &[
    commands::CLUSTER.run(cluster),
    commands::ASKING.run(asking),
    commands::READONLY.run(set_read_mode),
    commands::READWRITE.run(set_read_mode),
];
pub(crate) const TRIM_ROWS: &[ServerRow] = &[trim::TRIMSLOTS.run(trimslots)];
