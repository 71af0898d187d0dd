//! Replication status: the Replication and Vedette sections of INFO, and ROLE.

use super::upstream::LinkPhase;
use super::{ModifiedFiles, Replicator, Role, Settings};
use crate::base::config::server::ServerConfig;
use crate::base::model::info::InfoWriter;
use crate::base::resp::Writer;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::supervision::state::LeaseSource;
use crate::server::supervision::state::record::list;

/// Protocol extensions that a sentinel may use with this server.
/// The programs of the previous release use a feature only if it is listed here.
const CAPABILITIES: &str = "group-id,supply,down-after,release,shutdown-switchover,cluster,durability,fleet,verify,restore,shared-state,proxy,check";

/// What INFO shows besides the role, the stream and the replicas.
#[derive(Default)]
struct Status<'a> {
    fleet: Option<&'a str>,
    is_stopping: bool,
    apply_error: Option<(&'a str, Duration)>,
    modified_files: Option<ModifiedFiles>,
}

impl Replicator {
    /// `fleet` is the fleet of sentinels that this server obeys.
    pub(crate) fn info(
        &self,
        config: &ServerConfig,
        now: Now,
        fleet: Option<&str>,
        has_pending_replies: bool,
        write_refusal: Option<&str>,
        out: &mut InfoWriter,
    ) {
        let apply_error = self.replica.recovery.error().map(|error| (error, self.replica.recovery.backoff()));
        let status =
            Status { fleet, is_stopping: self.is_stopping, apply_error, modified_files: self.modified_files };
        self.write_info(now, &status, out);
        if has_pending_replies {
            out.field("vedette_replies_pending", 1);
        }
        if let Some(host) = &config.replica_announce_ip {
            out.field("vedette_announced_host", host);
        }
        if let Some(reason) = write_refusal {
            out.field(crate::base::model::server_fault::INFO_FIELD, reason);
        }
        let refused = Vec::from_iter(self.replicas.with_other_group_id(now.mono).map(ToString::to_string));
        if !refused.is_empty() {
            out.field("vedette_refused_replicas", refused.join(","));
        }
    }

    /// Writes the Replication and Vedette sections of INFO.
    fn write_info(&self, now: Now, status: &Status<'_>, out: &mut InfoWriter) {
        out.section("Replication");
        match &self.role {
            Role::Master => {
                out.field("role", "master");
            }
            Role::Replica(upstream) => {
                out.field("role", "slave");
                out.field("master_host", &upstream.master.host).field("master_port", upstream.master.port);
                self.link_info(now.mono, upstream.phase, upstream.last_io, upstream.down_since, out);
                replica_info(&self.settings, out);
            }
            Role::Awaiting => {
                out.field("role", "slave").field("master_host", "?").field("master_port", 0);
                self.link_info(now.mono, LinkPhase::Down, None, None, out);
                replica_info(&self.settings, out);
            }
        }
        self.replicas_info(now.mono, out);
        self.stream_info(out);
        self.vedette_info(now.mono, status, out);
    }

    fn link_info(
        &self,
        now: Instant,
        phase: LinkPhase,
        last_io: Option<Instant>,
        down_since: Option<Instant>,
        out: &mut InfoWriter,
    ) {
        let up = phase == LinkPhase::Up;
        out.field("master_link_status", if up { "up" } else { "down" });
        let seconds = last_io.filter(|_| up).map_or(-1, |at| now.since(at).as_secs() as i64);
        out.field("master_last_io_seconds_ago", seconds);
        out.field("master_sync_in_progress", i32::from(matches!(phase, LinkPhase::Sync { .. })));
        out.field("slave_read_repl_offset", self.stream.offset());
        out.field("slave_repl_offset", self.stream.offset());
        if let LinkPhase::Sync { received, total } = phase {
            let left = total.map_or(-1, |total| total.saturating_sub(received) as i64);
            out.field("master_sync_total_bytes", total.unwrap_or(0));
            out.field("master_sync_read_bytes", received);
            out.field("master_sync_left_bytes", left);
            out.field("master_sync_last_io_seconds_ago", last_io.map_or(0, |at| now.since(at).as_secs()));
        }
        if !up {
            // Redis 7 reports -1 if the link has never been up.
            let since = down_since.filter(|_| self.synced);
            out.field(
                "master_link_down_since_seconds",
                since.map_or(-1, |since| now.since(since).as_secs() as i64),
            );
        }
    }

    fn replicas_info(&self, now: Instant, out: &mut InfoWriter) {
        out.field("connected_slaves", self.replicas.listed().count());
        if self.settings.min_replicas > 0 && !self.settings.min_replicas_lag.is_zero() {
            let good = self.replicas.count_good(now, self.settings.min_replicas_lag);
            out.field("min_slaves_good_slaves", good);
        }
        for (index, replica) in self.replicas.listed().enumerate() {
            let lag = if replica.is_online() { now.since(replica.heard_at).as_secs() } else { 0 };
            let (host, port) = (&replica.address.host, replica.address.port);
            let state = if replica.is_attached() { replica.phase.name() } else { "awaiting" };
            let acked = replica.acked;
            out.field(
                &format!("slave{index}"),
                format!("ip={host},port={port},state={state},offset={acked},lag={lag}"),
            );
        }
    }

    fn stream_info(&self, out: &mut InfoWriter) {
        out.field("master_failover_state", self.failover.state());
        out.field("master_replid", self.stream.replid());
        match self.stream.replid2() {
            Some((replid, upto)) => {
                out.field("master_replid2", replid);
                out.field("master_repl_offset", self.stream.offset());
                // The first offset that does not belong to `master_replid2`, counted from 1.
                out.field("second_repl_offset", upto + 1);
            }
            None => {
                out.field("master_replid2", "0".repeat(40));
                out.field("master_repl_offset", self.stream.offset());
                out.field("second_repl_offset", -1);
            }
        }
        let backlog = self.stream.backlog();
        out.field("repl_backlog_active", i32::from(backlog.is_some()));
        out.field("repl_backlog_size", self.stream.backlog_bytes().max(self.stream.backlog_used()));
        out.field("repl_backlog_first_byte_offset", backlog.map_or(0, |backlog| backlog.first_byte_offset()));
        out.field("repl_backlog_histlen", backlog.map_or(0, |backlog| backlog.len()));
    }

    fn vedette_info(&self, now: Instant, status: &Status<'_>, out: &mut InfoWriter) {
        let supervision = &self.supervision;
        let supervised = supervision.is_supervised();
        let lease_source = match supervised && matches!(self.role, Role::Master) {
            true => supervision.lease_source(now, &self.fresh_members()),
            false => LeaseSource::NoSource,
        };
        out.section("Vedette");
        out.field("vedette_version", env!("CARGO_PKG_VERSION"));
        out.field("vedette_node", &supervision.node);
        out.field("vedette_group", &supervision.group);
        out.field("vedette_group_id", supervision.group_id.as_ref().map_or("", |id| id.as_str()));
        out.field("vedette_capabilities", CAPABILITIES);
        out.field("vedette_epoch", supervision.epoch);
        out.field(
            "vedette_role",
            match (&self.role, supervised) {
                (_, false) => "unsupervised",
                (Role::Master, _) => "master",
                (Role::Replica(_), _) => "replica",
                (Role::Awaiting, _) => "awaiting",
            },
        );
        out.field(
            "vedette_vouched",
            match (supervised, lease_source) {
                (false, _) => "unsupervised",
                (_, LeaseSource::NoSource) => "no",
                _ => "yes",
            },
        );
        out.field(
            "vedette_vouched_by",
            match lease_source {
                LeaseSource::Lease => "lease",
                LeaseSource::Replicas => "replicas",
                LeaseSource::NoSource => "none",
            },
        );
        out.field("vedette_lease_ms_left", supervision.lease_until.since(now).as_millis());
        out.field("vedette_set_version", supervision.set_version);
        out.field("vedette_link_silence_ms", self.silence_ms(now));
        out.field("vedette_synced", i32::from(self.synced));
        if supervised {
            out.field("vedette_down_after_ms", supervision.down_after.as_millis());
        }
        if let Some(fleet) = status.fleet {
            out.field("vedette_fleet", fleet);
        }
        if let Some(reader) = self.replicas.export_reader() {
            out.field("vedette_snapshot_export", if reader.is_archiver { "archiver" } else { "client" });
        }
        if status.is_stopping {
            out.field("vedette_stopping", 1);
        }
        if let Some((error, backoff)) = status.apply_error {
            out.field("vedette_apply_error", error);
            out.field("vedette_apply_backoff_ms", backoff.as_millis());
        }
        if matches!(self.role, Role::Master) {
            out.field("vedette_wrote", self.stream.wrote());
            out.field("vedette_sync_set", list(&supervision.set));
        }
        // Shown even if empty, because the field tells the sentinels that this server accepts `SERVERS`.
        out.field("vedette_servers", list(&supervision.servers));
        if supervision.is_forgetful {
            out.field("vedette_state", "cannot be kept");
        }
        if let Some(assigned_role) = supervision.stored_role {
            // Not named `..._role`, because load balancers search the whole text for `role:master`.
            out.field("vedette_was", assigned_role.name());
        }
        if let Some(history) = supervision.history.as_ref().filter(|_| matches!(self.role, Role::Awaiting)) {
            out.field("vedette_last_history", history);
        }
        if matches!(self.role, Role::Awaiting) && !supervision.peers.is_empty() {
            out.field("vedette_last_peers", list(&supervision.peers));
        }
        if let Some(modified) = status.modified_files {
            let state = match modified {
                ModifiedFiles::Damaged => "damaged",
                ModifiedFiles::Loaded => "loaded",
                ModifiedFiles::Accepted => "accepted",
                ModifiedFiles::Replaced => "replaced",
            };
            out.field("vedette_modified_files", state);
        }
        if let Some(diverged) = &self.diverged {
            out.field("vedette_diverged", diverged);
        }
    }

    /// Milliseconds since data was last received from a master, or -1 if never.
    pub(crate) fn silence_ms(&self, now: Instant) -> i64 {
        self.master_heard_at.map_or(-1, |at| now.since(at).as_millis() as i64)
    }

    pub(crate) fn write_role(&self, out: &mut Writer<'_>) {
        let offset = self.stream.offset() as i64;
        match &self.role {
            Role::Master => {
                let online: Vec<_> = self.replicas.online().collect();
                out.array(3);
                out.bulk(b"master");
                out.integer(offset);
                out.array(online.len());
                for replica in online {
                    out.array(3);
                    out.bulk(replica.address.host.as_bytes());
                    out.bulk_integer(i64::from(replica.address.port));
                    out.bulk_integer(replica.acked as i64);
                }
            }
            Role::Replica(upstream) => {
                let state = match upstream.phase {
                    LinkPhase::Down => "connect",
                    LinkPhase::Connecting => "connecting",
                    LinkPhase::Handshake => "handshake",
                    LinkPhase::Sync { .. } => "sync",
                    LinkPhase::Up => "connected",
                };
                // As in Redis, the offset is -1 while the link is down.
                let offset = if upstream.is_up() { offset } else { -1 };
                role_of_replica(&upstream.master.host, upstream.master.port, state, offset, out);
            }
            Role::Awaiting => role_of_replica("?", 0, "none", offset, out),
        }
    }
}

fn role_of_replica(host: &str, port: u16, state: &str, offset: i64, out: &mut Writer<'_>) {
    out.array(5);
    out.bulk(b"slave");
    out.bulk(host.as_bytes());
    out.integer(i64::from(port));
    out.bulk(state.as_bytes());
    out.integer(offset);
}

fn replica_info(settings: &Settings, out: &mut InfoWriter) {
    out.field("slave_priority", settings.priority).field("slave_read_only", 1);
    out.field("replica_announced", u8::from(settings.is_announced));
}
