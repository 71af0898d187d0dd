//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::session::{GateDecision as Passage, PortCallbacks as PortFacts};

#[deprecated = "moved to `session::auth_throttle`"]
pub mod guesses {
    pub use crate::session::auth_throttle::{AuthThrottle as Guesses, BURST};
}

pub(super) mod in_auth {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::session::auth::AuthResult as Answer;
}

pub(super) mod in_hub {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::session::hub::PortCallbacks as PortFacts;
}

pub(super) mod in_subscribe {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::session::subscribe::{
        is_allowed_while_subscribed as may_listener_ask, subscribe_mode_error as refusal_to_listener,
    };
}

pub(super) mod in_turn {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::session::turn::GateDecision as Passage;
}
