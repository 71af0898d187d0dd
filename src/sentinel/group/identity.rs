//! Commits server identity to the log: the master's run id and replication ID, and epochs issued by an
//! earlier or rival fleet.

use super::Work;
use crate::model::{Address, EPOCH_MAX, Epoch};
use crate::sentinel::failover::limits::Hold;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::Guard;
use crate::sentinel::ledger::{Ancestor, IDENTITY_LEVEL, ServerRecord};
use crate::sentinel::monitor::info::BundledRole;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::servers::{group_id, records};
use crate::stdx::time::{Duration, Instant};

/// If the servers' epoch overtakes ours again within this time, another fleet is raising it.
const RIVAL_WITHIN: Duration = Duration::from_secs(20);
/// How long the group is left to the rival fleet.
const YIELD_TO_RIVAL_FOR: Duration = Duration::from_secs(60);

/// The last time this leader raised its epoch above a server's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EpochRaise {
    above: Epoch,
    at: Instant,
    /// Until when the group is left to a rival fleet.
    yield_until: Option<Instant>,
}

impl Work<'_> {
    /// Raises the group's epoch above any that its servers report, such as those from an earlier fleet. An
    /// implausibly high epoch is ignored, because adopting it would leave no epochs for the other groups.
    ///
    /// If the group already has a committed master, a higher epoch comes either from decisions of this fleet
    /// that a restored disk has lost, or from a rival fleet. Two fleets would outbid each other forever, so a
    /// fleet that is overtaken again soon yields.
    pub(crate) fn raise_epochs(&mut self) -> bool {
        let shown = self.group.instances().filter_map(|a| self.registry.get(a)?.current()?.bundled.as_ref());
        let reachable = shown.map(|bundled| bundled.epoch).filter(|epoch| *epoch <= EPOCH_MAX / 2);
        let Some(above) = reachable.max() else { return false };
        if above <= self.group.last_epoch || self.group.failover.is_some() {
            return false;
        }
        let known = self.group.run_id.is_some();
        if known && self.yields_to_rival(above) {
            return true;
        }
        let displaced = known && !self.master_has_latest_epoch();
        self.decisions.push(Decision::EpochFloor { group: self.group.name.clone(), above, displaced });
        true
    }

    fn yields_to_rival(&mut self, above: Epoch) -> bool {
        let now = self.now;
        let fresh = EpochRaise { above, at: now, yield_until: None };
        let passed = self.runtime.last_epoch_raise.get_or_insert(fresh);
        if passed.yield_until.is_some_and(|until| now >= until) {
            *passed = fresh;
        }
        if passed.yield_until.is_none() && above > passed.above {
            if now.since(passed.at) < RIVAL_WITHIN {
                passed.yield_until = Some(now + YIELD_TO_RIVAL_FOR);
            } else {
                *passed = fresh;
            }
        }
        let aside = passed.yield_until.is_some();
        if aside {
            let reason = format!(
                "another fleet of sentinels supervises this group too and has raised its epoch above ours: the group is \
                 left to that fleet; SENTINEL REMOVE {} in one of the two",
                self.group.name
            );
            self.hold = Some(Hold { guard: Guard::RivalFleet, reason, until_ms: None });
        }
        aside
    }

    /// Whether the committed master reports the master role and no other server does so in a later epoch.
    fn master_has_latest_epoch(&self) -> bool {
        let reign = |address: &Address| {
            let bundled = self.registry.get(address)?.current()?.bundled.as_ref()?;
            (bundled.role == BundledRole::Master).then_some(bundled.epoch)
        };
        let own = reign(&self.group.master);
        own.is_some() && self.group.replicas.iter().filter_map(reign).all(|other| Some(other) <= own)
    }

    /// Commits the group's id, and what has changed about the server behind each address.
    pub(crate) fn update_server_records(&mut self) {
        if self.feature_level < IDENTITY_LEVEL {
            return;
        }
        let master = self.master().and_then(Instance::current).filter(|_| self.master_matches_ledger());
        let changed = records::changed(self.group, self.registry, master, self.now);
        let all_known = master.is_some_and(|master| {
            master.bundled.is_some() || self.undiscovered(master.replicas.iter()).is_empty()
        });
        if self.group.id.is_none()
            && all_known
            && let Some(id) = group_id::choose(self.group, self.registry, self.now)
        {
            self.decisions.push(Decision::GroupId { group: self.group.name.clone(), id });
        }
        self.commit_records(changed);
    }

    pub(crate) fn commit_records(&mut self, records: Vec<(Address, ServerRecord)>) {
        let (group, epoch) = (&self.group.name, self.group.epoch);
        let decision = |(address, record)| Decision::Server { group: group.clone(), epoch, address, record };
        self.decisions.extend(records.into_iter().map(decision));
    }

    /// Commits the master's run id and replication ID: initially, after it confirms a new epoch, and when its
    /// replication ID changes without a restart.
    pub(crate) fn record_master_identity(&mut self) {
        let Some(facts) = self.master().and_then(Instance::current) else { return };
        let (Some(run_id), Some(history)) = (&facts.run_id, &facts.history) else { return };
        if !facts.is_master() || facts.awaiting() || facts.loading {
            return;
        }
        let bundled = facts.bundled.is_some();
        let epoch_shown = facts.bundled.as_ref().is_none_or(|b| b.epoch == self.group.epoch);
        let first = self.group.run_id.is_none();
        let same_process = self.group.run_id.as_ref() == Some(run_id);
        let changed = self.group.history.as_ref() != Some(history) || self.group.bundled != bundled;
        let confirmed = self.group.confirm && epoch_shown && same_process;
        if first && self.awaits_first_replies() {
            return;
        }
        if first || confirmed || (same_process && changed && !self.group.confirm) {
            // The previous replication ID identifies a returning master from before this fleet. After the
            // first commit, the committed ID is recorded instead, because a server that still has it holds
            // the writes acknowledged under it. This master was confirmed and may have started several IDs
            // since, so no server had more under the committed one.
            let committed = self.group.history.clone();
            let before = facts.history2.clone();
            let before = before.map(|before| committed.filter(|_| !first).unwrap_or(before));
            self.decisions.push(Decision::Identity {
                group: self.group.name.clone(),
                epoch: self.group.epoch,
                run_id: run_id.clone(),
                history: history.clone(),
                bundled,
                before: before.map(|history| Ancestor::new(history, facts.offset2)),
            });
        }
    }
}
