//! Builds this sentinel's instance reports for the leader. Healthy groups are omitted. [`sdown`] decides
//! whether an instance is down.

use crate::base::model::Address;
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::peer_reports::{MAX_VIEWS, View};
use crate::sentinel::monitor::{Monitor, sdown};

impl Monitor {
    /// Reports on the instances of the groups named in `degraded`, so that healthy groups cost nothing.
    pub(crate) fn views<'a>(
        &self,
        now: Instant,
        ledger: &Ledger,
        degraded: impl Iterator<Item = &'a String>,
    ) -> Vec<View> {
        let mut views = Vec::new();
        for name in degraded {
            let Some(group) = ledger.group(name) else { continue };
            for address in group.instances() {
                let Some(instance) = self.registry.get(address) else { continue };
                views.push(view(name, address, instance, group, now));
            }
        }
        views.truncate(MAX_VIEWS);
        views
    }
}

fn view(name: &str, address: &Address, instance: &Instance, group: &Group, now: Instant) -> View {
    let age = |at: Instant| now.since(at).as_millis() as u64;
    let facts = instance.current_info();
    let run_id = facts.and_then(|facts| facts.run_id.as_ref());
    // What a replica receives from another replica says nothing about the master.
    let is_chained =
        |facts: &InstanceInfo| facts.master.as_ref().is_some_and(|from| group.replicas.contains(from));
    View {
        group: name.to_owned(),
        instance: address.clone(),
        silent_ms: age(instance.valid_at),
        sdown: sdown::down(instance, group, now),
        absent_ms: instance.refused_since.or(instance.host_silence.lost_since(now)).map(age),
        restarted: *address == group.master
            && group.run_id.is_some()
            && run_id.is_some_and(|r| Some(r) != group.run_id.as_ref()),
        streamed_ms: instance.streamed_at.map(age),
        link_up: facts.filter(|facts| !facts.is_master()).map(|facts| facts.link_up && !is_chained(facts)),
    }
}
