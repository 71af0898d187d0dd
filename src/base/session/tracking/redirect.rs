//! `REDIRECT` to a stable client ID. The tracking client and the target reconnect independently, and invalidations
//! are lost until both are back. The one that arrives last therefore makes the target drop its cache.

use crate::base::resp::proxy_messages::MessageNotice;
use crate::base::session::{Class, Hub, SessionId};

impl Hub {
    pub(in crate::base::session) fn on_redirect_target_connected(&mut self, target: u64) {
        let mut is_target = false;
        for (_, id) in self.tracking.redirects.range((target, 0)..=(target, SessionId::MAX)) {
            if let Some(tracker) = self.tracking.trackers.get_mut(id) {
                tracker.is_redirect_broken = false;
                is_target = true;
            }
        }
        if is_target {
            self.send_notice(target, MessageNotice::Flush);
        }
    }

    /// Does nothing unless the target is a connected client of a proxy.
    pub(crate) fn notify_redirect_target(&self, tracker: SessionId, notice: MessageNotice<'_>) {
        if let Some((target, _)) = self.tracking.trackers.get(&tracker).and_then(|it| it.redirect.as_ref()) {
            self.send_notice(*target, notice);
        }
    }

    fn send_notice(&self, target: u64, notice: MessageNotice<'_>) {
        if let Some(outbox) = self.client_ids.outbox(target) {
            outbox.push_message(&notice.to_vec().into(), self.settings.output_bytes_max(Class::PubSub));
        }
    }
}
