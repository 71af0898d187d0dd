//! Holds a change of shared settings until the reachable servers have validated it. A host may lack the resources for
//! a value, and a stock server may not know it. Undoing it later would not bring back evicted keys.
//!
//! A stock CONFIG SET is atomic and names the first argument that it rejects. With an invalid last pair, it therefore
//! validates the others and changes nothing. Redis 6 takes only one pair, so there it shows only the permission.

use crate::base::model::Address;
use crate::base::model::shared_state::SharedState;
use crate::base::resp::link::RequestId;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::configuration::{config_refusal, settings, shared_report};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::shared_state::SharedRequest;
use crate::sentinel::monitor::{Monitor, sdown};
use crate::sentinel::{Action, Command};
use std::collections::BTreeMap;

/// Shorter than the time that the command line waits for a reply.
const WAIT_MAX: Duration = Duration::from_millis(1500);
/// Numeric settings of every version. The invalid pair must not repeat a name.
const INVALID_NAMES: [&str; 3] = ["maxmemory-samples", "lfu-log-factor", "acllog-max-len"];

#[derive(Default)]
pub(crate) struct SettingChecks {
    open: Vec<Check>,
}

pub(crate) struct Check {
    pub reply_to: ReplyTo,
    pub command: Command,
    /// The reply to the client, if the command must not be committed.
    pub error: Option<String>,
    awaited: BTreeMap<RequestId, Address>,
    deadline: Instant,
}

impl Check {
    pub(crate) fn new(now: Instant, reply_to: ReplyTo, command: Command) -> Self {
        Check { reply_to, command, error: None, awaited: BTreeMap::new(), deadline: now + WAIT_MAX }
    }

    pub(crate) fn ask_servers(
        &mut self,
        now: Instant,
        group: &Group,
        shared: Option<&SharedState>,
        values: &BTreeMap<&str, String>,
        monitor: &mut Monitor,
        actions: &mut Vec<Action>,
    ) {
        let invalid =
            INVALID_NAMES.into_iter().find(|name| !values.contains_key(name)).unwrap_or(INVALID_NAMES[0]);
        let last_info = |address| monitor.registry().get(address)?.last_known_info.as_ref();
        let has_bundled = group.instances().filter_map(last_info).any(|info| shared_report(info).is_some());
        let for_stock = || {
            values
                .iter()
                .filter(|(name, value)| !(has_bundled && settings::is_for_bundled_servers(name, value)))
        };
        let pairs = for_stock().filter(|(name, _)| **name != invalid);
        let pairs = Vec::from_iter(pairs.map(|(name, value)| ((*name).to_owned(), value.clone())));
        let obstacle = for_stock()
            .find_map(|(name, value)| Some((name, settings::config_set_obstacle(group, name, value)?)));
        for address in group.instances() {
            let Some(instance) = monitor.registry().get(address) else { continue };
            let Some(info) = instance.last_known_info.as_ref() else { continue };
            let is_stock = shared_report(info).is_none();
            if let Some((name, reason)) = obstacle.filter(|_| is_stock) {
                self.error = Some(format!(
                    "ERR {name} cannot be shared with {address}: {reason}. Nothing was changed"
                ));
                return;
            }
            if sdown::suspect(instance, group, now) || (is_stock && for_stock().next().is_none()) {
                continue;
            }
            let requests = if is_stock {
                let mut requests = vec![
                    settings::read_request(info, shared),
                    Request::CheckSettings { pairs: pairs.clone(), invalid },
                ];
                requests.extend(client_limit_trial(instance, values).into_iter().flatten());
                requests
            } else {
                let pairs = values.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
                vec![Request::Shared {
                    group: group.name.clone(),
                    request: SharedRequest::CheckSettings(pairs.collect()),
                }]
            };
            for request in requests {
                self.awaited.extend(
                    monitor.send(now, group, address, request, actions).map(|id| (id, address.clone())),
                );
            }
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.awaited.is_empty() || self.error.is_some()
    }
}

/// Only a real change shows whether the server gets enough file descriptors, so a higher limit is set and undone.
fn client_limit_trial(instance: &Instance, values: &BTreeMap<&str, String>) -> Option<[Request; 2]> {
    let wanted: u64 = values.get("maxclients")?.parse().ok()?;
    let read = instance.configuration.settings.latest().and_then(|it| it.get("maxclients")?.parse().ok());
    let current: u64 = read.or_else(|| instance.stats.as_ref()?.clients.limit)?;
    let set = |limit: u64| Request::SetSetting { name: "maxclients".to_owned(), value: limit.to_string() };
    (wanted > current).then(|| [set(wanted), set(current)])
}

impl SettingChecks {
    pub(crate) fn add(&mut self, check: Check) {
        self.open.push(check);
    }

    /// Returns whether a check was waiting for this reply.
    pub(crate) fn on_reply(&mut self, id: RequestId, request: &Request, reply: &Reply) -> bool {
        let found = self.open.iter_mut().find_map(|check| Some((check.awaited.remove(&id)?, check)));
        let Some((address, check)) = found else { return false };
        let error = reply.error().unwrap_or_default();
        let names_a_setting = match request {
            Request::CheckSettings { pairs, .. }
            | Request::Shared { request: SharedRequest::CheckSettings(pairs), .. } => {
                pairs.iter().any(|(name, _)| error.contains(&format!("'{name}'")))
            }
            other => matches!(other, Request::SetSetting { .. }),
        };
        let is_refused = matches!(reply.error_kind(), Some(RedisError::NoPerm | RedisError::UnknownCommand));
        if let Some(reason) = config_refusal(reply).filter(|_| names_a_setting || is_refused) {
            check.error =
                Some(format!("ERR {address} does not accept the change: {reason}. Nothing was changed"));
        }
        true
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.open.first().map(|check| check.deadline)
    }

    pub(crate) fn pop_finished(&mut self, now: Instant) -> Option<Check> {
        let index = self.open.iter().position(|check| check.is_finished() || check.deadline <= now)?;
        let mut check = self.open.remove(index);
        if let Some(address) = check.awaited.values().next().filter(|_| check.error.is_none()) {
            check.error = Some(format!("TRYAGAIN {address} has not validated the change in time"));
        }
        Some(check)
    }
}
