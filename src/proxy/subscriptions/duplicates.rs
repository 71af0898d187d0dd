//! Drops a cluster's messages that a subscriber has already had from another server.
//!
//! Each server gets its own copy of a message, so one can arrive after the subscriber has moved there.

use crate::base::resp::proxy_messages::MessageId;
use std::collections::VecDeque;

/// Every restart of a server adds an origin. The one that has been silent longest is forgotten.
const ORIGINS_MAX: usize = 256;

/// Identifies one of the client's connections to a server, from its first message on.
#[derive(Debug, Default)]
pub(super) struct LinkNumber(Option<u64>);

#[derive(Debug)]
struct Origin {
    /// The origin, and whether the messages are for shard channels. Those use another link, so the two kinds can
    /// overtake each other.
    key: (u64, bool),
    /// The link that has delivered the latest message. It repeats nothing, but a message has a frame for each
    /// matching subscription.
    link: u64,
    highest: u64,
    highest_on_earlier_links: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct DuplicateFilter {
    /// Most recently used first.
    origins: VecDeque<Origin>,
    links: u64,
}

impl DuplicateFilter {
    /// Whether a frame may be forwarded. If so, it is recorded.
    pub(super) fn admit(&mut self, link: &mut LinkNumber, id: MessageId, is_sharded: bool) -> bool {
        let link = *link.0.get_or_insert_with(|| {
            self.links += 1;
            self.links
        });
        let key = (id.origin, is_sharded);
        let known = self.origins.iter().position(|it| it.key == key).and_then(|at| self.origins.remove(at));
        let mut origin = known.unwrap_or(Origin { key, link, highest: 0, highest_on_earlier_links: None });
        let limit = if origin.link == link { origin.highest_on_earlier_links } else { Some(origin.highest) };
        let is_new = limit.is_none_or(|limit| id.number > limit);
        if is_new {
            origin =
                Origin { key, link, highest: origin.highest.max(id.number), highest_on_earlier_links: limit };
        }
        self.origins.truncate(ORIGINS_MAX - 1);
        self.origins.push_front(origin);
        is_new
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.origins.capacity() * size_of::<Origin>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_up_to_the_last_of_another_link_are_dropped() {
        let (mut filter, mut links) = (DuplicateFilter::default(), [LinkNumber(None), LinkNumber(None)]);
        for (case, link, origin, number, is_sharded, is_admitted) in [
            ("the first message", 0, 1, 5, false, true),
            ("its second frame", 0, 1, 5, false, true),
            ("out of order on the same link", 0, 1, 4, false, true),
            ("a copy on another link", 1, 1, 5, false, false),
            ("another origin", 1, 2, 0, false, true),
            ("a shard channel", 1, 1, 3, true, true),
            ("a later message", 1, 1, 6, false, true),
            ("a copy after the later message", 1, 1, 5, false, false),
            ("a copy on the first link", 0, 1, 6, false, false),
            ("a second frame after that copy", 1, 1, 6, false, true),
        ] {
            let id = MessageId { origin, number };
            assert_eq!(filter.admit(&mut links[link], id, is_sharded), is_admitted, "{case}");
        }
    }

    #[test]
    fn silent_origins_are_forgotten_first() {
        let (mut filter, mut old, mut new) = (DuplicateFilter::default(), LinkNumber(None), LinkNumber(None));
        for origin in 0..1000 {
            assert!(filter.admit(&mut old, MessageId { origin, number: 0 }, false));
            assert!(!filter.admit(&mut new, MessageId::default(), false));
        }
        assert_eq!(filter.origins.len(), ORIGINS_MAX);
    }
}
