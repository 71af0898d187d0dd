//! The open findings of `vedette verify`. A difference is a problem of the group, because either copy may be the
//! wrong one, and a failover does not end it.

use super::Group;
use super::events::{EventWriter, detail};
use crate::base::model::event::EventKind;
use crate::base::model::verify::VerifyReport;
use crate::base::model::{Address, Epoch};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// The servers that differed from their master when they were last compared.
    pub(crate) different: BTreeSet<Address>,
    /// Why the last scheduled run could not compare every replica.
    pub(crate) failure: Option<String>,
    /// The epoch in which an operator promoted one of the differing servers by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) chosen_in: Option<Epoch>,
}

impl Verification {
    pub(super) fn is_clean(&self) -> bool {
        self.different.is_empty() && self.failure.is_none()
    }
}

impl Group {
    /// Whether a verification found this server's data different, and none has cleared it since.
    pub(crate) fn differs(&self, server: &Address) -> bool {
        self.verification.different.contains(server)
    }

    pub(crate) fn has_chosen_master(&self) -> bool {
        self.verification.chosen_in == Some(self.epoch)
    }

    pub(super) fn apply_verified(&mut self, report: &VerifyReport, writer: &mut EventWriter<'_>) {
        if report.epoch != self.epoch {
            return;
        }
        let mut next = self.verification.clone();
        let is_complete = report.unverified.is_empty();
        if self.differs(&self.master) && !report.different.is_empty() {
            // The master was promoted with a known difference, so the finding applies to the replicas that match it.
            let matches = |at: &&Address| !report.different.contains(*at) && !report.unverified.contains(*at);
            next.different.extend(self.replicas.iter().filter(matches).cloned());
        } else {
            // A server that was promoted or has moved since is cleared only by a run that compared all replicas.
            next.different
                .retain(|at| report.unverified.contains(at) || !(is_complete || self.replicas.contains(at)));
            next.different.extend(report.different.iter().filter(|at| self.replicas.contains(*at)).cloned());
        }
        if is_complete || report.failure.is_some() {
            next.failure.clone_from(&report.failure);
        }
        self.set_verification(next, writer);
    }

    pub(super) fn forget_difference(&mut self, replica: &Address, writer: &mut EventWriter<'_>) {
        let mut next = self.verification.clone();
        next.different.remove(replica);
        self.set_verification(next, writer);
    }

    fn set_verification(&mut self, mut next: Verification, writer: &mut EventWriter<'_>) {
        next.chosen_in = next.chosen_in.filter(|_| !next.different.is_empty());
        let old = std::mem::replace(&mut self.verification, next);
        if old.different.is_empty() {
            self.emit_data_differs(writer);
        } else if self.verification.different.is_empty() {
            writer.master(EventKind::DataDiffersEnd, self, &self.master, "");
        }
        if old.failure.is_none() {
            self.emit_verify_failed(writer);
        } else if self.verification.failure.is_none() {
            writer.master(EventKind::VerifyFailedEnd, self, &self.master, "");
        }
    }

    pub(super) fn emit_data_differs(&self, writer: &mut EventWriter<'_>) {
        let servers = Vec::from_iter(self.verification.different.iter().map(Address::to_string)).join(",");
        if !servers.is_empty() {
            let event =
                writer.master(EventKind::DataDiffers, self, &self.master, &format!("#replicas {servers}"));
            let reason =
                format!("the data on {servers} differs; `vedette verify {}` names the keys", self.name);
            detail(event, "reason", reason);
        }
    }

    pub(super) fn emit_verify_failed(&self, writer: &mut EventWriter<'_>) {
        if let Some(reason) = &self.verification.failure {
            detail(writer.master(EventKind::VerifyFailed, self, &self.master, ""), "reason", reason);
        }
    }
}
