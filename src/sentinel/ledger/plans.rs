//! Applies decisions about scheduled switchovers and the managed `min-replicas-to-write` of stock servers.

use super::decision::Decision;
use super::events::{EventWriter, detail};
use super::{Group, Scheduled};
use crate::base::model::event::EventKind;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde::{Deserialize, Serialize};

/// `min-replicas-to-write` and `min-replicas-max-lag`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinReplicas {
    pub count: usize,
    pub lag_s: u64,
}

/// Formats the value for event payloads.
fn describe(value: MinReplicas) -> String {
    format!("#to-write {} max-lag {}", value.count, value.lag_s)
}

impl Group {
    pub(super) fn apply_plan(&mut self, decision: &Decision, writer: &mut EventWriter<'_>) {
        match decision {
            Decision::Manage { instance, managed, full, .. } => {
                // Accept only known servers, so that the map stays bounded.
                if !self.knows(instance) {
                    return;
                }
                let known = self.managed.insert(instance.clone(), managed.clone());
                if known.is_none_or(|known| known.value != managed.value) && managed.value != managed.own {
                    let kind = if *full { EventKind::MinReplicas } else { EventKind::MinReplicasLow };
                    let event = writer.instance(kind, self, instance, &describe(managed.value));
                    detail(event, "own", describe(managed.own));
                }
            }
            Decision::Unmanage { instance, .. } => {
                self.managed.remove(instance);
            }
            Decision::Schedule { at_ms, target, timeout_ms, .. } => {
                let scheduled = Scheduled { at_ms: *at_ms, target: target.clone(), timeout_ms: *timeout_ms };
                if self.scheduled.as_ref() != Some(&scheduled) {
                    self.scheduled = Some(scheduled);
                    let event =
                        writer.master(EventKind::Scheduled, self, &self.master, &rfc3339(Wall(*at_ms)));
                    if let Some(target) = target {
                        detail(event, "to", target);
                    }
                }
            }
            Decision::Unschedule { at_ms, refused, .. } => {
                if self.scheduled.as_ref().is_none_or(|scheduled| scheduled.at_ms != *at_ms) {
                    return;
                }
                self.scheduled = None;
                let at = rfc3339(Wall(*at_ms));
                match refused {
                    None => {
                        writer.master(EventKind::ScheduledEnd, self, &self.master, &at);
                    }
                    Some(reason) => {
                        let event = writer.master(EventKind::ScheduledRefused, self, &self.master, &at);
                        detail(event, "reason", reason);
                    }
                }
            }
            // Applied in `apply`.
            _ => {}
        }
    }
}
