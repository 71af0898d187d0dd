//! LCS: the longest common subsequence of two strings.

use super::args::{int, is};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Str, Value};

/// Upper bound on the size of the length table, regardless of `proto-max-bulk-len`.
const TABLE_BYTES_MAX: usize = 512 << 20;

#[derive(Default)]
struct Options {
    wants_length: bool,
    wants_indexes: bool,
    with_length: bool,
    length_min: u64,
}

impl Options {
    fn parse(args: &[&[u8]]) -> Result<Options, CommandError> {
        let (mut options, mut at) = (Options::default(), 0);
        while at < args.len() {
            if is(args[at], "idx") {
                options.wants_indexes = true;
            } else if is(args[at], "len") {
                options.wants_length = true;
            } else if is(args[at], "withmatchlen") {
                options.with_length = true;
            } else if is(args[at], "minmatchlen") && at + 1 < args.len() {
                options.length_min = int(args[at + 1])?.max(0) as u64;
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        if options.wants_indexes && options.wants_length {
            return Err("ERR If you want both the length and indexes, please just use IDX.".into());
        }
        Ok(options)
    }
}

/// LCS length for every pair of prefixes.
struct Lengths {
    cells: Vec<u32>,
    row: usize,
}

impl Lengths {
    fn new(a: &[u8], b: &[u8], bytes_max: usize) -> Result<Lengths, CommandError> {
        let row = b.len() + 1;
        let cells = (a.len() + 1).checked_mul(row).filter(|cells| cells.saturating_mul(4) <= bytes_max);
        let cells =
            cells.ok_or("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")?;
        let mut lengths = Lengths { cells: vec![0; cells], row };
        for (i, x) in a.iter().enumerate() {
            let (done, next) = lengths.cells.split_at_mut((i + 1) * row);
            let (above, here) = (&done[i * row..], &mut next[..row]);
            // Reading the cell to the left from memory would make each step wait for the previous store.
            let mut left = 0;
            for (((cell, &diagonal), &up), y) in here[1..].iter_mut().zip(above).zip(&above[1..]).zip(b) {
                left = up.max(diagonal + u32::from(x == y)).max(left);
                *cell = left;
            }
        }
        Ok(lengths)
    }

    fn at(&self, i: usize, j: usize) -> u32 {
        self.cells[i * self.row + j]
    }
}

/// A common substring and its offset in each string.
struct Match {
    in_a: usize,
    in_b: usize,
    len: usize,
}

/// Returns the matches from last to first, in the same order as Redis.
fn matches(a: &[u8], b: &[u8], lengths: &Lengths) -> Vec<Match> {
    let (mut i, mut j) = (a.len(), b.len());
    let mut found: Vec<Match> = Vec::new();
    let mut grows = false;
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            (i, j) = (i - 1, j - 1);
            match found.last_mut().filter(|_| grows) {
                Some(last) => *last = Match { in_a: i, in_b: j, len: last.len + 1 },
                None => found.push(Match { in_a: i, in_b: j, len: 1 }),
            }
            grows = true;
        } else {
            grows = false;
            if lengths.at(i - 1, j) > lengths.at(i, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
    }
    found
}

fn lcs(ctx: &mut CommandContext<'_>, argv: &[&[u8]], reply: &mut Writer<'_>) -> CommandResult {
    let mut texts = Vec::with_capacity(2);
    for key in &argv[1..3] {
        texts.push(match ctx.read(key) {
            None => Some(Vec::new()),
            Some(Value::Str(string)) => Some(Str::to_vec(string)),
            Some(_) => None,
        });
    }
    let [Some(a), Some(b)] = &texts[..] else {
        return Err("ERR The specified keys must contain string values".into());
    };
    let options = Options::parse(&argv[3..])?;
    let lengths = Lengths::new(a, b, ctx.string_bytes_max.min(TABLE_BYTES_MAX))?;
    let total = lengths.at(a.len(), b.len());
    if options.wants_length {
        reply.integer(i64::from(total));
        return Ok(());
    }
    let mut found = matches(a, b, &lengths);
    if !options.wants_indexes {
        let text: Vec<u8> = found.iter().rev().flat_map(|m| &a[m.in_a..m.in_a + m.len]).copied().collect();
        reply.bulk(&text);
        return Ok(());
    }
    found.retain(|one| one.len as u64 >= options.length_min);
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(found.len());
    for Match { in_a, in_b, len } in found {
        reply.array(2 + usize::from(options.with_length));
        for start in [in_a, in_b] {
            reply.array(2);
            reply.integer(start as i64);
            reply.integer((start + len) as i64 - 1);
        }
        if options.with_length {
            reply.integer(len as i64);
        }
    }
    reply.bulk(b"len");
    reply.integer(i64::from(total));
    Ok(())
}

#[rustfmt::skip]
pub(super) const ROWS: &[DataRow] = &[
    Command::new("lcs", AtLeast(3), READONLY, "Finds the longest common subsequence of two strings.")
        .acl(acl::STRING).keys(&[KeySpec::at(1, RO | ACCESS).range(1, 1, 0)])
        .docs(DocGroup::String, "7.0.0", "O(N*M)")
        .args("key1:key key2:key [LEN] [IDX] [MINMATCHLEN=len:int] [WITHMATCHLEN]")
        .data(lcs),
];
