//! Peer discovery on one master's hello channel. Publishes this sentinel's hello every second and receives
//! those of the others. The channel is not used once the peers are known.

use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::Reply;
use crate::io::net::client::{Client, ClientError};
use crate::io::net::dial::DialError;
use crate::io::net::probe_link::Route;
use crate::sentinel::fleet::bootstrap::{BootstrapPeer, hello};
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

const CHANNEL: &str = "__sentinel__:hello";
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
const REDIAL: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(3);

pub(super) struct Master {
    pub group: String,
    pub address: Address,
    pub auth: Option<Auth>,
    pub route: Route,
}

#[derive(Debug)]
pub(super) enum HelloEvent {
    /// The local IP address of the connection to the master.
    LocalAddress(IpAddr),
    /// Another sentinel announced this address.
    PeerAddress(Address),
    /// The channel's state changed. `error` is `None` if it works.
    State { group: String, error: Option<String> },
}

/// Runs until the event receiver is dropped. Publishes nothing until `own` is known.
pub(super) async fn run_hello_channel(
    master: Master,
    own: watch::Receiver<Option<BootstrapPeer>>,
    events: mpsc::Sender<HelloEvent>,
) {
    let mut last_state = None;
    loop {
        let Err(why) = exchange_hellos(&master, &own, &events, &mut last_state).await else { return };
        let state = Some(format!("the master {} ({}): {why}", master.address, master.group));
        if last_state.as_ref() != Some(&state) {
            last_state = Some(state.clone());
            if events.send(HelloEvent::State { group: master.group.clone(), error: state }).await.is_err() {
                return;
            }
        }
        sleep(REDIAL).await;
    }
}

/// Returns `Ok` when the event receiver is dropped.
async fn exchange_hellos(
    master: &Master,
    own: &watch::Receiver<Option<BootstrapPeer>>,
    events: &mpsc::Sender<HelloEvent>,
    last_state: &mut Option<Option<String>>,
) -> Result<(), String> {
    let (mut subscriber, local) = connect(master).await?;
    let (mut publisher, _) = connect(master).await?;
    if events.send(HelloEvent::LocalAddress(local)).await.is_err() {
        return Ok(());
    }
    let reply = subscriber.call(&["SUBSCRIBE", CHANNEL], DEADLINE).await.map_err(|e| e.to_string())?;
    check_reply("SUBSCRIBE", &reply)?;
    let mut publish_at = Instant::now();
    loop {
        let own_peer = own.borrow().clone();
        if let Some(own_peer) = own_peer
            && publish_at <= Instant::now()
        {
            publish_at = Instant::now() + PUBLISH_INTERVAL;
            let line = hello::line(&own_peer, &master.group, &master.address);
            let reply =
                publisher.call(&["PUBLISH", CHANNEL, &line], DEADLINE).await.map_err(|e| e.to_string())?;
            check_reply("PUBLISH", &reply)?;
            if last_state.as_ref() != Some(&None) {
                *last_state = Some(None);
                let state = HelloEvent::State { group: master.group.clone(), error: None };
                if events.send(state).await.is_err() {
                    return Ok(());
                }
            }
        }
        match subscriber.read(PUBLISH_INTERVAL / 4).await {
            Ok(message) => {
                let line = message.as_array().and_then(|words| words.get(2)).and_then(Reply::as_str);
                if let Some(address) = line.and_then(hello::address)
                    && events.send(HelloEvent::PeerAddress(address)).await.is_err()
                {
                    return Ok(());
                }
            }
            Err(ClientError::Late) if events.is_closed() => return Ok(()),
            Err(ClientError::Late) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

async fn connect(master: &Master) -> Result<(Client, IpAddr), String> {
    let dial = master.route.ways.dial(&master.address, master.route.tls.as_deref());
    let stream = tokio::time::timeout(DEADLINE, dial).await.map_err(|_| "no answer in time".to_owned())?;
    let stream = stream.map_err(|error| match error {
        DialError::Io(error) => ClientError::from(error).to_string(),
        other => other.to_string(),
    })?;
    let local = stream.local_addr().map_err(|error| error.to_string())?.ip();
    let client = Client::over(stream, master.auth.as_ref(), DEADLINE).await.map_err(|e| e.to_string())?;
    Ok((client, local.to_canonical()))
}

fn check_reply(what: &str, reply: &Reply) -> Result<(), String> {
    reply.error().map_or(Ok(()), |error| Err(format!("{what} is refused: {error}")))
}
