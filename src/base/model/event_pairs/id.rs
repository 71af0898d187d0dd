//! The identity of a problem, which is the same for the event that opens it and the event that ends it.
//! PagerDuty's dedup keys and Alertmanager's labels are derived from it.

use crate::base::model::Address;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::problems::Severity;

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
    /// The key and the severity in the list of problems. Ids that differ only in this field are one alert.
    pub listed: Option<(String, Severity)>,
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
    /// A listed problem with an alert of its own. The severity is one of the labels that identify it.
    Listed {
        key: String,
        severity: Severity,
    },
}

/// The problems that the ledger holds as open.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenProblems {
    /// The id of the newest event in that state.
    pub as_of: u64,
    /// One opening event for each problem, rebuilt from the state. Only `+problem` keeps its id.
    pub events: Vec<Event>,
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
        EventKind::Problem,
    ];
}

impl ProblemId {
    /// The problem of `kind` that `event` opens or ends.
    pub(crate) fn new(kind: EventKind, event: &Event) -> ProblemId {
        if kind == EventKind::Problem {
            return ProblemId::of_listed(event);
        }
        let scope = match (event.affected_sentinel(), &event.instance) {
            (Some(id), _) => Scope::Sentinel(id.to_owned()),
            (None, Some(server)) if kind.per_instance() => match refused_command(&event.payload) {
                Some(command) if kind == EventKind::CommandRefused => Scope::Command(server.clone(), command),
                _ => Scope::Server(server.clone()),
            },
            _ if kind == EventKind::WebhookDisabled => Scope::Webhook(event.payload.clone()),
            _ => Scope::Whole,
        };
        ProblemId { kind, scope, group: event.group.clone(), listed: None }
    }

    fn of_listed(event: &Event) -> ProblemId {
        let key = event.detail("problem").unwrap_or_default().to_owned();
        let is_critical = event.detail("severity") == Some(Severity::Critical.name());
        let severity = if is_critical { Severity::Critical } else { Severity::Warning };
        let kind = event.detail("alert").and_then(EventKind::parse).unwrap_or(EventKind::Problem);
        let scope = match (kind, event.detail("alert_subject").map(str::to_owned), event.instance.clone()) {
            (EventKind::Problem, ..) => Scope::Listed { key: key.clone(), severity },
            (EventKind::SDown, Some(id), _) => Scope::Sentinel(id),
            (EventKind::WebhookDisabled, Some(name), _) => Scope::Webhook(name),
            (EventKind::CommandRefused, Some(command), Some(server)) => Scope::Command(server, command),
            (_, _, Some(server)) if kind.per_instance() => Scope::Server(server),
            _ => Scope::Whole,
        };
        ProblemId { kind, scope, group: event.group.clone(), listed: Some((key, severity)) }
    }

    /// The smallest id of all that a receiver sees as the same alert.
    pub(crate) fn alert(&self) -> ProblemId {
        let group = if matches!(self.scope, Scope::Sentinel(_)) { String::new() } else { self.group.clone() };
        ProblemId { kind: self.kind, scope: self.scope.clone(), group, listed: None }
    }

    /// Whether a receiver sees both as one alert. A sentinel that is down is one alert for all groups.
    pub(crate) fn is_same_alert(&self, other: &ProblemId) -> bool {
        (self.kind, &self.scope) == (other.kind, &other.scope)
            && (self.group == other.group || matches!(self.scope, Scope::Sentinel(_)))
    }

    /// `None` unless it is a listed problem.
    pub(crate) fn listed_severity(&self) -> Option<Severity> {
        match (&self.listed, &self.scope) {
            (Some((_, severity)), _) | (None, Scope::Listed { severity, .. }) => Some(*severity),
            (None, _) => None,
        }
    }

    pub(crate) fn server(&self) -> Option<&Address> {
        match &self.scope {
            Scope::Server(server) | Scope::Command(server, _) => Some(server),
            Scope::Whole | Scope::Sentinel(_) | Scope::Webhook(_) | Scope::Listed { .. } => None,
        }
    }

    /// A server refuses a command that a failover can do without.
    pub(crate) fn is_optional_command(&self) -> bool {
        let Scope::Command(_, command) = &self.scope else { return false };
        command.split(' ').next().is_some_and(|name| !REQUIRED_COMMANDS.contains(&name))
    }
}

/// Precedes the command in the payload of `+command-refused`. It is stored in the Raft log, so it must not change.
pub(crate) const COMMAND_TAG: &str = "#command ";

/// `CONFIG GET` from `... #command CONFIG GET not permitted: ...`.
pub(crate) fn refused_command(payload: &str) -> Option<String> {
    let (_, text) = payload.split_once(COMMAND_TAG)?;
    let is_name = |word: &&str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_uppercase() || b == b'-');
    let words: Vec<&str> = text.split(' ').take(2).take_while(is_name).collect();
    (!words.is_empty()).then(|| words.join(" "))
}
