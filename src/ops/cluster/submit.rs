//! Sends a change until it is committed or refused.
//!
//! If the leader or the connection fails at the wrong moment, the outcome of a command is unknown. The status
//! then shows whether it took effect. Sending it again is safe, because a repeated change is either refused or
//! changes nothing.

use super::change::Change;
use crate::base::model::cluster::status::{ClusterStatus, Plan};
use crate::base::model::status::Status;
use crate::client::Failure;
use crate::client::fleet::{FleetClient, LEADER_WAIT, Sent, with_note};
use crate::client::sentinel::client::parse_json;
use std::time::{Duration, Instant};

/// How long a follower may take to apply a committed entry.
const APPLY_WITHIN: Duration = Duration::from_secs(3);
/// How long to look for the effect of a command with an unknown outcome before sending it again.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// A committed change.
pub(crate) struct Submitted {
    /// `None` if the change created the cluster.
    pub(crate) before: Option<ClusterStatus>,
    /// `None` if the change removed the cluster.
    pub(crate) after: Option<ClusterStatus>,
    /// What the dry run predicted.
    pub(crate) plan: Plan,
}

impl FleetClient {
    /// What `change` would do. Changes nothing.
    pub(crate) fn dry_run(&mut self, name: &str, change: &Change) -> Result<Plan, Failure> {
        self.plan_or_refusal(name, change)?
    }

    /// The inner error is the sentinel's refusal of the change.
    fn plan_or_refusal(&mut self, name: &str, change: &Change) -> Result<Result<Plan, Failure>, Failure> {
        change.check_names(name, &self.status()?)?;
        if !change.has_dry_run() {
            return Ok(Ok(Plan { cluster: name.to_owned(), ..Plan::default() }));
        }
        let mut command = change.command(name);
        command.push("DRYRUN".to_owned());
        let (since, limit) = (Instant::now(), self.limit_or(LEADER_WAIT));
        loop {
            match self.send(&command) {
                Sent::Accepted(reply) => return parse_json(self.address(), &reply, "a plan").map(Ok),
                Sent::Refused(failure) => return Ok(Err(failure)),
                Sent::Retry(failure) | Sent::Unknown(failure) => {
                    self.pause_before_retry(since, limit, failure)?
                }
            }
        }
    }

    /// Returns once the change is committed and visible in the status. Does not wait for its moves.
    pub(crate) fn submit(&mut self, name: &str, change: &Change) -> Result<Submitted, Failure> {
        // A dry run is refused by what one sentinel last saw. The leader reads the servers again, so it decides.
        let plan = self.plan_or_refusal(name, change)?.unwrap_or_default();
        let cluster = |status: &Status| status.clusters.iter().find(|cluster| cluster.name == name).cloned();
        let before = cluster(&self.status()?);
        let is_applied =
            |status: &Status| change.is_applied(before.as_ref(), &plan, cluster(status).as_ref());
        let doubt = format!("the change may still take effect: see {}", self.command(&["cluster", "status"]));
        let may_apply = |failure| with_note(failure, &doubt);
        let command = change.command(name);
        let (since, limit) = (Instant::now(), self.limit_or(LEADER_WAIT));
        let mut is_in_doubt = false;
        let status = loop {
            let sent = self.send(&command);
            is_in_doubt |= matches!(sent, Sent::Unknown(_));
            if is_in_doubt && !matches!(sent, Sent::Accepted(_)) {
                let (status, applied) = self.poll(RESEND_AFTER, is_applied).map_err(may_apply)?;
                if applied {
                    break status;
                }
            }
            match sent {
                Sent::Accepted(_) => {
                    let committed = |failure| with_note(failure, "the change is committed");
                    break self.poll(APPLY_WITHIN, is_applied).map_err(committed)?.0;
                }
                Sent::Refused(failure) => return Err(failure),
                Sent::Retry(failure) | Sent::Unknown(failure) => {
                    let paused = self.pause_before_retry(since, limit, failure);
                    paused.map_err(|failure| if is_in_doubt { may_apply(failure) } else { failure })?;
                }
            }
        };
        Ok(Submitted { before, after: cluster(&status), plan })
    }
}
