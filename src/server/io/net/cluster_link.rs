//! Outgoing connections to other servers of a cluster. Each link dials, logs in as a replica does, and then
//! carries bytes in both directions until it ends. It does not interpret them and never reconnects.
//!
//! One task runs each link, so the events of a link are reported in order.

use crate::base::model::Address;
use crate::base::resp::{RedisError, encode};
use crate::io::net::dial::{DialError, Dialer};
use crate::io::net::stream::Stream;
use crate::io::net::tls::Connector;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkId, LinkLogin};
use crate::server::replication::handshake::describe_auth_error;
use bytes::Bytes;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::AbortHandle;

/// Covers name resolution, the TCP and TLS handshakes, and the login.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel ends a link whose peer acknowledges nothing for this long. Without it, a link to a lost host
/// would stay open for many minutes.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
/// Small sends are joined up to this size, and large ones are reported in pieces of this size.
const WRITE_BYTES: usize = 256 * 1024;
/// The other server sends only short replies.
const READ_BYTES: usize = 4096;
const LOGIN_REPLY_BYTES_MAX: usize = 16 * 1024;

/// The server as its links see it.
pub(crate) trait LinkOwner: Send + Sync + 'static {
    /// Called for each new link, so that changed passwords apply.
    fn login(&self) -> LinkLogin;
    /// Called for each new link, so that reloaded certificates apply.
    fn tls(&self) -> Option<Arc<Connector>>;
    fn report(&self, event: LinkEvent);
}

/// Handle of the thread that runs all links. Dropping it closes them and stops the thread.
pub(crate) struct ClusterLinks {
    actions: UnboundedSender<LinkAction>,
}

impl ClusterLinks {
    pub(crate) fn start(owner: Arc<dyn LinkOwner>) -> io::Result<ClusterLinks> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (actions, inbox) = unbounded_channel();
        std::thread::Builder::new().name("cluster-links".into()).spawn(move || {
            runtime.block_on(dispatch(owner, inbox));
            // A hung name lookup must not keep the thread alive.
            runtime.shutdown_background();
        })?;
        Ok(ClusterLinks { actions })
    }

    pub(crate) fn execute(&self, action: LinkAction) {
        // The thread lives as long as this sender, so this cannot fail.
        let _ = self.actions.send(action);
    }
}

struct RunningLink {
    queue: UnboundedSender<Bytes>,
    task: AbortHandle,
}

async fn dispatch(owner: Arc<dyn LinkOwner>, mut inbox: UnboundedReceiver<LinkAction>) {
    let dialer = Dialer::plain();
    let mut links: HashMap<LinkId, RunningLink> = HashMap::new();
    while let Some(action) = inbox.recv().await {
        match action {
            LinkAction::Open { link, address } => {
                // The core sends no `Close` for a link that ended by itself.
                links.retain(|_, running| !running.task.is_finished());
                let (queue, queued) = unbounded_channel();
                let (owner, dialer) = (owner.clone(), dialer.clone());
                let task = tokio::spawn(async move {
                    let Err(reason) = run(&*owner, dialer, link, &address, queued).await;
                    owner.report(LinkEvent::Closed { link, reason });
                });
                links.insert(link, RunningLink { queue, task: task.abort_handle() });
            }
            LinkAction::Send { link, bytes } => {
                // If the link has ended, its `Closed` event is already on its way.
                if let Some(running) = links.get(&link) {
                    let _ = running.queue.send(bytes);
                }
            }
            LinkAction::Close { link } => {
                if let Some(running) = links.remove(&link) {
                    running.task.abort();
                }
            }
        }
    }
}

/// Runs one link and returns the reason why it ended.
async fn run(
    owner: &dyn LinkOwner,
    dialer: Dialer,
    link: LinkId,
    address: &Address,
    queued: UnboundedReceiver<Bytes>,
) -> Result<Infallible, String> {
    let (login, tls) = (owner.login(), owner.tls());
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, log_in(dialer, address, &login, tls.as_deref())).await;
    let stream = stream.map_err(|_| "no answer to the connection attempt".to_owned())??;
    let (reader, writer) = tokio::io::split(stream);
    let receiving = receive(owner, link, reader);
    tokio::pin!(receiving);
    tokio::select! {
        biased;
        ended = &mut receiving => return ended,
        // A server that closes the connection may have sent an error first, so only the reader ends the link.
        _ = send(owner, link, writer, queued) => {}
    }
    let ended = tokio::time::timeout(CONNECT_TIMEOUT, receiving).await;
    ended.unwrap_or_else(|_| Err("connection lost while writing".to_owned()))
}

pub(super) async fn log_in(
    dialer: Dialer,
    address: &Address,
    login: &LinkLogin,
    tls: Option<&Connector>,
) -> Result<Stream, String> {
    let dialer = Dialer { source: login.source, ..dialer };
    let mut stream = dialer.dial(address, tls).await.map_err(|error| match error {
        DialError::Tls(fault) => format!("no TLS session: {fault}"),
        error => format!("cannot connect: {error}"),
    })?;
    stream.set_peer_timeout(PEER_TIMEOUT);
    let Some(password) = &login.password else { return Ok(stream) };
    let args = encode::auth_command("AUTH", login.user.as_deref(), password.expose());
    match call(&mut stream, &args).await?.strip_prefix('-') {
        Some(error) if RedisError::of(error) == RedisError::MaxClients => {
            Err("it is at maxclients".to_owned())
        }
        Some(error) => Err(format!(
            "it refused our credentials (masterauth, masteruser): {}",
            describe_auth_error(error)
        )),
        None => Ok(stream),
    }
}

/// Sends a command whose reply is one line.
pub(super) async fn call(stream: &mut Stream, args: &[impl AsRef<[u8]>]) -> Result<String, String> {
    let mut request = Vec::new();
    encode::command(&mut request, args);
    stream.write_all(&request).await.map_err(connection_lost)?;
    stream.flush().await.map_err(connection_lost)?;
    read_line(stream).await
}

async fn read_line(stream: &mut Stream) -> Result<String, String> {
    let mut buffer = Vec::new();
    while buffer.len() <= LOGIN_REPLY_BYTES_MAX {
        read_more(stream, &mut buffer).await?;
        if let Some(end) = memchr::memchr(b'\n', &buffer) {
            stream.unread(&buffer[end + 1..]);
            return Ok(String::from_utf8_lossy(&buffer[..end]).into_owned());
        }
    }
    Err("its reply to AUTH is too long".to_owned())
}

async fn read_more(reader: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> Result<(), String> {
    buffer.reserve(READ_BYTES);
    match reader.read_buf(buffer).await.map_err(connection_lost)? {
        0 => Err("the other server closed the connection".to_owned()),
        _ => Ok(()),
    }
}

async fn receive(
    owner: &dyn LinkOwner,
    link: LinkId,
    mut reader: impl AsyncRead + Unpin,
) -> Result<Infallible, String> {
    let mut buffer = Vec::new();
    loop {
        read_more(&mut reader, &mut buffer).await?;
        owner.report(LinkEvent::Received { link, bytes: Bytes::copy_from_slice(&buffer) });
        buffer.clear();
    }
}

async fn send(
    owner: &dyn LinkOwner,
    link: LinkId,
    mut writer: impl AsyncWrite + Unpin,
    mut queued: UnboundedReceiver<Bytes>,
) -> io::Result<()> {
    while let Some(first) = queued.recv().await {
        for part in join_queued(first, &mut queued) {
            for piece in part.chunks(WRITE_BYTES) {
                writer.write_all(piece).await?;
                writer.flush().await?;
                owner.report(LinkEvent::Written { link, bytes: piece.len() });
            }
        }
    }
    Ok(())
}

/// Joins `first` with the small sends queued behind it, to save system calls. The send that does not fit is
/// returned second, without being copied.
fn join_queued(first: Bytes, queued: &mut UnboundedReceiver<Bytes>) -> [Bytes; 2] {
    if first.len() >= WRITE_BYTES / 4 || queued.is_empty() {
        return [first, Bytes::new()];
    }
    let mut joined = first.to_vec();
    while let Ok(next) = queued.try_recv() {
        if joined.len() + next.len() > WRITE_BYTES {
            return [joined.into(), next];
        }
        joined.extend_from_slice(&next);
    }
    [joined.into(), Bytes::new()]
}

fn connection_lost(error: io::Error) -> String {
    format!("connection lost: {error}")
}
