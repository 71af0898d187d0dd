//! Fault injection for a live deployment, using commands only. A bundled master is crashed or paused with
//! `VEDETTE DRILL`, which it accepts only from its sentinels and only if `enable-drill-command` allows it. A
//! switchover is requested from the sentinels.

use super::runner::{DrillPlan, FaultInjector, Progress, run_drill};
use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget, observer};
use crate::base::model::Address;
use crate::base::model::drill::{Scenario, Scorecard};
use crate::base::model::message::Message;
use crate::base::model::situation::Situation;
use crate::base::resp::Reply;
use crate::io::net::client::ClientError;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Interval between canary writes, chosen to limit the load on a live deployment.
const PACE: Duration = Duration::from_millis(5);
/// How long the master stays paused beyond down-after.
const HANG_MARGIN: Duration = Duration::from_secs(4);
/// Longer than a master waits for its replicas before it refuses a fault.
const FAULT_DEADLINE: Duration = Duration::from_secs(3);

/// Runs a drill on the fleet that this sentinel belongs to.
pub(crate) async fn run(
    target: DrillTarget,
    mut plan: DrillPlan,
    progress: mpsc::UnboundedSender<Progress>,
    abort: watch::Receiver<Option<String>>,
) -> Scorecard {
    plan.pace = PACE;
    let mut injector = LiveFaultInjector { target: target.clone(), plan: plan.clone(), hangs_until: None };
    run_drill(&target, &plan, &mut injector, &progress, abort).await
}

struct LiveFaultInjector {
    target: DrillTarget,
    plan: DrillPlan,
    hangs_until: Option<tokio::time::Instant>,
}

impl FaultInjector for LiveFaultInjector {
    async fn fault(&mut self, master: &Address) -> Result<String, String> {
        // The lease may have been lost, or the group may have become unhealthy, since the drill was
        // committed.
        let status = observer::fresh_status(&self.target).await.ok_or("no sentinel has quorum contact")?;
        if status.drills.running.as_ref().is_none_or(|running| running.id != self.plan.id) {
            return Err("this drill is no longer the active drill".to_owned());
        }
        let group = observer::group(&self.target, &status).ok_or("the group is no longer monitored")?;
        if group.situation != Situation::Ok || group.failover.is_some() || group.master.address != *master {
            return Err(format!("the group's state has changed: {}", group.summary));
        }
        let (epoch, down_after_ms) = (group.epoch, group.down_after_ms);
        match self.plan.scenario {
            Scenario::Planned => {
                switchover(&self.target, None).await?;
                Ok("the switchover was accepted".to_owned())
            }
            Scenario::Kill => {
                self.send_drill_command(master, epoch, &["CRASH"]).await?;
                Ok(format!("{master} was told to crash, as with kill -9"))
            }
            Scenario::Hang => {
                let hang = Duration::from_millis(down_after_ms) + HANG_MARGIN;
                self.hangs_until = Some(tokio::time::Instant::now() + hang);
                self.send_drill_command(master, epoch, &["HANG", &hang.as_millis().to_string()]).await?;
                Ok(format!("{master} was told to hang for {} ms", hang.as_millis()))
            }
            other => Err(format!("'{}' is not supported in a live drill", other.name())),
        }
    }

    /// A paused master resumes by itself.
    async fn heal(&mut self) -> Result<(), String> {
        if let Some(until) = self.hangs_until.take() {
            tokio::time::sleep_until(until).await;
        }
        Ok(())
    }
}

impl LiveFaultInjector {
    /// Sends `VEDETTE DRILL`. A server that accepts it may crash or hang before it can reply, so a timeout or
    /// a closed connection means success.
    async fn send_drill_command(&self, master: &Address, epoch: u64, args: &[&str]) -> Result<(), String> {
        let mut client = self
            .target
            .to_server(master, CONNECT_DEADLINE)
            .await
            .map_err(|error| format!("{master}: {error}"))?;
        let epoch = epoch.to_string();
        let mut command = vec!["VEDETTE", "DRILL", &self.target.group, &epoch];
        command.extend(args);
        match client.call(&command, FAULT_DEADLINE).await {
            Ok(Reply::Error(text)) => Err(format!("{master} refuses: {text}")),
            Ok(_) | Err(ClientError::Late | ClientError::Closed) => Ok(()),
            Err(error) => Err(format!("{master}: {error}")),
        }
    }
}

/// Asks the sentinels to move the group's master, to a given replica or the most suitable one.
pub(super) async fn switchover(target: &DrillTarget, to: Option<&Address>) -> Result<(), String> {
    let port = to.map(|to| to.port.to_string()).unwrap_or_default();
    let mut args = vec!["SENTINEL", "FAILOVER", target.group.as_str()];
    if let Some(to) = to {
        args.extend(["TO", to.host.as_str(), port.as_str()]);
    }
    let mut why = "no sentinel answers".to_owned();
    for sentinel in &target.sentinels {
        let Ok(mut client) = target.to_sentinel(sentinel, CONNECT_DEADLINE).await else { continue };
        match client.call(&args, CALL_DEADLINE * 6).await {
            // A switchover that started and was rolled back is evaluated from its events and must not be
            // retried.
            Ok(Reply::Error(text))
                if !matches!(Message::parse(&text), Some(Message::FailoverAborted { .. })) =>
            {
                why = text
            }
            Ok(_) => return Ok(()),
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}
