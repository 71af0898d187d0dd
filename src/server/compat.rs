//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

#[deprecated = "moved to `server::pipeline::admit`"]
pub mod admit {}

#[deprecated = "moved to `server::persistence::aof`"]
pub mod aof {
    pub use crate::server::persistence::aof::{Aof, AofWriterEvent as Told, COMMANDS, State};

    #[deprecated = "moved to `server::persistence::aof::base`"]
    pub mod base {
        pub use crate::server::persistence::aof::base::{CommandWriter, FileWriter};
    }

    #[deprecated = "moved to `server::persistence::aof::feed`"]
    pub mod feed {}

    #[deprecated = "moved to `server::persistence::aof::queue`"]
    pub mod queue {
        pub use crate::server::persistence::aof::queue::{Item, Policy, Queue};
    }

    #[deprecated = "moved to `server::persistence::aof::replay`"]
    pub mod replay {
        pub use crate::server::persistence::aof::replay::{End, Replay, ReplayFault};
    }

    #[deprecated = "moved to `server::persistence::aof::report`"]
    pub mod report {}

    #[deprecated = "moved to `server::persistence::aof::rewrite`"]
    pub mod rewrite {
        pub use crate::server::persistence::aof::rewrite::{COMMANDS, Rewrites};
    }

    #[deprecated = "moved to `server::persistence::aof::waits`"]
    pub mod waits {
        pub use crate::server::persistence::aof::waits::{COMMANDS, Waits};
    }
}

#[deprecated = "moved to `server::memory::evict`"]
pub mod evict {
    pub use crate::server::memory::evict::{Eviction, Meter};
}

#[deprecated = "moved to `server::pipeline::execute`"]
pub mod execute {}

#[deprecated = "moved to `server::pipeline::gate`"]
pub mod gate {
    pub use crate::server::pipeline::gate::{Durability as Proof, Gate};
}

#[deprecated = "moved to `server::metrics::latency`"]
pub mod latency {
    pub use crate::server::metrics::latency::{Histogram, Latency, Series};
}

#[deprecated = "moved to `server::persistence::loading`"]
pub mod loading {
    pub use crate::server::persistence::loading::{Loading, Progress};
}

#[deprecated = "moved to `server::metrics::monitor`"]
pub mod monitor {
    pub use crate::server::metrics::monitor::Monitors;
}

#[deprecated = "moved to `server::pipeline::permissions`"]
pub mod permissions {}

#[deprecated = "moved to `server::pipeline::propagate`"]
pub mod propagate {
    pub use crate::server::pipeline::propagate::Propagation;
}

#[deprecated = "moved to `server::pipeline::renames`"]
pub mod renames {
    pub use crate::server::pipeline::renames::Renames;
}

#[deprecated = "moved to `server::persistence::startup`"]
pub mod starting {}

#[deprecated = "moved to `server::metrics::stats`"]
pub mod stats {
    pub use crate::server::metrics::stats::{Calls, Stats};
}

#[deprecated = "moved to `server::pipeline::table`"]
pub mod table {
    pub use crate::server::pipeline::table::{CommandId, Entry, LookupError as Misfit, Run, Table};
}

#[deprecated = "moved to `server::pipeline::transaction`"]
pub mod transaction {
    pub use crate::server::pipeline::transaction::{COMMANDS, PendingExec as Rest, Transactions};
}

pub(super) mod in_admin {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::admin::ProcessInfo as Place;

    #[deprecated = "moved to `server::pipeline::key_spec`"]
    pub mod keys {
        pub use crate::server::pipeline::key_spec::{positions, stored};
    }

    #[deprecated = "moved to `server::metrics::slowlog`"]
    pub mod slowlog {
        pub use crate::server::metrics::slowlog::{Entry, Slowlog};
    }

    #[deprecated = "moved to `server::persistence::snapshot`"]
    pub mod snapshot {
        pub use crate::server::persistence::snapshot::Snapshot;
    }
}

pub(super) mod in_admin_config {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::admin::config::ConfigApplier as Surroundings;
}

pub(super) mod in_admin_shutdown {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::admin::shutdown::ShutdownState as Ending;
}

pub(super) mod in_blocking {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::blocking::OVERRIDES as INSTEAD;
}

pub(super) mod in_migrate {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::migrate::{MigrateRequest as Errand, MigrateTransport as Carrier};
}

pub(super) mod in_notify {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::notify::ExecutedWrite as Happened;
}

pub(super) mod in_replication {

    #[deprecated = "moved to `server::replication::snapshot_receiver`"]
    pub mod arrival {
        pub use crate::server::replication::snapshot_receiver::{
            ReceivedChunk as Took, SnapshotFraming as Form, SnapshotReceiver as Arrival,
        };
    }

    #[deprecated = "moved to `server::replication::rdb_transfer`"]
    pub mod image {
        pub use crate::server::replication::rdb_transfer::{MARK_BYTES, SyncSnapshot as Image};
    }
}

pub(super) mod in_replication_handshake {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::replication::handshake::HandshakeParams as Terms;
}

pub(super) mod in_replication_replicas {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::replication::replicas::ReplicaDisconnect as Cut;
}

pub(super) mod in_script {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::script::Sandbox as World;

    #[deprecated = "moved to `server::script::lua::libraries`"]
    pub mod libraries {
        pub use crate::server::script::lua::libraries::install;

        #[deprecated = "moved to `server::script::lua::libraries::native`"]
        pub mod native {
            pub use crate::server::script::lua::libraries::native::{
                Arguments, Failure, argument, failing, function, message, text_at, to_signed, type_name,
            };
        }
    }

    #[deprecated = "moved to `server::script::channel`"]
    pub mod link {
        pub use crate::server::script::channel::{
            Link, ScriptRequest as Ask, ScriptResponse as Answer, ScriptYielder as Voice,
        };
    }

    #[deprecated = "moved to `server::script::flags`"]
    pub mod manners {
        pub use crate::server::script::flags::{flags_of, is_allowed_while_busy as is_answered_while_busy};
    }

    #[deprecated = "moved to `server::script::lua`"]
    pub mod native {
        pub use crate::server::script::lua::{
            ReadonlyProxies as Faces, guard, list, nonexistent_global, patch, raising, reset_hook, set_hook,
            set_lists, text_of, with_error_location as placed,
        };
    }
}

pub(super) mod in_supervised {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::supervised::{AssignedRole as Told, LeaseSource as VouchedBy};
}

pub(super) mod in_supervised_record {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::supervised::record::AssignedRole as Told;
}
