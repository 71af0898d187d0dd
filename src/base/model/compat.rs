//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `base::model::lease`"]
pub mod vouching {
    pub use crate::base::model::lease::{
        ack_validity as of_replicas, allows_on_demand_lease as may_be_on_call,
        lease_request_threshold as notice,
    };
}

pub(super) mod in_incident {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::model::incident::{LossReport as Receipt, format_byte_count as bytes_of};
}

pub(super) mod in_problem {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::model::event_pairs::ProblemTransition as Turn;
}

pub(super) mod in_webhook {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::model::webhook::{
        DEAD_LETTERS_MAX as DEAD_MAX, REASON_BYTES_MAX as WHY_BYTES_MAX, WebhookAssignment as Office,
    };
}

#[deprecated = "moved to `base::model::event_pairs`"]
pub use crate::base::model::event_pairs as problem;
