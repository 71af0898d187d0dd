//! REPLCONF, PSYNC, SYNC, REPLICAOF, ROLE, WAIT.

use super::handshake::{CLUSTER_NODE_CAPABILITY, FORK_OPTION, RDB_VERSION_CAPABILITY};
use super::replica::{Phase, Replica, WithoutKeys};
use super::snapshot_channel::ChannelProtocol;
use super::{Replicator, Role, Settings};
use crate::base::model::readiness::PSYNC_CHECK_CAPABILITY;
use crate::base::model::timestamp::{ARCHIVER_CAPABILITY, TIMESTAMPS_OPTION};
use crate::base::model::{Address, ReplId};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::{Class, Session, SessionId};
use crate::base::stdx::buffer::BufferKind;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::split_args::split_words;
use crate::base::stdx::time::{Duration, Now};
use crate::data::commands::CommandError;
use crate::server::common::master::master_host;
use crate::server::context::Context;
use crate::server::supervision::state::{AssignedRole, GroupIdentity};
use crate::server::{Action, Level};
use bytes::Bytes;

type Done = Result<(), CommandError>;

const NO_MASTER_LINK: &str = "NOMASTERLINK Can't SYNC while not connected with my master";

/// The role change that a REPLICAOF asks for.
pub(crate) enum ReplicaOf {
    NoOne,
    Unchanged,
    /// See [`Replicator::take_deferred_master`].
    NewMaster,
}

/// What an accepted SYNC or PSYNC gets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Resync {
    Partial,
    Full,
    WithoutKeys(WithoutKeys),
    Ignored,
}

fn add_capability(cx: &Context, replica: &mut Replica, value: &[u8]) {
    replica.is_archiver |= value == ARCHIVER_CAPABILITY.as_bytes();
    replica.takes_eof_mark |= value.eq_ignore_ascii_case(b"eof");
    replica.takes_new_id |= value.eq_ignore_ascii_case(b"psync2");
    replica.takes_restore_marker |= value == super::restore_marker::CAPABILITY.as_bytes();
    replica.takes_records |= value == super::records::CAPABILITY.as_bytes();
    let named = ChannelProtocol::enabled(cx.config.stock.channels)
        .find(|protocol| value.eq_ignore_ascii_case(protocol.capability().as_bytes()));
    replica.channel_options.protocol = replica.channel_options.protocol.or(named);
    if let Some(id) = value.strip_prefix(CLUSTER_NODE_CAPABILITY.as_bytes()) {
        replica.cluster_node_id = Some(text(id));
    }
    if let Some(version) = value.strip_prefix(RDB_VERSION_CAPABILITY.as_bytes()) {
        replica.rdb_version_max = text(version).parse().ok();
    }
}

fn session_id(word: &[u8]) -> Result<SessionId, CommandError> {
    text(word).parse().map_err(|_| CommandError::NotInteger)
}

fn text(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}

/// A replica's address until it announces one. The port is 0, as in Redis, so that sentinels do not discover a
/// tool such as `redis-cli --rdb` as a replica at its ephemeral port.
fn peer_address(session: &Session) -> Address {
    Address::new(session.peer.ip().to_canonical().to_string(), 0)
}

impl Replicator {
    /// `REPLCONF vedette-group <name> [vedette-group-id <id>] [vedette-run-id <id>]`: answers with this server's group.
    fn exchange_groups(
        &mut self,
        cx: &Context,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Done {
        let option = |name: &[u8]| {
            let pair = argv[1..].as_chunks::<2>().0.iter().find(|pair| pair[0].eq_ignore_ascii_case(name));
            pair.map(|pair| text(pair[1]))
        };
        let theirs = GroupIdentity::parse(&text(argv[2]), option(b"vedette-group-id").as_deref())
            .ok_or("ERR REPLCONF vedette-group takes a group name, and vedette-group-id 32 hex digits")?;
        let own = self.supervision.identity();
        let replica = self.replicas.entry(session.id, &session.outbox, peer_address(session), now.mono);
        let has_same_name = own.as_ref().is_some_and(|own| own.name == theirs.name);
        // Remembered even if it conflicts, so that a PSYNC on this connection is refused too.
        replica.group = Some(theirs);
        replica.is_self = option(b"vedette-run-id").is_some_and(|id| id == cx.run_id.as_str());
        if let Err(refusal) = replica.check_group(own.as_ref()) {
            let address = replica.address.clone();
            if has_same_name && address.port != 0 {
                self.replicas.note_other_group_id(address, now.mono);
            }
            return Err(refusal);
        }
        match own {
            Some(own) => out.simple(&own.to_reply()),
            None => out.ok(),
        }
        Ok(())
    }

    /// REPLCONF: replica options and acknowledgements. Acknowledgements get no reply. Returns whether it was one.
    pub(crate) fn replconf(
        &mut self,
        cx: &Context,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        if argv.len().is_multiple_of(2) {
            return Err(CommandError::Syntax);
        }
        if argv.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"vedette-group")) {
            return self.exchange_groups(cx, session, now, argv, out).map(|()| false);
        }
        let own_epoch = self.supervision.epoch;
        for pair in argv[1..].as_chunks::<2>().0 {
            let (option, value) = (pair[0].to_ascii_lowercase(), pair[1]);
            match option.as_slice() {
                b"ack" => {
                    self.record_ack(cx, session, now, value, argv);
                    return Ok(true);
                }
                b"getack" => return Ok(false),
                option if option == FORK_OPTION.as_bytes() => {
                    out.integer(
                        self.fork_offset(value).and_then(|offset| offset.try_into().ok()).unwrap_or(-1),
                    );
                    return Ok(false);
                }
                b"capa" if value == PSYNC_CHECK_CAPABILITY.as_bytes() => {
                    if !cx.hub.auth.acl.allows(&session.user, "psync") {
                        return Err("NOPERM this user has no permissions to run the 'psync' command".into());
                    }
                    continue;
                }
                option if option == TIMESTAMPS_OPTION.as_bytes() => {
                    self.enable_timestamps(now);
                    continue;
                }
                _ => {}
            }
            let replica = self.replicas.entry(session.id, &session.outbox, peer_address(session), now.mono);
            match option.as_slice() {
                b"listening-port" => {
                    let port = parse_i64(value).and_then(|port| u16::try_from(port).ok());
                    replica.address.port = port.ok_or(CommandError::NotInteger)?;
                }
                b"ip-address" => {
                    // The value is shown in the replica's line of INFO.
                    if !Address::is_valid_host(&text(value)) {
                        return Err("ERR REPLCONF ip-address is not a valid IP address or host name".into());
                    }
                    replica.address.host = text(value);
                }
                b"capa" => {
                    add_capability(cx, replica, value);
                    self.master.sends_records |= replica.takes_records;
                }
                b"version" => replica.version = text(value),
                b"vedette-epoch" => {
                    let epoch = parse_i64(value).and_then(|epoch| u64::try_from(epoch).ok());
                    replica.epoch = Some(epoch.ok_or(CommandError::NotInteger)?);
                    out.integer(i64::try_from(own_epoch).unwrap_or(i64::MAX));
                    return Ok(false);
                }
                b"vedette-awaits" => {
                    let id = replica.group.take().and_then(|group| group.id);
                    replica.group = Some(GroupIdentity { name: text(value), id });
                    replica.check_group(self.supervision.identity().as_ref())?;
                    if replica.is_self {
                        return Err("ERR this address leads to the waiting server itself".into());
                    }
                    replica.awaits_role = true;
                }
                b"rdb-channel" => {
                    replica.channel_options.is_second_connection =
                        parse_i64(value).ok_or(CommandError::NotInteger)? == 1;
                }
                b"main-ch-client-id" => replica.channel_options.main_session = Some(session_id(value)?),
                b"set-rdb-client-id" if replica.awaits_psync() => {
                    match replica.channel_session() == Some(session_id(value)?) {
                        // Through the outbox, like everything after a PSYNC.
                        true => replica.send(Bytes::from_static(b"+OK\r\n"), &self.settings.limit),
                        false => replica.close_because("named the snapshot connection of another replica"),
                    }
                    return Ok(false);
                }
                b"rdb-only" => {
                    replica.reads_rdb_only = parse_i64(value).ok_or(CommandError::NotInteger)? == 1;
                }
                b"rdb-filter-only" => {
                    let filters = split_words(value).ok_or("ERR Missing rdb-filter-only values")?;
                    if let Some(other) = filters.iter().find(|word| !word.eq_ignore_ascii_case(b"functions"))
                    {
                        let other = text(other);
                        return Err(CommandError::Text(format!(
                            "ERR Unsupported rdb-filter-only option: {other}"
                        )));
                    }
                    let functions = !filters.is_empty();
                    replica.without_keys =
                        Some(if functions { WithoutKeys::Functions } else { WithoutKeys::Nothing });
                }
                _ => {
                    return Err(CommandError::Text(format!(
                        "ERR Unrecognized REPLCONF option: {}",
                        text(pair[0])
                    )));
                }
            }
        }
        out.ok();
        Ok(false)
    }

    /// REPLCONF ACK, with an optional FACK. `value` is the acknowledged offset.
    fn record_ack(&mut self, cx: &Context, session: &Session, now: Now, value: &[u8], argv: &[&[u8]]) {
        let offset = parse_i64(value).and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0);
        let limit = self.settings.limit;
        self.replicas.acknowledge(session.id, now.mono, offset, &self.freshness, &limit);
        if let [fack, synced] = argv.get(3..5).unwrap_or_default()
            && fack.eq_ignore_ascii_case(b"fack")
            && let Some(synced) = parse_i64(synced).and_then(|synced| u64::try_from(synced).ok())
        {
            self.replicas.synced(session.id, synced);
        }
        self.refresh_gate();
        if cx.gate.has_lease(now.mono) {
            self.replicas.confirm_under_lease(session.id);
        }
    }

    pub(crate) fn replicaof(
        &mut self,
        cx: &mut Context,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<ReplicaOf, CommandError> {
        let supervision = &self.supervision;
        if supervision.is_supervised() {
            return Err(CommandError::Text(format!(
                "ERR this server is supervised (group '{}', epoch {}): change its role through its sentinels, \
                 with SENTINEL FAILOVER. {}",
                supervision.group,
                supervision.epoch,
                supervision.release_hint()
            )));
        }
        if self.failover.is_running() {
            return Err("ERR REPLICAOF not allowed while failing over.".into());
        }
        if argv[1].eq_ignore_ascii_case(b"no") && argv[2].eq_ignore_ascii_case(b"one") {
            self.replica.deferred_master = None;
            if self.is_replica() {
                cx.actions.push(Action::ForgetReleasedRole);
            }
            out.ok();
            return Ok(ReplicaOf::NoOne);
        }
        let port = parse_i64(argv[2]).and_then(|port| u16::try_from(port).ok());
        // Port 0 is the usual way to make a server a replica of nobody.
        let master = Address::new(master_host(argv[1])?, port.ok_or("ERR Invalid master port")?);
        if self.upstream().is_some_and(|upstream| upstream.master == master && !upstream.stock) {
            out.simple("OK Already connected to specified master");
            return Ok(ReplicaOf::Unchanged);
        }
        self.replica.deferred_master = Some(master);
        out.ok();
        Ok(ReplicaOf::NewMaster)
    }

    pub(crate) fn has_deferred_master(&self) -> bool {
        self.replica.deferred_master.is_some()
    }

    /// The master of a REPLICAOF that takes effect now.
    pub(crate) fn take_deferred_master(&mut self, cx: &mut Context) -> Option<Address> {
        // Sentinels may have taken over while a script of the transaction was suspended.
        let master = self.replica.deferred_master.take().filter(|_| !self.is_supervised())?;
        cx.actions.push(Action::ForgetReleasedRole);
        self.replica.follows_configured_master = false;
        Some(master)
    }

    /// WAIT numreplicas timeout.
    pub(crate) fn wait(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        in_exec: bool,
        out: &mut Writer<'_>,
    ) -> Done {
        if self.is_replica() {
            return Err("ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to be writable (which is not the default) writes to replicas are just local and are not propagated.".into());
        }
        let needed = parse_i64(argv[1]).ok_or(CommandError::NotInteger)?;
        let timeout = parse_i64(argv[2]).ok_or("ERR timeout is not an integer or out of range")?;
        let timeout = u64::try_from(timeout).map_err(|_| "ERR timeout is negative")?;
        let needed = usize::try_from(needed).unwrap_or(0);
        // Waits for the writes of all clients, which include this session's.
        let offset = self.stream.offset();
        let have = self.count_confirming(offset);
        if have >= needed || session.multi.is_some() || in_exec {
            out.integer(have as i64);
            return Ok(());
        }
        let deadline = (timeout > 0).then(|| now.mono + Duration::from_millis(timeout));
        self.waits.add(session.id, offset, needed, deadline);
        self.getack_wanted = true;
        cx.block(session);
        Ok(())
    }

    /// Replies to clients whose WAIT is satisfied or has timed out.
    pub(crate) fn end_waits(&mut self, cx: &mut Context, now: Now) {
        if self.waits.is_empty() {
            return;
        }
        let mut waits = std::mem::take(&mut self.waits);
        let done = waits.take_done(now.mono, |offset| self.count_confirming(offset));
        self.waits = waits;
        for (session, count) in done {
            cx.unblock(session, Bytes::from(format!(":{count}\r\n")), None);
        }
    }

    /// Whether this server is fenced but still has its data and backlog, which may be the only copy of the
    /// latest writes. A replica of the same epoch, sent by the sentinels, may fetch what it lacks by partial
    /// resync; other requests are refused.
    pub(crate) fn is_fenced_with_data(&self) -> bool {
        let fenced = self.supervision.assigned_role == Some(AssignedRole::Still);
        fenced && self.synced && self.stream.is_active()
    }

    /// `wanted` is the replication ID and the first missing byte, counted from 1. It is `None` for SYNC.
    pub(crate) fn attach_replica(
        &mut self,
        cx: &mut Context,
        session: &mut Session,
        now: Now,
        wanted: Option<(&str, u64)>,
    ) -> Result<Resync, CommandError> {
        if let Some(resync) = self.continue_channel_sync(session)? {
            return Ok(resync);
        }
        let own_group = self.supervision.identity();
        if let Some(replica) = self.replicas.get_mut(session.id) {
            replica.check_group(own_group.as_ref())?;
        }
        let is_fenced = self.is_fenced_with_data();
        let is_supplying = self.supervision.is_supplying();
        match &self.role {
            Role::Master => {}
            Role::Replica(upstream) if upstream.is_up() => {}
            _ if is_fenced => {}
            _ => return Err(NO_MASTER_LINK.into()),
        }
        let peer = peer_address(session);
        let own_epoch = self.supervision.epoch;
        self.flush(now);
        let fresh_id = ReplId::random(&mut cx.rng);
        self.stream.activate(|| fresh_id);
        let Settings { limit, .. } = self.settings;
        let replica = self.replicas.entry(session.id, &session.outbox, peer, now.mono);
        if replica.is_attached() {
            // Redis ignores a second PSYNC on one connection as well.
            return Ok(Resync::Ignored);
        }
        if replica.epoch.is_some_and(|epoch| epoch > own_epoch) && own_epoch > 0 {
            return Err(CommandError::Text(format!("STALEEPOCH {own_epoch}")));
        }
        let marker_at = self.restore_marker_at.filter(|_| !replica.takes_restore_marker);
        let resumable =
            wanted.filter(|(_, first_missing)| marker_at.is_none_or(|at| *first_missing > at + 1));
        let resume = resumable.and_then(|(replid, wanted)| self.stream.resume_offset(replid, wanted));
        // The sentinels sent this replica to a master, but this server has since been demoted and may be
        // behind it. A full sync could erase writes that only the replica and the new master have. The
        // replica will soon be given the new master.
        let demoted = own_epoch > 0 && !matches!(self.role, Role::Master);
        let is_assigned = replica.epoch.is_some_and(|epoch| epoch > 0);
        let is_supplied = is_supplying && replica.epoch.is_none_or(|epoch| epoch == own_epoch);
        if !is_supplied && demoted && is_assigned && resume.is_none() {
            return Err(NO_MASTER_LINK.into());
        }
        if !is_supplied && is_fenced && (replica.epoch != Some(own_epoch) || resume.is_none()) {
            return Err(NO_MASTER_LINK.into());
        }
        let without_keys = replica.without_keys;
        let address = replica.address.clone();
        if resume.is_none() && without_keys.is_none() {
            // This master may have lost its directory, and an unsupervised replica has no epoch that protects its
            // data. New replicas are served, so that a new group starts at once.
            let has_data = wanted.is_some_and(|(_, first_missing)| first_missing > 1);
            if has_data && cx.config.require_supervision && !self.is_supervised() && self.is_master() {
                return Err(
                    "NOMASTERLINK This server replaces no replica's data until sentinels supervise it".into(),
                );
            }
            self.check_full_sync(cx, session.id, &address, now)?;
        }
        let Some(replica) = self.replicas.get_mut(session.id) else { return Ok(Resync::Ignored) };
        session.class = Class::Replica;
        session.outbox.mark_as_replica();
        session.outbox.count_output_buffer(&cx.buffers, BufferKind::Stream);
        replica.heard_at = now.mono;
        replica.is_of_old = wanted.is_none();
        if let Some(holds) = without_keys {
            cx.metrics.stats.sync_full += 1;
            return Ok(Resync::WithoutKeys(holds));
        }
        match resume {
            Some(offset) => {
                let stream = &self.stream;
                let reply = match replica.takes_new_id {
                    true => format!("+CONTINUE {}\r\n", stream.replid()),
                    false => "+CONTINUE\r\n".to_owned(),
                };
                let count = stream.offset() - offset;
                replica.go_online(&limit);
                replica.send(reply.into(), &limit);
                stream.slices_after(offset).for_each(|slice| replica.forward(&slice, &limit));
                cx.metrics.stats.sync_partial_ok += 1;
                cx.log(
                    Level::Info,
                    format!("replica {address}: partial resynchronization accepted, sending {count} bytes"),
                );
                Ok(Resync::Partial)
            }
            None => {
                replica.phase = Phase::WaitingRdb;
                replica.asked_at = now.mono;
                replica.offer_channel(session.peer.ip(), &limit);
                cx.metrics.stats.sync_full += 1;
                // A first sync has no replication ID, so it is not a failed partial resync.
                cx.metrics.stats.sync_partial_err +=
                    u64::from(wanted.is_some_and(|(replid, _)| replid != "?"));
                cx.log(Level::Info, format!("replica {address}: full resynchronization requested"));
                Ok(Resync::Full)
            }
        }
    }
}

#[rustfmt::skip]
pub(crate) const REPLCONF: Command =
    Command::new("replconf", AtLeast(1), ADMIN | NO_SCRIPT | LOADING | STALE | ALLOW_BUSY,
        "Configures the replication link. Used by replicas.")
        .docs(DocGroup::Server, "3.0.0", "O(1)").internal();

#[rustfmt::skip]
pub(crate) const PSYNC: Command =
    Command::new("psync", AtLeast(3), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        "Starts a partial or full resynchronization. Used by replicas.")
        .docs(DocGroup::Server, "2.8.0", "").args("replicationid offset:int");

#[rustfmt::skip]
pub(crate) const SYNC: Command =
    Command::new("sync", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        "Starts a full resynchronization. The predecessor of PSYNC.")
        .docs(DocGroup::Server, "1.0.0", "");

#[rustfmt::skip]
pub(crate) const REPLICAOF: Command =
    Command::new("replicaof", Exactly(3), ADMIN | NO_SCRIPT | STALE | NO_ASYNC_LOADING,
        "Makes the server a replica of another, or promotes it to master.")
        .docs(DocGroup::Server, "5.0.0", "O(1)").args("args(host-port(host port:int)|no-one(NO ONE))");

#[rustfmt::skip]
pub(crate) const SLAVEOF: Command =
    Command::new("slaveof", Exactly(3), ADMIN | NO_SCRIPT | STALE | NO_ASYNC_LOADING,
        "The older name of REPLICAOF.")
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("args(host-port(host port:int)|no-one(NO ONE))")
        .deprecated("5.0.0", "`REPLICAOF`");

#[rustfmt::skip]
pub(crate) const ROLE: Command =
    Command::new("role", Exactly(1), NO_SCRIPT | LOADING | STALE | FAST,
        "Returns the replication role and the master or replicas.")
        .acl(acl::ADMIN | acl::DANGEROUS)
        .docs(DocGroup::Server, "2.8.12", "O(1)");

#[rustfmt::skip]
pub(crate) const WAIT: Command =
    Command::new("wait", Exactly(3), BLOCKING, "Blocks until replicas have acknowledged earlier writes.")
        .report_with(NO_SCRIPT).report_without(BLOCKING).acl(acl::CONNECTION)
        .docs(DocGroup::Generic, "3.0.0", "O(1)").args("numreplicas:int timeout:int")
        .tips("request_policy:all_shards response_policy:agg_min");
