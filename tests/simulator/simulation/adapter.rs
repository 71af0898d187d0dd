//! The simulator's adapter to the sentinel API.

use super::world::SentinelHost;
use vedette::base::config::sentinel::SentinelConfig;
use vedette::base::model::Address;
use vedette::base::stdx::time::Now;
use vedette::sentinel::consensus::{Persist, Role, Stored};
use vedette::sentinel::ledger::Membership;
use vedette::sentinel::{Action, Identity, Sentinel};

/// Bugs that tests inject into the sentinel's I/O layer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// Terms and votes never reach the disk.
    pub forgets_votes: bool,
    /// New entries never reach the disk.
    pub forgets_entries: bool,
    /// Entries that a leader overwrote stay on disk.
    pub keeps_replaced_entries: bool,
    /// Messages are sent before the state they depend on is synced.
    pub sends_before_sync: bool,
}

pub fn start(
    config: &SentinelConfig,
    stored: Stored,
    seed: u64,
    now: Now,
    identity: Identity,
    bugs: &vedette::sentinel::InjectedBugs,
) -> Result<(Sentinel, Vec<Action>), String> {
    let (mut core, actions) = Sentinel::new(config, identity, stored, seed, now, Default::default())
        .map_err(|error| error.to_string())?;
    core.bugs = *bugs;
    core.write_in_background();
    Ok((core, actions))
}

/// Applies a write to the simulated disk.
pub fn persist(disk: &mut Stored, persist: Persist, bugs: &Bugs) {
    if let Some(snapshot) = persist.snapshot {
        disk.entries.retain(|entry| entry.index > snapshot.index);
        disk.snapshot = Some(snapshot);
    }
    if let Some(from) = persist.truncate_from {
        disk.entries.retain(|entry| entry.index < from || bugs.keeps_replaced_entries);
    }
    let next = disk.entries.last().map_or(0, |entry| entry.index + 1);
    let kept = persist.entries.into_iter().filter(|_| !bugs.forgets_entries);
    disk.entries.extend(kept.filter(|entry| !bugs.keeps_replaced_entries || entry.index >= next));
    if let Some(hard_state) = persist.hard_state.filter(|_| !bugs.forgets_votes) {
        disk.hard_state = hard_state;
    }
}

pub fn uuid(index: usize) -> String {
    format!("00000000-0000-4000-8000-{:0>12}", index + 1)
}

/// The first eight digits differ between processes, because they name a sentinel's connections.
pub fn run_id(index: usize, life: u64) -> String {
    format!("{:0>8x}{:0>32}", life * 1000 + index as u64 + 1, 0)
}

pub fn is_leader(host: &SentinelHost) -> bool {
    !host.paused && host.core.as_ref().is_some_and(|core| core.role() == Role::Leader)
}

/// The master reported to clients, or `None` if the sentinel's state may be stale.
pub fn answer(core: &Sentinel, now: Now, group: &str) -> Option<(Address, u64)> {
    core.is_fresh(now.mono).then(|| committed_master(core, group)).flatten()
}

/// The fleet membership in this sentinel's ledger.
pub fn membership(host: &SentinelHost) -> Option<&Membership> {
    host.core.as_ref().map(|core| &core.ledger().membership)
}

pub fn committed_master(core: &Sentinel, group: &str) -> Option<(Address, u64)> {
    core.ledger().group(group).map(|group| (group.master.clone(), group.epoch))
}
