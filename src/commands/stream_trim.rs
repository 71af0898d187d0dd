//! MAXLEN, MINID, LIMIT and the other options shared by XADD and XTRIM.

use super::args::{int, is};
use super::{CommandError, stream_ids};
use crate::store::stream::{Keep, Stream, Trim};

/// Default LIMIT: 100 nodes' worth of entries, bounded as in Redis.
fn default_limit(node_entries: usize) -> u64 {
    match (node_entries as u64).saturating_mul(100) {
        0 => 10_000,
        limit => limit.min(1_000_000),
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub trim: Option<Trim>,
    pub only_existing: bool,
    /// Index of the ID argument of XADD.
    pub id_at: usize,
    /// The requested ID and its sequence, if given. `None` for `*`.
    pub id: Option<(u64, Option<u64>)>,
}

impl Options {
    /// Parses from the third argument on. With `from_master`, LIMIT is ignored so that the replica trims
    /// exactly what the master trimmed. `node_entries` is the capacity of a node.
    pub fn parse(
        argv: &[&[u8]],
        is_xadd: bool,
        from_master: bool,
        node_entries: usize,
    ) -> Result<Options, CommandError> {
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
                    Keep::From(stream_ids::strict(argv[at])?)
                });
            } else if is(arg, "limit") && more > 0 {
                at += 1;
                let count = int(argv[at])?;
                limit = Some(u64::try_from(count).map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            } else if is_xadd && is(arg, "nomkstream") {
                options.only_existing = true;
            } else if is_xadd {
                options.id = Some(stream_ids::partial(arg)?);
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

/// Builds exact trim arguments for propagation, so that a replica gets the same result from an approximate
/// trim.
pub fn exact_trim_args(trim: Trim, stream: &Stream) -> [Vec<u8>; 3] {
    let left = match trim.keep {
        Keep::Len(_) if trim.approximate => Keep::Len(stream.len()),
        Keep::From(_) if trim.approximate => {
            Keep::From(stream.oldest_in_nodes().unwrap_or(crate::store::StreamId::MAX))
        }
        keep => keep,
    };
    match left {
        Keep::Len(len) => [b"MAXLEN".to_vec(), b"=".to_vec(), len.to_string().into_bytes()],
        Keep::From(id) => [b"MINID".to_vec(), b"=".to_vec(), id.to_string().into_bytes()],
    }
}
