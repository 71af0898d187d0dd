//! The identity of a problem, which is the same for the event that opens it and the event that ends it.
//! PagerDuty's dedup keys and Alertmanager's labels are derived from it.

use crate::model::Address;
use crate::model::event::{Event, EventKind};

/// A failover cannot work without these commands. Every other command is optional.
const REQUIRED_COMMANDS: &[&str] = &["PING", "INFO", "REPLICAOF", "SLAVEOF", "MULTI", "EXEC", "VEDETTE"];

/// The field order keeps the entries of one sentinel adjacent in a sorted map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProblemId {
    /// The kind of the event that opens it.
    pub kind: EventKind,
    pub scope: Scope,
    /// Empty for a problem of the fleet.
    pub group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// The whole group or fleet.
    Whole,
    /// By id, because a sentinel may come back at another address.
    Sentinel(String),
    Server(Address),
    /// A server and a command that it refuses, such as `CONFIG GET`.
    Command(Address, String),
    Webhook(String),
}

/// The problems that the ledger holds as open.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenProblems {
    /// The id of the newest event in that state.
    pub as_of: u64,
    /// One opening event for each problem, rebuilt from the state and therefore with id 0.
    pub events: Vec<Event>,
    /// All sentinels are newer than the first release, so every possible leader knows the current alert keys.
    pub fleet_upgraded: bool,
}

impl OpenProblems {
    /// The kinds that are listed. Absence from the list says nothing about a problem of another kind.
    pub(crate) const KINDS: &[EventKind] = &[
        EventKind::SDown,
        EventKind::ODown,
        EventKind::Unreachable,
        EventKind::ForeignData,
        EventKind::OtherSentinels,
        EventKind::CommandRefused,
        EventKind::LeaseLost,
        EventKind::FailoverHeld,
        EventKind::FailoversHeld,
        EventKind::WebhookDisabled,
        EventKind::ApplyError,
        EventKind::RetiredMaster,
        EventKind::DataDiffers,
        EventKind::VerifyFailed,
        EventKind::Degraded,
        EventKind::DurabilityRefused,
    ];
}

impl ProblemId {
    /// The problem of `kind` that `event` opens or ends.
    pub(crate) fn new(kind: EventKind, event: &Event) -> ProblemId {
        let scope = match (event.sentinel_in_trouble(), &event.instance) {
            (Some(id), _) => Scope::Sentinel(id.to_owned()),
            (None, Some(server)) if kind.per_instance() => match refused_command(&event.payload) {
                Some(command) if kind == EventKind::CommandRefused => Scope::Command(server.clone(), command),
                _ => Scope::Server(server.clone()),
            },
            _ if kind == EventKind::WebhookDisabled => Scope::Webhook(event.payload.clone()),
            _ => Scope::Whole,
        };
        ProblemId { kind, scope, group: event.group.clone() }
    }

    /// The id that the first release used for this problem, if it differs: one for all servers or webhooks.
    pub(crate) fn legacy(&self) -> Option<ProblemId> {
        let shared = matches!(
            self.kind,
            EventKind::ForeignData | EventKind::CommandRefused | EventKind::WebhookDisabled
        );
        (shared && self.scope != Scope::Whole).then(|| ProblemId {
            kind: self.kind,
            scope: Scope::Whole,
            group: self.group.clone(),
        })
    }

    /// Whether a receiver sees both as one alert. A sentinel that is down is one alert for all groups.
    pub(crate) fn is_same_alert(&self, other: &ProblemId) -> bool {
        (self.kind, &self.scope) == (other.kind, &other.scope)
            && (self.group == other.group || matches!(self.scope, Scope::Sentinel(_)))
    }

    pub(crate) fn server(&self) -> Option<&Address> {
        match &self.scope {
            Scope::Server(server) | Scope::Command(server, _) => Some(server),
            Scope::Whole | Scope::Sentinel(_) | Scope::Webhook(_) => None,
        }
    }

    /// A server refuses a command that a failover can do without.
    pub(crate) fn is_optional_command(&self) -> bool {
        let Scope::Command(_, command) = &self.scope else { return false };
        command.split(' ').next().is_some_and(|name| !REQUIRED_COMMANDS.contains(&name))
    }
}

/// `CONFIG GET` from `... #command CONFIG GET not permitted: ...`.
fn refused_command(payload: &str) -> Option<String> {
    let (_, text) = payload.split_once("#command ")?;
    let is_name = |word: &&str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_uppercase() || b == b'-');
    let words: Vec<&str> = text.split(' ').take(2).take_while(is_name).collect();
    (!words.is_empty()).then(|| words.join(" "))
}
