//! Connects to a master and runs the replication handshake up to the start of the stream.
//! [`crate::server::replication::handshake`] builds the commands and interprets the replies.

use super::wire::Wire;
use super::{AttemptEnd, Follower, Link, fault_of};
use crate::base::model::shared_state::STATE_BYTES_MAX;
use crate::io::net::dial::{DialError, Dialer};
use crate::server::replication::handshake::{Handshake, HandshakeOptions, HandshakeParams, Outcome};
use crate::server::replication::upstream::LinkPhase;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const DIAL_MAX: Duration = Duration::from_secs(5);
/// How long a brief connection stays open so that the master lists this server. Longer than the sentinels'
/// INFO polling interval.
const LISTED_FOR: Duration = Duration::from_secs(3);

impl<F: Follower> Link<'_, F> {
    async fn dial(&self, terms: &HandshakeParams) -> Result<Wire, AttemptEnd> {
        let (silence_max, tls) = (self.follower.silence_max(), (self.tls)());
        let dialer = Dialer { source: terms.source, ..self.dialer.clone() };
        let dial = timeout(DIAL_MAX.min(silence_max), dialer.dial(&terms.master, tls.as_deref())).await;
        let stream = match dial {
            Err(_) => return Err(fault_of("no answer to the connection attempt")),
            Ok(stream) => stream.map_err(|error| match error {
                DialError::Io(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
                    fault_of("cannot connect: connection refused, nothing listens there")
                }
                DialError::Tls(fault) => fault_of(format!("no TLS session with the master: {fault}")),
                error => fault_of(format!("cannot connect: {error}")),
            })?,
        };
        Ok(Wire { stream, buffer: Vec::new(), silence_max, pending: None })
    }

    pub(super) async fn connect(&self, terms: HandshakeParams) -> Result<Wire, AttemptEnd> {
        let mut wire = self.dial(&terms).await?;
        self.follower.phase(self.generation, LinkPhase::Handshake)?;
        let listed_until = terms.is_brief.then(|| Instant::now() + LISTED_FOR);
        let options = HandshakeOptions {
            membership: self.follower.membership(),
            cluster_node_id: self.follower.cluster_node_id(),
            asks_for_fork: self.follower.asks_for_fork(),
            shared_revision: self.follower.shared_revision(),
            snapshot_channel: (!self.channel_failed.take()).then(|| self.follower.sync_options()),
        };
        let mut handshake = Handshake::new(terms.clone(), options);
        let mut channel = None;
        let mut outcome = handshake.start();
        loop {
            match outcome {
                Outcome::Send(args) => {
                    let wire = match &mut channel {
                        _ if !handshake.is_on_snapshot_channel() => &mut wire,
                        Some(channel) => channel,
                        channel @ None => {
                            self.channel_failed.set(true);
                            channel.insert(self.dial(&terms).await?)
                        }
                    };
                    wire.send(&args).await?;
                    let line = match handshake.awaits_shared_state() {
                        true => wire.line_up_to(STATE_BYTES_MAX).await?,
                        false => wire.line().await?,
                    };
                    outcome = handshake.answer(&line);
                    if let Some(state) = handshake.take_shared_state() {
                        self.follower.accept_shared_state(&state);
                    }
                    if let Some(offset) = handshake.take_fork_offset() {
                        self.follower.accept_fork_offset(self.generation, offset)?;
                    }
                }
                Outcome::Continue { replid } => {
                    self.follower.resume(self.generation, replid)?;
                    break;
                }
                Outcome::Full { replid, offset } => {
                    self.channel_failed.set(false);
                    self.full_sync(&mut wire, channel, handshake.is_master_bundled(), replid, offset).await?;
                    break;
                }
                // Wait until the master closes the connection or the order is replaced.
                Outcome::Listed => loop {
                    match listed_until {
                        Some(until) => {
                            let Ok(filled) = tokio::time::timeout_at(until, wire.fill()).await else {
                                // Sentinels that read the master during a backoff would miss this server.
                                let why = "reconnecting to request the replication stream again".to_owned();
                                return Err(AttemptEnd::Fault { why, resets_backoff: true });
                            };
                            filled?
                        }
                        None => wire.fill().await?,
                    }
                    wire.buffer.clear();
                },
                Outcome::Failed(fault) => {
                    // A master that asked for a second connection has accepted the PSYNC, and with it a FAILOVER.
                    if channel.is_none() {
                        self.follower.refused(self.generation, &fault);
                    }
                    return Err(fault_of(fault));
                }
            }
        }
        self.acknowledge(&mut wire).await?;
        Ok(wire)
    }
}
