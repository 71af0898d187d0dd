//! LCS: the longest common subsequence of two strings.

use super::args::{int, is};
use super::{CommandContext, CommandError, CommandResult, DataRow};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::data::store::{Str, Value};

/// Upper bound on the size of Redis' length table, regardless of `proto-max-bulk-len`. It also bounds the time.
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

/// LCS length for every pair of prefixes, as one bit each: it is clear if the last byte of the prefix of `b` adds to
/// the length. The bit-parallel method of Crochemore et al. computes 64 of them in one step.
struct Lengths {
    /// For each 64 bytes of `b`, one word for each prefix of `a`.
    words: Vec<u64>,
    rows: usize,
}

impl Lengths {
    fn new(a: &[u8], b: &[u8], bytes_max: usize) -> Result<Lengths, CommandError> {
        let rows = a.len() + 1;
        if rows.saturating_mul(b.len() + 1).saturating_mul(4) > bytes_max {
            return Err("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len".into());
        }
        let (mut words, mut carries) = (vec![u64::MAX; rows * b.len().div_ceil(64)], vec![false; a.len()]);
        for (chunk, column) in b.chunks(64).zip(words.chunks_exact_mut(rows)) {
            let mut positions = [0_u64; 256];
            for (bit, &byte) in chunk.iter().enumerate() {
                positions[usize::from(byte)] |= 1 << bit;
            }
            let mut bits = u64::MAX;
            for ((word, carry), &byte) in column[1..].iter_mut().zip(&mut carries).zip(a) {
                let equal = positions[usize::from(byte)];
                let sum = u128::from(bits) + u128::from(bits & equal) + u128::from(*carry);
                bits = sum as u64 | (bits & !equal);
                (*word, *carry) = (bits, sum > u128::from(u64::MAX));
            }
        }
        Ok(Lengths { words, rows })
    }

    fn total(&self) -> u32 {
        self.words.chunks_exact(self.rows).map(|column| column[self.rows - 1].count_zeros()).sum()
    }

    /// Whether `a[..i]` has a longer common subsequence with `b[..=j]` than with `b[..j]`.
    fn grows_at(&self, i: usize, j: usize) -> bool {
        self.words[j / 64 * self.rows + i] & (1 << (j % 64)) == 0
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
            if lengths.grows_at(i, j - 1) {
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
    let total = lengths.total();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn lengths_match_the_full_table() {
        let mut rng = Rng::with_seed(1);
        for _ in 0..300 {
            let letters = [1, 2, 4, 255][rng.usize(..4)];
            let [a, b] = [(); 2].map(|()| {
                let len = [0, 1, 7, 63, 64, 65, 128, 200][rng.usize(..8)];
                Vec::from_iter((0..len).map(|_| rng.u8(..letters)))
            });
            let lengths = Lengths::new(&a, &b, usize::MAX).unwrap();
            let mut above = vec![0_u32; b.len() + 1];
            for (i, x) in a.iter().enumerate() {
                let mut row = vec![0];
                for (j, y) in b.iter().enumerate() {
                    let (up, left) = (above[j + 1], row[j]);
                    row.push(if x == y { above[j] + 1 } else { up.max(left) });
                    // Redis decides by this comparison which of several subsequences it returns.
                    assert!(x == y || lengths.grows_at(i + 1, j) == (up > left));
                }
                above = row;
            }
            assert_eq!(lengths.total(), above[b.len()]);
        }
    }

    #[test]
    fn the_limit_counts_four_bytes_per_pair_of_prefixes() {
        assert!(Lengths::new(b"abc", b"de", 48).is_ok() && Lengths::new(b"abc", b"de", 47).is_err());
    }
}
