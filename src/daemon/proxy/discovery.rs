//! Asks every sentinel for the master: at once after a `+switch-master` event, and periodically in case an event
//! is lost. All are asked in parallel, because a sentinel often fails together with the master.

use super::choice::{Answer, Choice, Route};
use super::{Credentials, Shared};
use crate::model::{Address, Epoch};
use crate::net::client::{Client, ClientError};
use crate::net::dial::Dialer;
use crate::resp::{RedisError, Reply};
use crate::sentinel::Auth;
use slog::{info, warn};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
const DEADLINE: Duration = Duration::from_secs(2);

pub(super) async fn follow(shared: Arc<Shared>, route: watch::Sender<Route>) {
    let sentinels = &shared.settings.sentinels;
    let (answers, mut received) = mpsc::channel(sentinels.len().max(1));
    for (index, address) in sentinels.iter().cloned().enumerate() {
        tokio::spawn(
            Watcher { shared: shared.clone(), index, address, answers: answers.clone(), problem: None }.run(),
        );
    }
    let mut choice = Choice::new(sentinels.len());
    while let Some((index, answer)) = received.recv().await {
        let new = choice.update(index, answer, Instant::now());
        if *new == *route.borrow() {
            continue;
        }
        match new.for_new_connections() {
            Some(master) => info!(shared.logger, "the master is {master}"),
            None => warn!(shared.logger, "the sentinels name no master; new connections wait"),
        }
        route.send_replace(new.clone());
    }
}

/// Follows one sentinel.
struct Watcher {
    shared: Arc<Shared>,
    index: usize,
    address: Address,
    answers: mpsc::Sender<(usize, Answer)>,
    /// The last problem that was logged.
    problem: Option<String>,
}

impl Watcher {
    async fn run(mut self) {
        let dialer = self.shared.dialer.clone();
        loop {
            let Err(error) = self.session(&dialer).await;
            self.report(Answer::Unknown, Some(error.to_string())).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn session(&mut self, dialer: &Dialer) -> Result<Infallible, ClientError> {
        let credentials = (self.shared.settings.read_credentials)().map_err(ClientError::Broken)?;
        let mut queries = self.connect(dialer, &credentials).await?;
        let mut events = self.connect(dialer, &credentials).await?;
        // If the ACL denies this, polling alone still finds the master.
        events.call(&["SUBSCRIBE", "+switch-master"], DEADLINE).await?;
        let mut resolve_at = Instant::now();
        loop {
            let (answer, problem) = ask(&mut queries, &self.shared.settings.group).await?;
            let host = match &answer {
                Answer::Master(master, _) if Instant::now() >= resolve_at => Some(master.host.clone()),
                _ => None,
            };
            self.report(answer, problem).await;
            if let Some(host) = host {
                resolve_at = Instant::now() + RESOLVE_INTERVAL;
                self.resolve_servers(&mut queries, &host).await?;
            }
            match events.read(POLL_INTERVAL).await {
                Ok(_) | Err(ClientError::Late) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Keeps the names of all servers in the cache, so that the proxy can follow a failover while DNS is down.
    async fn resolve_servers(&self, client: &mut Client, master: &str) -> Result<(), ClientError> {
        let reply = client.call(&["SENTINEL", "REPLICAS", &self.shared.settings.group], DEADLINE).await?;
        let replicas =
            reply.as_array().into_iter().flatten().filter_map(|replica| field(replica, "ip")?.as_str());
        for host in replicas.chain([master]) {
            let (names, host) = (self.shared.dialer.names.clone(), host.to_owned());
            tokio::spawn(async move { timeout(DEADLINE, names.find(&host)).await });
        }
        Ok(())
    }

    async fn connect(&self, dialer: &Dialer, credentials: &Credentials) -> Result<Client, ClientError> {
        let dial = dialer.dial(&self.address, credentials.tls.as_ref());
        let stream = timeout(DEADLINE, dial).await.map_err(|_| ClientError::Late)??;
        let auth = credentials.password.as_ref().map(|password| Auth {
            user: credentials.user.clone(),
            password: password.expose().to_owned(),
            command: None,
        });
        Client::over(stream, auth.as_ref(), DEADLINE).await
    }

    async fn report(&mut self, answer: Answer, problem: Option<String>) {
        if problem != self.problem {
            match &problem {
                Some(problem) => warn!(self.shared.logger, "sentinel {}: {problem}", self.address),
                None => info!(self.shared.logger, "sentinel {} names a master again", self.address),
            }
            self.problem = problem;
        }
        // The receiver lives as long as the runtime.
        let _ = self.answers.send((self.index, answer)).await;
    }
}

/// Returns the sentinel's answer, and the reason if it names no master.
async fn ask(client: &mut Client, group: &str) -> Result<(Answer, Option<String>), ClientError> {
    // The epoch is read first, so that a failover between the calls cannot pair it with the old address.
    let details = client.call(&["SENTINEL", "MASTER", group], DEADLINE).await?;
    if details.error_kind() == Some(RedisError::NoSuchMaster) {
        return Ok((Answer::NoMaster, Some(format!("it knows no group named '{group}'"))));
    }
    let reply = client.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", group], DEADLINE).await?;
    if let Some(error) = reply.error() {
        let remedy =
            if RedisError::of(error) == RedisError::NoAuth { " Pass --password-file FILE" } else { "" };
        return Err(ClientError::Broken(format!("{error}{remedy}")));
    }
    if let Some(address) = address_of(&reply) {
        return Ok((Answer::Master(address, epoch_of(&details).unwrap_or(0)), None));
    }
    let quorum = client.call(&["SENTINEL", "CKQUORUM", group], DEADLINE).await?;
    Ok(match quorum.error() {
        Some(_) => (Answer::Unknown, Some("it has no contact with a quorum".to_owned())),
        None => (Answer::NoMaster, Some("it names no master".to_owned())),
    })
}

fn address_of(reply: &Reply) -> Option<Address> {
    let [host, port] = reply.as_array()? else { return None };
    Some(Address::new(host.as_str()?, u16::try_from(port.as_integer()?).ok()?))
}

fn epoch_of(details: &Reply) -> Option<Epoch> {
    Epoch::try_from(field(details, "config-epoch")?.as_integer()?).ok()
}

fn field<'a>(details: &'a Reply, name: &str) -> Option<&'a Reply> {
    details.as_array()?.chunks(2).find(|pair| pair[0].as_str() == Some(name))?.get(1)
}
