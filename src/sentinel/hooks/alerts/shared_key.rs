//! Finds the event, such as `+odown`, that reports the same outage as a problem, so that both use one dedup key.

use super::Check;
use crate::base::model::Address;
use crate::base::model::alert::SharedKey;
use crate::base::model::event::EventKind;
use crate::base::model::event_pairs::id::refused_command;
use crate::base::model::problems::ProblemKind::*;
use crate::base::model::problems::{Problem, Severity};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::sdown;

pub(super) fn of(check: &Check<'_>, problem: &Problem) -> Option<SharedKey> {
    if let Some(name) = &problem.group {
        return of_group(check, check.node.ledger.group(name)?, problem);
    }
    let event = match problem.kind.known()? {
        SentinelDown => EventKind::SDown,
        FailoversHeld => EventKind::FailoversHeld,
        WebhookDisabled => EventKind::WebhookDisabled,
        _ => return None,
    };
    let subject = problem.key.split_once('/').map(|(_, subject)| subject.to_owned());
    Some(SharedKey { event, server: None, subject })
}

fn of_group(check: &Check<'_>, group: &Group, problem: &Problem) -> Option<SharedKey> {
    let whole = |event| Some(SharedKey { event, server: None, subject: None });
    let at = |event, server: &Address| Some(SharedKey { event, server: Some(server.clone()), subject: None });
    // With a long down-after, the problem's alert precedes `+sdown`.
    let is_lost = |server: &&Address| {
        group.down.contains(*server)
            || check.registry.get(server).is_some_and(|seen| sdown::suspect(seen, group, check.now.mono))
    };
    let cannot_apply =
        |server: &&Address| group.servers.get(*server).is_some_and(|record| record.apply_error.is_some());
    match problem.kind.known()? {
        MasterUnreachable => whole(EventKind::Unreachable),
        Held => whole(EventKind::FailoverHeld),
        OtherSentinels | OneFleet => whole(EventKind::OtherSentinels),
        IdenticalData => whole(EventKind::DataDiffers),
        ScheduledVerify => whole(EventKind::VerifyFailed),
        DurabilityRefused | DurabilitySupported | AppendOnly => whole(EventKind::DurabilityRefused),
        ForeignData => at(EventKind::ForeignData, problem.servers.first().or(group.foreign.first())?),
        RetiredMaster => at(EventKind::RetiredMaster, group.retired.running().next()?.0),
        CommandRefused => {
            let (server, text) = group.refusing.iter().next()?;
            Some(SharedKey { subject: refused_command(text), ..at(EventKind::CommandRefused, server)? })
        }
        MasterSuspect | MasterDown | MasterCrashed | FailoverRefused => whole(EventKind::ODown),
        _ if problem.severity == Severity::Critical && (group.odown || is_lost(&&group.master)) => {
            whole(EventKind::ODown)
        }
        LeaseLost => whole(EventKind::LeaseLost),
        Degraded | WritesRefused => whole(EventKind::Degraded),
        ReplicaAway => match problem.servers.iter().find(cannot_apply) {
            Some(replica) => at(EventKind::ApplyError, replica),
            None => at(EventKind::SDown, problem.servers.iter().find(is_lost)?),
        },
        NoneInSync | SyncQuorumShort | SyncQuorum | FullQuorum => {
            at(EventKind::SDown, group.replicas.iter().find(is_lost)?)
        }
        _ => None,
    }
}
