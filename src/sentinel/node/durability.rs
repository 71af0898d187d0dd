//! Passes the durability modes of this sentinel's file to the leader, and answers commands that set a mode.

use super::Sentinel;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::proposals::{ReplyTo, notify};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::file_durability::FileDurability;
use crate::sentinel::monitor::wanted_durability;
use crate::sentinel::replicas::durability_replies::{DurabilityReplies, ModeChange};
use crate::sentinel::{Action, Command};

const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps the queue of the link to the leader short. The other groups follow after the next interval.
const REQUESTS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct DurabilityChanges {
    /// The file as of the start or the last reload. Saving an edit does not apply it.
    pub loaded: FileDurability,
    pub replies: DurabilityReplies,
    next_request: Instant,
}

impl DurabilityChanges {
    pub(super) fn new(config: &SentinelConfig) -> Self {
        DurabilityChanges {
            loaded: FileDurability::new(config),
            replies: DurabilityReplies::default(),
            next_request: Instant::ZERO,
        }
    }
}

impl Sentinel {
    /// Accepts the modes of the file as it was last read.
    pub(crate) fn reload_durability(&mut self, now: Instant) {
        self.durability.loaded = self.file.durability().clone();
        self.durability.next_request = now;
        for name in self.groups.keys() {
            self.monitor.wake_group(name, now);
        }
    }

    /// Gives a group that a command adds the mode in the file. A later `SENTINEL SET` would come after the first
    /// lease.
    pub(super) fn apply_file_durability(&self, decisions: &mut [Decision]) {
        if let [Decision::Monitor { group, settings, .. }] = decisions
            && let Some(wanted) = self.file.durability().of_name(group)
        {
            *settings = settings.inheriting(wanted.mode, wanted.when_degraded);
        }
    }

    /// Answers a command that changes nothing. The mode that it repeats may not be in force yet.
    pub(super) fn answer_repeated_command(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        command: &Command,
        actions: &mut Vec<Action>,
    ) {
        let change = match command {
            Command::Set { name, options } => ModeChange::from_options(name, options),
            _ => None,
        };
        self.answer_when_in_force(now, reply_to, change, actions);
    }

    pub(super) fn answer_when_in_force(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        change: Option<ModeChange>,
        actions: &mut Vec<Action>,
    ) {
        let Some(change) = change else { return reply_to.answer(None, actions) };
        let latency = self.proposals.latency().latest();
        self.durability.replies.answer_when_in_force(now, &self.ledger, change, reply_to, latency, actions);
    }

    pub(super) fn advance_durability_changes(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.durability.replies.answer_due(now, &self.ledger, actions);
        self.request_file_durability(now, actions);
    }

    /// As follower, asks for the stronger modes in this sentinel's file, which the leader's file may lack.
    fn request_file_durability(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.durability.loaded.is_empty()
            || now < self.durability.next_request
            || self.ledger.may_lack_overrides()
        {
            return;
        }
        let Some(to) = view!(self).remote_leader().filter(|_| self.is_fresh(now)) else { return };
        self.durability.next_request = now + REQUEST_INTERVAL;
        let commands = self.ledger.groups.values().filter_map(|group| {
            let wanted = wanted_durability::in_file(group, &self.durability.loaded)?;
            Some(Command::Set { name: group.name.clone(), options: wanted.options() })
        });
        actions.extend(
            commands.take(REQUESTS_MAX).map(|command| Action::SendPeer { to, message: notify(&command) }),
        );
    }
}
