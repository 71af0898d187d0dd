//! Accepts the data server's TCP connections, performs their TLS handshakes, and passes them to the I/O threads.

use super::io_threads::{Accepted, IoThreads};
use super::service::Service;
use crate::io::net::listener::keep_alive;
use crate::io::net::pending::PendingConnections;
use crate::io::net::tls::{Acceptor, TlsError};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

/// Delay after an accept fails for lack of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Performs the TLS handshakes of one port, up to a concurrency limit.
pub(crate) struct TlsHandshaker {
    acceptor: Arc<Acceptor>,
    pending: PendingConnections,
}

impl TlsHandshaker {
    pub(crate) fn new(acceptor: Arc<Acceptor>, handshakes_max: usize) -> Self {
        TlsHandshaker { acceptor, pending: PendingConnections::new(handshakes_max) }
    }

    /// Runs the handshake and then passes the connection to an I/O thread.
    fn begin(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        threads: Arc<IoThreads>,
        service: Arc<impl Service>,
    ) {
        // Asking the service takes the engine lock, so it is avoided below the limit.
        let extra = if self.pending.is_full() { service.free_client_slots() } else { 0 };
        let mut slot = self.pending.admit_with_extra(extra);
        let acceptor = self.acceptor.clone();
        tokio::spawn(async move {
            // A client that is replaced here has been silent, and a plaintext port would have served it.
            if acceptor.allows_plaintext()
                && slot.run(acceptor.is_allowed_plaintext(&stream)).await.unwrap_or(true)
            {
                return serve_plaintext(stream, peer, &threads);
            }
            let Some(handshake) = slot.run(acceptor.handshake(stream)).await else {
                return service.suspect(peer, "no TLS session: replaced by a newer connection at maxclients");
            };
            drop(slot);
            match handshake.map(tokio_rustls::server::TlsStream::into_inner) {
                Ok((stream, tls)) => {
                    if let Ok(stream) = stream.into_std() {
                        threads.serve(Accepted::Tcp(stream, peer, Some(Box::new(tls))));
                    }
                }
                Err(TlsError::Fault(fault)) => {
                    service.suspect(peer, &format!("no TLS session: {}", fault.sentence_about_caller()));
                }
                Err(TlsError::Io(error)) => service.suspect(peer, &format!("no TLS session: {error}")),
            }
        });
    }
}

/// Starts a thread for TLS ports. Handshakes are CPU-intensive and must not delay established clients.
pub(crate) fn start_tls_thread() -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("tls".into())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(handle)
}

/// Accepts until the socket is shut down.
pub(crate) async fn accept(
    listener: std::net::TcpListener,
    tls: Option<Arc<TlsHandshaker>>,
    threads: Arc<IoThreads>,
    service: Arc<impl Service>,
) -> io::Error {
    let listener = match TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            // The owner has shut the listener down.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => return error,
            Err(error) => {
                service.cannot_accept(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let _ = stream.set_nodelay(true);
        if let Some(idle) = service.keepalive() {
            keep_alive(&stream, idle);
        }
        if let Some(handshaker) = &tls {
            handshaker.begin(stream, peer, threads.clone(), service.clone());
            if handshaker.pending.is_full() {
                // Lets handshakes finish, and replaced connections release their descriptors.
                tokio::task::yield_now().await;
            }
        } else {
            serve_plaintext(stream, peer, &threads);
        }
    }
}

fn serve_plaintext(stream: TcpStream, peer: SocketAddr, threads: &IoThreads) {
    if let Ok(stream) = stream.into_std() {
        threads.serve(Accepted::Tcp(stream, peer, None));
    }
}
