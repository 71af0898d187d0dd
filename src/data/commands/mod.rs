//! Data commands. A handler takes `(ctx, argv, reply)` and records its side effects in `Effects`. Each
//! command family has one module, which ends with its command table rows (see `base::resp::command`). Handlers do
//! not depend on connections, replication roles or files.

mod access;
mod algebra;
mod args;
mod bitfield;
mod bitmap;
pub(crate) mod effects;
mod expire;
pub(crate) mod flush;
mod generic;
mod geo;
mod geo_search;
mod hash_access;
mod hash_expiry;
mod hashes;
mod hyperloglog;
mod increx;
mod lcs;
mod list_search;
pub(crate) mod lists;
mod long_double;
pub(crate) mod notify;
mod object;
pub(crate) mod rebuild;
mod sample;
pub(crate) mod scan;
mod scan_cursor;
mod serialize;
mod set_algebra;
mod sets;
mod sort;
pub(crate) mod stream;
mod string_compare;
mod string_options;
mod string_range;
mod strings;
mod zset_algebra;
mod zset_range;
pub(crate) mod zsets;

use crate::base::resp::Writer;
use crate::base::resp::command::Command;
use crate::base::resp::spec::CommandSpec;
use crate::base::stdx::Rng;
use crate::base::stdx::time::Now;
pub(crate) use args::cursor as parse_scan_cursor;
pub use effects::{Effects, Propagate};
use notify::Notify;
use std::sync::OnceLock;

/// Context for executing one command, either standalone or inside an EXEC.
pub struct CommandContext<'a> {
    pub now: Now,
    pub keyspace: &'a mut crate::data::store::Keyspace,
    /// The selected database.
    pub db: usize,
    pub rng: &'a mut Rng,
    pub effects: &'a mut Effects,
    /// Set on a replica, where an expired key is hidden but kept until the master sends DEL.
    pub keep_expired: bool,
    /// The command comes from the master or the AOF and must have the same effect as it had originally.
    pub obeys: bool,
    /// `CLIENT NO-TOUCH`: the command does not update key access times.
    pub no_touch: bool,
    /// `proto-max-bulk-len`: the maximum length of a string that a command may create.
    pub string_bytes_max: usize,
    /// The command was called by a script, so its reply must be deterministic.
    pub in_script: bool,
}

/// Executes a command and writes one reply. On error the partial reply is discarded, and the handler must not
/// have changed any data.
pub(crate) type Handler = fn(&mut CommandContext<'_>, &[&[u8]], &mut Writer<'_>) -> Result<(), CommandError>;

/// A command table row: the metadata, handler and keyspace events of a data command.
pub(crate) struct DataRow {
    pub command: Command,
    pub handler: Handler,
    pub notify: Notify,
}

impl Command {
    /// Completes the row of a data command.
    const fn data(self, handler: Handler) -> DataRow {
        DataRow { command: self, handler, notify: Notify::KeysModified }
    }
}

impl DataRow {
    /// Declares the keyspace events of a write.
    const fn notify(self, notify: Notify) -> Self {
        DataRow { notify, ..self }
    }
}

/// The spec and handler of a data command, for running it without a server.
#[derive(Clone, Copy)]
pub struct DataCommand {
    pub spec: CommandSpec,
    pub handler: Handler,
}

/// Errors shared by several commands, with the exact texts of Redis 7.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    #[error("ERR syntax error")]
    Syntax,
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    #[error("ERR value is not a valid float")]
    NotFloat,
    #[error("ERR no such key")]
    NoSuchKey,
    #[error("ERR index out of range")]
    IndexOutOfRange,
    #[error("ERR value is out of range, must be positive")]
    NotPositive,
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(String),
    /// Code and text, as `ERR ...`.
    #[error("{0}")]
    Text(String),
}

impl From<&'static str> for CommandError {
    fn from(text: &'static str) -> Self {
        CommandError::Text(text.to_owned())
    }
}

/// Return type of a handler.
pub(crate) type CommandResult = Result<(), CommandError>;

/// The rows of each family, in the order of the COMMAND reply.
static FAMILIES: &[&[DataRow]] = &[
    strings::ROWS,
    string_compare::ROWS,
    increx::ROWS,
    string_range::ROWS,
    lcs::ROWS,
    bitmap::ROWS,
    bitfield::ROWS,
    hyperloglog::ROWS,
    generic::ROWS,
    flush::ROWS,
    expire::ROWS,
    object::ROWS,
    scan::ROWS,
    sort::ROWS,
    serialize::ROWS,
    lists::ROWS,
    list_search::ROWS,
    hashes::ROWS,
    hash_expiry::ROWS,
    sets::ROWS,
    set_algebra::ROWS,
    zsets::ROWS,
    zset_range::ROWS,
    zset_algebra::ROWS,
    geo::ROWS,
    geo_search::ROWS,
    stream::ROWS,
    stream::range::ROWS,
    stream::read::ROWS,
    stream::groups::ROWS,
    stream::claims::ROWS,
    stream::pending::ROWS,
    stream::info::ROWS,
    stream::delete::ROWS,
    stream::release::ROWS,
    stream::idempotence::ROWS,
];

pub(crate) fn rows() -> impl Iterator<Item = &'static DataRow> {
    FAMILIES.iter().copied().flatten()
}

/// Case-insensitive linear search. The server's table has the fast lookup.
pub(crate) fn find(name: &[u8]) -> Option<&'static DataRow> {
    rows().find(|row| name.eq_ignore_ascii_case(row.command.spec.name.as_bytes()))
}

/// The data commands of each family.
pub fn families() -> &'static [&'static [DataCommand]] {
    static COMMANDS: OnceLock<Vec<&[DataCommand]>> = OnceLock::new();
    let command = |row: &DataRow| DataCommand { spec: row.command.spec, handler: row.handler };
    COMMANDS.get_or_init(|| {
        FAMILIES.iter().map(|rows| &*rows.iter().map(command).collect::<Vec<_>>().leak()).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_unique_and_lowercase() {
        let mut names: Vec<&str> =
            families().iter().flat_map(|rows| rows.iter()).map(|c| c.spec.name).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
        let plain = |b: u8| b.is_ascii_lowercase() || b"_-".contains(&b);
        assert!(names.iter().all(|name| name.bytes().all(plain)));
    }
}
