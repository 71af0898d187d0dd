//! Client-side caching (CLIENT TRACKING): which sessions cache which keys, and their invalidation messages.
//!
//! A session that read a key is notified once of its next change. The table holds at most `keys_max` keys,
//! and evicting one invalidates it. Entries of closed sessions are removed lazily. Does not depend on values,
//! databases or sockets.

pub(crate) mod command;
mod redirect;

use super::memory::subscription_bytes;
use super::{Hub, Outbox, Session, SessionId};
use crate::base::resp::{Protocol, Writer};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

type Key = Box<[u8]>;

/// Default of `tracking-table-max-keys`.
pub(crate) const KEYS_MAX: usize = 1_000_000;
/// The channel for invalidation messages to RESP2 clients.
pub(crate) const CHANNEL: &[u8] = b"__redis__:invalidate";

/// An entry of a B-tree whose nodes are half full.
const CHANGED_KEY_BYTES: usize = 2 * size_of::<(Key, Option<SessionId>)>();

/// The options of CLIENT TRACKING.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mode {
    pub broadcast: bool,
    pub opt_in: bool,
    pub opt_out: bool,
    pub no_loop: bool,
}

#[derive(Debug)]
struct Tracker {
    outbox: Arc<Outbox>,
    protocol: Protocol,
    mode: Mode,
    /// The client that receives this tracker's invalidation messages. Weak, so that its backlog is freed when it
    /// disconnects. The outbox of a stable ID is looked up for each message instead.
    redirect: Option<(SessionId, Weak<Outbox>)>,
    is_redirect_broken: bool,
    /// CLIENT CACHING was sent for the next command.
    caching: bool,
    prefixes: BTreeSet<Key>,
}

#[derive(Debug)]
pub(crate) struct Tracking {
    pub keys_max: usize,
    trackers: BTreeMap<SessionId, Tracker>,
    /// The target and the session of each tracker that redirects.
    redirects: BTreeSet<(u64, SessionId)>,
    table: BTreeMap<Key, Vec<SessionId>>,
    items: usize,
    /// The last evicted key. Eviction continues after it.
    eviction_cursor: Key,
    prefixes: BTreeMap<Key, BTreeSet<SessionId>>,
    /// Keys changed since the last broadcast, and the session that changed each.
    changed: BTreeMap<Key, Option<SessionId>>,
    changed_bytes: usize,
    /// The session whose deferred reply is being built, and the invalidations that must follow that reply.
    deferred: Option<(SessionId, Vec<Bytes>)>,
}

impl Default for Tracking {
    fn default() -> Self {
        Tracking {
            keys_max: KEYS_MAX,
            trackers: BTreeMap::new(),
            redirects: BTreeSet::new(),
            table: BTreeMap::new(),
            items: 0,
            eviction_cursor: Key::default(),
            prefixes: BTreeMap::new(),
            changed: BTreeMap::new(),
            changed_bytes: 0,
            deferred: None,
        }
    }
}

impl Tracking {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        !self.trackers.is_empty()
    }

    pub(crate) fn clients(&self) -> usize {
        self.trackers.len()
    }

    pub(crate) fn keys(&self) -> usize {
        self.table.len()
    }

    /// Number of (key, session) pairs in the table.
    pub(crate) fn items(&self) -> usize {
        self.items
    }

    pub(crate) fn prefixes(&self) -> usize {
        self.prefixes.len()
    }

    /// Memory of the keys that wait for the broadcast at the end of this turn.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.changed_bytes
    }

    fn take_changed(&mut self) -> BTreeMap<Key, Option<SessionId>> {
        self.changed_bytes = 0;
        std::mem::take(&mut self.changed)
    }

    fn prefix_bytes(&self, id: SessionId) -> usize {
        let prefixes = self.trackers.get(&id).into_iter().flat_map(|tracker| &tracker.prefixes);
        prefixes.map(|prefix| subscription_bytes(prefix)).sum()
    }

    fn start(
        &mut self,
        session: &Session,
        mode: Mode,
        redirect: Option<(SessionId, Weak<Outbox>)>,
        prefixes: &[&[u8]],
    ) {
        let tracker = self.trackers.entry(session.id).or_insert_with(|| Tracker {
            outbox: session.outbox.clone(),
            protocol: session.protocol,
            mode,
            redirect: None,
            is_redirect_broken: false,
            caching: false,
            prefixes: BTreeSet::new(),
        });
        if let Some((target, _)) = tracker.redirect {
            self.redirects.remove(&(target, session.id));
        }
        self.redirects.extend(redirect.as_ref().map(|(target, _)| (*target, session.id)));
        (tracker.mode, tracker.redirect, tracker.is_redirect_broken) = (mode, redirect, false);
        if mode.broadcast {
            let all: &[&[u8]] = if prefixes.is_empty() { &[b""] } else { prefixes };
            for &prefix in all {
                tracker.prefixes.insert(prefix.into());
                self.prefixes.entry(prefix.into()).or_default().insert(session.id);
            }
        }
    }

    /// Disables tracking for a session. Its table entries are removed lazily, when the key changes or stale
    /// IDs accumulate.
    pub(crate) fn forget(&mut self, id: SessionId) {
        let Some(tracker) = self.trackers.remove(&id) else { return };
        if let Some((target, _)) = tracker.redirect {
            self.redirects.remove(&(target, id));
        }
        for prefix in tracker.prefixes {
            if let Some(sessions) = self.prefixes.get_mut(&prefix) {
                sessions.remove(&id);
                if sessions.is_empty() {
                    self.prefixes.remove(&prefix);
                }
            }
        }
        if self.trackers.is_empty() {
            self.table = BTreeMap::new();
            self.take_changed();
            self.items = 0;
        }
    }

    pub(crate) fn set_protocol(&mut self, session: &Session) {
        if let Some(tracker) = self.trackers.get_mut(&session.id) {
            tracker.protocol = session.protocol;
        }
    }

    /// Clears the CLIENT CACHING flag, which applies to only one command or transaction.
    pub(crate) fn command_ended(&mut self, id: SessionId) {
        if let Some(tracker) = self.trackers.get_mut(&id) {
            tracker.caching = false;
        }
    }

    /// Whether the keys that this session reads now must be tracked.
    pub(crate) fn remembers(&self, id: SessionId) -> bool {
        self.trackers.get(&id).is_some_and(|tracker| {
            let mode = tracker.mode;
            !(mode.broadcast || mode.opt_in && !tracker.caching || mode.opt_out && tracker.caching)
        })
    }

    fn remember(&mut self, id: SessionId, key: &[u8]) {
        let sessions = match self.table.get_mut(key) {
            Some(sessions) => sessions,
            None => self.table.entry(key.into()).or_default(),
        };
        if sessions.contains(&id) {
            return;
        }
        // Prune stale IDs once the list exceeds twice the number of tracking sessions.
        if sessions.len() > 2 * self.trackers.len() {
            let before = sessions.len();
            sessions.retain(|id| self.trackers.contains_key(id));
            self.items -= before - sessions.len();
        }
        sessions.push(id);
        self.items += 1;
    }

    /// The tracking flags and redirect ID for CLIENT LIST.
    pub(crate) fn shown(&self, id: SessionId) -> (&'static str, i64) {
        match self.trackers.get(&id) {
            None => ("", -1),
            Some(tracker) => {
                let flags = match (tracker.is_redirect_broken, tracker.mode.broadcast) {
                    (false, false) => "t",
                    (false, true) => "tB",
                    (true, false) => "tR",
                    (true, true) => "tRB",
                };
                (flags, tracker.redirect.as_ref().map_or(0, |(id, _)| *id as i64))
            }
        }
    }
}

/// An invalidation message, which all its receivers share. A copy for each could take more memory than evicting
/// the keys has freed, and so cause further evictions.
struct Invalidation {
    /// The last element of the message, in RESP.
    payload: Vec<u8>,
    /// The whole message in RESP2 and RESP3.
    encoded: [Option<Bytes>; 2],
}

impl Invalidation {
    fn new(payload: Vec<u8>) -> Self {
        Invalidation { payload, encoded: [None, None] }
    }

    fn of_keys(keys: &[&[u8]]) -> Self {
        let mut payload = Vec::new();
        let mut writer = Writer::new(&mut payload, Protocol::Resp2);
        writer.array(keys.len());
        keys.iter().for_each(|key| writer.bulk(key));
        Self::new(payload)
    }

    fn message(&mut self, protocol: Protocol) -> &Bytes {
        self.encoded[usize::from(protocol == Protocol::Resp3)].get_or_insert_with(|| {
            let mut bytes = Vec::with_capacity(self.payload.len() + 48);
            let mut writer = Writer::new(&mut bytes, protocol);
            if protocol == Protocol::Resp3 {
                writer.push(2);
                writer.bulk(b"invalidate");
            } else {
                writer.push(3);
                writer.bulk(b"message");
                writer.bulk(CHANNEL);
            }
            writer.raw(&self.payload);
            bytes.into()
        })
    }
}

impl Hub {
    /// Records that the running session read these keys.
    pub(crate) fn keys_were_read<'a>(&mut self, id: SessionId, keys: impl Iterator<Item = &'a [u8]>) {
        for key in keys {
            self.tracking.remember(id, key);
        }
        self.limit_tracking(usize::MAX);
    }

    /// Evicts at most `count` keys to bring the table within `keys_max`.
    pub(crate) fn limit_tracking(&mut self, count: usize) {
        let max = if self.tracking.keys_max == 0 { usize::MAX } else { self.tracking.keys_max };
        for _ in 0..count {
            if self.tracking.table.len() <= max {
                return;
            }
            let table = &self.tracking.table;
            let next =
                table.range(self.tracking.eviction_cursor.clone()..).next().or_else(|| table.iter().next());
            let Some(key) = next.map(|(key, _)| key.clone()) else { return };
            self.invalidate_key(&key, None);
            self.tracking.eviction_cursor = key;
        }
    }

    /// Invalidates `key`. The change is attributed to the blocked session that is being served, or else to the
    /// running session.
    pub(crate) fn key_changed(&mut self, key: &[u8]) {
        let served = self.tracking.deferred.as_ref().map(|(id, _)| *id);
        let by = served.or(self.running.map(|(id, ..)| id));
        if !self.tracking.prefixes.is_empty()
            && self.tracking.prefixes.keys().any(|prefix| key.starts_with(prefix))
            && self.tracking.changed.insert(key.into(), by).is_none()
        {
            self.tracking.changed_bytes += key.len() + CHANGED_KEY_BYTES;
        }
        self.invalidate_key(key, by);
    }

    fn invalidate_key(&mut self, key: &[u8], by: Option<SessionId>) {
        let Some(readers) = self.tracking.table.remove(key) else { return };
        self.tracking.items -= readers.len();
        let mut keys = Invalidation::of_keys(&[key]);
        for id in readers {
            let Some(tracker) = self.tracking.trackers.get(&id) else { continue };
            let is_own = tracker.mode.no_loop && by == Some(id);
            if !tracker.mode.broadcast && !is_own {
                self.push_invalidation(id, &mut keys);
            }
        }
    }

    /// Invalidates all keys.
    pub(crate) fn all_keys_changed(&mut self) {
        self.tracking.table = BTreeMap::new();
        self.tracking.take_changed();
        self.tracking.items = 0;
        self.invalidate_all_for(|_| true);
    }

    /// Invalidates the matching keys. The keys that BCAST clients cache are unknown, so they must drop all.
    pub(crate) fn invalidate_where(&mut self, matches: impl Fn(&[u8]) -> bool) {
        let keys: Vec<Key> = self.tracking.table.keys().filter(|key| matches(key)).cloned().collect();
        keys.iter().for_each(|key| self.invalidate_key(key, None));
        self.invalidate_all_for(|tracker| tracker.mode.broadcast);
    }

    fn invalidate_all_for(&mut self, which: impl Fn(&Tracker) -> bool) {
        let trackers = self.tracking.trackers.iter().filter(|(_, tracker)| which(tracker));
        let ids: Vec<_> = trackers.map(|(&id, tracker)| (id, tracker.protocol)).collect();
        for (id, protocol) in ids {
            let null: &[u8] = if protocol == Protocol::Resp3 { b"_\r\n" } else { b"$-1\r\n" };
            self.push_invalidation(id, &mut Invalidation::new(null.to_vec()));
        }
    }

    /// Sends the accumulated changes to BCAST clients.
    pub(crate) fn broadcast_changes(&mut self) {
        if self.tracking.changed.is_empty() {
            return;
        }
        let changed = self.tracking.take_changed();
        let prefixes: Vec<(Key, Vec<SessionId>)> = self
            .tracking
            .prefixes
            .iter()
            .map(|(prefix, ids)| (prefix.clone(), ids.iter().copied().collect()))
            .collect();
        for (prefix, ids) in prefixes {
            let of_prefix = |key: &&Key| key.starts_with(&prefix);
            let all: Vec<&[u8]> = changed.keys().filter(of_prefix).map(|key| &**key).collect();
            if all.is_empty() {
                continue;
            }
            let mut for_all = Invalidation::of_keys(&all);
            for id in ids {
                let no_loop = self.tracking.trackers.get(&id).is_some_and(|tracker| tracker.mode.no_loop);
                let own = |key: &&[u8]| no_loop && changed.get(*key) == Some(&Some(id));
                if !all.iter().any(own) {
                    self.push_invalidation(id, &mut for_all);
                    continue;
                }
                let others: Vec<&[u8]> = all.iter().copied().filter(|key| !own(key)).collect();
                if !others.is_empty() {
                    self.push_invalidation(id, &mut Invalidation::of_keys(&others));
                }
            }
        }
    }

    /// Holds back the invalidations for a blocked session while its command runs again, because a command's
    /// reply precedes the invalidations that it causes.
    pub(crate) fn defer_invalidations(&mut self, id: SessionId) {
        self.tracking.deferred = Some((id, Vec::new()));
    }

    pub(crate) fn send_deferred_invalidations(&mut self) {
        let Some((id, messages)) = self.tracking.deferred.take() else { return };
        let Some(tracker) = self.tracking.trackers.get(&id) else { return };
        let bytes_max = self.settings.output_bytes_max(super::Class::PubSub);
        messages.iter().for_each(|message| tracker.outbox.push_message(message, bytes_max));
    }

    fn push_invalidation(&mut self, id: SessionId, invalidation: &mut Invalidation) {
        let bytes_max = self.settings.output_bytes_max(super::Class::PubSub);
        let Some(tracker) = self.tracking.trackers.get_mut(&id) else { return };
        let (outbox, protocol, is_subscribed) = match &tracker.redirect {
            None => (tracker.outbox.clone(), tracker.protocol, false),
            Some((target, outbox)) => {
                let session_id = self.client_ids.session_id(*target);
                let outbox = self.client_ids.outbox(*target).cloned().or_else(|| outbox.upgrade());
                let target_state = match (self.sessions.get(&session_id), self.running) {
                    // A client that sent QUIT receives nothing more, even if its connection is still open.
                    (Some(Some(session)), _) if session.has_left() => None,
                    (Some(Some(session)), _) => Some((session.protocol, session.is_subscribed())),
                    (Some(None), Some((running, protocol, is_subscribed))) if running == session_id => {
                        Some((protocol, is_subscribed))
                    }
                    _ => None,
                };
                match target_state.zip(outbox) {
                    Some(((protocol, is_subscribed), outbox)) => (outbox, protocol, is_subscribed),
                    None => {
                        tracker.is_redirect_broken = true;
                        if tracker.protocol == Protocol::Resp3 {
                            let mut bytes = Vec::new();
                            let mut writer = Writer::new(&mut bytes, Protocol::Resp3);
                            writer.push(2);
                            writer.bulk(b"tracking-redir-broken");
                            writer.integer(*target as i64);
                            tracker.outbox.push_message(&bytes.into(), bytes_max);
                        }
                        return;
                    }
                }
            }
        };
        if protocol != Protocol::Resp3 && !is_subscribed {
            return;
        }
        let message = invalidation.message(protocol);
        match &mut self.tracking.deferred {
            Some((deferred_id, messages)) if *deferred_id == id && tracker.redirect.is_none() => {
                messages.push(message.clone());
            }
            _ => outbox.push_message(message, bytes_max),
        }
    }
}
