//! Connects `VEDETTE VERIFY` to the keyspace and to replication.

use super::Server;
use super::persistence::Done;
use crate::base::model::verify::Marker;
use crate::base::resp::Writer;
use crate::base::stdx::time::Now;
use crate::data::store::SliceSize;
use crate::server::Level;
use crate::server::admin::verify::{self, Request};

impl Server {
    /// `args` follow `VEDETTE VERIFY`.
    pub(crate) fn verify_command(&mut self, now: Now, args: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let is_busy = self.scripting.is_busy();
        // A switchover needs a fixed offset, and a suspended script has writes that the stream still lacks.
        let is_paused = self.stream_is_held()
            || self.cx.hub.is_paused(now.mono, true)
            || is_busy
            || self.restore.holds_clients();
        match self.verification.command(&mut self.cx, &mut self.replication, now, is_paused, args, out)? {
            Some(Request::Scan(marker)) => self.begin_verify(now, marker),
            Some(Request::FullSync { replid }) => {
                let (master, stock) = verify::full_sync_source(&self.replication, replid, is_busy)?;
                self.cx.log(Level::Warning, format!("an operator requested a full sync from {master}"));
                self.follow_with_full_sync(now, master, stock);
                out.ok();
            }
            None => {}
        }
        Ok(())
    }

    /// Handles a PING from the master's stream.
    pub(crate) fn apply_verify_marker(&mut self, now: Now, argv: &[&[u8]]) {
        if let [_, argument] = argv
            && let Some(marker) = Marker::parse(argument)
            && !self.replication.is_loading()
        {
            self.begin_verify(now, marker);
        }
    }

    fn begin_verify(&mut self, now: Now, marker: Marker) {
        self.verification.begin(&mut self.cx.keyspace, now, marker, self.functions.texts());
        self.blocking.needs_wakeup = true;
    }

    pub(super) fn tick_verify(&mut self, now: Now) {
        if let Some(size) = self.verification.tick(&mut self.cx.keyspace, now) {
            self.verify_slice(now, size);
        }
    }

    pub(super) fn verify_slice(&mut self, now: Now, size: SliceSize) {
        if self.verification.scan(&mut self.cx.keyspace, size) {
            // The work that waited starts before the next scan can.
            self.next_cron = now.mono;
        }
    }
}
