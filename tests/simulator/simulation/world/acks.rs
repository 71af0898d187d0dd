//! The TCP acknowledgements on the sentinels' command links. Kernels send and receive them even for a paused process.
//! They take no time, and are lost only on a blocked path.

use super::{Event, World};
use std::time::Duration;
use vedette::base::model::Address;

pub(super) struct LinkAcks {
    last_sent: u64,
    last_acknowledged: Option<u64>,
    acknowledged_us: u64,
}

impl World {
    pub(super) fn note_sent(&mut self, sentinel: usize, channel: u64, request: u64) {
        if self.plan.host_timeout_ms > 0 {
            let new = LinkAcks { last_sent: request, last_acknowledged: None, acknowledged_us: self.now_us };
            self.sentinels[sentinel].acks.entry(channel).or_insert(new).last_sent = request;
        }
    }

    /// Call when the event reaches its host.
    pub(super) fn acknowledge(&mut self, event: &Event) {
        let (sentinel, channel, request) = match *event {
            Event::Command { sentinel, channel, node, request, .. }
                if !self.network.is_blocked(self.node_host(node), self.sentinel_host(sentinel)) =>
            {
                (sentinel, channel, request)
            }
            Event::Replied { sentinel, channel, request, .. } => (sentinel, channel, request),
            _ => return,
        };
        if let Some(link) = self.sentinels[sentinel].acks.get_mut(&channel) {
            link.last_acknowledged = link.last_acknowledged.max(Some(request));
            link.acknowledged_us = self.now_us;
        }
    }

    pub(super) fn check_acks(&mut self, sentinel: usize, instance: Address) {
        let host = &self.sentinels[sentinel];
        let Some(&(channel, _)) = host.links.get(&instance) else { return };
        let link = host.acks.get(&channel).filter(|link| link.last_acknowledged < Some(link.last_sent));
        let unacknowledged = link.map(|link| Duration::from_micros(self.now_us - link.acknowledged_us));
        self.schedule(self.now_us + 1, Event::AcksChecked { sentinel, channel, instance, unacknowledged });
    }
}
