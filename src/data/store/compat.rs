//! Deprecated aliases for public items that were moved, renamed or replaced after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::data::store::{ElementBytes as Word, PlaceHint as Seen};

#[deprecated = "moved to `data::store::cow`"]
pub mod loan {
    pub use crate::data::store::cow::{CowCell as Lendable, CowView as Loan, Retained};
}

pub(super) mod in_access {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::data::store::access::{AccessClock as Ages, KeyUsage as Used};
}

/// Released methods return references to standard B-trees, which consumer groups no longer use.
pub(super) mod in_group {
    use crate::data::store::stream::group::{ConsumerId, Group, Pending};
    use crate::data::store::{Stream, StreamId};
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::OnceLock;

    #[deprecated = "a copy of a consumer's state, which only deprecated methods return"]
    #[derive(Clone, PartialEq)]
    pub struct Consumer {
        pub name: Box<[u8]>,
        pub seen_at_ms: u64,
        pub active_at_ms: i64,
        pub pending: BTreeSet<StreamId>,
    }

    pub(in crate::data::store) type GroupsByName = BTreeMap<Box<[u8]>, Group>;

    pub(in crate::data::store) struct GroupTrees {
        pending: BTreeMap<StreamId, Pending>,
        consumers: BTreeMap<Box<[u8]>, Consumer>,
    }

    /// A copy that the first deprecated call makes, and that the owner clears when it changes. Cloning and comparing
    /// ignore it.
    pub(in crate::data::store) struct CopyOnRead<T>(OnceLock<Box<T>>);

    impl<T> CopyOnRead<T> {
        pub(in crate::data::store) const fn new() -> Self {
            CopyOnRead(OnceLock::new())
        }

        #[inline]
        pub(in crate::data::store) fn clear(&mut self) {
            self.0.take();
        }

        fn get(&self, copy: impl FnOnce() -> T) -> &T {
            self.0.get_or_init(|| Box::new(copy()))
        }
    }

    impl<T> Default for CopyOnRead<T> {
        fn default() -> Self {
            CopyOnRead::new()
        }
    }

    impl<T> Clone for CopyOnRead<T> {
        fn clone(&self) -> Self {
            CopyOnRead::new()
        }
    }

    impl<T> PartialEq for CopyOnRead<T> {
        fn eq(&self, _: &Self) -> bool {
            true
        }
    }

    impl Stream {
        #[deprecated = "copies all groups after each change; use `Stream::group`"]
        pub fn groups(&self) -> &BTreeMap<Box<[u8]>, Group> {
            let groups = self.consumer_groups().iter();
            self.group_tree()
                .get(|| groups.map(|(name, group)| (name.as_slice().into(), group.clone())).collect())
        }
    }

    impl Group {
        fn trees(&self) -> &GroupTrees {
            let consumers = self.consumer_states().map(|state| Consumer {
                name: state.name.as_slice().into(),
                seen_at_ms: state.seen_at_ms,
                active_at_ms: state.active_at_ms,
                pending: state.pending.keys().copied().collect(),
            });
            self.trees.get(|| GroupTrees {
                pending: self.pending_entries().iter().map(|(&id, &pending)| (id, pending)).collect(),
                consumers: consumers.map(|consumer| (consumer.name.clone(), consumer)).collect(),
            })
        }

        #[deprecated = "copies the group after each change"]
        pub fn pending(&self) -> &BTreeMap<StreamId, Pending> {
            &self.trees().pending
        }

        #[deprecated = "copies the group after each change"]
        pub fn consumer(&self, id: ConsumerId) -> Option<&Consumer> {
            self.trees().consumers.get(self.consumer_state(id)?.name.as_slice())
        }

        #[deprecated = "copies the group after each change"]
        pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
            self.trees().consumers.values()
        }
    }

    #[test]
    fn released_methods_see_every_change() {
        let (mut stream, id) = (Stream::default(), StreamId::new(1, 0));
        assert!(stream.groups().is_empty() && stream.add_group(b"group", Group::default()));
        let counts = |stream: &Stream| {
            [&stream.groups()[&b"group"[..]], stream.group(b"group").unwrap()].map(|group| {
                let owned = group.consumer(0).map(|consumer| consumer.pending.len());
                (group.consumers().count(), group.pending().len(), owned)
            })
        };
        assert_eq!(counts(&stream), [(0, 0, None); 2]);
        let (consumer, _) = stream.group_mut(b"group").unwrap().meet(b"worker", 1);
        assert_eq!(counts(&stream), [(1, 0, Some(0)); 2]);
        stream
            .group_mut(b"group")
            .unwrap()
            .assign(id, Pending { consumer, delivered_at_ms: 1, deliveries: 1 });
        assert_eq!(counts(&stream), [(1, 1, Some(1)); 2]);
        assert!(stream.group_mut(b"group").unwrap().acknowledge(id));
        assert_eq!(counts(&stream), [(1, 0, Some(0)); 2]);
        assert_eq!(stream.group_mut(b"group").unwrap().remove_consumer(b"worker"), Some(0));
        assert_eq!(counts(&stream), [(0, 0, None); 2]);
    }
}

pub(super) mod in_hyperloglog {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::data::store::hyperloglog::{
        has_valid_header as is_one, invalidate_cache as forget_cached,
    };
}

pub(super) mod in_packed {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::data::store::packed::ElementBytes as Word;
}

pub(super) mod in_table {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::data::store::table::CowEntry as Lent;
}

#[deprecated = "moved to `data::store::stream::group`"]
pub use crate::data::store::stream::group as stream_group;

#[deprecated = "moved to `data::store::stream::id`"]
pub use crate::data::store::stream::id as stream_id;

#[deprecated = "moved to `data::store::stream::idempotence`"]
pub use crate::data::store::stream::idempotence as stream_idempotence;

#[deprecated = "moved to `data::store::stream::node`"]
pub use crate::data::store::stream::node as stream_node;

#[deprecated = "moved to `data::store::stream::nodes`"]
pub use crate::data::store::stream::nodes as stream_nodes;
