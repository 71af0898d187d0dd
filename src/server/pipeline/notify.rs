//! Reports key changes to WATCH, blocked sessions, client-side caching and keyspace notifications. Each command's
//! row declares its events. Without listeners the cost is one branch.

use crate::commands::Effects;
use crate::commands::effects::Note;
use crate::commands::notify::{Event, Events, ExecutedWrite};
use crate::config::server::notify::{Classes, GENERIC, KEYEVENT, KEYSPACE, MISSED, NEW};
use crate::server::Server;
use crate::session::Class;

impl Server {
    /// Whether any feature needs to know which keys change.
    #[inline]
    pub(crate) fn tracks_key_changes(&self) -> bool {
        self.cx.config.notify_events != 0
            || !self.transactions.nothing_watched()
            || !self.blocking.is_empty()
            || self.cx.hub.tracking.is_on()
    }

    /// Publishes a keyspace event if its class is enabled.
    pub(crate) fn notify(&self, class: Classes, event: &str, db: usize, key: &[u8]) {
        let enabled = self.cx.config.notify_events;
        if enabled & class == 0 {
            return;
        }
        let bytes_max = self.cx.hub.settings.output_bytes_max(Class::PubSub);
        if enabled & KEYSPACE != 0 {
            let mut channel = format!("__keyspace@{db}__:").into_bytes();
            channel.extend_from_slice(key);
            self.cx.hub.pubsub.publish(&channel, event.as_bytes(), bytes_max);
        }
        if enabled & KEYEVENT != 0 {
            let channel = format!("__keyevent@{db}__:{event}");
            self.cx.hub.pubsub.publish(channel.as_bytes(), key, bytes_max);
        }
    }

    /// Reports the key changes made by the command `argv`.
    pub(super) fn notify_changes(&mut self, db: usize, argv: &[&[u8]], effects: &Effects) {
        for note in &effects.notes {
            if let Note::Missed(db, key) = note {
                self.notify(MISSED, "keymiss", *db, key);
            }
        }
        if effects.dirty == 0 {
            return;
        }
        if !effects.replaced.is_empty() {
            self.touch_databases(&effects.replaced);
            return;
        }
        let Some(entry) = self.cx.table.find(argv[0]).map(|id| self.cx.table.entry(id)) else { return };
        let (command, rule) = (entry.command, entry.notify);
        let mut events = Vec::new();
        let keyspace = &self.cx.keyspace;
        let exists = |db: usize, key: &[u8]| keyspace.entry(db, key).is_some();
        let write = ExecutedWrite { name: command.spec.name, db, argv, effects };
        let has_rule =
            Events { write: &write, exists: &exists, sink: &mut |event| events.push(event) }.apply(rule);
        if !has_rule {
            for position in command.key_positions(argv) {
                self.touch(db, argv[position]);
            }
        }
        let mut new_keys: Vec<(usize, &[u8])> = Vec::new();
        for note in &effects.notes {
            match note {
                Note::New(db, key) => new_keys.push((*db, key)),
                Note::Deleted(db, key) => events.push(Event { class: GENERIC, name: "del", db: *db, key }),
                _ => {}
            }
        }
        for event in events {
            let mut is_new = false;
            new_keys.retain(|&(db, key)| {
                // Redis emits `new` for the destination before the event for the source key.
                let is_due = event.is_move_source() || (db, key) == (event.db, event.key);
                if is_due {
                    is_new = true;
                    self.notify(NEW, "new", db, key);
                }
                !is_due
            });
            if is_new || event.changes_value() {
                self.touch(event.db, event.key);
            } else {
                // Wake blocked consumers, whose group may have been destroyed.
                self.blocking.signal(event.db, event.key);
            }
            self.notify(event.class, event.name, event.db, event.key);
        }
    }
}
