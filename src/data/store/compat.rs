//! Deprecated aliases for public items that were moved or renamed after their release.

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
