//! What a live drill cost the applications. The canary sees only its own writes, so this is read from the incident
//! records, whose offsets cover all clients.

use super::figure;
use crate::base::model::drill::Check;
use crate::base::model::incident::{Incident, Outcome, StepKind};
use std::sync::Arc;

pub(crate) const CHECK_NAME: &str = "application";
pub(super) const NO_LOSS: &str = "the incident records show no lost write";

/// Judges the group's failovers since `started_ms`. `incidents` are those of a status, newest first.
pub(crate) fn check(incidents: &[Arc<Incident>], group: &str, started_ms: u64) -> Check {
    let is_of_drill = |incident: &&Arc<Incident>| {
        let began = incident.step(StepKind::Began).is_some_and(|step| step.at_ms >= started_ms);
        began && incident.group == group && incident.outcome != Outcome::Aborted
    };
    let (mut losses, mut outages) = (Vec::new(), Vec::new());
    for incident in incidents.iter().rev().filter(is_of_drill) {
        let Incident { id, receipt, outage_ms, .. } = &**incident;
        // A synchronous master acknowledges no write that its successor could lack.
        if receipt.risk.is_some() || (!receipt.synchronous && receipt.known_loss_bytes() > 0) {
            losses.push(format!("data loss in {id}: {}", receipt.verdict));
        }
        outages.push(match outage_ms {
            Some(ms) => format!("{} in {id}", figure(ms * 1000)),
            None => format!("unknown in {id}"),
        });
    }
    let detail = match (losses.is_empty(), outages.is_empty()) {
        (false, _) => losses.join("; "),
        (true, false) => format!("{NO_LOSS}; outage {}", outages.join(", ")),
        (true, true) => "the status lists no failover of this drill".to_owned(),
    };
    Check { name: CHECK_NAME.to_owned(), passed: losses.is_empty(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::incident::{LossReport, Step};

    const STARTED_MS: u64 = 5000;

    fn incident(epoch: u64, at_ms: u64, mut receipt: LossReport) -> Arc<Incident> {
        receipt.settle_as_stored();
        let incident = Incident {
            id: Incident::id_of("m", epoch),
            group: "m".to_owned(),
            epoch,
            cause: "crashed".to_owned(),
            planned: false,
            old_master: crate::base::model::Address::new("h", 1),
            target: None,
            successor: None,
            outcome: Outcome::Ended,
            reason: None,
            leaders: Vec::new(),
            earlier_attempts: 0,
            evidence: None,
            copies: Vec::new(),
            receipt,
            steps: vec![Step { at_ms, step: StepKind::Began, instance: None, by: 1, text: String::new() }],
            steps_dropped: 0,
            outage_ms: Some(400),
            repair_ms: None,
        };
        Arc::new(incident).for_readers()
    }

    fn behind(bytes: u64) -> LossReport {
        LossReport {
            master_offset: Some(900 + bytes),
            successor_offset: Some(900),
            waits_kept: Some(true),
            divergent_bytes: Some(0),
            ..LossReport::default()
        }
    }

    #[test]
    fn only_failovers_of_the_drill_count() {
        let incidents =
            [incident(3, 7000, behind(0)), incident(2, 6000, behind(0)), incident(1, 4000, behind(70))];
        let found = check(&incidents, "m", STARTED_MS);
        assert_eq!(
            (found.passed, found.detail),
            (true, format!("{NO_LOSS}; outage 400 ms in m-2, 400 ms in m-3"))
        );
        assert!(check(&incidents, "other", 0).passed && !check(&incidents, "m", 0).passed);
    }

    #[test]
    fn acknowledged_writes_that_the_successor_lacks_fail_the_check() {
        let judge = |receipt| check(&[incident(2, 6000, receipt)], "m", STARTED_MS);
        let lost = judge(behind(70));
        assert_eq!(
            (lost.passed, lost.detail.as_str()),
            (false, "data loss in m-2: at least 70 bytes; every WAIT kept")
        );
        assert!(
            judge(LossReport { divergent_bytes: Some(90), ..behind(0) })
                .detail
                .contains("90 bytes of unconfirmed")
        );
        assert!(judge(LossReport { synchronous: true, ..behind(70) }).passed);
        assert!(!judge(LossReport { synchronous: true, risk: Some("forced".into()), ..behind(0) }).passed);
    }
}
