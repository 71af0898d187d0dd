//! The additional steps of `kill-zone`: reads the forecast before the fault, and compares it with the fleet while
//! the zone is down.

use super::keys::Keys;
use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget, POLL, observer};
use crate::base::model::Address;
use crate::base::model::drill::Check;
use crate::base::model::status::Status;
use crate::base::model::tolerance::{Forecast, GroupForecast, Outcome};
use crate::base::resp::Reply;
use std::time::Duration;
use tokio::time::Instant;

/// The sentinels of a new fleet may not know all zones yet.
const FORECAST_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct ZoneDrill {
    zone: String,
    forecast: Forecast,
    before: Status,
}

impl ZoneDrill {
    /// Fails unless the fleet is forecast to survive the loss of the master's zone.
    pub(super) async fn start(target: &DrillTarget) -> Result<Self, String> {
        let deadline = Instant::now() + FORECAST_WITHIN;
        loop {
            let result = Self::read_forecast(target).await;
            if result.is_ok() || Instant::now() > deadline {
                return result;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn read_forecast(target: &DrillTarget) -> Result<Self, String> {
        let sentinel = target.sentinels.first().ok_or("the fleet has no sentinel")?;
        let before = observer::status(target, sentinel).await.ok_or("the sentinel does not answer")?;
        let zone = observer::group(target, &before).and_then(|group| group.master.zone.clone());
        let zone = zone.ok_or("the master has no zone")?;
        if before.tolerance.as_ref().is_none_or(|known| known.sentinels.iter().any(|s| s.zone.is_none())) {
            return Err("a sentinel has no zone".to_owned());
        }
        let mut client = target.to_sentinel(sentinel, CONNECT_DEADLINE).await.map_err(|e| e.to_string())?;
        let reply = client.call(&["SENTINEL", "FORECAST", &zone], CALL_DEADLINE).await;
        let forecast = require_survival(&zone, &reply.map_err(|error| error.to_string())?)?;
        Ok(ZoneDrill { zone, forecast, before })
    }

    pub(super) fn summary(&self) -> String {
        format!("the forecast says that the fleet survives the loss of {}", self.zone)
    }

    /// The groups whose writes are expected to stop for a while.
    pub(super) fn interrupted_groups(&self) -> Vec<&str> {
        let groups = self.forecast.groups.iter().filter(|group| group.outcome != Outcome::NoEffect);
        groups.map(|group| group.group.as_str()).collect()
    }

    /// Waits until every group takes writes as forecast. The zone must stay down meanwhile.
    pub(super) async fn check(&self, target: &DrillTarget, id: u64, within: Duration) -> Check {
        let deadline = Instant::now() + within;
        let mut problems = Vec::new();
        for expected in &self.forecast.groups {
            while let Err(problem) = self.compare(target, id, expected).await {
                if Instant::now() > deadline {
                    problems.push(format!("{}: {problem}", expected.group));
                    break;
                }
                tokio::time::sleep(POLL).await;
            }
        }
        let passed = problems.is_empty();
        let detail = match passed {
            true => format!("every group took writes while {} was down, as forecast", self.zone),
            false => format!("the forecast for {} was wrong: {}", self.zone, problems.join("; ")),
        };
        Check { name: "as-forecast".to_owned(), passed, detail }
    }

    async fn compare(&self, target: &DrillTarget, id: u64, expected: &GroupForecast) -> Result<(), String> {
        let status = observer::fresh_status(target).await.ok_or("no sentinel has quorum contact")?;
        let master = master_of(&status, &expected.group).ok_or("it is no longer monitored")?;
        let has_moved = master_of(&self.before, &expected.group) != Some(master);
        if has_moved != (expected.outcome == Outcome::Failover) {
            return Err(if has_moved { "it failed over" } else { "it did not fail over" }.to_owned());
        }
        let key = format!("{}:zone", Keys::choose(id, &status, &expected.group)?.canary);
        let failed = |why: String| format!("{master} takes no write ({why})");
        let mut client =
            target.to_server(master, CONNECT_DEADLINE).await.map_err(|e| failed(e.to_string()))?;
        let reply = client.call(&["SET", &key, "1", "EX", "60"], CALL_DEADLINE).await;
        let reply = reply.map_err(|error| failed(error.to_string()))?;
        reply.error().map_or(Ok(()), |error| Err(failed(error.to_owned())))
    }
}

fn master_of<'a>(status: &'a Status, name: &str) -> Option<&'a Address> {
    status.groups.iter().find(|group| group.name == name).map(|group| &group.master.address)
}

/// Parses the reply to `SENTINEL FORECAST zone`. Fails with the reasons and remedies if the fleet would not survive.
pub(crate) fn require_survival(zone: &str, reply: &Reply) -> Result<Forecast, String> {
    let unreadable = |why: &str| format!("cannot read the forecast for {zone}: {why}");
    if let Some(error) = reply.error() {
        return Err(unreadable(error));
    }
    let forecast: Forecast = serde_json::from_slice(reply.as_bytes().unwrap_or_default())
        .map_err(|error| unreadable(&error.to_string()))?;
    if forecast.survives {
        return Ok(forecast);
    }
    let mut text = format!("the fleet would not survive the loss of {zone}");
    // The shards of a cluster usually share one reason.
    if let Some(group) = forecast.groups.iter().find(|group| !group.outcome.survives()) {
        let advice =
            Vec::from_iter(group.reason.iter().chain(&group.remedy).map(|s| s.trim_end_matches('.')));
        text.push_str(&format!(" ({}: {})", group.group, advice.join("; ")));
    }
    Err(text)
}
