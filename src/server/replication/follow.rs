//! What the link to the master asks and tells: its terms, how far it has come, a stream that goes on, a data
//! set that was read. The link's task, with its socket, is a shell's; each call names the generation of its
//! order, and a task of an earlier order is told that it is over.

use super::handshake::{Membership, Terms};
use super::upstream::{LinkFault, LinkPhase};
use crate::model::{Address, Offset, ReplId};
use crate::resp::Parser;
use crate::server::{Level, Server};
use crate::stdx::time::{Duration, Now};
use crate::store::Keyspace;

const TOLD_AGAIN: Duration = Duration::from_secs(10);

impl Server {
    /// Seeds the hashing of a data set that is read outside.
    pub fn link_seed(&mut self) -> crate::rdb::Ground {
        self.hash_seed()
    }

    /// A master that says nothing for so long is gone.
    pub fn link_silence_max(&self) -> Duration {
        self.replication.settings.timeout
    }

    /// `None` for a server that has never been supervised.
    pub fn link_membership(&self) -> Option<Membership> {
        let group = self.replication.supervision.identity()?;
        Some(Membership { group, run_id: self.run_id.clone() })
    }

    /// What the task needs for its next attempt, or `None`: end.
    pub fn link_terms(&mut self, generation: u64) -> Option<Terms> {
        let config = &self.config;
        let announce_port = config.announced_port();
        let (user, password) = (config.masteruser.clone(), config.masterauth.clone());
        let announce_ip = config.replica_announce_ip.clone();
        let source = config.stock.source_address;
        let stream = &self.replication.stream;
        let position = (stream.is_active() && self.replication.synced)
            .then(|| (stream.replid().clone(), stream.offset()));
        let epoch = self.replication.supervision.epoch;
        let hands_over = self.replication.failover.is_handing();
        let common = Terms {
            master: Address::new("", 0),
            source,
            user,
            password,
            announce_ip,
            announce_port,
            epoch,
            stock_master: false,
            presence_in: None,
            is_brief: false,
            hands_over,
            position,
        };
        if self.replication.shows_itself(generation) {
            let presence_in = Some(self.replication.supervision.group.clone());
            let master = self.replication.presence.as_ref()?.at()?.clone();
            return Some(Terms { master, presence_in, ..common });
        }
        let group = self.replication.supervision.group.clone();
        let upstream = self.replication.current(generation).ok()?;
        upstream.phase = LinkPhase::Connecting;
        upstream.parser = Parser::default();
        // Its master is none any more, and sentinels that know that may not know this replica.
        let stranded = std::mem::take(&mut upstream.stranded) && !group.is_empty();
        upstream.shows = stranded;
        let (presence_in, is_brief) = (stranded.then_some(group), stranded);
        let (master, stock_master) = (upstream.master.clone(), upstream.stock);
        Some(Terms { master, stock_master, presence_in, is_brief, ..common })
    }

    pub fn link_phase(&mut self, now: Now, generation: u64, phase: LinkPhase) -> Result<(), LinkFault> {
        if self.replication.shows_itself(generation) {
            return Ok(());
        }
        let upstream = self.replication.current(generation)?;
        // An image counts as far as the link has told of it.
        if let LinkPhase::Sync { received, .. } = phase {
            let before = match upstream.phase {
                LinkPhase::Sync { received, .. } => received,
                _ => 0,
            };
            self.stats.replication_input_bytes += received.saturating_sub(before);
        }
        upstream.phase = phase;
        upstream.last_io = Some(now.mono);
        if matches!(phase, LinkPhase::Sync { .. }) {
            self.replication.master_heard_at = Some(now.mono);
        }
        Ok(())
    }

    /// The link is lost, or could not be made; it will be tried again.
    pub fn link_down(&mut self, now: Now, generation: u64, why: &str) -> Result<(), LinkFault> {
        if self.replication.shows_itself(generation) {
            if let Some(peer) = self.presence_peers(generation).first() {
                self.presence_failed(generation, peer, why);
            }
            return Ok(());
        }
        let upstream = self.replication.current(generation)?;
        upstream.phase = LinkPhase::Down;
        upstream.down_since.get_or_insert(now.mono);
        if std::mem::take(&mut upstream.shows) {
            return Ok(());
        }
        upstream.stranded = why.contains("NOMASTERLINK");
        let message = format!("link to master {}: {why}", upstream.master);
        // It is tried again every second: the same news is told now and then.
        let known =
            upstream.told.as_ref().is_some_and(|(told, at)| told == why && now.mono.since(*at) < TOLD_AGAIN);
        if !known {
            upstream.told = Some((why.to_owned(), now.mono));
        }
        self.log(if known { Level::Debug } else { Level::Warning }, message);
        Ok(())
    }

    /// The stream goes on where we stopped.
    pub fn link_continue(
        &mut self,
        now: Now,
        generation: u64,
        replid: Option<ReplId>,
    ) -> Result<(), LinkFault> {
        self.replication.current(generation)?;
        if let Some(replid) = replid
            && replid != *self.replication.stream.replid()
        {
            // Whoever follows us must learn the new name, and can go on from where it is.
            self.replication.stream.rename(replid);
            self.replication.replicas.close_where(|_| true);
        }
        self.link_is_up(now, generation)?;
        self.log(Level::Info, "partial resynchronization: the stream goes on where it stopped");
        Ok(())
    }

    /// A whole data set was read and verified: it takes the place of the old one.
    pub fn link_install(
        &mut self,
        now: Now,
        generation: u64,
        data: Keyspace,
        stream_db: usize,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault> {
        let upstream = self.replication.current(generation)?;
        // The stream may go on in it without another SELECT.
        upstream.select(self.keyspace.database(stream_db as u64)?);
        self.replication.replicas.close_where(|_| true);
        self.abandon_image();
        self.keyspace.replace_data(data);
        self.replication.stream.adopt(replid, offset);
        self.replication.synced = true;
        // What the log on the disk holds is another data set.
        self.give_log_up(now);
        self.touch_databases(&Vec::from_iter(0..self.keyspace.databases()));
        self.link_is_up(now, generation)?;
        self.log(Level::Info, format!("full resynchronization done: {} keys", self.keyspace.total_len()));
        Ok(())
    }

    fn link_is_up(&mut self, now: Now, generation: u64) -> Result<(), LinkFault> {
        self.replication.master_heard_at = Some(now.mono);
        self.replication.current(generation)?;
        self.end_failover();
        let upstream = self.replication.current(generation)?;
        upstream.phase = LinkPhase::Up;
        upstream.down_since = None;
        upstream.told = None;
        upstream.last_io = Some(now.mono);
        Ok(())
    }

    /// How much of the stream we have, for REPLCONF ACK.
    pub fn link_offset(&mut self, generation: u64) -> Result<Offset, LinkFault> {
        self.replication.current(generation)?;
        Ok(self.replication.stream.offset())
    }
}
