//! Applies the shared settings with CONFIG SET to stock servers, which do not store them.
//! A new leader cannot tell a restart from a local CONFIG SET, so both are corrected.

use crate::base::model::Address;
use crate::base::model::shared_state::Revision;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::configuration::{settings, shared_report};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const RETRY: Duration = Duration::from_secs(2);
/// Leaves room on the link for probes and the commands of a failover.
const REQUESTS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct StockSettings {
    /// The attempts that are too recent to repeat.
    attempts: BTreeMap<Address, (Revision, Instant)>,
}

impl StockSettings {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output) {
        let Some(shared) = view.shared else { return };
        self.attempts.retain(|_, (revision, at)| *revision == shared.revision && view.now.since(*at) < RETRY);
        let last_infos =
            view.group.instances().filter_map(|at| view.registry.get(at)?.last_known_info.as_ref());
        let has_bundled = view.group.bundled || last_infos.filter_map(shared_report).next().is_some();
        for address in view.group.instances() {
            let (Some(instance), Some(info)) = (view.registry.get(address), view.info(address)) else {
                continue;
            };
            let is_reading = instance.awaits(|request| matches!(request, Request::ReadSettings { .. }));
            if shared_report(info).is_some()
                || info.loading
                || is_reading
                || self.attempts.contains_key(address)
            {
                continue;
            }
            let missing = instance.configuration.missing(shared);
            let missing = missing
                .filter(|(name, value)| !(has_bundled && settings::is_for_bundled_servers(name, value)));
            let allowed = missing
                .filter(|(name, value)| settings::config_set_obstacle(view.group, name, value).is_none());
            let mut changes = Vec::from_iter(allowed);
            if changes.is_empty() {
                continue;
            }
            // A lower limit must not evict keys under the previous policy.
            changes.sort_by_key(|(name, _)| *name == "maxmemory");
            for (name, value) in changes.into_iter().take(REQUESTS_MAX) {
                out.send(
                    view,
                    address,
                    Request::SetSetting { name: name.to_owned(), value: value.to_owned() },
                );
            }
            out.send(view, address, settings::read_request(info, Some(shared)));
            self.attempts.insert(address.clone(), (shared.revision, view.now));
        }
    }
}
