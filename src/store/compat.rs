//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::store::{ElementBytes as Word, PlaceHint as Seen};

#[deprecated = "moved to `store::cow`"]
pub mod loan {
    pub use crate::store::cow::{CowCell as Lendable, CowView as Loan, Retained};
}

pub(super) mod in_access {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::store::access::{AccessClock as Ages, KeyUsage as Used};
}

pub(super) mod in_hyperloglog {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::store::hyperloglog::{has_valid_header as is_one, invalidate_cache as forget_cached};
}

pub(super) mod in_packed {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::store::packed::ElementBytes as Word;
}

pub(super) mod in_table {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::store::table::CowEntry as Lent;
}
