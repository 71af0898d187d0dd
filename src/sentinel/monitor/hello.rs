//! Counts the subscribers of `__sentinel__:hello` on an instance. They reveal other sentinels that monitor it.

use super::instances::Instance;
use crate::base::resp::Reply;

/// Subscribers to the hello channel on an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HelloSubscribers {
    /// The last hello had at least one receiver.
    pub heard: bool,
    /// Subscribers of the channel; `None`: not known yet.
    pub(crate) subscribers: Option<u64>,
}

/// Records the reply to a hello PUBLISH. Returns whether anything changed.
pub(super) fn on_hello_reply(instance: &mut Instance, reply: &Reply) -> bool {
    let Reply::Integer(listeners) = reply else { return false };
    let before = instance.audience;
    instance.audience.heard = *listeners > 0;
    if !instance.audience.heard {
        instance.audience.subscribers = Some(0);
    }
    before != instance.audience
}

/// Records the reply to PUBSUB NUMSUB. Returns whether anything changed.
pub(super) fn on_numsub_reply(instance: &mut Instance, reply: &Reply) -> bool {
    let count = reply.as_array().and_then(|items| items.get(1)?.as_integer());
    let before = instance.audience;
    instance.audience.subscribers = count.and_then(|count| u64::try_from(count).ok());
    before != instance.audience
}
