//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "use the name that this alias refers to"]
pub use crate::sentinel::{FailoverRequest as Wish, InjectedBugs as Bugs};

#[deprecated = "moved to `sentinel::fleet::command`"]
pub mod command {
    pub use crate::sentinel::fleet::command::Command;
}

#[deprecated = "moved to `sentinel::ledger::decision`"]
pub mod decision {
    pub use crate::sentinel::ledger::decision::{
        AbortKind, BadEntry, Cause, Decision, ENTRY_BYTES_MAX, Entry, LOG_VERSION, Stage,
        WebhookRequest as WebhookWish,
    };
}

#[deprecated = "moved to `sentinel::hooks::queue`"]
pub mod errands {
    pub use crate::sentinel::hooks::queue::{
        Action, Done, Ending, HookQueue as Errands, Input, Job, JobId, ScriptTimers as Pace, State,
    };
}

#[deprecated = "moved to `sentinel::ledger::settings::fleet`"]
pub mod fleet_settings {
    pub use crate::sentinel::ledger::settings::fleet::{
        BLAST_RADIUS, FleetSettings, RESOLVE_HOSTNAMES, TIMERS, Timer, percent, timer, yes_no,
    };
}

#[deprecated = "moved to `sentinel::fleet::bootstrap`"]
pub mod founding {
    pub use crate::sentinel::fleet::bootstrap::{
        ASK_EVERY, Action, Bootstrap as Founding, BootstrapPeer as Founder, BootstrapState as Kept, FILE,
        Input, Stage, Statement,
    };

    #[deprecated = "moved to `sentinel::fleet::bootstrap::hello`"]
    pub mod hello {
        pub use crate::sentinel::fleet::bootstrap::hello::{address, line};
    }

    #[deprecated = "moved to `sentinel::fleet::bootstrap::statement`"]
    pub mod statement {
        pub use crate::sentinel::fleet::bootstrap::statement::{BYTES_MAX, Stage, Statement, VERSION};
    }
}

#[deprecated = "moved to `sentinel::fleet::membership`"]
pub mod members {
    pub use crate::sentinel::fleet::membership::PeerCommand;
}

#[deprecated = "moved to `sentinel::ledger`"]
pub mod min_replicas {
    pub use crate::sentinel::ledger::MinReplicas;
}

#[deprecated = "moved to `sentinel::ledger::settings::node`"]
pub mod own_settings {
    pub use crate::sentinel::ledger::settings::node::{OwnSettings, is_valid as fits};
}

#[deprecated = "moved to `sentinel::fleet::peer`"]
pub mod peer {
    pub use crate::sentinel::fleet::peer::{PeerMessage, View};
}

#[deprecated = "moved to `sentinel::fleet::peer::codec`"]
pub mod peer_codec {
    pub use crate::sentinel::fleet::peer::codec::{MAX_FRAME, decode, encode};
}

#[deprecated = "moved to `sentinel::ledger::policy`"]
pub mod policy {
    pub use crate::sentinel::ledger::policy::{
        Guard, OWNER_BYTES_MAX, PAUSE_S_MAX, PolicyCommand, PolicyDecision, REASON_BYTES_MAX,
    };
}

#[deprecated = "moved to `sentinel::monitor::instances`"]
pub mod registry {
    pub use crate::sentinel::monitor::instances::{
        Instance, Link, PendingRequest as Asked, PingError as Complaint, Registry,
    };
}

#[deprecated = "moved to `sentinel::monitor::request`"]
pub mod request {
    pub use crate::sentinel::monitor::request::{Request, RequestId};
}

#[deprecated = "moved to `sentinel::hooks::job`"]
pub mod scripts {
    pub use crate::sentinel::hooks::job::{HookJob as Errand, Purpose, Script};
}

#[deprecated = "moved to `sentinel::ledger::settings::group`"]
pub mod settings {
    pub use crate::sentinel::ledger::settings::group::{
        ROWS, Row, SettingError, Settings, event_text as told, mode_name,
    };
}

#[deprecated = "moved to `sentinel::fleet::command::failover_args`"]
pub mod wish {
    pub use crate::sentinel::fleet::command::failover_args::{FailoverRequest as Wish, Switchover};
}

pub(super) mod in_ledger {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::sentinel::ledger::refusal_summary as gist;
}

pub(super) mod in_ledger_webhooks {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::sentinel::ledger::webhooks::WebhookState as Care;
}

pub(super) mod in_api {
    #[deprecated = "renamed to `ApiSnapshot`"]
    pub use crate::sentinel::api::facts::ApiSnapshot as Facts;
}
