//! Models P3 (write leases): how long a bundled master may acknowledge writes, and which replicas count for
//! WAIT.

use super::{Attached, DataNode, Entry, Output, Role};
use vedette::base::model::{Address, lease};
use vedette::base::resp::Reply;

/// Models the server's hold on writes while it has no lease.
pub(super) struct WriteHold {
    pub down_after_us: u64,
    /// Since when this master has had no lease.
    since_us: Option<u64>,
}

impl Default for WriteHold {
    fn default() -> Self {
        WriteHold { down_after_us: 5_000_000, since_us: None }
    }
}

impl DataNode {
    /// Models SET followed by `WAIT wait`. Both get a single [`Output::Written`], or no reply at all.
    pub fn write(&mut self, now_us: u64, value: Entry, wait: usize, out: &mut Vec<Output>) {
        let refused = match self.role {
            Role::Master if self.disk_full => Some("MISCONF the disk is full"),
            Role::Master if self.lacks_min_replicas(now_us) => Some("NOREPLICAS Not enough good replicas"),
            Role::Master if self.has_lease(now_us) || self.holds_writes(now_us) => None,
            Role::Master => Some("READONLY not vouched for"),
            _ => Some("READONLY You can't write against a read only replica."),
        };
        if let Some(text) = refused {
            out.push(Output::Written { value, result: Err(text) });
            return;
        }
        if now_us < self.paused_until_us || !self.has_lease(now_us) {
            self.waiting.push((value, wait));
            return;
        }
        self.take_write(now_us, value, wait, out);
    }

    fn lacks_min_replicas(&self, now_us: u64) -> bool {
        self.min_replicas.is_some_and(|min| {
            let is_good = |replica: &&Attached| (now_us - replica.heard_us) / 1_000_000 <= min.lag_s;
            self.attached.values().filter(is_good).count() < min.count
        })
    }

    /// Whether a write without a lease waits instead of being refused.
    fn holds_writes(&self, now_us: u64) -> bool {
        self.detailed && self.hold.since_us.is_none_or(|since| now_us < since + self.hold.down_after_us)
    }

    /// Held writes run when the lease is renewed, and are refused after down-after.
    pub(super) fn tick_write_hold(&mut self, now_us: u64, out: &mut Vec<Output>) {
        let lacks_lease = self.role == Role::Master && !self.has_lease(now_us);
        self.hold.since_us = lacks_lease.then(|| self.hold.since_us.unwrap_or(now_us));
        if self.detailed && self.paused_until_us == 0 && !(lacks_lease && self.holds_writes(now_us)) {
            self.unpause(now_us, out);
        }
    }

    /// After this silence a replica drops its link.
    pub(super) fn stream_silence_max_us(&self) -> u64 {
        match self.detailed && self.bundled && self.epoch > 0 && !self.stock_master {
            true => self.hold.down_after_us.clamp(1_000_000, super::REPL_TIMEOUT_US),
            false => super::REPL_TIMEOUT_US,
        }
    }

    pub(super) fn lease_valid_until(&self) -> u64 {
        if !self.bundled || self.epoch == 0 || self.bugs.lease_ignored {
            return u64::MAX;
        }
        self.lease_end_us.max(self.replica_lease_until())
    }

    /// When the lease backed by replica acknowledgements expires. Uses the quorum-th newest acknowledgement
    /// in the sync set, counted from when its bytes were produced.
    pub(super) fn replica_lease_until(&self) -> u64 {
        if self.quorum == 0 || self.ttl_us == 0 {
            return 0;
        }
        if self.bugs.replicas_vouch_for_ever && self.attached.len() >= self.quorum {
            return u64::MAX;
        }
        let ttl = std::time::Duration::from_micros(self.ttl_us);
        let validity_us = lease::ack_validity(ttl).as_micros() as u64;
        let mut times: Vec<u64> = self.set.iter().filter_map(|member| self.followed_until(member)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(self.quorum - 1).map_or(0, |heard_us| heard_us + validity_us)
    }

    /// The last time this member is known to have replicated, even if it has since disconnected.
    fn followed_until(&self, member: &Address) -> Option<u64> {
        let here = self.attached.values().filter(|replica| !replica.stock && replica.epoch == self.epoch);
        let here = here.filter(|replica| replica.address == *member);
        let gone = self
            .disconnected_acks
            .iter()
            .filter(|(address, epoch, _)| address == member && *epoch == self.epoch);
        here.map(|replica| self.produced_at(replica.acked)).chain(gone.map(|(.., at)| *at)).max()
    }

    /// Removes matching links. Their acknowledgements stay valid.
    pub(super) fn detach_replicas(&mut self, which: impl Fn(u64, &Attached) -> bool) {
        let gone: Vec<_> = self.attached.extract_if(.., |link, replica| which(*link, replica)).collect();
        for (_, replica) in gone.into_iter().filter(|(_, replica)| !replica.stock) {
            let at = self.produced_at(replica.acked);
            self.disconnected_acks.retain(|(address, _, known)| *address != replica.address || *known > at);
            self.disconnected_acks.push((replica.address, replica.epoch, at));
        }
    }

    /// Asks the sentinel for a renewal when the lease is about to expire, as the real server does.
    pub(super) fn request_lease_renewal(&self, now_us: u64, out: &mut Vec<Output>) {
        let notice = lease::lease_request_threshold(std::time::Duration::from_micros(self.ttl_us));
        let lasts_us = self.lease_valid_until().saturating_sub(now_us);
        if self.may_request_lease && u128::from(lasts_us) < notice.as_micros() {
            let mut message = vec![Reply::Bulk("vedette-lease-wanted".into())];
            message.extend(self.lease_reply_fields(now_us));
            out.push(Output::Pushed { message });
        }
    }

    /// The fields of the LEASE reply.
    pub(super) fn lease_reply_fields(&self, now_us: u64) -> [Reply; 4] {
        let vouched =
            i64::from(now_us < self.lease_valid_until()) + i64::from(now_us < self.replica_lease_until());
        [(now_us / 1000) as i64, self.epoch as i64, vouched, self.set_version as i64].map(Reply::Integer)
    }

    /// Describes the remaining lease time, for the report of a failed seed.
    pub fn describe_lease(&self, now_us: u64) -> String {
        let left_ms = |until: u64| (until as i64 - now_us as i64) / 1000;
        format!(
            "lease {} ms left, replicas {} ms left",
            left_ms(self.lease_end_us),
            left_ms(self.replica_lease_until())
        )
    }

    fn produced_at(&self, position: u64) -> u64 {
        self.produced.iter().rev().find(|(at, _)| *at <= position).map_or(0, |(_, time)| *time)
    }

    pub(super) fn counted_acks(&self, position: u64) -> usize {
        let supervised = self.bundled && self.epoch > 0;
        self.attached
            .values()
            .filter(|replica| replica.acked >= position || self.bugs.wait_counts_links)
            .filter(|replica| {
                let current = match replica.stock {
                    // A stock replica shows no epoch, so it may have come back from a newer master.
                    true => replica.acked_under_lease >= position,
                    false => replica.epoch == self.epoch || self.bugs.counts_old_epochs,
                };
                let member = self.set.contains(&replica.address) || self.bugs.counts_strangers;
                !supervised || (current && member)
            })
            .count()
    }
}
