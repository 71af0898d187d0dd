//! The kinds of blocking commands, and how each maps to its non-blocking counterpart.

use crate::base::resp::{Argv, Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::data::commands::stream::read;
use crate::data::commands::{CommandError, Handler};
use crate::server::common::table::{Run, Table};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// BLPOP, BRPOP: `[key, value]`.
    Pop(&'static str),
    /// BZPOPMIN, BZPOPMAX: `[key, member, score]`.
    ZPop(&'static str),
    /// BLMPOP, BZMPOP: the reply of the non-blocking command.
    Many(&'static str),
    /// BLMOVE, BRPOPLPUSH: the reply of LMOVE. The null reply is a null bulk string.
    Move,
    /// XREAD, XREADGROUP: reading removes no entries, so later waiters are tried too.
    Read { group: bool },
}

impl Kind {
    pub(super) fn is_read(self) -> bool {
        matches!(self, Kind::Read { .. })
    }

    /// The handler of the non-blocking command.
    pub(crate) fn handler(self, table: &Table) -> Option<Handler> {
        let name = match self {
            Kind::Read { group: true } => return Some(read::xreadgroup),
            Kind::Read { group: false } => return Some(read::xread),
            Kind::Pop(name) | Kind::ZPop(name) | Kind::Many(name) => name,
            Kind::Move => "LMOVE",
        };
        match table.entry(table.find(name.as_bytes())?).run {
            Run::Data(handler) => Some(handler),
            _ => None,
        }
    }

    /// Tries the command without blocking. `run` runs the non-blocking command and returns whether it changed data.
    /// Returns whether there was data. If not, no reply is written.
    pub(crate) fn attempt(
        self,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
        mut run: impl FnMut(&[&[u8]], &mut Writer<'_>) -> Result<bool, CommandError>,
    ) -> Result<bool, CommandError> {
        let (last, mut reply) = (argv.len() - 1, Vec::new());
        let args = match self {
            Kind::Pop(name) | Kind::ZPop(name) => {
                for &key in &argv[1..last] {
                    reply.clear();
                    if run(&[name.as_bytes(), key], &mut Writer::new(&mut reply, out.protocol()))? {
                        // `*2 member score` becomes `*3 key member score`.
                        let pair = reply.strip_prefix(b"*2\r\n");
                        out.array(if pair.is_some() { 3 } else { 2 });
                        out.bulk(key);
                        out.raw(pair.unwrap_or(&reply));
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            Kind::Read { .. } => {
                run(argv, &mut Writer::new(&mut reply, out.protocol()))?;
                let null: &[u8] = if out.protocol() == Protocol::Resp3 { b"_\r\n" } else { b"*-1\r\n" };
                let found = reply != null;
                if found {
                    out.raw(&reply);
                }
                return Ok(found);
            }
            Kind::Many(name) => {
                let mut args: Argv<'_> = argv[1..].into();
                args[0] = name.as_bytes();
                args
            }
            Kind::Move => {
                let mut args: Argv<'_> = argv[..last].into();
                args[0] = b"LMOVE";
                if args.len() == 3 {
                    args.extend([&b"RIGHT"[..], b"LEFT"]);
                }
                args
            }
        };
        let mark = out.len();
        let result = run(&args, out);
        if !matches!(result, Ok(true)) {
            out.truncate(mark);
        }
        result
    }

    /// The command that runs when `key` has woken its client. Current Redis repeats the whole command. In the forms of
    /// Redis 7.0 a pop names only `key`, but a stream read is whole too, or a reader with `$` would miss entries.
    pub(crate) fn retry_argv<'a>(
        self,
        argv: &'a [Box<[u8]>],
        key: &'a [u8],
        has_latest_forms: bool,
    ) -> Argv<'a> {
        let from = |at: usize| argv[at..].iter().map(|word| &**word);
        match self {
            Kind::Pop(_) | Kind::ZPop(_) if !has_latest_forms => {
                [&argv[0], key, &argv[argv.len() - 1]].into_iter().collect()
            }
            Kind::Many(_) if !has_latest_forms => {
                let count = parse_i64(&argv[2]).map_or(0, |count| count as usize);
                [&*argv[0], &argv[1], b"1", key].into_iter().chain(from(3 + count)).collect()
            }
            _ => from(0).collect(),
        }
    }

    /// The reply when there is no data and the command may not block.
    pub(crate) fn write_null(self, out: &mut Writer<'_>) {
        if self == Kind::Move { out.null() } else { out.null_array() }
    }
}
