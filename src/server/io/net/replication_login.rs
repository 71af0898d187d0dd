//! Tries the login of replication on a short connection to another server.

use super::cluster_link::{call, log_in};
use crate::base::model::Address;
use crate::base::model::readiness::PSYNC_CHECK_CAPABILITY;
use crate::base::resp::RedisError;
use crate::io::net::dial::Dialer;
use crate::io::net::tls::Connector;
use crate::server::cluster::link::LinkLogin;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// A fault must outlast a stall of either server.
const ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Why this server could not replicate from `address`, if every attempt fails.
pub(crate) async fn fault(address: &Address, login: &LinkLogin, tls: Option<&Connector>) -> Option<String> {
    let mut fault = None;
    for _ in 0..ATTEMPTS {
        if fault.is_some() {
            sleep(RETRY_DELAY).await;
        }
        let result = timeout(ATTEMPT_TIMEOUT, attempt(address, login, tls)).await;
        fault = Some(result.unwrap_or_else(|_| Err("new connections get no answer".to_owned())).err()?);
    }
    fault
}

async fn attempt(address: &Address, login: &LinkLogin, tls: Option<&Connector>) -> Result<(), String> {
    let mut stream = log_in(Dialer::plain(), address, login, tls).await?;
    let reply = call(&mut stream, &["REPLCONF", "capa", PSYNC_CHECK_CAPABILITY]).await?;
    // A server may log a TLS connection that ends without notice. A failure does not change the result.
    let _ = stream.shutdown().await;
    let fault = match reply.strip_prefix('-').map(RedisError::of) {
        Some(RedisError::NoAuth) => "it requires a password, and masterauth is not set",
        Some(RedisError::NoPerm) => "the masteruser needs +replconf and +psync there",
        Some(RedisError::Denied) => "it is in protected mode",
        Some(RedisError::MaxClients) => "it is at maxclients",
        // Errors such as BUSY pass by themselves.
        _ => return Ok(()),
    };
    Err(fault.to_owned())
}
