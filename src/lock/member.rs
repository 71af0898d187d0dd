//! The connection to one server of a lock. It sends requests one at a time and reconnects after an error.
//!
//! A request that misses its deadline is never sent later, and a token that was never sent is not released,
//! so no backlog builds up for a hung server.

use super::{Access, Place};
use crate::base::model::Address;
use crate::base::stdx::time::Instant;
use crate::io::net::client::{Client, ClientError};
use crate::io::net::clock;
use crate::io::net::sentinel_query::{master_of, monitors_group};
use crate::lock::redlock::wire::{Exchange, Keys, Step, Way};
use crate::lock::redlock::{Answer, Input, Request};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

pub(super) struct ServerRequest {
    pub(super) id: u64,
    pub(super) token: String,
    pub(super) request: Request,
    pub(super) asked_at: Instant,
}

pub(super) struct Member {
    server: usize,
    access: Arc<Access>,
    keys: Arc<Keys>,
    timeout: Duration,
    client: Option<Client>,
    way: Way,
    /// The token that may be stored on this server.
    sent: Option<String>,
    /// Index of the sentinel to query first: the last one that answered.
    sentinel: usize,
}

impl Member {
    pub(super) fn new(server: usize, access: Arc<Access>, keys: Arc<Keys>, timeout: Duration) -> Member {
        Member { server, access, keys, timeout, client: None, way: Way::Script, sent: None, sentinel: 0 }
    }

    pub(super) async fn serve(
        mut self,
        mut requests: mpsc::UnboundedReceiver<ServerRequest>,
        answers: mpsc::UnboundedSender<Input>,
    ) {
        while let Some(ask) = requests.recv().await {
            let answer = self.answer(&ask).await;
            let input = Input::Answered { server: self.server, id: ask.id, answer };
            if answers.send(input).is_err() {
                return;
            }
        }
    }

    async fn answer(&mut self, ask: &ServerRequest) -> Answer {
        let deadline = match ask.request {
            Request::Release if self.sent.as_ref() != Some(&ask.token) => return Answer::NotOurs,
            // Send a release however late it is, rather than leave the key until its TTL expires.
            Request::Release => self.timeout,
            _ => self.timeout.saturating_sub(clock::mono().since(ask.asked_at)),
        };
        if deadline.is_zero() {
            return Answer::Failed("an earlier request timed out".to_owned());
        }
        let answer = match tokio::time::timeout(deadline, self.exchange(ask, deadline)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Answer::Failed(error.to_string()),
            Err(_) => Answer::Failed("no answer in time".to_owned()),
        };
        match &answer {
            // Reconnect: a late reply must not be matched to the next request, and the group's master may
            // have changed.
            Answer::Failed(_) => self.client = None,
            Answer::Released | Answer::Taken { .. } => self.sent = None,
            _ => {}
        }
        answer
    }

    async fn exchange(&mut self, ask: &ServerRequest, deadline: Duration) -> Result<Answer, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.connect(deadline).await?,
        };
        if matches!(ask.request, Request::Acquire { .. }) {
            self.sent = Some(ask.token.clone());
        }
        let keys = self.keys.clone();
        let copies = (self.access.replicas, self.timeout);
        let mut exchange = Exchange::new(&keys, &ask.token, &ask.request, self.way, copies);
        let mut step = exchange.next(&[]);
        let answer = loop {
            match step {
                Step::Done(answer) => break answer,
                Step::Send(commands) => {
                    for command in &commands {
                        client.send(command).await?;
                    }
                    let mut replies = Vec::with_capacity(commands.len());
                    for _ in &commands {
                        replies.push(client.read(deadline).await?);
                    }
                    step = exchange.next(&replies);
                }
            }
        };
        self.way = exchange.way;
        self.client = Some(client);
        Ok(answer)
    }

    async fn connect(&mut self, deadline: Duration) -> Result<Client, ClientError> {
        let access = self.access.clone();
        let place = &access.places[self.server];
        let address = match place {
            Place::Server(address) => address.clone(),
            Place::Group { name, sentinels } => self.find(&access, name, sentinels, deadline).await?,
        };
        let auth = access.data_auth.as_ref();
        let mut client = Client::connect(&address, auth, &access.data_route, deadline).await?;
        let role = client.call(&["ROLE"], deadline).await?;
        match role.as_array().and_then(|role| role.first()?.as_str()) {
            // An ACL may forbid ROLE. A replica rejects the writes anyway.
            Some("master") | None => Ok(client),
            Some(other) => Err(ClientError::Broken(format!("{address} is a {other}, not a master"))),
        }
    }

    /// The master of the group, from the first sentinel that knows.
    async fn find(
        &mut self,
        access: &Access,
        name: &str,
        sentinels: &[Address],
        deadline: Duration,
    ) -> Result<Address, ClientError> {
        let mut last = ClientError::Broken("no sentinel is configured".to_owned());
        for step in 0..sentinels.len() {
            let index = (self.sentinel + step) % sentinels.len();
            // A hung sentinel must leave time to try another.
            let share = deadline / 3;
            match ask_master(access, &sentinels[index], name, share).await {
                Ok(address) => {
                    self.sentinel = index;
                    return Ok(address);
                }
                Err(error) => last = error,
            }
        }
        self.sentinel = self.sentinel.wrapping_add(1);
        Err(last)
    }
}

/// Returns a group that one of its sentinels does not monitor. Waiting for such a group would never end.
pub(super) async fn unknown_group(access: &Access, deadline: Duration) -> Option<&str> {
    for place in &access.places {
        let Place::Group { name, sentinels } = place else { continue };
        for at in sentinels {
            let dial = Client::connect(at, access.sentinel_auth.as_ref(), &access.sentinel_route, deadline);
            let Ok(mut client) = dial.await else { continue };
            match monitors_group(&mut client, name, deadline).await {
                Some(true) => break,
                Some(false) => return Some(name),
                None => {}
            }
        }
    }
    None
}

async fn ask_master(
    access: &Access,
    at: &Address,
    name: &str,
    deadline: Duration,
) -> Result<Address, ClientError> {
    let broken = |what: String| ClientError::Broken(format!("sentinel {at}: {what}"));
    let dial = Client::connect(at, access.sentinel_auth.as_ref(), &access.sentinel_route, deadline);
    let mut client = dial.await.map_err(|error| broken(error.to_string()))?;
    master_of(&mut client, name, deadline).await.map_err(broken)
}
