//! Lock parameters and their validation.

use std::time::Duration;

const TTL_MIN: Duration = Duration::from_millis(100);
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);
const REPLY_TIMEOUT_RANGE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
pub(super) const SERVERS_MAX: usize = 15;

/// How long to wait for a lock that another client holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    For(Duration),
    Forever,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Independent masters; a majority of them decides.
    pub servers: usize,
    /// How long an unresponsive holder keeps the lock.
    pub ttl: Duration,
    /// Minimum uptime for a server to count, because a restart may lose a lock. Use the longest TTL of any
    /// client for this name. Zero assumes that servers lose no data.
    pub restart_guard: Duration,
    /// Reply timeout for one server.
    pub patience: Duration,
    pub wait: Wait,
    /// Minimum and maximum delay between attempts.
    pub retry: (Duration, Duration),
    /// How long before expiry the protected work is told to stop.
    pub stop_margin: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPlan {
    #[error("a lock needs at least one server, and {SERVERS_MAX} at most; name them with --server")]
    Servers,
    #[error("the ttl must be between 100 milliseconds and 24 hours")]
    Ttl,
    #[error("the time to stop must not exceed a third of the ttl ({} ms)", .0.as_millis())]
    StopMargin(Duration),
    #[error("the reply timeout must not exceed a fifth of the ttl ({} ms)", .0.as_millis())]
    Patience(Duration),
}

impl Plan {
    /// Creates a plan with defaults derived from `ttl`.
    pub fn new(servers: usize, ttl: Duration) -> Result<Plan, BadPlan> {
        let plan = Plan {
            servers,
            ttl,
            restart_guard: ttl,
            patience: (ttl / 10).clamp(REPLY_TIMEOUT_RANGE.0, REPLY_TIMEOUT_RANGE.1),
            wait: Wait::No,
            retry: (Duration::from_millis(50), Duration::from_millis(250)),
            stop_margin: ttl / 6,
        };
        plan.check()?;
        Ok(plan)
    }

    pub fn check(&self) -> Result<(), BadPlan> {
        if self.servers == 0 || self.servers > SERVERS_MAX {
            return Err(BadPlan::Servers);
        }
        if self.ttl < TTL_MIN || self.ttl > TTL_MAX {
            return Err(BadPlan::Ttl);
        }
        if self.stop_margin > self.ttl / 3 {
            return Err(BadPlan::StopMargin(self.ttl / 3));
        }
        if self.patience > self.ttl / 5 {
            return Err(BadPlan::Patience(self.ttl / 5));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_plans_are_rejected() {
        let second = Duration::from_secs(1);
        assert_eq!(Plan::new(0, second).unwrap_err(), BadPlan::Servers);
        assert_eq!(Plan::new(3, Duration::from_millis(99)).unwrap_err(), BadPlan::Ttl);
        let plan = Plan::new(3, second).unwrap();
        let slow = Plan { stop_margin: second / 2, ..plan.clone() };
        assert!(slow.check().unwrap_err().to_string().contains("333 ms"));
        let patient = Plan { patience: second / 2, ..plan };
        assert!(patient.check().unwrap_err().to_string().contains("200 ms"));
    }
}
