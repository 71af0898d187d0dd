//! Simulates `vedette recover` in a golden script.

use super::{World, apply_write};
use vedette::sentinel::Identity;
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::recovery;

impl World {
    /// Every sentinel is lost but sentinel 1, which is recovered and started. With `stale`, its log ends at the last
    /// `copy disks`.
    pub fn recover(&mut self, stale: bool) {
        let mut disk = if stale { self.backup.0[&1].clone() } else { self.disks[&1].clone() };
        let identity = Identity { uuid: "uuid-1".to_owned(), run_id: format!("{:040x}", 1) };
        let plan = recovery::plan(&self.configs[&1], identity, disk.clone(), self.current_time(), 7).unwrap();
        let ledger = Ledger::decode(&plan.persist.snapshot.as_ref().unwrap().state).unwrap();
        // The one gap in event ids: it must clear every id that the lost majority has used.
        let first = ledger.events_after(self.last_event_id).next().unwrap().id;
        assert!(first > self.last_event_id + 1);
        self.last_event_id = first - 1;
        apply_write(&mut disk, plan.persist);
        self.disks.insert(1, disk);
        self.restart_fleet(&[1]);
    }
}
