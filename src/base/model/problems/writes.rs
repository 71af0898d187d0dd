//! Whether clients can write, which is the first sentence of every alert.

use super::{Problem, ProblemKind, Severity};
use crate::base::model::tolerance::enumerate;
use std::collections::BTreeSet;

const CAN_WRITE: &str = "Clients can write";
const CANNOT_WRITE: &str = "Clients cannot write";
const MAY_FAIL: &str = "Some clients may be unable to write";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Succeed,
    /// The sentinels cannot tell, or only some clients are affected.
    MayFail,
    Fail,
}

fn effect(problem: &Problem) -> Writes {
    use ProblemKind::*;
    let is_critical = problem.severity == Severity::Critical;
    match problem.kind.known() {
        _ if !problem.is_unhealthy() => Writes::Succeed,
        Some(IdenticalData | RestoreIncomplete) => Writes::Succeed,
        Some(
            Unknown | MasterUnreachable | MasterRefusesUs | MasterTls | RetiredMaster | MaxClients
            | ProxyHangs | ProxyWithoutMaster,
        ) => Writes::MayFail,
        _ if is_critical && (problem.group.is_some() || problem.cluster.is_some()) => Writes::Fail,
        _ if problem.is_outage() => Writes::MayFail,
        _ => Writes::Succeed,
    }
}

/// The sentence for a group or, without one, for a cluster or, without both, for the fleet. `open` are all problems.
pub(crate) fn write_availability<'a>(
    group: Option<&str>,
    cluster: Option<&str>,
    open: impl IntoIterator<Item = &'a Problem>,
) -> String {
    let (mut stopped, mut may_fail) = (BTreeSet::new(), false);
    for problem in open {
        let in_cluster = cluster.is_some() && problem.cluster.as_deref() == cluster;
        let is_relevant = match (group, problem.group.as_deref()) {
            (Some(own), Some(other)) => own == other,
            _ => in_cluster || (group.is_none() && cluster.is_none()),
        };
        if !is_relevant {
            continue;
        }
        match (effect(problem), &problem.group, &problem.cluster) {
            (Writes::Succeed, ..) => {}
            (Writes::Fail, Some(_), _) if group.is_some() => return format!("{CANNOT_WRITE}."),
            (Writes::Fail, Some(name), _) => stopped.extend([name.clone()]),
            (Writes::Fail, None, Some(name)) if group.is_none() => {
                stopped.extend([format!("slots of {name}")])
            }
            _ => may_fail = true,
        }
    }
    if stopped.is_empty() {
        return format!("{}.", if may_fail { MAY_FAIL } else { CAN_WRITE });
    }
    format!("{CANNOT_WRITE} to {}.", enumerate(stopped, "and"))
}

/// The evidence of an alert, without the sentence of [`write_availability`].
pub(crate) fn without_write_availability(evidence: &str) -> &str {
    let has_sentence = [CAN_WRITE, CANNOT_WRITE, MAY_FAIL].iter().any(|start| evidence.starts_with(start));
    evidence.split_once(". ").filter(|_| has_sentence).map_or(evidence, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(kind: ProblemKind, group: Option<&str>, cluster: Option<&str>) -> Problem {
        let (group, cluster) = (group.map(str::to_owned), cluster.map(str::to_owned));
        Problem { group, cluster, ..Problem::new(kind, "", "") }
    }

    #[test]
    fn an_outage_counts_for_its_group_its_cluster_and_the_fleet() {
        let open = [
            problem(ProblemKind::MasterDown, Some("a.1"), Some("shop")),
            problem(ProblemKind::ReplicaAway, Some("b"), Some("shop")),
            problem(ProblemKind::MasterUnreachable, Some("c"), None),
            problem(ProblemKind::ShardNotServing, None, Some("cart")),
        ];
        for (group, cluster, expected) in [
            (Some("a.1"), Some("shop"), "Clients cannot write."),
            (Some("b"), Some("shop"), "Clients can write."),
            (Some("c"), None, "Some clients may be unable to write."),
            (Some("d"), Some("cart"), "Some clients may be unable to write."),
            (None, Some("shop"), "Clients cannot write to a.1."),
            (None, None, "Clients cannot write to a.1 and slots of cart."),
        ] {
            assert_eq!(write_availability(group, cluster, &open), expected);
            assert_eq!(without_write_availability(&format!("{expected} One. Two.")), "One. Two.");
        }
        assert_eq!(without_write_availability("One. Two."), "One. Two.");
    }
}
