//! Takes the orders that sentinels send: VEDETTE LEASE, FENCE, PROMOTE, FOLLOW, SUPPLY, NOSWITCHOVER
//! and RELEASE, as specified in `docs/internals/formats.md`.
//!
//! An order that changes persistent state is first written to the state file, then executed, then answered.
//! Only fencing a master takes effect before the write. If the write fails, for example on a full disk, an
//! already supervised server still executes the order, so that a failover is not blocked.

mod drill;
mod fleet;
mod release;
mod shutdown_switchover;

use crate::base::model::message::Message;
use crate::base::model::restore::RestoreId;
use crate::base::model::{EPOCH_MAX, Epoch, GroupId};
use crate::base::resp::Writer;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::supervision::state::commands::{arg_at, number_at, parse_order};
use crate::server::supervision::state::identity::is_valid_name;
use crate::server::supervision::state::options::{
    parse_down_after, parse_servers, split_commit_rule, split_option,
};
use crate::server::supervision::state::orders::{Order, Orders, Pending};
use crate::server::supervision::state::{AssignedRole, GroupIdentity, Record, Refusal};
use crate::server::{Action, Level};
use bytes::Bytes;
pub(crate) use drill::{DrillFaults, Fault};
pub(crate) use shutdown_switchover::{SwitchoverWait, can_ask_for_switchover};

type Done = Result<(), CommandError>;

/// Delay before a failed write of the state file is repeated. Each failure is logged.
const WRITE_RETRY: Duration = Duration::from_secs(10);

fn refused(refusal: Refusal) -> CommandError {
    CommandError::Text(refusal.to_string())
}

#[derive(Default)]
pub(crate) struct Supervisor {
    orders: Orders,
    releases: release::Releases,
    fleets: fleet::FleetClaims,
}

/// What remains to do for an accepted VEDETTE command.
pub(crate) enum Request {
    Done,
    DeclineSwitchover,
    Drill(Fault),
    Switch(RestoreId, Epoch),
    EndRestore(RestoreId),
    Release(Option<Epoch>),
    Order(Box<Pending>),
}

impl Supervisor {
    /// Checks a VEDETTE command, and executes it if it concerns no other component.
    pub(crate) fn command(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
    ) -> Result<Request, CommandError> {
        if let [_, verb, name] = argv
            && verb.eq_ignore_ascii_case(b"RELEASE")
        {
            // An operator knows the group by its name only.
            if let Some(own) = replication.supervision().identity().filter(|own| own.name.as_bytes() != *name)
            {
                return Err(CommandError::Text(own.wrong_group_error()));
            }
            return Ok(self.request_release(replication, None));
        }
        if fleet::is_fleet_command(argv) {
            return self.fleet_command(cx, replication, session, now.mono, argv).map(|()| Request::Done);
        }

        replication.add_sentinel(session.id);
        if argv.len() < 4 {
            return Err(CommandError::Arity("vedette".into()));
        }
        let (argv, group_id) = split_option(argv, b"GROUPID");
        let group_id =
            group_id.map(|id| GroupId::parse(id).ok_or("ERR group id must be 32 hex digits")).transpose()?;
        let (argv, down_after) = split_option(argv, b"DOWNAFTER");
        let down_after = down_after.map(parse_down_after).transpose()?;
        let (argv, servers) = split_option(argv, b"SERVERS");
        let servers = parse_servers(servers.unwrap_or_default())?;
        let (argv, rule) = split_commit_rule(argv)?;
        let (group, epoch) = (arg_at(argv, 2)?.to_owned(), number_at(argv, 3)?);
        if epoch > EPOCH_MAX {
            return Err(CommandError::Text(format!("ERR epoch must be at most {EPOCH_MAX}")));
        }
        if !is_valid_name(&group) {
            return Err("ERR group name must be 1 to 128 printable characters without spaces".into());
        }
        let is_drill = argv[1].eq_ignore_ascii_case(b"DRILL");
        let supervision = replication.supervision();
        // Two commands skip the identity check when they have no group id: `DRILL`, because `vedette drill` knows
        // only the group's name, and an order from an earlier epoch, which is refused later as stale.
        let is_stale = supervision.group == group && epoch < supervision.epoch;
        if (group_id.is_some() || !(is_drill || is_stale))
            && let Err(refusal) = self
                .check_identity(replication, &group, group_id.as_ref())
                .and_then(|()| self.fleets.admit_order(now.mono, session.id))
        {
            // A sentinel of another group or fleet must not get shutdown notices or count as a supervisor in a switchover.
            replication.supervision_mut().supervisors.remove(&session.id);
            return Err(refusal);
        }
        if is_drill {
            let words: Result<Vec<&str>, _> = (4..argv.len()).map(|index| arg_at(argv, index)).collect();
            return drill::parse(cx, replication, session, &group, epoch, &words?).map(Request::Drill);
        }
        if argv.len() == 4 && argv[1].eq_ignore_ascii_case(b"RELEASE") {
            return Ok(self.request_release(replication, Some(epoch)));
        }
        if argv.len() == 4 && argv[1].eq_ignore_ascii_case(b"NOSWITCHOVER") {
            replication.supervision().check(&group, epoch).map_err(refused)?;
            return Ok(Request::DeclineSwitchover);
        }
        // These two report committed decisions, which hold in any epoch.
        if argv.len() == 5 && argv[1].eq_ignore_ascii_case(b"SWITCH") {
            return Ok(Request::Switch(number_at(argv, 4)?, epoch));
        }
        if argv.len() == 5 && argv[1].eq_ignore_ascii_case(b"ENDRESTORE") {
            return Ok(Request::EndRestore(number_at(argv, 4)?));
        }
        let order = parse_order(argv)?;
        self.releases.check(now.mono, &group, group_id.as_ref(), epoch).map_err(refused)?;
        let request = Pending {
            session: session.id,
            protocol: session.protocol,
            group,
            group_id,
            epoch,
            order,
            down_after,
            servers,
            rule,
        };
        Ok(Request::Order(Box::new(request)))
    }

    /// Refuses a slot map or shared state from a fleet that this server does not obey.
    pub(crate) fn admit_map(&mut self, now: Instant, session: SessionId) -> Done {
        self.fleets.check_order(now, session)
    }

    pub(crate) fn fleet(&self, now: Instant) -> Option<&str> {
        self.fleets.owner(now)
    }

    pub(crate) fn has_pending_orders(&self) -> bool {
        !self.orders.pending.is_empty()
    }

    pub(crate) fn session_closed(&mut self, session: SessionId) {
        self.fleets.forget(session);
    }

    /// Checks the group against this server's own group and against orders that are still being persisted.
    /// Otherwise two groups could both pass, and the state file could name the one that is then refused.
    pub(crate) fn check_identity(
        &self,
        replication: &Replicator,
        group: &str,
        group_id: Option<&GroupId>,
    ) -> Done {
        let supervision = replication.supervision();
        let current = (!supervision.group.is_empty()).then_some((&supervision.group, &supervision.group_id));
        let pending = self.orders.pending.values().map(|order| (&order.group, &order.group_id));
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

    /// Accepts or refuses an order. Returns whether it must be persisted before it is executed.
    pub(crate) fn admit_order(
        &mut self,
        replication: &mut Replicator,
        now: Now,
        request: &Pending,
    ) -> Result<bool, CommandError> {
        let must_persist = self.must_persist(replication, request)?;
        if !matches!(request.order, Order::Follow { .. }) {
            // The files may hold the last copy of a write (P15). After a reply to FENCE, the sentinels could
            // count them as empty and report no risk.
            replication.check_files_intact()?;
        }
        self.orders.check(request.epoch, request.order.assigned_role()).map_err(refused)?;
        if !must_persist && replication.adopt_group_id(request) {
            // Only a `LEASE` gets here with a new id. The id is persisted after the reply, so that a slow disk
            // cannot make the lease expire.
            self.orders.write_at = Some(now.mono);
        }
        // An order without the option clears the list, so that it cannot go stale.
        let lists_servers = matches!(request.order, Order::Lease { .. } | Order::Follow { .. });
        if lists_servers && replication.supervision().servers != request.servers {
            replication.supervision_mut().servers.clone_from(&request.servers);
            // No reply waits for this write. If the order is persisted, its record has the list and replaces the write.
            self.orders.write_at = Some(now.mono);
        }
        Ok(must_persist)
    }

    /// Blocks the session until [`Self::state_written`].
    pub(crate) fn persist_order(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        session: &mut Session,
        request: Pending,
    ) {
        let role = request.order.assigned_role();
        let peers = match &request.order {
            Order::Lease { grant, .. } if grant.members.is_empty() => Some(replication.peers_of_master()),
            order => order.peers(),
        };
        let mut record = replication.supervision().record_of(&request.group, request.epoch, role, peers);
        record.durability = request.durability().unwrap_or(record.durability);
        let ticket = self.write_record(cx, replication, record, request.group_id.clone());
        self.orders.pending.insert(ticket, request);
        cx.block(session);
    }

    /// Asks the daemon to write the state file. Returns the ticket under which it reports the result.
    fn write_record(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        record: Record,
        group_id: Option<GroupId>,
    ) -> u64 {
        let ticket = self.orders.new_ticket();
        replication.supervision_mut().stored_durability = record.durability;
        cx.actions.push(match group_id {
            Some(group_id) => Action::KeepWithGroupId { ticket, record, group_id },
            None => Action::Keep { ticket, record },
        });
        ticket
    }

    /// Whether the order changes the state file. Fails if the order must be refused.
    fn must_persist(&self, replication: &Replicator, request: &Pending) -> Result<bool, CommandError> {
        let supervision = replication.supervision();
        supervision.check(&request.group, request.epoch).map_err(refused)?;
        if let Order::Lease { .. } = request.order {
            // Only a master accepts a lease. A lease from a newer epoch must be persisted, which includes the
            // first lease of an unsupervised master.
            let is_master = replication.is_master();
            return if is_master {
                Ok(request.epoch > supervision.epoch)
            } else {
                Err(refused(Refusal::NotMaster))
            };
        }
        if let Order::Supply = request.order {
            replication.check_supply(request.epoch)?;
        }
        let id_is_stored = supervision.group_id.is_some() && self.orders.write_at.is_none();
        let brings_id = request.group_id.is_some() && !id_is_stored;
        let new = supervision
            .check_order(&request.group, request.epoch, request.order.assigned_role())
            .map_err(refused)?;
        let role = Some(request.order.assigned_role());
        let peers_changed = request.order.peers().is_some_and(|peers| supervision.peers != peers);
        Ok(brings_id
            || (new
                && (request.epoch > supervision.epoch || supervision.assigned_role != role || peers_changed)))
    }

    /// Handles the result of a state file write. Returns the order to execute now, followed by
    /// [`Self::answer_order`].
    pub(crate) fn state_written(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        now: Now,
        ticket: u64,
        result: &Result<(), String>,
    ) -> Option<Pending> {
        if self.complete_release(cx, ticket, result) {
            return None;
        }
        let Some(request) = self.orders.pending.remove(&ticket) else {
            self.retry_write_if(replication, result.is_err(), now);
            match result {
                Ok(()) => replication.supervision_mut().is_forgetful = false,
                Err(reason) => cx.log(Level::Error, format!("cannot write the state file: {reason}")),
            }
            return None;
        };
        replication.supervision_mut().is_forgetful = result.is_err();
        let is_first = replication.supervision().epoch == 0;
        let checked = match result {
            // Without a state file, a restarted server would not know that it is supervised.
            Err(reason) if is_first => {
                cx.log(Level::Error, format!("cannot write the state file: {reason}"));
                Err(CommandError::Text(Message::StateFileFailed { reason }.to_string()))
            }
            result => {
                if let Err(reason) = result {
                    let text = format!(
                        "cannot write the state file: {reason}; the command took effect, but will not survive a \
                         restart"
                    );
                    cx.log(Level::Error, text);
                }
                // A newer order may have superseded this one during the write.
                self.must_persist(replication, &request)
            }
        };
        if let Err(error) = checked {
            let mut bytes = Vec::new();
            Writer::new(&mut bytes, request.protocol).error(&error.to_string());
            cx.unblock(request.session, Bytes::from(bytes), None);
            return None;
        }
        replication.adopt_group_id(&request);
        Some(request)
    }

    pub(crate) fn answer_order(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Now,
        request: &Pending,
        write_failed: bool,
    ) {
        self.retry_write_if(replication, write_failed, now);
        cx.unblock(request.session, replication.order_reply(now, request).into(), None);
    }

    fn retry_write_if(&mut self, replication: &Replicator, write_failed: bool, now: Now) {
        if write_failed && replication.supervision().is_supervised() {
            self.orders.write_at = Some(now.mono + WRITE_RETRY);
        }
    }

    /// Persists the sync set for sentinels that have lost their state. The lease does not wait for this
    /// write.
    pub(crate) fn persist_peers(&mut self, cx: &mut Context, replication: &mut Replicator, now: Now) {
        let peers = replication.peers_of_master();
        let history = Some(replication.stream().replid().clone());
        let supervision = replication.supervision_mut();
        let orders = &self.orders;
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
        self.write_current_record(cx, replication, AssignedRole::Master);
    }

    /// Repeats a failed write of the state file. A timer calls this, because a replica may get no further order.
    pub(crate) fn retry_state_write(&mut self, cx: &mut Context, replication: &mut Replicator, now: Now) {
        let orders = &self.orders;
        if orders.write_at.is_some_and(|at| at <= now.mono)
            && orders.pending.is_empty()
            && let Some(role) = replication.supervision().assigned_role
        {
            self.write_current_record(cx, replication, role);
        }
    }

    fn write_current_record(&mut self, cx: &mut Context, replication: &mut Replicator, role: AssignedRole) {
        let supervision = replication.supervision();
        let record = supervision.record_of(&supervision.group, supervision.epoch, role, None);
        let group_id = supervision.group_id.clone();
        self.write_record(cx, replication, record, group_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_order_is_executed_only_if_it_is_on_disk() {
        let (mut cx, mut supervisor) = (Context::for_test(), Supervisor::default());
        let mut replication = Replicator::new(&cx.config, &mut cx.rng, cx.gate.clone());
        let (now, peer) = (cx.started, ([127, 0, 0, 1], 1).into());
        let mut session = Session::new(1, peer, peer, Default::default(), now.mono);
        let argv = ["VEDETTE", "FENCE", "orders", "1"].map(str::as_bytes);
        for (ticket, result) in [(1, Err("disk full".to_owned())), (2, Ok(()))] {
            let request = supervisor.command(&mut cx, &mut replication, &session, now, &argv);
            let Ok(Request::Order(order)) = request else { panic!("FENCE is an order") };
            assert_eq!(supervisor.admit_order(&mut replication, now, &order), Ok(true));
            supervisor.persist_order(&mut cx, &mut replication, &mut session, *order);
            assert!(supervisor.has_pending_orders());
            let order = supervisor.state_written(&mut cx, &mut replication, now, ticket, &result);
            assert_eq!(order.is_some(), result.is_ok());
        }
    }
}
