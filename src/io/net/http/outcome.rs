//! Waits for the effect of a committed action, and describes it as the command line does.

use super::commands::{self, Failure};
use super::routes::Shared;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::switchover::{self, Progress, Watcher};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::health::Answer;
use crate::monitoring::status::holds::{self, APPLY_TIMEOUT};
use crate::monitoring::status::status_page::Action;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Reverse proxies usually wait for at least 30 s.
const SWITCHOVER_WAIT: Duration = Duration::from_secs(20);

pub(super) fn find_group<'a>(status: &'a Status, name: &str) -> Result<&'a GroupStatus, Failure> {
    let group = status.groups.iter().find(|group| group.name == name);
    group.ok_or_else(|| Failure::Other(Answer::new(404, "No group with this name is monitored.")))
}

/// `before` and its `group` predate the action.
pub(super) async fn of_group(
    shared: &Shared,
    action: Action,
    before: &Status,
    group: &GroupStatus,
) -> Result<String, Failure> {
    let name = &group.name;
    let explain = command(&["explain", name]);
    Ok(match action {
        Action::Switchover => return of_switchover(shared, before, group).await,
        Action::Pause => {
            let new_end = |status: &Status| {
                let pause = &find_group(status, name).ok()?.policy.paused;
                pause.as_ref().filter(|_| *pause != group.policy.paused)?.until_ms
            };
            let status = await_status(shared, |status| new_end(status).is_some()).await;
            let end =
                new_end(&status).map(|ms| format!("until {:.16} UTC", rfc3339(Wall(ms)).replace('T', " ")));
            holds::paused(name, end.as_deref().unwrap_or("now"))
        }
        Action::Resume => {
            let left = remaining_blockers(shared, name, "pause").await;
            holds::resumed(name, group.policy.paused.is_some(), left, &explain)
        }
        Action::Acknowledge => {
            let left = remaining_blockers(shared, name, "anti-flap").await;
            format!("{name}: {}", holds::acknowledged(left, &explain))
        }
    })
}

pub(super) async fn of_fleet(shared: &Shared) -> String {
    let status = await_status(shared, |status| status.held.is_none()).await;
    holds::acknowledged(Some(holds::of_fleet(&status, command)), "")
}

async fn of_switchover(shared: &Shared, before: &Status, group: &GroupStatus) -> Result<String, Failure> {
    let mut watcher = Watcher::new(before, group, false);
    let started = Instant::now();
    while started.elapsed() < SWITCHOVER_WAIT {
        let status = shared.snapshots.current();
        let group = find_group(&status, &group.name)?;
        match watcher.observe(&status, group, started.elapsed()) {
            Progress::Running => sleep(POLL_INTERVAL).await,
            Progress::Done => return Ok(switchover::outcome(&status, group).1),
            Progress::AwaitsReplicas(text) => {
                return Ok(format!("{}\n{text}", switchover::outcome(&status, group).1));
            }
            Progress::Aborted(text) => return Err(Failure::Refused(text)),
        }
    }
    Err(Failure::Other(Answer::new(504, watcher.unfinished(SWITCHOVER_WAIT))))
}

/// The first snapshot that shows the effect, or the last one before the timeout.
async fn await_status(shared: &Shared, shows_effect: impl Fn(&Status) -> bool) -> Arc<Status> {
    let started = Instant::now();
    loop {
        let status = shared.snapshots.current();
        if shows_effect(&status) || started.elapsed() > APPLY_TIMEOUT {
            return status;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn remaining_blockers(shared: &Shared, name: &str, lifted: &str) -> Option<Vec<String>> {
    let started = Instant::now();
    loop {
        let explanation = commands::explain(shared, name).await?;
        if !explanation.is_blocked_by(lifted) || started.elapsed() > APPLY_TIMEOUT {
            return Some(holds::blockers(&explanation));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn command(args: &[&str]) -> String {
    format!("vedette {}", args.join(" "))
}
