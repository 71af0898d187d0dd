//! Finds the commands of a stock master that a replay would reject, by running each on an empty database. A failure
//! that depends on the data is not found, because the archiver has no copy of it.

use crate::archive::failed_commands::COMMANDS;
use crate::archive::libraries::load_failures;
use crate::base::model::Offset;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::Rng;
use crate::base::stdx::time::{Instant, Now, Wall};
use crate::data::commands::{CommandContext, Effects, Handler};
use crate::data::rdb::{self, VersionCheck};
use crate::data::store::Keyspace;
use crate::server::common::table::{Entry, Run};

/// A larger command is not checked, so that the archiver's memory does not depend on the size of values.
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// BITFIELD would otherwise allocate a string up to its offset.
const STRING_BYTES_MAX: usize = 4096;
/// The errors that a valid command can get from the single empty database, or from `STRING_BYTES_MAX`.
const EXPECTED_ERRORS: [&str; 6] = [
    "ERR no such key",
    "NOGROUP",
    "ERR The XGROUP subcommand requires the key",
    "ERR DB index is out of range",
    "ERR source and destination objects are the same",
    "ERR bit offset",
];

#[derive(Default)]
pub(super) struct Findings {
    /// The name of the last rejected command, and the offset after it.
    pub(super) rejected: Option<(&'static str, Offset)>,
    pub(super) has_library_change: bool,
}

#[derive(Default)]
pub(super) struct CommandCheck {
    /// The arguments of the current command, each with its CRLF.
    bytes: Vec<u8>,
    argument_ends: Vec<usize>,
    is_too_large: bool,
    pub(super) findings: Findings,
}

impl CommandCheck {
    /// Adds the next bytes of an argument.
    pub(super) fn push(&mut self, bytes: &[u8], ends_argument: bool) {
        self.is_too_large |= self.bytes.len() + bytes.len() > COMMAND_BYTES_MAX;
        if !self.is_too_large {
            self.bytes.extend_from_slice(bytes);
            self.argument_ends.extend(ends_argument.then_some(self.bytes.len()));
        }
    }

    pub(super) fn end_command(&mut self, offset: Offset) {
        let mut start = 0;
        let ranges = self.argument_ends.drain(..).map(|end| std::mem::replace(&mut start, end)..end - 2);
        let argv = Vec::from_iter(ranges.map(|range| &self.bytes[range]));
        if let Some(id) = argv.first().and_then(|name| COMMANDS.find(name)) {
            let entry = COMMANDS.entry(id);
            self.findings.has_library_change |= entry.spec.name == "function";
            if !self.is_too_large && !is_accepted(entry, &argv) {
                self.findings.rejected = Some((entry.spec.name, offset));
            }
        }
        self.bytes.clear();
        self.is_too_large = false;
    }
}

fn is_accepted(entry: &Entry, argv: &[&[u8]]) -> bool {
    let has_options = entry.spec.arity.accepts(argv.len() + 1);
    match entry.run {
        _ if !entry.spec.arity.accepts(argv.len()) => false,
        Run::Data(handler) if has_options => runs_on_empty_database(handler, argv),
        _ if entry.spec.name == "function" => libraries_load(argv),
        _ => true,
    }
}

fn runs_on_empty_database(handler: Handler, argv: &[&[u8]]) -> bool {
    let mut context = CommandContext {
        now: Now { mono: Instant::ZERO, wall: Wall(1) },
        keyspace: &mut Keyspace::with_databases(0, 1),
        db: 0,
        rng: &mut Rng::with_seed(0),
        effects: &mut Effects::default(),
        keep_expired: true,
        obeys: true,
        no_touch: true,
        string_bytes_max: STRING_BYTES_MAX,
        in_script: false,
    };
    let mut reply = Vec::new();
    let mut writer = Writer::new(&mut reply, Protocol::Resp2);
    writer.set_current_stream_rules(true);
    let error = handler(&mut context, argv, &mut writer).err().map(|error| error.to_string());
    error.is_none_or(|error| EXPECTED_ERRORS.iter().any(|expected| error.starts_with(expected)))
}

fn libraries_load(argv: &[&[u8]]) -> bool {
    match *argv {
        [_, subcommand, .., source] if subcommand.eq_ignore_ascii_case(b"load") => {
            load_failures([source], None).is_empty()
        }
        [_, subcommand, payload, ..] if subcommand.eq_ignore_ascii_case(b"restore") => {
            rdb::read_functions(payload, VersionCheck::relaxed_if(true))
                .is_ok_and(|sources| load_failures(sources, None).is_empty())
        }
        _ => true,
    }
}
