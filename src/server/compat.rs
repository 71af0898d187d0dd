//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

use crate::base::resp::command::Command;
use crate::base::resp::spec::CommandSpec;
use crate::base::session::acl::catalogue;
use crate::server::{Handler, ServerRow};

/// The spec and handler of a server-level command.
#[derive(Clone, Copy)]
pub struct ServerCommand {
    pub spec: CommandSpec,
    pub handler: Handler,
}

/// Converts tables of rows under `server` to one slice of `ServerCommand`.
macro_rules! commands {
    ($($($module:ident)::+),+) => {{
        const TABLES: &[&[crate::server::ServerRow]] = &[$(crate::server::$($module)::+),+];
        const COUNT: usize = 0 $(+ crate::server::$($module)::+.len())+;
        &crate::server::compat::concat::<COUNT>(TABLES)
    }};
}

const fn concat<const N: usize>(tables: &[&[ServerRow]]) -> [ServerCommand; N] {
    let mut all = [ServerCommand { spec: tables[0][0].command.spec, handler: tables[0][0].handler }; N];
    let (mut at, mut table, mut row) = (0, 0, 0);
    while at < N {
        let ServerRow { command, handler } = &tables[table][row];
        all[at] = ServerCommand { spec: command.spec, handler: *handler };
        (at, row) = (at + 1, row + 1);
        if row == tables[table].len() {
            (table, row) = (table + 1, 0);
        }
    }
    all
}

fn command(name: &str) -> Option<&'static Command> {
    catalogue::find(name).and_then(catalogue::command)
}

#[deprecated = "moved to `server::pipeline::admit`"]
pub mod admit {}

#[deprecated = "moved to `server::persistence::aof`"]
pub mod aof {
    pub use crate::server::persistence::aof::{Aof, AofWriterEvent as Told, State};

    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[&[crate::server::ServerCommand]] =
        &[commands!(engine::aof::REWRITE_ROWS), commands!(engine::aof::WAIT_ROWS)];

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
        pub use crate::server::persistence::aof::rewrite::Rewrites;

        #[deprecated = "the server builds its table from the command rows"]
        pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::aof::REWRITE_ROWS);
    }

    #[deprecated = "moved to `server::persistence::aof::waits`"]
    pub mod waits {
        pub use crate::server::persistence::aof::waits::Waits;

        #[deprecated = "the server builds its table from the command rows"]
        pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::aof::WAIT_ROWS);
    }
}

#[deprecated = "moved to `server::memory::evict`"]
pub mod evict {
    pub use crate::server::memory::evict::{Eviction, Meter};
}

#[deprecated = "`Server::execute_batch` needs no import"]
pub mod execute {}

#[deprecated = "moved to `server::common::gate`"]
pub mod gate {
    pub use crate::server::common::gate::{Durability as Proof, Gate};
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

#[deprecated = "moved to `server::engine::startup`"]
pub mod starting {}

#[deprecated = "moved to `server::metrics::stats`"]
pub mod stats {
    pub use crate::server::metrics::stats::{Calls, Stats};
}

#[deprecated = "moved to `server::common::table`"]
pub mod table {
    pub use crate::server::common::table::{CommandId, Entry, LookupError as Misfit, Run, Table};
}

#[deprecated = "moved to `server::pipeline::transaction`"]
pub mod transaction {
    pub use crate::server::pipeline::transaction::{PendingExec as Rest, Transactions};

    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::transaction::ROWS);
}

pub(super) mod in_admin {
    #[deprecated = "the server keeps this state in its components"]
    #[derive(Debug, Default)]
    pub struct Admin {
        pub slowlog: crate::server::metrics::slowlog::Slowlog,
        pub snapshot: crate::server::persistence::snapshot::Snapshot,
        pub ending: crate::server::admin::shutdown::ShutdownState,
        pub active_expire_off: bool,
        pub process_id: u32,
        pub place: Place,
        pub loaded_keys: u64,
        pub loaded_expired: u64,
        pub cpu_seconds: [f64; 2],
        pub first_thread_seconds: [f64; 2],
    }

    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[&[crate::server::ServerCommand]] = &[commands!(
        engine::admin::ROWS,
        engine::admin::UNSUPPORTED_ROWS,
        engine::commands::SLOWLOG_ROWS,
        engine::commands::LATENCY_ROWS,
        engine::shutdown::ROWS,
        engine::persistence::SNAPSHOT_ROWS
    )];

    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::admin::ProcessInfo as Place;

    #[deprecated = "the command row finds the keys"]
    pub mod keys {
        use crate::base::resp::spec::CommandSpec;
        use crate::server::compat::command;

        pub fn positions(spec: &CommandSpec, argv: &[&[u8]]) -> Vec<usize> {
            match command(spec.name) {
                Some(command) => command.key_positions(argv).collect(),
                None => spec.keys.positions(argv.len()).collect(),
            }
        }

        pub fn stored(name: &str, argv: &[&[u8]]) -> Option<usize> {
            command(name)?.key_positions(argv).nth(1)
        }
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
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::blocking::ROWS);

    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::engine::blocking::OVERRIDES as INSTEAD;

    pub use crate::server::engine::blocking::OVERRIDES;
}

pub(super) mod in_migrate {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::moves::MIGRATE_ROWS);

    #[deprecated = "the command row finds the keys"]
    pub fn key_positions(argv: &[&[u8]]) -> Vec<usize> {
        crate::server::engine::moves::MIGRATE_ROWS[0].command.key_positions(argv).collect()
    }

    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::migrate::{MigrateRequest as Errand, MigrateTransport as Carrier};
}

#[deprecated = "moved to `server::pipeline::notify`"]
pub mod notify {
    pub use crate::data::commands::notify::{Event, ExecutedWrite as Happened};

    use crate::data::commands::notify::Events;

    impl<'a> Happened<'a> {
        /// Emits the command's events and returns whether its row declares any.
        #[doc(hidden)]
        pub fn events(&self, exists: &dyn Fn(usize, &[u8]) -> bool, emit: &mut dyn FnMut(Event<'a>)) -> bool {
            let Some(row) = crate::data::commands::find(self.name.as_bytes()) else { return false };
            Events { write: self, exists, sink: emit }.apply(row.notify)
        }
    }
}

pub(super) mod in_pipeline {
    #[deprecated = "`Server::execute_batch` needs no import"]
    pub mod execute {}
}

pub(super) mod in_replication {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[&[crate::server::ServerCommand]] = &[
        commands!(engine::replication::ROWS),
        commands!(engine::replication::FAILOVER_ROWS),
        commands!(engine::supervision::ROWS),
    ];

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

pub(super) mod in_replication_stream {
    use crate::base::model::{Offset, ReplId};
    use crate::base::stdx::block::{Block, BlockSlice};
    use crate::base::stdx::buffer::{BufferCounter, BufferKind};
    use crate::server::replication::backlog::{BLOCK_BYTES, Backlog};
    use crate::server::replication::replica::{OutputLimit, Replica};
    use crate::server::replication::replicas::Replicas;
    use crate::server::replication::stream::Stream;
    use bytes::Bytes;

    #[deprecated = "the server shares the backlog's blocks instead of copying them"]
    #[derive(Debug, PartialEq, Eq)]
    pub enum Resume {
        Continue(Vec<u8>),
        Full,
    }

    impl Stream {
        #[deprecated = "the server counts all its buffers together"]
        pub fn new(replid: ReplId, backlog_bytes: usize) -> Self {
            Stream::counted_in(BufferCounter::default(), replid, backlog_bytes)
        }

        #[deprecated = "the server counts all its buffers together"]
        pub fn transit_bytes(&self) -> usize {
            self.buffers().bytes_of(BufferKind::Stream).saturating_sub(self.backlog_used())
        }

        #[deprecated = "the server shares the backlog's blocks instead of copying them"]
        pub fn take_fresh(&mut self) -> Bytes {
            let mut bytes = Vec::new();
            self.send_fresh(|slice| bytes.extend_from_slice(&slice));
            bytes.into()
        }

        #[deprecated = "the server shares the backlog's blocks instead of copying them"]
        pub fn resume(&self, replid: &str, wanted: Offset) -> Resume {
            let missed =
                self.resume_offset(replid, wanted).and_then(|offset| self.backlog()?.copy_after(offset));
            missed.map_or(Resume::Full, Resume::Continue)
        }
    }

    impl Backlog {
        #[deprecated = "the stream manages its backlog"]
        pub fn new(bytes_max: usize, end: Offset) -> Self {
            Backlog::starting_at(end, bytes_max, BufferCounter::default())
        }

        #[deprecated = "the stream manages its backlog"]
        pub fn append(&mut self, bytes: &[u8]) {
            self.write(bytes);
            self.trim(self.end());
        }

        #[deprecated = "the stream manages its backlog"]
        pub fn resize(&mut self, bytes_max: usize) {
            self.set_bytes_max(bytes_max);
            self.trim(self.end());
        }

        #[deprecated = "the server shares the backlog's blocks instead of copying them"]
        pub fn since(&self, offset: Offset) -> Option<Vec<u8>> {
            self.copy_after(offset)
        }
    }

    impl Replica {
        #[deprecated = "the server sends slices of the backlog's blocks"]
        pub fn stream(&mut self, bytes: &Bytes, limit: &OutputLimit) {
            copy_to_blocks(bytes).for_each(|slice| self.forward(&slice, limit));
        }
    }

    impl Replicas {
        #[deprecated = "the server sends slices of the backlog's blocks"]
        pub fn stream(&mut self, bytes: &Bytes, limit: &OutputLimit) {
            copy_to_blocks(bytes).for_each(|slice| self.forward(&slice, limit));
        }
    }

    impl BufferCounter {
        #[deprecated = "the server counts its buffers by kind"]
        pub fn carry(&self, bytes: Vec<u8>) -> Bytes {
            self.buffer(BufferKind::Snapshot, bytes).freeze()
        }
    }

    fn copy_to_blocks(bytes: &[u8]) -> impl Iterator<Item = BlockSlice> {
        bytes.chunks(BLOCK_BYTES).map(|part| {
            let mut block = Block::new(&BufferCounter::default(), BufferKind::Stream, part.len());
            block.try_append(part);
            block.slice_from(0)
        })
    }
}

pub(super) mod in_script {
    #[deprecated = "the server passes scripts their arguments on the Lua stack"]
    pub struct Call {
        pub kind: crate::server::script::Kind,
        pub name: String,
        pub function: mlua::Function,
        pub args: mlua::MultiValue,
        pub flags: crate::server::script::Flags,
        pub read_only: bool,
    }

    #[deprecated = "moved to `server::pipeline::capture`"]
    pub use crate::server::pipeline::capture::{Capture, Captured, TO_REPLICAS};

    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::scripts::ROWS);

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

    #[deprecated = "the command row has these flags"]
    pub mod manners {
        use crate::base::resp::spec::{ALLOW_BUSY, Flags, MAY_REPLICATE, NO_SCRIPT, PUBSUB};
        use crate::server::compat::command;
        use crate::server::pipeline::admit::is_allowed_while_busy;

        pub fn flags_of(name: &str) -> Flags {
            let flags = command(name).map_or(0, |command| command.spec.flags);
            flags & (NO_SCRIPT | ALLOW_BUSY | if flags & PUBSUB != 0 { MAY_REPLICATE } else { 0 })
        }

        pub fn is_answered_while_busy(name: &str, flags: Flags, argv: &[&[u8]]) -> bool {
            command(name)
                .map_or(flags & ALLOW_BUSY != 0, |command| is_allowed_while_busy(command, flags, argv))
        }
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
    pub use crate::server::supervision::state::{AssignedRole as Told, LeaseSource as VouchedBy};
}

pub(super) mod in_supervised_record {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::server::supervision::state::record::AssignedRole as Told;
}

pub(super) mod in_function {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::scripts::FUNCTION_ROWS);
}

pub(super) mod in_replication_commands {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::replication::ROWS);
}

pub(super) mod in_replication_failover {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::replication::FAILOVER_ROWS);
}

pub(super) mod in_supervised_commands {
    #[deprecated = "the server builds its table from the command rows"]
    pub const COMMANDS: &[crate::server::ServerCommand] = commands!(engine::supervision::ROWS);
}

#[deprecated = "moved to `server::common`"]
pub use crate::server::common as shared;

#[deprecated = "moved to `server::supervision::state`"]
pub use crate::server::supervision::state as supervised;
