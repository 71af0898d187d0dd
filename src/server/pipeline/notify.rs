//! Keyspace notifications.

use crate::base::config::server::notify::{Classes, KEYEVENT, KEYSPACE};
use crate::base::session::Class;
use crate::server::context::Context;

/// Publishes a keyspace event if its class is enabled.
pub(crate) fn publish_event(cx: &Context, class: Classes, event: &str, db: usize, key: &[u8]) {
    let enabled = cx.config.notify_events;
    if enabled & class == 0 {
        return;
    }
    let bytes_max = cx.hub.settings.output_bytes_max(Class::PubSub);
    if enabled & KEYSPACE != 0 {
        let mut channel = format!("__keyspace@{db}__:").into_bytes();
        channel.extend_from_slice(key);
        cx.hub.pubsub.publish_keyspace_event(&channel, event.as_bytes(), bytes_max);
    }
    if enabled & KEYEVENT != 0 {
        let channel = format!("__keyevent@{db}__:{event}");
        cx.hub.pubsub.publish_keyspace_event(channel.as_bytes(), key, bytes_max);
    }
}
