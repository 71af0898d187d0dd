//! Follows one sentinel: asks at once after an event, and periodically in case an event is lost.

use super::query::{self, DEADLINE, Query, Report};
use super::{Discovery, Scope};
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::RedisError;
use crate::io::net::client::{Client, ClientError};
use crate::proxy::io::Credentials;
use futures_util::FutureExt;
use slog::{info, warn};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Limits the queries that waiting clients cause, because the sentinels are busy with the failover.
const REFRESH_INTERVAL: Duration = Duration::from_millis(25);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
const CLUSTER_EVENTS: [&str; 4] = ["+move-committed", "+shard-added", "+shard-removed", "+cluster-created"];

pub(super) struct Watcher {
    discovery: Arc<Discovery>,
    index: usize,
    address: Address,
    reports: mpsc::Sender<(usize, Report)>,
    /// The last problem that was logged.
    problem: Option<String>,
}

impl Watcher {
    pub(super) fn new(
        discovery: Arc<Discovery>,
        index: usize,
        address: Address,
        reports: mpsc::Sender<(usize, Report)>,
    ) -> Self {
        Watcher { discovery, index, address, reports, problem: None }
    }

    pub(super) async fn run(mut self) {
        loop {
            let Err(error) = self.session().await;
            self.report(Report { problem: Some(error.to_string()), ..Report::default() }).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn session(&mut self) -> Result<Infallible, ClientError> {
        let discovery = self.discovery.clone();
        let credentials = (discovery.settings.read_credentials)().map_err(ClientError::Broken)?;
        let mut queries = self.connect(&credentials).await?;
        let mut events = self.connect(&credentials).await?;
        // One request each, because the ACL may deny some channels. Polling alone still finds the master.
        let mut subscriptions = vec![["SUBSCRIBE", "+switch-master"]];
        if discovery.scope == Scope::GroupOrCluster {
            subscriptions.extend(CLUSTER_EVENTS.map(|channel| ["SUBSCRIBE", channel]));
        }
        events.pipeline(&subscriptions, DEADLINE).await?;
        let mut query = Query::new(&discovery.settings.name, discovery.scope);
        let mut resolve_at = Instant::now();
        let mut sent_name = String::new();
        loop {
            let mut refresh_requests = discovery.refresh_requests.subscribe();
            let report = query.run(&mut queries).await?;
            let refresh_at = Instant::now() + REFRESH_INTERVAL;
            self.report(report.clone()).await;
            let name = discovery.report.lock().to_client_name();
            if name != sent_name {
                let reply = queries.call(&["HELLO", "2", "SETNAME", &name], DEADLINE).await?;
                // A sentinel with open lookups refuses a wrong password only here.
                if sent_name.is_empty() && reply.error_kind() == Some(RedisError::WrongPass) {
                    warn!(
                        discovery.logger,
                        "sentinel {}: the password was refused, so its status omits this proxy", self.address
                    );
                }
                sent_name = name;
            }
            if report.layout.is_some() && Instant::now() >= resolve_at {
                resolve_at = Instant::now() + RESOLVE_INTERVAL;
                self.resolve(query::server_hosts(&mut queries, &report).await?);
            }
            let refresh = async {
                // `discovery` keeps the sender alive.
                let _ = refresh_requests.changed().await;
                tokio::time::sleep_until(refresh_at.into()).await;
            };
            tokio::select! {
                () = refresh => {}
                event = events.read(POLL_INTERVAL) => match event {
                    Ok(_) | Err(ClientError::Late) => {}
                    Err(error) => return Err(error),
                },
            }
            // One query covers all events that have arrived.
            while events.read(POLL_INTERVAL).now_or_never().is_some_and(|event| event.is_ok()) {}
        }
    }

    /// Keeps the names of all servers in the cache, so that the proxy can follow a failover while DNS is down.
    fn resolve(&self, hosts: Vec<String>) {
        for host in hosts {
            let names = self.discovery.dialer.names.clone();
            tokio::spawn(async move { timeout(DEADLINE, names.find(&host)).await });
        }
    }

    async fn connect(&self, credentials: &Credentials) -> Result<Client, ClientError> {
        let dial = self.discovery.dialer.dial(&self.address, credentials.tls.as_ref());
        let stream = timeout(DEADLINE, dial).await.map_err(|_| ClientError::Late)??;
        let auth = credentials.password.as_ref().map(|password| Auth {
            user: credentials.user.clone(),
            password: password.expose().to_owned(),
            command: None,
        });
        Client::over(stream, auth.as_ref(), DEADLINE).await
    }

    async fn report(&mut self, report: Report) {
        if report.problem != self.problem {
            match &report.problem {
                Some(problem) => warn!(self.discovery.logger, "sentinel {}: {problem}", self.address),
                None => info!(self.discovery.logger, "sentinel {} names a master again", self.address),
            }
            self.problem.clone_from(&report.problem);
        }
        // The receiver lives as long as the runtime.
        let _ = self.reports.send((self.index, report)).await;
    }
}
