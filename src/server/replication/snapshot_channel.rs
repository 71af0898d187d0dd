//! The master's side of a full sync on two connections. The snapshot gets a connection of its own, so that the
//! stream can flow from the start and waits on the replica, not in this server's output buffer.
//!
//! The PSYNC on the main connection passes all checks. The second connection only lends its outbox to that replica.

use super::Replicator;
use super::commands::Resync;
use super::replica::{OutputLimit, Phase, Replica};
use crate::base::config::server::sync::ChannelConfig;
use crate::base::session::{Class, Outbox, Session, SessionId};
use crate::base::stdx::buffer::BufferKind;
use crate::data::commands::CommandError;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChannelProtocol {
    /// Redis: the second connection names the first, and the stream starts with the snapshot.
    RdbChannel,
    /// Valkey: the replica learns the snapshot's offset, and asks for the stream with another PSYNC.
    DualChannel,
}

impl ChannelProtocol {
    /// In order of preference.
    pub(super) fn enabled(config: ChannelConfig) -> impl Iterator<Item = Self> {
        config
            .rdb_channel
            .then_some(Self::RdbChannel)
            .into_iter()
            .chain(config.dual_channel.then_some(Self::DualChannel))
    }

    pub(super) fn capability(self) -> &'static str {
        match self {
            Self::RdbChannel => "rdb-channel-repl",
            Self::DualChannel => "dual-channel",
        }
    }

    /// The first word of the reply to PSYNC that asks for the second connection.
    pub(super) fn reply(self) -> &'static str {
        match self {
            Self::RdbChannel => "+RDBCHANNELSYNC",
            Self::DualChannel => "+DUALCHANNELSYNC",
        }
    }
}

/// What a connection has said about snapshot channels in REPLCONF.
#[derive(Debug, Default)]
pub(super) struct ChannelOptions {
    pub(super) protocol: Option<ChannelProtocol>,
    pub(super) is_second_connection: bool,
    pub(super) main_session: Option<SessionId>,
}

/// Exists from the PSYNC until the replica is online.
#[derive(Debug)]
pub(super) struct SnapshotChannel {
    /// The source address of the main connection.
    peer: IpAddr,
    pub(super) connection: Option<(SessionId, Arc<Outbox>)>,
    /// The replica has yet to ask for the stream, which is held until then.
    pub(super) awaits_psync: bool,
}

impl Replica {
    /// Asks for a second connection, if the replica supports that.
    pub(super) fn offer_channel(&mut self, peer: IpAddr, limit: &OutputLimit) {
        let is_eligible = self.takes_eof_mark && !self.is_of_old && !self.reads_rdb_only;
        let Some(protocol) = self.channel_options.protocol.filter(|_| is_eligible) else { return };
        let awaits_psync = protocol == ChannelProtocol::DualChannel;
        let id = if awaits_psync { String::new() } else { format!(" {}", self.session) };
        self.send(format!("{}{id}\r\n", protocol.reply()).into(), limit);
        self.channel = Some(SnapshotChannel { peer, connection: None, awaits_psync });
    }

    pub(super) fn channel_session(&self) -> Option<SessionId> {
        Some(self.channel.as_ref()?.connection.as_ref()?.0)
    }

    pub(super) fn awaits_channel(&self) -> bool {
        self.channel.is_some() && self.channel_session().is_none()
    }

    /// Whether the next snapshot can be sent to it.
    pub(super) fn awaits_snapshot(&self) -> bool {
        self.phase == Phase::WaitingRdb && !self.is_closed && !self.awaits_channel()
    }

    pub(super) fn awaits_psync(&self) -> bool {
        self.channel.as_ref().is_some_and(|channel| channel.awaits_psync)
    }
}

impl Replicator {
    /// Handles a SYNC or PSYNC that continues a full sync on two connections. Returns `None` for any other.
    pub(super) fn continue_channel_sync(
        &mut self,
        session: &mut Session,
    ) -> Result<Option<Resync>, CommandError> {
        let Some(replica) = self.replicas.get_mut(session.id) else { return Ok(None) };
        if replica.awaits_psync() && replica.phase != Phase::WaitingRdb {
            replica.send(format!("+CONTINUE {}\r\n", self.stream.replid()).into(), &self.settings.limit);
            replica.send_held_stream(&self.settings.limit);
            return Ok(Some(Resync::Ignored));
        }
        if replica.is_attached() || !replica.channel_options.is_second_connection {
            return Ok(None);
        }
        let (named, port) = (replica.channel_options.main_session, replica.address.port);
        let candidates =
            self.replicas.iter_mut().filter(|main| main.awaits_channel() && main.address.port == port);
        let mut channels = candidates.filter_map(|main| Some((main.session, main.channel.as_mut()?)));
        // Valkey names no connection now, and confirms the match later with `set-rdb-client-id`.
        let found = channels.find(|(id, channel)| match named {
            Some(named) => named == *id,
            None => channel.awaits_psync && channel.peer == session.peer.ip(),
        });
        let (_, channel) = found.ok_or("ERR no replica waits for this snapshot connection")?;
        channel.connection = Some((session.id, session.outbox.clone()));
        session.class = Class::Replica;
        session.outbox.count_output_buffer(self.stream.buffers(), BufferKind::Snapshot);
        Ok(Some(Resync::Full))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::{Protocol, Writer};
    use crate::base::stdx::time::{Duration, Now};
    use crate::server::context::Context;

    fn psync(
        cx: &mut Context,
        replication: &mut Replicator,
        id: SessionId,
        options: &str,
    ) -> (Session, bool) {
        let (now, peer) = (cx.started, ([127, 0, 0, 1], 1).into());
        let mut session = Session::new(id, peer, peer, Arc::default(), now.mono);
        let argv = Vec::from_iter(options.split(' ').map(str::as_bytes));
        replication
            .replconf(cx, &session, now, &argv, &mut Writer::new(&mut Vec::new(), Protocol::Resp2))
            .unwrap();
        let is_accepted = replication.attach_replica(cx, &mut session, now, Some(("?", 0))).is_ok();
        (session, is_accepted)
    }

    fn offered() -> (Context, Replicator, Session) {
        let mut cx = Context::for_test();
        let mut replication = Replicator::new(&cx.config, &mut cx.rng, cx.gate.clone());
        let (main, _) = psync(&mut cx, &mut replication, 1, "REPLCONF capa eof capa rdb-channel-repl");
        assert_eq!(main.outbox.take().0, "+RDBCHANNELSYNC 1\r\n");
        (cx, replication, main)
    }

    #[test]
    fn sync_needs_the_matching_second_connection_and_ends_with_it() {
        let (mut cx, mut replication, main) = offered();
        assert!(!psync(&mut cx, &mut replication, 2, "REPLCONF rdb-channel 1 main-ch-client-id 9").1);
        assert!(!replication.is_full_sync_due(cx.started));
        assert!(psync(&mut cx, &mut replication, 3, "REPLCONF rdb-channel 1 main-ch-client-id 1").1);
        assert!(replication.is_full_sync_due(cx.started));
        replication.session_closed(3);
        assert!(main.outbox.is_closed_now());
    }

    #[test]
    fn replica_without_a_second_connection_times_out() {
        let (mut cx, mut replication, main) = offered();
        let later = Now { mono: cx.started.mono + Duration::from_secs(61), ..cx.started };
        replication.tick(&mut cx, later, false);
        assert!(main.outbox.is_closed_now());
    }
}
