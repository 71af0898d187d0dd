//! Checks that this proxy reaches the masters that the sentinels reach, for routing and for its own status.

use super::Discovery;
use super::query::DEADLINE;
use crate::base::model::Address;
use crate::io::net::client::{Client, ClientError};
use crate::io::net::tls::Connector;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A master that has just failed is usually marked as down before this many checks have failed.
const FAILURES_MIN: u32 = 3;

#[derive(Clone, Copy)]
pub(in crate::proxy::io) enum Probe<'a> {
    /// Sends a request periodically, with this TLS configuration.
    Request(Option<&'a Connector>),
    /// Only connects, and only after a client's attempt has failed. The relay does not know whether a server uses TLS,
    /// and such a server logs each connection without a handshake.
    ConnectAfter(&'a Notify),
}

impl Discovery {
    /// Runs forever.
    pub(in crate::proxy::io) async fn check_masters(&self, probe: Probe<'_>) {
        let mut failures = BTreeMap::<Option<Address>, u32>::new();
        loop {
            match probe {
                _ if !failures.is_empty() => sleep(RETRY_INTERVAL).await,
                Probe::Request(_) => sleep(INTERVAL).await,
                Probe::ConnectAfter(failure) => failure.notified().await,
            }
            let masters = self.live_masters.lock().clone();
            let results = join_all(masters.iter().map(|master| self.check(master.as_ref(), probe))).await;
            let earlier = std::mem::take(&mut failures);
            let (mut unreachable, mut first_error) = (Vec::new(), None);
            for (master, result) in masters.into_iter().zip(results) {
                let Some(error) = result.err().filter(|_| self.live_masters.lock().contains(&master)) else {
                    continue;
                };
                let count = earlier.get(&master).map_or(1, |count| FAILURES_MIN.min(count + 1));
                if count == FAILURES_MIN {
                    unreachable.extend(master.clone());
                    first_error.get_or_insert(error);
                }
                failures.insert(master, count);
            }
            *self.unreachable_masters.lock() = unreachable;
            self.update_report(|report| report.error = first_error);
        }
    }

    async fn check(&self, master: Option<&Address>, probe: Probe<'_>) -> Result<(), String> {
        let master = master.ok_or("no sentinel names one")?;
        let attempt = async {
            let tls = if let Probe::Request(tls) = probe { tls } else { None };
            let stream =
                timeout(DEADLINE, self.dialer.dial(master, tls)).await.map_err(|_| ClientError::Late)??;
            if let Probe::ConnectAfter(_) = probe {
                return Ok(());
            }
            // QUIT needs no login. A master that is slow or hangs is a problem of its group.
            match Client::over(stream, None, DEADLINE).await?.call(&["QUIT"], DEADLINE).await {
                Ok(_) | Err(ClientError::Late) => Ok(()),
                Err(error) => Err(error),
            }
        };
        attempt.await.map_err(|error: ClientError| format!("{master}: {error}"))
    }
}
