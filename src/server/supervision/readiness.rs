//! `VEDETTE CHECK`: tries what this server will need after a failover, because its open links hide a broken login and
//! an idle disk hides its faults. The reply has the results so far, and the request starts the checks that are due.

use crate::base::model::Address;
use crate::base::model::readiness::{LOGINS_MAX, LoginCheck, ServerReport};
use crate::base::session::Session;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::server::Action;
use crate::server::context::Context;
use crate::server::supervision::state::commands::arg_at;
use std::collections::BTreeMap;

/// Below twice the interval at which a sentinel asks.
const INTERVAL: Duration = Duration::from_secs(7);
/// After a failure, and for a server that has not been tried.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const RESULT_AGE_MAX: Duration = Duration::from_secs(30);
const FAILOVER_COMMANDS: [&str; 4] = ["vedette|fence", "vedette|promote", "vedette|follow", "vedette|lease"];

#[derive(Default)]
pub(crate) struct ReadinessChecks {
    started_at: Option<Instant>,
    is_running: bool,
    /// The start and the fault of the last login to each server.
    logins: BTreeMap<Address, (Instant, Option<String>)>,
    disk_fault: Option<String>,
    edited: Vec<String>,
}

impl ReadinessChecks {
    /// `argv` is `VEDETTE CHECK group [host:port ...]`. `own_group` is empty while the server is unsupervised.
    pub(crate) fn command(
        &mut self,
        cx: &mut Context,
        session: &Session,
        own_group: &str,
        now: Instant,
        argv: &[&[u8]],
    ) -> Result<ServerReport, CommandError> {
        let group = argv.get(2).ok_or_else(|| CommandError::Arity("vedette".into()))?;
        let parse = |index| {
            let address = arg_at(argv, index).ok()?.parse::<Address>().ok();
            address.filter(|address| Address::is_valid_host(&address.host))
        };
        let peers: Vec<Address> = (3..argv.len())
            .map(parse)
            .collect::<Option<_>>()
            .filter(|_| argv.len() <= 3 + LOGINS_MAX)
            .ok_or("ERR expected a group and at most 128 addresses of the form host:port")?;
        let denied = FAILOVER_COMMANDS
            .into_iter()
            .find(|command| !cx.hub.auth.acl.allows(session.user.as_str(), command));
        // A login sends `masterauth` to the address, so the caller must be one that could also order a FOLLOW.
        if denied.is_none()
            && !own_group.is_empty()
            && own_group.as_bytes() == *group
            && self.is_due(now, &peers)
        {
            (self.started_at, self.is_running) = (Some(now), true);
            let tests_disk = cx.config.aof.enabled
                || (cx.config.stop_writes_on_bgsave_error && !cx.config.save.is_empty());
            cx.actions.push(Action::CheckReadiness { peers: peers.clone(), tests_disk });
        }
        let ms_since = |at: Instant| now.since(at).as_millis() as u64;
        let logins = peers.into_iter().filter_map(|address| {
            let (at, fault) = self.logins.get(&address)?;
            Some(LoginCheck { address, age_ms: ms_since(*at), fault: fault.clone() })
        });
        let needs_replicas = cx.config.min_replicas_max_lag_s > 0;
        Ok(ServerReport {
            denied: denied.map(str::to_owned),
            min_replicas: if needs_replicas { cx.config.min_replicas_to_write } else { 0 },
            logins: logins.collect(),
            disk_fault: self.disk_fault.clone(),
            edited: self.edited.clone(),
            running_ms: self.started_at.filter(|_| self.is_running).map_or(0, ms_since),
        })
    }

    fn is_due(&self, now: Instant, peers: &[Address]) -> bool {
        let is_proven = |peer| matches!(self.logins.get(peer), Some((_, None)));
        let interval =
            if self.disk_fault.is_none() && peers.iter().all(is_proven) { INTERVAL } else { RETRY_INTERVAL };
        !self.is_running && self.started_at.is_none_or(|at| now.since(at) >= interval)
    }

    pub(crate) fn finished(
        &mut self,
        logins: Vec<(Address, Option<String>)>,
        disk_fault: Option<String>,
        edited: Vec<String>,
    ) {
        let Some(at) = self.started_at else { return };
        // A sentinel lists only the servers that it reaches, so the next one may ask for others.
        self.logins.retain(|_, (earlier, _)| at.since(*earlier) < RESULT_AGE_MAX);
        self.logins.extend(logins.into_iter().map(|(address, fault)| (address, (at, fault))));
        (self.is_running, self.disk_fault, self.edited) = (false, disk_fault, edited);
    }
}
