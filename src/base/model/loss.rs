//! Whether writes were lost, or would be. Every screen and message gives one of the same three answers.

use super::incident::{FORCED_CAUSE, Incident, Outcome, format_byte_count};
use super::incident_summary::master_failure;
use crate::base::stdx::text::size;
use std::fmt;

/// Writes of connections that opted out of synchronous durability are not counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    None,
    Possibly(Confirmed),
    /// Such as `at least 1.5 MiB of writes`.
    Amount(String, Confirmed),
}

/// Whether a loss can include writes that `WAIT` or synchronous durability confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Confirmed {
    Kept,
    /// No guarantee applies, and no risk is known.
    Unknown,
    /// With the reason, if the reader does not show it separately.
    AtRisk(Option<String>),
}

impl Loss {
    /// `None` while the outcome is open. `is_safe` tells whether the group's mode is `safe`.
    pub(crate) fn of_incident(
        incident: &Incident,
        is_safe: bool,
        reported_risk: Option<&str>,
    ) -> Option<Loss> {
        let report = &incident.receipt;
        let (bytes, risk) = match incident.outcome {
            Outcome::Open => return None,
            Outcome::Aborted => return Some(Loss::None),
            Outcome::Kept => (report.bytes_lost_by_kept_master(), report.risk.as_deref().or(reported_risk)),
            _ => (report.known_loss_bytes(), report.risk.as_deref()),
        };
        let is_kept = incident.outcome == Outcome::Kept;
        let confirmed = match risk {
            Some(risk) => Confirmed::AtRisk(Some(risk.to_owned())),
            None if is_safe && !is_kept && met_promotion_rule(incident) => Confirmed::Kept,
            None => Confirmed::Unknown,
        };
        Some(match bytes {
            // Bytes that did not reach the new master were never acknowledged.
            _ if report.synchronous && confirmed == Confirmed::Kept => Loss::None,
            1.. => Loss::Amount(format!("at least {}", writes(bytes)), confirmed),
            0 if risk.is_none() && !is_kept && was_measured(incident) => Loss::None,
            0 => Loss::Possibly(confirmed),
        })
    }

    /// For a reader that has only the record, which shows whether the promotion rule was met.
    pub(crate) fn of_record(incident: &Incident) -> Option<Loss> {
        Loss::of_incident(incident, true, None)
    }

    /// The answer without what it means for confirmed writes, unless those are at risk.
    pub(crate) fn brief(&self) -> String {
        let briefly = |confirmed: &Confirmed| match confirmed {
            Confirmed::AtRisk(_) => Confirmed::AtRisk(None),
            Confirmed::Kept | Confirmed::Unknown => Confirmed::Unknown,
        };
        match self {
            Loss::None => Loss::None,
            Loss::Possibly(confirmed) => Loss::Possibly(briefly(confirmed)),
            Loss::Amount(amount, confirmed) => Loss::Amount(amount.clone(), briefly(confirmed)),
        }
        .to_string()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (answer, confirmed, at_risk) = match self {
            Loss::None => return f.write_str("none"),
            Loss::Possibly(confirmed) => ("possibly", confirmed, "even of confirmed writes"),
            Loss::Amount(amount, confirmed) => {
                (amount.as_str(), confirmed, "possibly even of confirmed writes")
            }
        };
        match confirmed {
            Confirmed::Kept => write!(f, "{answer}, but nothing that WAIT confirmed"),
            Confirmed::Unknown => f.write_str(answer),
            Confirmed::AtRisk(None) => write!(f, "{answer}, {at_risk}"),
            Confirmed::AtRisk(Some(reason)) => write!(f, "{answer}, {at_risk}: {reason}"),
        }
    }
}

/// `140 bytes of writes`, `1.5 MiB of writes`.
pub(super) fn writes(bytes: u64) -> String {
    format!("{} of writes", if bytes < 1024 { format_byte_count(bytes) } else { size(bytes) })
}

fn met_promotion_rule(incident: &Incident) -> bool {
    // If no replica was frozen, the role was changed externally and the rule was not applied.
    incident.receipt.waits_kept == Some(true) && !incident.copies.is_empty() && incident.cause != FORCED_CAUSE
}

/// Whether the record has the old master's final offset, so that nothing unknown can be missing.
fn was_measured(incident: &Incident) -> bool {
    let report = &incident.receipt;
    // A stock master is paused until the successor has caught up, and the record then has no frozen server.
    let was_paused = incident.planned
        && incident.cause != FORCED_CAUSE
        && incident.copies.is_empty()
        && master_failure(incident).is_none();
    let was_stopped = report.master_stopped && report.bytes_at_least.is_some();
    !incident.may_have_restarted() && (was_paused || was_stopped || report.divergent_bytes.is_some())
}
