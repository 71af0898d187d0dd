//! Detects other sentinels that monitor the same group: a Redis Sentinel left over from a migration, or
//! another fleet that is bootstrapping. At the next failure each would promote a different replica.
//!
//! Members of an established fleet never subscribe to `__sentinel__:hello`, while Redis Sentinel always does.
//! The reply to PUBLISH gives the receiver count, so the normal case needs no extra command. That count
//! includes pattern subscribers (`PSUBSCRIBE *`), so PUBSUB NUMSUB is sent with the next hello. By then a
//! sentinel that is joining this fleet has unsubscribed.

use crate::base::model::event::EventKind;
use crate::sentinel::rule::{GroupView, Output};

/// Reports other sentinels once, and again when they are gone.
pub(crate) fn report_other_sentinels(view: &GroupView, out: &mut Output) {
    let Some(subscribers) = view.master().and_then(|instance| instance.audience.subscribers) else {
        return;
    };
    let master = &view.group.master;
    match subscribers {
        0 if view.group.other_sentinels => out.propose_event(view, master, EventKind::OtherSentinelsEnd, ""),
        1.. if !view.group.other_sentinels => {
            let text = format!(
                "#listeners {subscribers} on __sentinel__:hello: stop these other sentinels, or both fleets \
                 will promote a replica at the next failure"
            );
            out.propose_event(view, master, EventKind::OtherSentinels, text);
        }
        _ => {}
    }
}
