//! Handlers for the orders that sentinels send: VEDETTE LEASE, FENCE, PROMOTE, FOLLOW, SUPPLY, NOSWITCHOVER
//! and RELEASE, as specified in `docs/internals/formats.md`.
//!
//! An order that changes persistent state is first written to the state file, then executed, then answered.
//! Only fencing a master takes effect before the write. If the write fails, for example on a full disk, an
//! already supervised server still executes the order, so that a failover is not blocked.

use super::identity::is_valid_name;
use super::options::{parse_down_after, split_commit_rule, split_option};
pub use super::orders::Orders;
use super::orders::{Order, Pending};
use super::{AssignedRole, Grant, GroupIdentity, Record, Refusal};
use crate::commands::CommandError;
use crate::model::{Address, EPOCH_MAX, Epoch, GroupId, ReplId};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
#[doc(hidden)]
pub use crate::server::compat::in_supervised_commands::*;
use crate::server::shared::master::{Fork, master_host};
use crate::server::{Action, Level, Server, ServerRow};
use crate::session::Session;
use crate::stdx::time::{Duration, Now};
use bytes::Bytes;

type Done = Result<(), CommandError>;

/// Maximum lease duration. A failover may have to wait for the lease to expire.
const TTL_MAX: Duration = Duration::from_secs(60);
/// Delay before a failed write of the state file is repeated. Each failure is logged.
const WRITE_RETRY: Duration = Duration::from_secs(10);
const MEMBERS_MAX: usize = 128;

fn refused(refusal: Refusal) -> CommandError {
    CommandError::Text(refusal.to_string())
}

/// Whether this VEDETTE request is MAP or GETMAP, which take no epoch.
pub(crate) fn is_map_command(argv: &[&[u8]]) -> bool {
    argv[1].eq_ignore_ascii_case(b"MAP") || argv[1].eq_ignore_ascii_case(b"GETMAP")
}

fn vedette(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    if let [_, verb, name] = argv
        && verb.eq_ignore_ascii_case(b"RELEASE")
    {
        // An operator knows the group by its name only.
        if let Some(own) =
            server.replication.supervision.identity().filter(|own| own.name.as_bytes() != *name)
        {
            return Err(CommandError::Text(own.wrong_group_error()));
        }
        return server.release(session, now, None, out);
    }
    if super::fleet::is_fleet_command(argv) {
        return server.fleet_command(session.id, now.mono, argv).map(|()| out.ok());
    }
    if argv[1].eq_ignore_ascii_case(b"VERIFY") {
        return server.verify_command(now, &argv[2..], out);
    }
    if is_map_command(argv) {
        return server.map_command(session, now, argv, out);
    }
    server.replication.supervision.supervisors.insert(session.id);
    let arg = |index: usize| std::str::from_utf8(argv[index]).map_err(|_| CommandError::Syntax);
    let number = |index: usize| -> Result<u64, CommandError> {
        arg(index)?.parse().map_err(|_| CommandError::NotInteger)
    };
    if argv.len() < 4 {
        return Err(CommandError::Arity("vedette".into()));
    }
    let (argv, group_id) = split_option(argv, b"GROUPID");
    let group_id =
        group_id.map(|id| GroupId::parse(id).ok_or("ERR group id must be 32 hex digits")).transpose()?;
    let (argv, down_after) = split_option(argv, b"DOWNAFTER");
    let down_after = down_after.map(parse_down_after).transpose()?;
    let (argv, rule) = split_commit_rule(argv)?;
    let (group, epoch) = (arg(2)?.to_owned(), number(3)?);
    if epoch > EPOCH_MAX {
        return Err(CommandError::Text(format!("ERR epoch must be at most {EPOCH_MAX}")));
    }
    if !is_valid_name(&group) {
        return Err("ERR group name must be 1 to 128 printable characters without spaces".into());
    }
    let is_drill = argv[1].eq_ignore_ascii_case(b"DRILL");
    let supervision = &server.replication.supervision;
    // Two commands skip the identity check when they have no group id: `DRILL`, because `vedette drill` knows
    // only the group's name, and an order from an earlier epoch, which is refused later as stale.
    let is_stale = supervision.group == group && epoch < supervision.epoch;
    if (group_id.is_some() || !(is_drill || is_stale))
        && let Err(refusal) = server
            .check_identity(&group, group_id.as_ref())
            .and_then(|()| server.replication.fleets.admit_order(now.mono, session.id))
    {
        // A sentinel of another group or fleet must not get shutdown notices or count as a supervisor in a switchover.
        server.replication.supervision.supervisors.remove(&session.id);
        return Err(refusal);
    }
    if is_drill {
        let words: Result<Vec<&str>, _> = (4..argv.len()).map(arg).collect();
        super::drill::drill(server, session, &group, epoch, &words?)?;
        out.ok();
        return Ok(());
    }
    let order = match (argv[1].to_ascii_uppercase().as_slice(), argv.len()) {
        (b"LEASE", words @ (9 | 10)) => {
            let on_call = words == 10;
            if on_call && !argv[9].eq_ignore_ascii_case(b"CALL") {
                return Err(CommandError::Syntax);
            }
            let members: Result<Vec<Address>, _> =
                arg(8)?.split(',').filter(|text| !text.is_empty()).map(str::parse).collect();
            let members = members
                .ok()
                .filter(|members| members.iter().all(|member| Address::is_valid_host(&member.host)))
                .ok_or("ERR the sync set must be a comma-separated list of host:port")?;
            if members.len() > MEMBERS_MAX {
                return Err("ERR the sync set has too many members".into());
            }
            let ttl = Duration::from_millis(number(4)?).min(TTL_MAX);
            let quorum = usize::try_from(number(6)?).unwrap_or(usize::MAX);
            let grant = Grant { ttl, echo_ms: number(5)?, quorum, version: number(7)?, members };
            Order::Lease { grant, on_call }
        }
        (b"RELEASE", 4) => return server.release(session, now, Some(epoch), out),
        (b"NOSWITCHOVER", 4) => {
            server.replication.supervision.check(&group, epoch).map_err(refused)?;
            server.shutdown.decline_switchover();
            out.ok();
            return Ok(());
        }
        (b"FENCE", 4) => Order::Fence,
        (b"SUPPLY", 4) => Order::Supply,
        (b"PROMOTE", 4) => Order::Promote,
        (b"FOLLOW", 6..=10) => {
            let (mut stock, mut fork) = (false, None);
            let mut rest = 6;
            while rest < argv.len() {
                match argv[rest].to_ascii_uppercase().as_slice() {
                    b"STOCK" => {
                        stock = true;
                        rest += 1;
                    }
                    b"FORK" if rest + 2 < argv.len() => {
                        let history = ReplId::parse(arg(rest + 1)?).ok_or(CommandError::Syntax)?;
                        fork = Some(Fork { history, offset: number(rest + 2)? });
                        rest += 3;
                    }
                    _ => return Err(CommandError::Syntax),
                }
            }
            let port = u16::try_from(number(5)?).ok().filter(|&port| port != 0);
            let master = Address::new(master_host(argv[4])?, port.ok_or("ERR Invalid master port")?);
            Order::Follow { master, stock, fork }
        }
        (b"LEASE" | b"FENCE" | b"SUPPLY" | b"PROMOTE" | b"FOLLOW" | b"RELEASE" | b"NOSWITCHOVER", _) => {
            return Err(CommandError::Arity("vedette".into()));
        }
        _ => {
            return Err(
                "ERR unknown subcommand of VEDETTE; expected LEASE, FENCE, PROMOTE, FOLLOW, SUPPLY, DRILL, \
                 NOSWITCHOVER, MAP, GETMAP, FLEET, TAKEOVER or RELEASE"
                    .into(),
            );
        }
    };
    server.replication.releases.check(now.mono, &group, group_id.as_ref(), epoch).map_err(refused)?;
    let request = Pending {
        session: session.id,
        protocol: session.protocol,
        group,
        group_id,
        epoch,
        order,
        down_after,
        rule,
    };
    server.take_order(session, now, request, out)
}

impl Server {
    /// Checks the group against this server's own group and against orders that are still being persisted.
    /// Otherwise two groups could both pass, and the state file could name the one that is then refused.
    pub(crate) fn check_identity(&self, group: &str, group_id: Option<&GroupId>) -> Done {
        let supervision = &self.replication.supervision;
        let current = (!supervision.group.is_empty()).then_some((&supervision.group, &supervision.group_id));
        let pending = self.replication.orders.pending.values().map(|order| (&order.group, &order.group_id));
        let mut known = current.into_iter().chain(pending);
        let Some((name, id)) =
            known.find(|(name, id)| *name != group || (id.is_some() && id.as_ref() != group_id))
        else {
            return Ok(());
        };
        let own = GroupIdentity { name: name.clone(), id: id.clone() };
        Err(CommandError::Text(if name == group && group_id.is_none() {
            format!(
                "WRONGGROUP this server belongs to {own} and the command has no GROUPID; if the sentinel \
                 monitors this group, upgrade it; to move the server to another group, send it VEDETTE RELEASE \
                 {name}, or stop it and remove its vedette-PORT.state"
            )
        } else {
            own.wrong_group_error()
        }))
    }

    fn take_order(
        &mut self,
        session: &mut Session,
        now: Now,
        request: Pending,
        out: &mut Writer<'_>,
    ) -> Done {
        let must_persist = self.must_persist(&request)?;
        self.replication.orders.check(request.epoch, request.order.assigned_role()).map_err(refused)?;
        if !must_persist {
            if self.adopt_group_id(&request) {
                // Only a `LEASE` gets here with a new id. The id is persisted after the reply, so that a slow
                // disk cannot make the lease expire.
                self.replication.orders.write_at = Some(now.mono);
            }
            self.execute_order(now, &request);
            out.raw(&self.order_reply(now, &request));
            return Ok(());
        }
        if matches!(request.order, Order::Fence) && self.replication.is_master() {
            // Stop acknowledging writes immediately, without waiting for the disk.
            self.become_awaiting(now);
        }
        let (role, peers) = (request.order.assigned_role(), self.peers_after(&request.order));
        let mut record = self.replication.supervision.record_of(&request.group, request.epoch, role, peers);
        record.durability = request.durability().unwrap_or(record.durability);
        let ticket = self.write_record(record, request.group_id.clone());
        self.replication.orders.pending.insert(ticket, request);
        self.cx.block(session);
        Ok(())
    }

    /// Asks the daemon to write the state file. Returns the ticket under which it reports the result.
    fn write_record(&mut self, record: Record, group_id: Option<GroupId>) -> u64 {
        let ticket = self.replication.orders.new_ticket();
        self.replication.supervision.stored_durability = record.durability;
        self.cx.actions.push(match group_id {
            Some(group_id) => Action::KeepWithGroupId { ticket, record, group_id },
            None => Action::Keep { ticket, record },
        });
        ticket
    }

    /// Whether the order changes the state file. Fails if the order must be refused.
    fn must_persist(&self, request: &Pending) -> Result<bool, CommandError> {
        let supervision = &self.replication.supervision;
        supervision.check(&request.group, request.epoch).map_err(refused)?;
        if let Order::Lease { .. } = request.order {
            // Only a master accepts a lease. A lease from a newer epoch must be persisted, which includes the
            // first lease of an unsupervised master.
            let is_master = self.replication.is_master();
            return if is_master {
                Ok(request.epoch > supervision.epoch)
            } else {
                Err(refused(Refusal::NotMaster))
            };
        }
        if let Order::Supply = request.order {
            self.check_supply(request.epoch)?;
        }
        let id_is_stored = supervision.group_id.is_some() && self.replication.orders.write_at.is_none();
        let brings_id = request.group_id.is_some() && !id_is_stored;
        let new = supervision
            .check_order(&request.group, request.epoch, request.order.assigned_role())
            .map_err(refused)?;
        let role = Some(request.order.assigned_role());
        let peers_changed = request.order.peers().is_some_and(|peers| supervision.peers != peers);
        Ok(brings_id
            || (new && (request.epoch > supervision.epoch || supervision.told != role || peers_changed)))
    }

    fn check_supply(&self, epoch: Epoch) -> Done {
        if !self.replication.supervision.is_fenced_at(epoch) {
            return Err(CommandError::Text(format!(
                "NOTFENCED this server is not fenced at epoch {epoch}; send VEDETTE FENCE first"
            )));
        }
        if !self.is_fenced_with_data() {
            return Err(
                "NOTSYNCED this server holds no complete copy of the data, so it cannot supply one".into()
            );
        }
        Ok(())
    }

    /// Handles the result of a state file write, then executes and answers the pending order.
    pub(crate) fn on_state_persisted(&mut self, now: Now, ticket: u64, result: Result<(), String>) {
        if self.complete_release(ticket, &result) {
            return;
        }
        let Some(request) = self.replication.orders.pending.remove(&ticket) else {
            self.retry_write_if(result.is_err(), now);
            match result {
                Ok(()) => self.replication.supervision.is_forgetful = false,
                Err(reason) => self.cx.log(Level::Error, format!("cannot write the state file: {reason}")),
            }
            return;
        };
        self.replication.supervision.is_forgetful = result.is_err();
        let is_first = self.replication.supervision.epoch == 0;
        let reply = match result {
            // Without a state file, a restarted server would not know that it is supervised.
            Err(reason) if is_first => {
                self.cx.log(Level::Error, format!("cannot write the state file: {reason}"));
                Err(CommandError::Text(format!("ERR cannot write the state file: {reason}")))
            }
            result => {
                if let Err(reason) = &result {
                    let text = format!(
                        "cannot write the state file: {reason}; the command took effect, but will not survive a \
                         restart"
                    );
                    self.cx.log(Level::Error, text);
                }
                // A newer order may have superseded this one during the write.
                self.must_persist(&request).map(|_| {
                    self.adopt_group_id(&request);
                    self.execute_order(now, &request);
                    self.retry_write_if(result.is_err(), now);
                    self.order_reply(now, &request)
                })
            }
        };
        let bytes = reply.unwrap_or_else(|error| {
            let mut bytes = Vec::new();
            Writer::new(&mut bytes, request.protocol).error(&error.to_string());
            bytes
        });
        self.cx.unblock(request.session, Bytes::from(bytes), None);
    }

    /// Returns whether the id is new to this server.
    fn adopt_group_id(&mut self, request: &Pending) -> bool {
        let supervision = &mut self.replication.supervision;
        let is_new = supervision.group_id.is_none() && request.group_id.is_some();
        if is_new {
            supervision.group_id.clone_from(&request.group_id);
        }
        if is_new || supervision.group.is_empty() {
            // These replicas connected before this server knew its group, so they were not checked then.
            let own = GroupIdentity { name: request.group.clone(), id: request.group_id.clone() };
            self.replication.replicas.close_where(|replica| replica.belongs_to_other_group(&own));
        }
        is_new
    }

    fn retry_write_if(&mut self, write_failed: bool, now: Now) {
        if write_failed && self.replication.supervision.is_supervised() {
            self.replication.orders.write_at = Some(now.mono + WRITE_RETRY);
        }
    }

    fn execute_order(&mut self, now: Now, request: &Pending) {
        self.cancel_failover();
        let (group, epoch) = (request.group.as_str(), request.epoch);
        let supervision = &mut self.replication.supervision;
        supervision.last_order_at = now.mono;
        supervision.down_after = request.down_after.unwrap_or(supervision.down_after);
        let same = supervision.epoch == epoch && supervision.told == Some(request.order.assigned_role());
        match &request.order {
            Order::Lease { grant, on_call } => {
                let first = supervision.epoch == 0;
                // A leader that sends `DOWNAFTER` also supports a switchover on shutdown, because both were
                // added in the same release.
                supervision.leader_can_switch_over = request.down_after.is_some();
                if !same {
                    self.enter_master(group, epoch);
                }
                self.replication.supervision.renew_with(now.mono, grant.clone(), request.rule);
                self.persist_peers(now);
                if first {
                    // Until now this server acknowledged writes without a lease. The first sentinel has no
                    // earlier lease to wait for, so the lease starts at once and clients see no pause.
                    self.replication.supervision.lease_until = now.mono + grant.ttl;
                }
                self.replication.supervision.lessor = on_call.then_some(request.session);
                self.replication.refresh_gate();
                self.update_commits(now);
            }
            Order::Fence if same => {}
            Order::Fence => {
                self.become_awaiting(now);
                self.replication.supervision.enter(group, epoch, AssignedRole::Still);
                self.replication.silence();
                self.cx.log(Level::Warning, format!("fenced at epoch {epoch} of '{group}'"));
            }
            Order::Supply if supervision.is_supplying() => {}
            Order::Supply => {
                self.replication.supervision.supply_epoch = Some(epoch);
                self.cx.log(Level::Info, format!("fenced at epoch {epoch}, and serving syncs to replicas"));
            }
            Order::Promote if same => {}
            Order::Promote => {
                self.promote(now);
                self.replication.supervision.durability = request.rule.durability;
                self.replication.supervision.is_sought = false;
                self.replication.supervision.promoted_at = Some(now.mono);
                self.enter_master(group, epoch);
                self.update_commits(now);
                self.cx.log(Level::Warning, format!("promoted: master of '{group}' at epoch {epoch}"));
            }
            Order::Follow { master, stock, fork } => {
                let upstream = self.replication.upstream();
                let already = upstream.is_some_and(|up| up.master == *master && up.stock == *stock);
                if same && already {
                    return;
                }
                if let Some(fork) = fork {
                    self.keep_divergent(fork);
                }
                // Leave the current role under the old epoch, and start the link under the new one.
                self.become_awaiting(now);
                self.replication.supervision.enter(group, epoch, AssignedRole::Replica);
                self.replication.supervision.know(vec![master.clone()]);
                self.replication.silence();
                self.become_replica(now, master.clone(), *stock);
                if std::mem::take(&mut self.replication.supervision.is_sought) {
                    self.replication.supervision.demoted_at = Some(now.mono);
                    self.cx.hub.end_pause(None);
                    self.disconnect_clients(now);
                }
            }
        }
    }

    fn peers_after(&self, order: &Order) -> Option<Vec<Address>> {
        match order {
            Order::Lease { grant, .. } if grant.members.is_empty() => Some(self.peers_of_master()),
            order => order.peers(),
        }
    }

    /// The sync set, or the attached replicas while the sync set is empty.
    fn peers_of_master(&self) -> Vec<Address> {
        let replication = &self.replication;
        match replication.supervision.set.is_empty() {
            true => {
                // A tool that fetches a snapshot announces no port, so it cannot be contacted later.
                let attached = replication.replicas.attached().map(|replica| &replica.address);
                attached.filter(|address| address.port != 0).take(MEMBERS_MAX).cloned().collect()
            }
            false => replication.supervision.set.clone(),
        }
    }

    /// Persists the sync set for sentinels that have lost their state. The lease does not wait for this
    /// write.
    fn persist_peers(&mut self, now: Now) {
        let peers = self.peers_of_master();
        let history = Some(self.replication.stream.replid().clone());
        let supervision = &mut self.replication.supervision;
        let orders = &self.replication.orders;
        // Skip the write while an order is pending, because it would overwrite that order's newer record. The
        // next lease retries.
        let is_known = supervision.peers == peers
            && supervision.history == history
            && supervision.stored_durability == supervision.durability;
        let is_due = orders.write_at.is_some_and(|at| at <= now.mono);
        if (is_known && !is_due) || !orders.pending.is_empty() {
            return;
        }
        supervision.know(peers);
        supervision.history = history;
        self.write_current_record(AssignedRole::Master);
    }

    /// Repeats a failed write of the state file. A timer calls this, because a replica may get no further order.
    pub(crate) fn retry_state_write(&mut self, now: Now) {
        let orders = &self.replication.orders;
        if orders.write_at.is_some_and(|at| at <= now.mono)
            && orders.pending.is_empty()
            && let Some(role) = self.replication.supervision.told
        {
            self.write_current_record(role);
        }
    }

    fn write_current_record(&mut self, role: AssignedRole) {
        let supervision = &self.replication.supervision;
        let record = supervision.record_of(&supervision.group, supervision.epoch, role, None);
        let group_id = supervision.group_id.clone();
        self.write_record(record, group_id);
    }

    /// Starts this server's epoch as master, with no write lease yet.
    fn enter_master(&mut self, group: &str, epoch: Epoch) {
        let fresh_id = crate::model::ReplId::random(&mut self.cx.rng);
        self.replication.supervision.enter(group, epoch, AssignedRole::Master);
        self.replication.stream.activate(|| fresh_id);
        self.replication.synced = true;
        self.replication.close_gate();
        self.replication.refresh_gate();
    }

    fn order_reply(&self, now: Now, request: &Pending) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut out = Writer::new(&mut bytes, request.protocol);
        let replication = &self.replication;
        let supervision = &replication.supervision;
        match &request.order {
            Order::Lease { .. } => {
                out.array(4);
                self.write_lease_status(now.mono, &mut out);
            }
            Order::Fence => {
                let (replid2, second) = match replication.stream.replid2() {
                    Some((replid, upto)) => (replid.to_string(), *upto as i64 + 1),
                    None => ("0".repeat(40), -1),
                };
                out.array(7);
                out.bulk(supervision.node.as_bytes());
                out.bulk(replication.stream.replid().as_str().as_bytes());
                out.integer(replication.stream.offset() as i64);
                out.bulk(replid2.as_bytes());
                out.integer(second);
                out.integer(replication.silence_ms(now.mono));
                out.integer(i64::from(replication.synced));
            }
            Order::Supply | Order::Promote | Order::Follow { .. } => out.ok(),
        }
        bytes
    }

    /// Restores the state file at startup. The epoch is kept, but a sentinel must assign the role again.
    pub fn restore_supervision(&mut self, now: Now, record: Record) {
        self.become_awaiting(now);
        self.replication.supervision.restore(record);
        self.replication.silence();
    }

    /// Restores the group id from the state file at startup.
    pub fn restore_group_id(&mut self, group_id: Option<GroupId>) {
        self.replication.supervision.group_id = group_id;
    }

    /// Whether this server is supervised, even if no sentinel is connected now.
    pub fn is_supervised(&self) -> bool {
        self.replication.supervision.is_supervised()
    }
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("vedette|drill", AtLeast(4), ADMIN, "Injects a fault for a drill."),
    Command::new("vedette|fence", AtLeast(4), ADMIN,
        "Stops the server from accepting writes and from replicating."),
    Command::new("vedette|fleet", AtLeast(5), ADMIN, "Names the sentinel's fleet and renews its claim."),
    Command::new("vedette|follow", AtLeast(4), ADMIN, "Makes the server a replica."),
    Command::new("vedette|getmap", AtLeast(3), ADMIN, "Returns the server's slot map."),
    Command::new("vedette|lease", AtLeast(4), ADMIN, "Grants or renews the write lease."),
    Command::new("vedette|map", AtLeast(4), ADMIN, "Gives the server the slot map of its cluster."),
    Command::new("vedette|noswitchover", AtLeast(4), ADMIN,
        "Declines the switchover that a stopping master asked for."),
    Command::new("vedette|promote", AtLeast(4), ADMIN, "Makes the server the master."),
    Command::new("vedette|release", AtLeast(3), ADMIN, "Ends supervision."),
    Command::new("vedette|supply", AtLeast(4), ADMIN,
        "Lets a replica synchronize from a server that is not the master."),
    Command::new("vedette|takeover", AtLeast(4), ADMIN, "Makes the server obey another fleet."),
    Command::new("vedette|verify", AtLeast(3), ADMIN, "Computes checksums of the data at one offset."),
];

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("vedette", AtLeast(2), ADMIN | NO_SCRIPT | STALE | NO_MULTI | SUPERVISOR,
        "Commands that sentinels send to the servers they supervise.")
        .extension("@dangerous")
        .subcommands(SUBCOMMANDS).run(vedette),
];
