//! While a server waits for a role, it keeps one connection to each peer so that the peers list it.

use super::{AttemptEnd, Follower, Link, RETRY_FIRST, RETRY_MAX};
use crate::base::model::Address;
use crate::server::replication::handshake::HandshakeParams;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Each connection is reopened at this interval, because the peer's host name may resolve to another server
/// by then.
const RECONNECT_PERIOD: Duration = Duration::from_secs(10);

impl<F: Follower> Link<'_, F> {
    /// Keeps a connection to each peer until the replication order is replaced.
    pub(super) async fn announce_to_all(&self, peers: &[Address]) {
        let mut tasks: Vec<_> = peers.iter().map(|peer| Box::pin(self.announce_to(peer))).collect();
        std::future::poll_fn(|context| {
            tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
            if tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    async fn announce_to(&self, peer: &Address) {
        let mut pause = RETRY_FIRST;
        while let Some(terms) = self.follower.terms(self.generation) {
            match timeout(RECONNECT_PERIOD, self.attempt(HandshakeParams { master: peer.clone(), ..terms }))
                .await
            {
                Ok(AttemptEnd::Stale) => return,
                Ok(AttemptEnd::Fault { why, .. }) => {
                    self.follower.presence_failed(self.generation, peer, &why);
                    sleep(pause).await;
                    pause = (pause * 2).min(RETRY_MAX);
                }
                Err(_) => pause = RETRY_FIRST,
            }
        }
    }
}
