//! The canary is a client that writes unique numbers to the master that the sentinels report. In an asynchronous
//! group, each is followed by WAIT. A second client keeps writing to the old master to check that it stops
//! acknowledging writes.
//!
//! A number is never resent, even without a reply, so any number found later belongs to exactly one attempt.

use super::discovery::{Discovery, KnownMaster};
use super::{CALL_DEADLINE, CONNECT_DEADLINE, DrillTarget};
use crate::base::model::Address;
use crate::base::model::own_wait;
use crate::base::resp::{RedisError, Reply};
use crate::base::stdx::time::Instant;
use crate::io::net::client::{Client, ClientError};
use crate::io::process::clock;
use crate::ops::drill::scoring::{Attempt, LossRule};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The canary stops after this many attempts: about 10 minutes at the usual rate.
pub(super) const ATTEMPTS_MAX: usize = 200_000;
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(5);
/// The WAIT timeout.
pub(super) const WAIT_MS: &str = "200";

/// The canary's write attempts so far.
#[derive(Debug, Default)]
pub(super) struct WriteLog {
    pub(super) attempts: Vec<Attempt>,
    pub(super) servers: Vec<Address>,
    pub(super) confirmed_writes: u64,
}

impl WriteLog {
    fn server(&mut self, address: &Address) -> usize {
        match self.servers.iter().position(|known| known == address) {
            Some(index) => index,
            None => {
                self.servers.push(address.clone());
                self.servers.len() - 1
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Canary {
    pub(super) key: String,
    pub(super) rule: LossRule,
    /// Each marker adds to the server's count of errors, so it is sent only where `WAIT` would lower the sync quorum.
    pub(super) marks_wait: bool,
    pub(super) pause: Duration,
    /// Origin of the recorded timestamps.
    pub(super) start_time: Instant,
    pub(super) write_log: Arc<Mutex<WriteLog>>,
}

/// Ignores lock poisoning: the log is still usable after a panic.
pub(super) fn lock_write_log(write_log: &Mutex<WriteLog>) -> MutexGuard<'_, WriteLog> {
    write_log.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Canary {
    fn now_us(&self) -> u64 {
        clock::mono().as_micros().saturating_sub(self.start_time.as_micros())
    }

    /// Writes until `stop` is true.
    pub(super) async fn run(
        self,
        target: DrillTarget,
        discovery: Arc<Discovery>,
        stop: watch::Receiver<bool>,
    ) {
        let mut master_updates = discovery.subscribe();
        let mut connection: Option<(Address, Client)> = None;
        let mut number = 0;
        while !*stop.borrow() && lock_write_log(&self.write_log).attempts.len() < ATTEMPTS_MAX {
            let (address, client) = match &mut connection {
                Some((address, client)) => (address, client),
                None => match self.connect(&target, &discovery, &mut master_updates).await {
                    Some(made) => {
                        let made = connection.insert(made);
                        (&mut made.0, &mut made.1)
                    }
                    None => {
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                },
            };
            number += 1;
            let mut attempt = self.attempt(number, address);
            let went_well = tokio::select! {
                biased;
                result = self.write(client, &mut attempt) => result.is_ok(),
                // Like a real client, stop waiting for the old master after +switch-master.
                () = master_changed(&mut master_updates, address) => {
                    attempt.error.get_or_insert_with(|| "given up at +switch-master".to_owned());
                    false
                }
            };
            if attempt.acknowledged_us.is_some() {
                attempt.error = None;
            }
            let is_redirected = attempt.error.as_deref().is_some_and(is_redirection);
            self.record(attempt);
            if went_well {
                tokio::time::sleep(self.pause).await;
            } else {
                let here = connection.take().map(|(address, _)| address);
                if is_redirected && master_updates.borrow().master == here {
                    discovery.ask().await;
                }
                // Reconnect at once if the master changed; otherwise back off.
                if master_updates.borrow().master == here {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn attempt(&self, number: u64, address: &Address) -> Attempt {
        Attempt {
            number,
            sent_us: self.now_us(),
            acknowledged_us: None,
            server: lock_write_log(&self.write_log).server(address),
            replicas: None,
            error: None,
        }
    }

    fn record(&self, attempt: Attempt) {
        let mut write_log = lock_write_log(&self.write_log);
        write_log.confirmed_writes += u64::from(self.rule.confirmed_us(&attempt).is_some());
        write_log.attempts.push(attempt);
    }

    /// Connects to the last known master, or asks a sentinel if none is known.
    async fn connect(
        &self,
        target: &DrillTarget,
        discovery: &Discovery,
        master_updates: &mut watch::Receiver<KnownMaster>,
    ) -> Option<(Address, Client)> {
        let last_known = master_updates.borrow().master.clone();
        let address = match last_known {
            Some(address) => address,
            None => discovery.ask().await?,
        };
        let dialled = tokio::select! {
            biased;
            dialled = target.to_server(&address, CONNECT_DEADLINE) => dialled,
            () = master_changed(master_updates, &address) => return None,
        };
        match dialled {
            Ok(client) => Some((address, client)),
            Err(error) => {
                let mut attempt = self.attempt(0, &address);
                attempt.error = Some(error.to_string());
                // Nothing was sent, so the attempt has number 0.
                lock_write_log(&self.write_log).attempts.push(attempt);
                discovery.ask().await;
                None
            }
        }
    }

    async fn write(&self, client: &mut Client, attempt: &mut Attempt) -> Result<(), ()> {
        let written = async {
            if self.marks_wait {
                client.call(&own_wait::MARKER, CALL_DEADLINE).await?;
            }
            client.send(&["SADD", &self.key, &attempt.number.to_string()]).await?;
            if let LossRule::Wait(quorum) = self.rule {
                client.send(&["WAIT", &quorum.to_string(), WAIT_MS]).await?;
            }
            client.read(CALL_DEADLINE).await
        }
        .await;
        match written {
            Ok(Reply::Integer(_)) => attempt.acknowledged_us = Some(self.now_us()),
            other => {
                attempt.error = Some(describe_failure(other));
                return Err(());
            }
        }
        if self.rule == LossRule::Acknowledged {
            return Ok(());
        }
        match client.read(CALL_DEADLINE).await {
            Ok(Reply::Integer(count)) => {
                attempt.replicas = Some((usize::try_from(count).unwrap_or(0), self.now_us()));
                Ok(())
            }
            _ => Err(()),
        }
    }
}

/// Whether a server in cluster mode has answered that it does not serve the key.
fn is_redirection(error: &str) -> bool {
    matches!(RedisError::of(error), RedisError::Moved | RedisError::ClusterDown)
}

/// Describes a failed write. Equal failures get equal text so that they are counted together.
pub(super) fn describe_failure(outcome: Result<Reply, ClientError>) -> String {
    match outcome {
        Ok(Reply::Error(text)) => text.chars().take(80).collect(),
        Ok(_) => "unexpected reply type".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Returns when a master other than `from` becomes known.
async fn master_changed(master_updates: &mut watch::Receiver<KnownMaster>, from: &Address) {
    let elsewhere = |known: &KnownMaster| known.master.as_ref().is_some_and(|master| master != from);
    if master_updates.wait_for(elsewhere).await.is_err() {
        std::future::pending().await
    }
}

/// Results of the client that keeps writing to the old master.
#[derive(Debug, Default)]
pub(super) struct StaleWrites {
    /// Writes that the old master wrongly acknowledged.
    pub(super) acknowledged: u64,
    /// Time at which the fault was reverted, long after the new master was published. Any later
    /// acknowledgement is a violation, whenever its write was sent.
    pub(super) reverted_at: Option<Instant>,
}

/// Writes to the old master until `stop`. Counts acknowledgements of writes sent after +switch-master, and
/// all acknowledgements after the fault was reverted.
pub(super) async fn write_to_old_master(
    target: DrillTarget,
    server: Address,
    key: String,
    master_updates: watch::Receiver<KnownMaster>,
    late: Arc<Mutex<StaleWrites>>,
    stop: watch::Receiver<bool>,
) {
    let mut connection = None;
    let mut number = 0u64;
    while !*stop.borrow() {
        let client = match &mut connection {
            Some(client) => client,
            None => match target.to_server(&server, CONNECT_DEADLINE).await {
                Ok(client) => connection.insert(client),
                Err(_) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
            },
        };
        number += 1;
        let sent_after_switch = master_updates.borrow().switched_at.is_some();
        // Long timeout: a write buffered in a paused server's socket must not be acknowledged later either.
        let reply = client.call(&["SADD", &key, &number.to_string()], Duration::from_secs(60)).await;
        match reply {
            Ok(Reply::Integer(_)) => {
                let mut late = late.lock().unwrap_or_else(PoisonError::into_inner);
                let after_revert = late.reverted_at.is_some_and(|from| clock::mono() > from);
                late.acknowledged += u64::from(sent_after_switch || after_revert);
            }
            Ok(_) => {}
            Err(_) => connection = None,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
