//! The optional features of a combined world: the proxy, the atomic restore, shared users and the archive. This file
//! has their plan and their totals. `world/combined/features` runs them.
//!
//! A third of the combined worlds with bundled servers also run the proxy, a restore, shared users or the archiver, and
//! check I44, I45 and I61 to I65. Worlds with lasting faults have none of these. `FeatureCount` defines the exemptions.
//!
//! The separate worlds of `simulation::archive` have modelled servers, store outages, two archivers, wrong clocks and
//! retention. Only they limit the archive's lag and the causes of its gaps.
//!
//! | ID | Invariant |
//! |---|---|
//! | I61 | No server serves a part of a backup, or any of it before the restore is done. No master with a lease serves the old data afterwards. |
//! | I62 | Every master with a lease and slots has each acknowledged change of shared users and settings. One that a forced failover has replaced needs only the earlier ones. |
//! | I63 | An archived moment restores each slot to what its master held within 1 s, or during an outage to what it held before. |
//! | I64 | A moment that could once be restored always gives the same data. |
//! | I65 | Within 12 s in a healthy fleet, no staged file is left, each change of users is answered, and all servers have the same users and settings. |

mod planted;

use super::draw::pick;
use super::{Count, Counts};
use crate::simulation::cluster::draw::fault;
use crate::simulation::schedule::{Fault, Kind, When, Who};
pub use planted::Bug;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    Proxy,
    /// Without it, a `restore` line sends FLUSHALL and the keys, as the command does with stock servers.
    Restore,
    Users,
    Archive,
}

const NAMES: [(Feature, &str); 4] = [
    (Feature::Proxy, "proxy"),
    (Feature::Restore, "restore"),
    (Feature::Users, "users"),
    (Feature::Archive, "archive"),
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    enabled: BTreeSet<Feature>,
    pub bug: Option<Bug>,
}

impl Features {
    /// The features share a third of the worlds, so that they often meet and most worlds stay cheap. Modelled stock
    /// servers have none of the commands that they need.
    pub fn draw(seed: u64, is_bundled: bool) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0xcbbb_9d5d_c105_9ed8);
        let has_any = is_bundled && rng.u32(..3) == 0;
        let enabled = NAMES.iter().map(|(feature, _)| *feature).filter(|_| has_any && rng.u32(..5) < 3);
        Features { enabled: enabled.collect(), bug: None }
    }

    /// Adds a restore shortly before one of the faults, which then interrupts its upload or its switch.
    pub fn extend_schedule(&self, seed: u64, faults: &mut Vec<Fault>) {
        if self.has(Feature::Restore) {
            let rng = &mut Rng::with_seed(seed ^ 0x629a_292a_367c_d507);
            let timed = faults.iter().filter(|fault| fault.when == When::At).map(|fault| fault.at_ms);
            // Later in a schedule, some server is usually unreachable, so most restores would be aborted.
            let fault_ms =
                if rng.bool() { timed.min() } else { rng.choice(Vec::from_iter(timed)) }.unwrap_or(0);
            let at_ms = fault_ms.saturating_sub(pick(rng, &[80, 120, 150, 200, 500, 1000]));
            // Without this draw, every listed seed would get another schedule.
            let size = pick(rng, &[0, 0, 0]);
            faults.push(fault(at_ms, 0, Kind::Restore, Who::Nobody, size));
        }
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.enabled.contains(&feature)
    }

    pub fn is_empty(&self) -> bool {
        self.enabled.is_empty()
    }
}

impl FromStr for Features {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = |word| NAMES.iter().find(|(_, name)| *name == word).map(|(feature, _)| *feature);
        let enabled = text.split(',').map(named).collect::<Option<_>>();
        Ok(Features { enabled: enabled.ok_or("a list of proxy, restore, users and archive")?, bug: None })
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = NAMES.iter().filter(|(feature, _)| self.has(*feature)).map(|(_, name)| *name);
        f.write_str(&Vec::from_iter(names).join(","))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeatureCount {
    ProxiedWrites,
    ResumedSessions,
    /// Replies that the proxy got from a completion record.
    RecoveredReplies,
    /// Proxied writes that ran twice within an exception of P20.
    RepeatedWritesExempt,
    ServedRestores,
    AbortedRestores,
    /// The operator replaced the fleet during the switch.
    InterruptedRestores,
    /// Reads in which a replica without the staged file served all restored data before the restore was done.
    EarlyReplicaReads,
    /// Acknowledged changes of users and settings.
    SharedChanges,
    /// Acknowledged changes that a process had when it first served as master.
    InheritedChanges,
    /// Changes that some server may have lacked when the sentinels lost their state.
    SharedChangesExempt,
    /// Changes that were acknowledged while a master that a forced failover had replaced still had that role.
    ChangesAfterForcedFailover,
    /// Moments of the archive that were compared with the masters' data.
    RestoredMoments,
    /// Later answers for those moments that were compared with the first.
    RepeatedMoments,
    /// Moments before the end of the archive that it never restored.
    MomentsInGaps,
    /// Moments that gained writes which reached the archive after their first restore.
    MomentsCompletedLate,
    /// Moments that got the earlier data, because their master's stream reached neither the archiver nor its successor.
    MomentsOfUnknownMasters,
    ArchivedBranches,
}

pub(super) fn assert_coverage(counts: &Counts, seeds: u64) {
    let get = |count| counts.get(Count::Feature(count));
    for (count, minimum) in [
        (FeatureCount::ProxiedWrites, seeds * 3),
        (FeatureCount::ResumedSessions, seeds / 5),
        (FeatureCount::RecoveredReplies, seeds / 20),
        (FeatureCount::ServedRestores, seeds / 25),
        (FeatureCount::AbortedRestores, seeds / 200),
        (FeatureCount::SharedChanges, seeds / 2),
        (FeatureCount::InheritedChanges, seeds / 20),
        (FeatureCount::RestoredMoments, seeds / 2),
        (FeatureCount::RepeatedMoments, seeds),
        (FeatureCount::ArchivedBranches, seeds / 50),
    ] {
        assert!(get(count) >= minimum, "too little was checked: {count:?} is below {minimum}");
    }
    for (unchecked, checked) in [
        (FeatureCount::MomentsInGaps, FeatureCount::RestoredMoments),
        (FeatureCount::SharedChangesExempt, FeatureCount::SharedChanges),
    ] {
        assert!(get(unchecked) * 3 <= get(checked), "{unchecked:?} exceeds a third of {checked:?}");
    }
    assert!(
        get(FeatureCount::ChangesAfterForcedFailover) * 100 <= get(FeatureCount::SharedChanges),
        "ChangesAfterForcedFailover exceeds 1% of SharedChanges"
    );
    // Measured: 1 in 10,000 seeds. One world can contribute a few.
    assert!(
        get(FeatureCount::MomentsOfUnknownMasters) <= 3 + seeds / 5000,
        "the archive misses too many masters"
    );
}
