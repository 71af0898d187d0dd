//! MAXLEN, MINID, LIMIT and the other options shared by XADD and XTRIM, and trimming with DELREF and ACKED.

use super::delete::{References, push_id_commands};
use super::idempotence::IdempotenceOption;
use super::ids;
use crate::data::commands::CommandError;
use crate::data::commands::args::{int, is, owned};
use crate::data::store::StreamId;
use crate::data::store::stream::{Keep, Stream, Trim};

pub(in crate::data::commands) const EXPLICIT_ID: &str =
    "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs";

/// As MAXDELETEDID of an XSETID from the master or the AOF, resets the maximum deleted ID. Redis reads it as 0-0,
/// which means no change, and has no way to reset it.
pub(crate) const NO_DELETED_ID: &[u8] = b"0-00";

/// Default LIMIT: 100 nodes' worth of entries, bounded as in Redis.
fn default_limit(node_entries: usize) -> u64 {
    match (node_entries as u64).saturating_mul(100) {
        0 => 10_000,
        limit => limit.min(1_000_000),
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options<'a> {
    pub trim: Option<Trim>,
    pub(in crate::data::commands) references: Option<References>,
    pub(in crate::data::commands) idempotence: Option<IdempotenceOption<'a>>,
    pub only_existing: bool,
    /// Index of the ID argument of XADD.
    pub id_at: usize,
    /// The requested ID and its sequence, if given. `None` for `*`.
    pub id: Option<(u64, Option<u64>)>,
}

impl<'a> Options<'a> {
    /// Parses from the third argument on. With `from_master`, LIMIT is ignored so that the replica trims
    /// exactly what the master trimmed. `node_entries` is the capacity of a node.
    pub(crate) fn parse(
        argv: &[&'a [u8]],
        is_xadd: bool,
        from_master: bool,
        node_entries: usize,
    ) -> Result<Self, CommandError> {
        let mut options = Options::default();
        let (mut keep, mut approximate, mut limit) = (None, false, None);
        let mut at = 2;
        while at < argv.len() {
            let more = argv.len() - 1 - at;
            let arg = argv[at];
            if is_xadd && arg == b"*" {
                break;
            } else if (is(arg, "maxlen") || is(arg, "minid")) && more > 0 {
                if keep.is_some() {
                    return Err(
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
                            .into(),
                    );
                }
                approximate = more >= 2 && argv[at + 1] == b"~";
                at += usize::from(more >= 2 && matches!(argv[at + 1], b"~" | b"="));
                at += 1;
                keep = Some(if is(arg, "maxlen") {
                    let len = int(argv[at])?;
                    Keep::Len(u64::try_from(len).map_err(|_| "ERR The MAXLEN argument must be >= 0.")?)
                } else {
                    Keep::From(ids::strict(argv[at])?)
                });
            } else if is(arg, "limit") && more > 0 {
                at += 1;
                let count = int(argv[at])?;
                limit = Some(u64::try_from(count).map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            } else if is_xadd && is(arg, "nomkstream") {
                options.only_existing = true;
            } else if options.references.is_none() && References::parse(arg).is_some() {
                options.references = References::parse(arg);
            } else if is_xadd
                && let Some(used) = IdempotenceOption::parse(&argv[at..], &mut options.idempotence)?
            {
                at += used - 1;
            } else if is_xadd {
                options.id = Some(ids::partial(arg)?);
                if options.idempotence.is_some() && !from_master {
                    return Err(EXPLICIT_ID.into());
                }
                break;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        options.id_at = at;
        if limit.is_some_and(|limit| limit > 0) && keep.is_none() {
            return Err(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy".into()
            );
        }
        if !is_xadd && keep.is_none() {
            return Err("ERR syntax error, XTRIM must be called with a trimming strategy".into());
        }
        if limit.is_some() && !approximate && !from_master {
            return Err("ERR syntax error, LIMIT cannot be used without the special ~ option".into());
        }
        let limit = match limit {
            _ if from_master || !approximate => 0,
            Some(limit) => limit,
            None => default_limit(node_entries),
        };
        options.trim = keep.map(|keep| Trim { keep, approximate, limit });
        Ok(options)
    }
}

/// Trims and appends commands of Redis 7.0 that have the same effect. Returns the number of removed entries.
pub(in crate::data::commands) fn trim_and_propagate(
    stream: &mut Stream,
    key: &[u8],
    trim: Trim,
    references: Option<References>,
    commands: &mut Vec<Vec<Vec<u8>>>,
) -> u64 {
    let len_before = stream.len();
    match references {
        None | Some(References::Keep) => _ = stream.trim(trim),
        Some(References::Delete) => trim_and_acknowledge(stream, key, trim, commands),
        Some(References::Respect) => trim_unreferenced(stream, key, trim, commands),
    }
    if stream.len() < len_before {
        commands.push(owned(&[b"XTRIM", key, b"MAXLEN", b"=", stream.len().to_string().as_bytes()]));
    }
    len_before - stream.len()
}

fn trim_and_acknowledge(stream: &mut Stream, key: &[u8], trim: Trim, commands: &mut Vec<Vec<Vec<u8>>>) {
    let pending = stream.consumer_groups().values().filter_map(|group| group.pending_entries().last_key());
    let last_pending = pending.copied().max();
    let mut removed = Vec::new();
    stream.trim_entries(trim, false, |id| removed.extend((Some(id) <= last_pending).then_some(id)));
    for (name, group) in stream.groups_mut() {
        let ids: Vec<StreamId> = removed.iter().copied().filter(|&id| group.acknowledge(id)).collect();
        push_id_commands(commands, &[b"XACK", key, name], &ids);
    }
}

/// Entries that follow one that stays cannot be removed by a plain XTRIM, so they are propagated as XDEL.
fn trim_unreferenced(stream: &mut Stream, key: &[u8], trim: Trim, commands: &mut Vec<Vec<Vec<u8>>>) {
    let mut removed = Vec::new();
    stream.trim_entries(trim, true, |id| removed.push(id));
    removed.retain(|&id| !stream.is_empty() && id > stream.first_id());
    push_id_commands(commands, &[b"XDEL", key], &removed);
    // XDEL raises the maximum deleted ID, and trimming does not.
    if removed.last().is_some_and(|&id| id > stream.max_deleted_id()) {
        let (last, deleted) = (stream.last_id().to_string(), max_deleted_arg(stream.max_deleted_id()));
        commands.push(owned(&[b"XSETID", key, last.as_bytes(), b"MAXDELETEDID", &deleted]));
    }
}

/// The MAXDELETEDID argument that restores this maximum deleted ID after an XDEL has raised it.
pub(crate) fn max_deleted_arg(id: StreamId) -> Vec<u8> {
    if id == StreamId::ZERO { NO_DELETED_ID.to_vec() } else { id.to_string().into_bytes() }
}

/// Builds exact trim arguments for propagation, so that a replica gets the same result from an approximate
/// trim.
pub(crate) fn exact_trim_args(trim: Trim, stream: &Stream) -> [Vec<u8>; 3] {
    let left = match trim.keep {
        Keep::Len(_) if trim.approximate => Keep::Len(stream.len()),
        Keep::From(_) if trim.approximate => Keep::From(stream.oldest_in_nodes().unwrap_or(StreamId::MAX)),
        keep => keep,
    };
    match left {
        Keep::Len(len) => [b"MAXLEN".to_vec(), b"=".to_vec(), len.to_string().into_bytes()],
        Keep::From(id) => [b"MINID".to_vec(), b"=".to_vec(), id.to_string().into_bytes()],
    }
}
