//! The engine interface used by the replication link to a master. No call waits with the engine locked.

use super::engine::Engine;
use crate::base::model::{Address, Offset, ReplId};
use crate::base::stdx::time::{Duration, Now};
use crate::data::rdb::{Loaded, Position, RdbError};
use crate::io::process::{clock, memory_meter};
use crate::server::Server;
use crate::server::io::net::replica_link::Follower;
use crate::server::io::net::snapshot_copy::ReceivedBase;
use crate::server::persistence::loading::Progress;
use crate::server::replication::apply::Applied;
use crate::server::replication::disk_load::SyncOptions;
use crate::server::replication::handshake::{Fault, HandshakeParams, Membership};
use crate::server::replication::upstream::{LinkFault, LinkPhase};
use std::task::{Context, Poll};

const RELOAD_POLL: Duration = Duration::from_millis(5);

impl Engine {
    fn with<T>(&self, call: impl FnOnce(&mut Server, Now) -> T) -> T {
        let mut server = self.server.lock();
        let result = call(&mut server, clock::now());
        let needs_wakeup = server.take_wakeup();
        drop(server);
        if needs_wakeup {
            self.wakeup.notify_one();
        }
        result
    }

    /// Runs `install`, and then offers the stored snapshot as the base of the AOF, without releasing the lock.
    fn install_with_base(
        &self,
        position: Option<Position>,
        mut base: Option<ReceivedBase>,
        install: impl FnOnce(&mut Server, Now) -> Result<(), LinkFault>,
    ) -> Result<(), LinkFault> {
        // An unused file is closed without the lock, because freeing its space takes long.
        self.with(|server, now| {
            install(server, now)?;
            if let Some(position) = position
                && let Some(base) = base.take_if(|base| server.link_offer_base(&position, base.magic()))
            {
                *self.received_base.lock() = Some(base);
            }
            Ok(())
        })
    }
}

impl Follower for Engine {
    fn terms(&self, generation: u64) -> Option<HandshakeParams> {
        self.with(|server, _| server.link_terms(generation))
    }

    fn silence_max(&self) -> Duration {
        self.with(|server, _| server.link_silence_max())
    }

    fn stream_silence_max(&self) -> Duration {
        self.with(|server, _| server.link_stream_silence_max())
    }

    fn phase(&self, generation: u64, phase: LinkPhase) -> Result<(), LinkFault> {
        self.with(|server, now| server.link_phase(now, generation, phase))
    }

    fn refused(&self, generation: u64, fault: &Fault) {
        self.with(|server, _| server.link_refused(generation, fault));
    }

    fn down(&self, generation: u64, why: &str) -> Result<(), LinkFault> {
        self.with(|server, now| server.link_down(now, generation, why))
    }

    fn resume(&self, generation: u64, replid: Option<ReplId>) -> Result<(), LinkFault> {
        self.with(|server, now| server.link_continue(now, generation, replid))
    }

    fn install(
        &self,
        generation: u64,
        data: Loaded,
        base: Option<ReceivedBase>,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault> {
        self.install_with_base(data.position.clone(), base, |server, now| {
            server.link_install_snapshot(now, generation, data, replid, offset)
        })
    }

    fn stream(&self, generation: u64, bytes: &[u8]) -> Result<Applied, LinkFault> {
        let applied = self.with(|server, now| server.link_stream(now, generation, bytes));
        // Write to the AOF before the offset is acknowledged.
        self.write_waiting();
        applied
    }

    fn is_paused(&self) -> bool {
        self.with(|server, now| server.is_stream_paused(now))
    }

    fn offset(&self, generation: u64) -> Result<Offset, LinkFault> {
        self.with(|server, _| server.link_offset(generation))
    }

    fn synced(&self, generation: u64) -> Result<Option<Offset>, LinkFault> {
        self.with(|server, _| server.link_offset(generation).map(|_| server.link_synced()))
    }

    fn poll_fsync(&self, context: &mut Context<'_>, seen: &mut u64) -> Poll<()> {
        self.gate.on_fsync(context.waker());
        let durable = self.gate.durable();
        if std::mem::replace(seen, durable) == durable { Poll::Pending } else { Poll::Ready(()) }
    }

    fn hash_seed(&self) -> crate::data::rdb::LoadOptions {
        self.with(|server, _| server.link_seed())
    }

    fn snapshot_failed(&self, generation: u64, error: &RdbError) {
        self.with(|server, now| server.link_snapshot_failed(now, generation, error));
    }

    fn sync_options(&self) -> SyncOptions {
        self.with(|server, _| server.link_sync_options())
    }

    fn reload(
        &self,
        generation: u64,
        verified: &Loaded,
        base: Option<ReceivedBase>,
        replid: ReplId,
        offset: Offset,
        load: &mut dyn FnMut(&Progress) -> Result<Loaded, String>,
    ) -> Result<(), LinkFault> {
        let progress = loop {
            match self
                .with(|server, now| server.link_begin_load(now, generation, verified, &replid, offset))?
            {
                Some(progress) => break progress,
                None => std::thread::sleep(RELOAD_POLL),
            }
        };
        while self.with(|server, _| server.keyspace().is_freeing()) {
            std::thread::sleep(RELOAD_POLL);
        }
        // Otherwise the allocator may take new pages while the freed ones are still resident.
        memory_meter::purge();
        let loaded = load(&progress);
        memory_meter::flush();
        self.install_with_base(verified.position.clone(), base, |server, now| {
            server.link_end_load(now, generation, loaded, replid, offset)
        })
    }

    fn warn(&self, message: &str) {
        slog::warn!(self.logger, "full sync: {message}");
    }

    fn retry_delay(&self) -> Duration {
        self.with(|server, now| server.link_retry_delay(now))
    }

    fn membership(&self) -> Option<Membership> {
        self.with(|server, _| server.link_membership())
    }

    fn cluster_node_id(&self) -> Option<String> {
        self.with(|server, _| server.bus_node_id())
    }

    fn shared_revision(&self) -> Option<u64> {
        self.with(|server, now| server.link_shared_revision(now))
    }

    fn accept_shared_state(&self, state: &[u8]) {
        self.with(|server, now| server.link_shared_state(now, state));
    }

    fn asks_for_fork(&self) -> bool {
        self.with(|server, _| server.link_asks_for_fork())
    }

    fn accept_fork_offset(&self, generation: u64, offset: Offset) -> Result<(), LinkFault> {
        self.with(|server, now| server.link_fork_offset(now, generation, offset))
    }

    fn presence_peers(&self, generation: u64) -> Vec<Address> {
        self.with(|server, _| server.presence_peers(generation))
    }

    fn presence_failed(&self, generation: u64, peer: &Address, why: &str) {
        self.with(|server, _| server.presence_failed(generation, peer, why));
    }
}
