//! The modelled replication protocol: full and partial syncs, the stream and acknowledgements.

use super::*;

impl DataNode {
    pub fn on_repl(&mut self, now_us: u64, from: &Address, message: ReplMessage, out: &mut Vec<Output>) {
        match message {
            ReplMessage::Sync(request) => self.on_sync(now_us, from, request, out),
            ReplMessage::Awaits(group) => self.on_awaits(now_us, from, &group),
            ReplMessage::Move { attempt, message } => {
                self.on_move_message(now_us, from, attempt, message, out)
            }
            ReplMessage::Ack { link, offset, epoch } => {
                let leased = self.has_lease(now_us);
                if let Some(replica) = self.attached.get_mut(&link) {
                    replica.acked = replica.acked.max(offset);
                    if leased {
                        replica.acked_under_lease = replica.acked;
                    }
                    replica.epoch = epoch;
                    replica.heard_us = now_us;
                }
                self.settle_writes(now_us, out);
            }
            ReplMessage::Closed { link } => {
                self.detach_replicas(|known, _| known == link);
                if let Some(following) = &mut self.following
                    && following.link == link
                {
                    following.connected = false;
                    following.retry_us = now_us + RETRY_US;
                }
            }
            other => self.on_master(now_us, from, other, out),
        }
    }

    fn on_sync(&mut self, now_us: u64, from: &Address, request: SyncRequest, out: &mut Vec<Output>) {
        let SyncRequest { link, replid, offset, epoch, group, failover } = request;
        let reply = |message| Output::Repl { to: from.clone(), message };
        if self.group.conflicts_with(&group) || (failover && !self.take_over(from, replid, out)) {
            out.push(reply(ReplMessage::Refused { link }));
            return;
        }
        let supplies = self.supplies && epoch.is_none_or(|epoch| epoch == self.epoch);
        let serves = match self.role {
            Role::Master => true,
            Role::Awaiting if supplies => true,
            // A server of the same epoch may need data that only this one has.
            Role::Awaiting => epoch == Some(self.epoch) && replid == self.replid && offset <= self.offset(),
            Role::Replica { .. } => self.following.as_ref().is_some_and(|following| following.connected),
        };
        if !serves {
            out.push(reply(ReplMessage::Refused { link }));
            return;
        }
        self.detach_replicas(|_, replica| replica.address == *from);
        if !self.bundled && !self.backlog {
            self.replid = self.fresh_replid();
            self.replid2 = None;
            self.backlog = true;
        }
        let shown = self.bundled.then_some(self.epoch);
        let current = replid == self.replid && offset <= self.offset();
        let known = current
            || self
                .replid2
                .filter(|(id, _)| *id == replid)
                .is_some_and(|(_, up_to)| offset <= up_to || self.bugs.second_offset_ignored)
                && offset <= self.offset();
        let in_backlog = self.backlog_size.is_none_or(|size| offset + size >= self.offset());
        if known && in_backlog {
            out.push(reply(ReplMessage::Continue { link, replid: self.replid, epoch: shown }));
            let entries = self.data[offset as usize..].to_vec();
            out.push(reply(ReplMessage::Stream { link, start: offset, entries }));
        } else if self.bundled
            && self.epoch > 0
            && epoch.is_some_and(|epoch| epoch > 0)
            && self.role != Role::Master
            && !supplies
        {
            // No longer the requester's master, and may have less data than the requester.
            out.push(reply(ReplMessage::Refused { link }));
            return;
        } else {
            out.push(reply(ReplMessage::Full {
                link,
                replid: self.replid,
                data: self.data.clone(),
                epoch: shown,
            }));
        }
        // Not counted until it acknowledges at our epoch.
        self.attached.insert(
            link,
            Attached {
                address: from.clone(),
                acked: 0,
                epoch: epoch.unwrap_or(self.epoch),
                stock: epoch.is_none(),
                acked_under_lease: 0,
                heard_us: now_us,
            },
        );
    }

    /// Handles a message from the master, ignoring stale links.
    pub(super) fn on_master(
        &mut self,
        now_us: u64,
        from: &Address,
        message: ReplMessage,
        out: &mut Vec<Output>,
    ) {
        let follows = matches!(&self.role, Role::Replica { master } if master == from);
        let link = match &message {
            ReplMessage::Continue { link, .. }
            | ReplMessage::Full { link, .. }
            | ReplMessage::Refused { link }
            | ReplMessage::Stream { link, .. } => *link,
            _ => return,
        };
        let (bundled, epoch, stock_master) = (self.bundled, self.epoch, self.stock_master);
        let takes_any = self.bugs.takes_any_resync;
        let Some(following) = self.following.as_mut().filter(|following| follows && following.link == link)
        else {
            return;
        };
        let may = |shown: Option<u64>| {
            !bundled || epoch == 0 || stock_master || takes_any || shown.is_some_and(|shown| shown >= epoch)
        };
        match message {
            ReplMessage::Refused { .. } => {
                following.retry_us = now_us + RETRY_US;
                self.abort_failover(now_us, out);
            }
            ReplMessage::Continue { replid, epoch, .. } => {
                if !may(epoch) {
                    let message = ReplMessage::Closed { link };
                    return out.push(Output::Repl { to: from.clone(), message });
                }
                following.connected = true;
                following.since_us = now_us;
                following.heard_us = now_us;
                if replid != self.replid {
                    self.replid2 = Some((self.replid, self.data.len() as u64));
                    self.replid = replid;
                    // Chained replicas reconnect to learn the new id.
                    if self.detailed {
                        self.close_replicas(out);
                    }
                }
                self.end_failover(now_us, out);
                // Matches a stock server that loaded its offset from its file.
                self.backlog = true;
                self.synced = true;
            }
            ReplMessage::Full { replid, data, epoch, .. } => {
                // P4 (a restarted master overwrites no replica): refuse a full resync from a master whose
                // epoch is older than ours or unknown.
                if !may(epoch) {
                    following.retry_us = now_us + RETRY_US * 10;
                    let message = ReplMessage::Closed { link };
                    return out.push(Output::Repl { to: from.clone(), message });
                }
                following.connected = true;
                following.since_us = now_us;
                following.heard_us = now_us;
                out.push(Output::Resynced { before: self.writes().collect(), after: data.clone() });
                self.data = data;
                if let Some(cluster) = &mut self.cluster {
                    cluster.forget_keys();
                }
                if self.bugs.resync_is_short
                    && let Some(last) = Rc::make_mut(&mut self.data).last_mut()
                {
                    *last = 0;
                }
                self.backlog = true;
                self.replid = replid;
                self.replid2 = None;
                self.synced = true;
                (self.apply_error, self.dirty) = (false, true);
                if self.detailed {
                    self.close_replicas(out);
                }
                self.attached.clear();
                self.end_failover(now_us, out);
                self.acknowledge(now_us, from, link, out);
            }
            ReplMessage::Stream { start, mut entries, .. } => {
                if !following.connected {
                    return;
                }
                if start != self.data.len() as u64 && !self.bugs.gaps_unnoticed {
                    following.connected = false;
                    return;
                }
                following.heard_us = now_us;
                let offset = self.data.len() as u64;
                let applied = self.keep_applicable(&mut entries);
                Rc::make_mut(&mut self.data).extend(&entries);
                for (link, replica) in &self.attached {
                    let message =
                        ReplMessage::Stream { link: *link, start: offset, entries: entries.clone() };
                    out.push(Output::Repl { to: replica.address.clone(), message });
                }
                if applied {
                    self.acknowledge(now_us, from, link, out);
                } else {
                    self.stop_at_apply_error(now_us, out);
                }
            }
            _ => {}
        }
    }

    /// Cuts `entries` off at the first write that cannot be applied. Returns whether all of them can.
    fn keep_applicable(&mut self, entries: &mut Vec<Entry>) -> bool {
        let Some(first_write) = entries.iter().position(|entry| *entry != 0) else { return true };
        match self.apply_fault {
            None => (self.apply_error, self.dirty) = (false, true),
            Some(_) if self.bugs.skips_failed_commands => entries.fill(0),
            Some(_) => {
                entries.truncate(first_write);
                return false;
            }
        }
        true
    }

    fn stop_at_apply_error(&mut self, now_us: u64, out: &mut Vec<Output>) {
        self.apply_error = true;
        if self.apply_fault == Some(ApplyFault::Partial) {
            // The data matches no offset of the master's history.
            (self.replid, self.replid2, self.synced) = (self.fresh_replid(), None, false);
        }
        self.close_links(out);
        if let Some(following) = &mut self.following {
            following.retry_us = now_us + APPLY_RETRY_US;
        }
    }

    fn close_replicas(&mut self, out: &mut Vec<Output>) {
        for (link, replica) in std::mem::take(&mut self.attached) {
            out.push(Output::Repl { to: replica.address, message: ReplMessage::Closed { link } });
        }
    }

    pub(super) fn acknowledge(&mut self, now_us: u64, master: &Address, link: u64, out: &mut Vec<Output>) {
        self.stream_heard_us = Some(now_us);
        let offset = self.offset() + if self.bugs.acknowledges_too_much { 8 } else { 0 };
        let message = ReplMessage::Ack { link, offset, epoch: self.epoch };
        out.push(Output::Repl { to: master.clone(), message });
    }
}
