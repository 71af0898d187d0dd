//! What a sentinel's order changes in replication: the epoch, the assigned role and the write lease.

use super::Replicator;
use crate::base::model::{Address, Epoch, GroupId};
use crate::base::resp::Writer;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;
use crate::server::supervision::state::commands::MEMBERS_MAX;
use crate::server::supervision::state::orders::{Order, Pending};
use crate::server::supervision::state::{AssignedRole, Grant, GroupIdentity, Record};

impl Replicator {
    /// Takes what every order carries. Returns false if the rest of the order is already in effect.
    pub(crate) fn begin_order(&mut self, cx: &mut Context, now: Now, request: &Pending) -> bool {
        self.cancel_failover(cx);
        self.supervision.last_order_at = now.mono;
        self.supervision.down_after = request.down_after.unwrap_or(self.supervision.down_after);
        match &request.order {
            Order::Lease { .. } => true,
            Order::Supply => !self.supervision.is_supplying(),
            Order::Fence | Order::Promote => !self.has_role_of(request),
            Order::Follow { master, stock, .. } => {
                !self.has_role_of(request)
                    || self.upstream().is_none_or(|up| up.master != *master || up.stock != *stock)
            }
        }
    }

    fn has_role_of(&self, request: &Pending) -> bool {
        self.supervision.epoch == request.epoch
            && self.supervision.assigned_role == Some(request.order.assigned_role())
    }

    pub(crate) fn renew_lease(
        &mut self,
        cx: &mut Context,
        now: Now,
        request: &Pending,
        grant: &Grant,
        on_call: bool,
    ) {
        let is_first = !self.is_supervised();
        if !self.has_role_of(request) {
            self.enter_master(cx, &request.group, request.epoch);
        }
        let supervision = &mut self.supervision;
        // A leader that sends `DOWNAFTER` also supports a switchover on shutdown, because both were added in the
        // same release.
        supervision.leader_can_switch_over = request.down_after.is_some();
        supervision.renew_with(now.mono, grant.clone(), request.rule);
        if is_first {
            // Until now this server acknowledged writes without a lease. The first sentinel has no earlier lease to
            // wait for, so the lease starts at once and clients see no pause.
            supervision.lease_until = now.mono + grant.ttl;
        }
        supervision.lessor = on_call.then_some(request.session);
        self.refresh_gate();
    }

    /// Enters the epoch of a FENCE or FOLLOW, in which no write is acknowledged.
    pub(crate) fn enter_epoch(&mut self, request: &Pending) {
        self.supervision.enter(&request.group, request.epoch, request.order.assigned_role());
        if let Some(peers) = request.order.peers() {
            self.supervision.know(peers);
        }
        self.silence();
    }

    pub(crate) fn begin_supply(&mut self, cx: &mut Context, epoch: Epoch) {
        self.supervision.supply_epoch = Some(epoch);
        cx.log(Level::Info, format!("fenced at epoch {epoch}, and serving syncs to replicas"));
    }

    pub(crate) fn end_promotion(&mut self, cx: &mut Context, now: Now, request: &Pending) {
        self.supervision.durability = request.rule.durability;
        self.supervision.is_sought = false;
        self.supervision.promoted_at = Some(now.mono);
        self.enter_master(cx, &request.group, request.epoch);
    }

    /// Returns whether clients may still take this new replica for the master.
    pub(crate) fn end_demotion(&mut self, now: Now) -> bool {
        let is_sought = std::mem::take(&mut self.supervision.is_sought);
        if is_sought {
            self.supervision.demoted_at = Some(now.mono);
        }
        is_sought
    }

    pub(crate) fn restore_record(&mut self, record: Record) {
        self.supervision.restore(record);
        self.silence();
    }

    /// Starts this server's epoch as master, with no write lease yet.
    fn enter_master(&mut self, cx: &mut Context, group: &str, epoch: Epoch) {
        let fresh_id = crate::base::model::ReplId::random(&mut cx.rng);
        self.supervision.enter(group, epoch, AssignedRole::Master);
        self.stream.activate(|| fresh_id);
        self.synced = true;
        self.master.write_hold.reset_timer();
        self.close_gate();
        self.refresh_gate();
    }

    /// Restores the group id from the state file at startup.
    pub(crate) fn restore_group_id(&mut self, group_id: Option<GroupId>) {
        self.supervision.group_id = group_id;
    }

    pub(crate) fn order_reply(&self, now: Now, request: &Pending) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut out = Writer::new(&mut bytes, request.protocol);
        let supervision = &self.supervision;
        match &request.order {
            Order::Lease { .. } => {
                out.array(4);
                self.write_lease_status(now.mono, &mut out);
            }
            Order::Fence => {
                let (replid2, second) = match self.stream.replid2() {
                    Some((replid, upto)) => (replid.to_string(), *upto as i64 + 1),
                    None => ("0".repeat(40), -1),
                };
                out.array(7);
                out.bulk(supervision.node.as_bytes());
                out.bulk(self.stream.replid().as_str().as_bytes());
                out.integer(self.stream.offset() as i64);
                out.bulk(replid2.as_bytes());
                out.integer(second);
                out.integer(self.silence_ms(now.mono));
                out.integer(i64::from(self.synced));
            }
            Order::Supply | Order::Promote | Order::Follow { .. } => out.ok(),
        }
        bytes
    }

    /// Returns whether the id is new to this server.
    pub(crate) fn adopt_group_id(&mut self, request: &Pending) -> bool {
        let supervision = &mut self.supervision;
        let is_new = supervision.group_id.is_none() && request.group_id.is_some();
        if is_new {
            supervision.group_id.clone_from(&request.group_id);
        }
        if is_new || supervision.group.is_empty() {
            // These replicas connected before this server knew its group, so they were not checked then.
            let own = GroupIdentity { name: request.group.clone(), id: request.group_id.clone() };
            self.replicas.close_where(|replica| replica.belongs_to_other_group(&own));
        }
        is_new
    }

    pub(crate) fn check_supply(&self, epoch: Epoch) -> Result<(), CommandError> {
        if !self.supervision.is_fenced_at(epoch) {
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

    /// The sync set, or the attached replicas while the sync set is empty.
    pub(crate) fn peers_of_master(&self) -> Vec<Address> {
        match self.supervision.set.is_empty() {
            true => {
                // A tool that fetches a snapshot announces no port, so it cannot be contacted later.
                let attached = self.replicas.attached().map(|replica| &replica.address);
                attached.filter(|address| address.port != 0).take(MEMBERS_MAX).cloned().collect()
            }
            false => self.supervision.set.clone(),
        }
    }
}
