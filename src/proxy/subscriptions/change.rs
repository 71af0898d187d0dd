//! A client's (un)subscribe or `CLIENT TRACKING` in progress, as a sequence of requests to shards.

use super::LinkInfo;
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::resp::encode;
use crate::base::resp::proxy_messages::{SubscriptionCommand, SubscriptionKind};
use crate::proxy::Topology;
use crate::proxy::channels::needs_all_shards;
use crate::proxy::framing::with_argv;
use crate::proxy::tracking::Tracking;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug)]
enum Target {
    Home,
    Slot(Slot),
    Shard(String),
}

#[derive(Debug)]
pub(super) struct Change {
    /// As the client sent it.
    pub(super) request: Vec<u8>,
    /// Some links will not match the result, so all must be compared with it.
    pub(super) needs_sync: bool,
    /// The first step has been sent and is unanswered.
    pub(super) is_sent: bool,
    steps: VecDeque<(Target, Vec<u8>)>,
    subscribes: bool,
    has_finished_step: bool,
    /// All steps run again before the client gets its confirmation.
    must_restart: bool,
}

impl Change {
    pub(super) fn new(argv: &[&[u8]], topology: &Topology) -> Self {
        let request = encoded(argv);
        let mut steps = VecDeque::from([(Target::Home, request.clone())]);
        let (mut needs_sync, mut for_other_shards) = (false, None);
        let (command, names) = (SubscriptionCommand::parse(argv[0]), &argv[1..]);
        match command {
            _ if !topology.is_cluster() => {}
            Some(_) if names.is_empty() => needs_sync = true,
            Some(command) if command.kind == SubscriptionKind::ShardChannel => {
                steps = requests_by_slot(command, names).map(|(slot, it)| (Target::Slot(slot), it)).collect();
            }
            Some(command) => {
                let shared: Vec<_> =
                    names.iter().copied().filter(|it| needs_all_shards(command.kind, it)).collect();
                if !shared.is_empty() {
                    for_other_shards = Some(subscription_request(command, &shared));
                }
            }
            // No client of the cluster as a whole has such an ID, so the server's error for an unknown ID applies.
            None if Tracking::after(None, argv).is_some_and(|tracking| tracking.has_local_target()) => {
                steps[0].1 = encoded(&["CLIENT", "TRACKING", "ON", "REDIRECT", "-1"]);
            }
            None => for_other_shards = Some(request.clone()),
        }
        if let Some(request) = for_other_shards {
            let adds = command.map_or_else(|| Tracking::after(None, argv).is_some(), |it| it.subscribes);
            for shard in topology.shards().iter().skip(1) {
                // A late removal loses no message, so the client need not wait for a shard that is down.
                if adds || !topology.is_master_down(&shard.name) {
                    steps.push_back((Target::Shard(shard.name.clone()), request.clone()));
                } else {
                    needs_sync = true;
                }
            }
        }
        let subscribes = command.is_some_and(|command| command.subscribes);
        Change {
            request,
            needs_sync,
            is_sent: false,
            steps,
            subscribes,
            has_finished_step: false,
            must_restart: false,
        }
    }

    /// Call it when the steps so far may no longer be in force, or may have gone to the wrong shard. A sync would
    /// restore a subscription only after its confirmation, and the client would miss the messages in between.
    pub(super) fn invalidate_steps(&mut self) {
        self.needs_sync = true;
        self.must_restart |= self.subscribes && (self.is_sent || self.has_finished_step);
    }

    /// The next request, if it is for this link.
    pub(super) fn step_for(&self, at: LinkInfo<'_>) -> Option<&[u8]> {
        let (target, request) = self.steps.front()?;
        let is_target = match target {
            Target::Home => at.is_home(),
            Target::Slot(slot) => at.owns(*slot),
            // If the shard has left, the home shard gets the request again.
            Target::Shard(name) => {
                at.topology.shards().iter().position(|shard| shard.name == *name).unwrap_or(0) == at.shard
            }
        };
        is_target.then_some(request)
    }

    /// Returns whether that was the last step.
    pub(super) fn finish_step(&mut self, topology: &Topology) -> bool {
        if self.must_restart {
            let restarted = with_argv(&self.request, |argv| Change::new(argv, topology));
            *self = Change { needs_sync: true, ..restarted };
            return false;
        }
        (self.is_sent, self.has_finished_step) = (false, true);
        self.steps.pop_front();
        self.steps.is_empty()
    }
}

/// A shard refuses a request whose channels are in several slots.
pub(super) fn requests_by_slot(
    command: SubscriptionCommand,
    names: &[&[u8]],
) -> impl Iterator<Item = (Slot, Vec<u8>)> {
    let mut slots = BTreeMap::<Slot, Vec<&[u8]>>::new();
    names.iter().for_each(|name| slots.entry(key_slot(name)).or_default().push(name));
    slots.into_iter().map(move |(slot, names)| (slot, subscription_request(command, &names)))
}

pub(super) fn subscription_request(command: SubscriptionCommand, names: &[&[u8]]) -> Vec<u8> {
    encoded(&[&[command.name()], names].concat())
}

fn encoded(argv: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut request = Vec::new();
    encode::command(&mut request, argv);
    request
}
