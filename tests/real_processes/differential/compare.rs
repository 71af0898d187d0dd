//! Rules for comparing two replies.

use vedette::base::resp::Reply;
use vedette::base::resp::reply::parse;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Byte for byte.
    Exact,
    /// The same elements in any order.
    AnyOrder,
    /// Only the shape must match, because the elements are random.
    Shape,
    /// Integers that may differ by the command's latency.
    Time,
    /// Exact except for timestamps and idle times, which depend on each server's clock.
    Clocks,
    /// Only errors must match, for implementation-defined replies such as a SCAN page.
    Errors,
    /// Byte for byte, except where Redis keeps a larger encoding than Vedette, as after SORT on a sorted set.
    Encoding,
    /// Ordered by `strcoll`, which Redis uses for SORT without STORE. It ignores bytes after a NUL, and
    /// elements that compare equal have no defined order.
    Collated,
    /// Not supported by Redis 7.0; covered by the golden scripts and by `modern`.
    Unsupported,
    /// Modifies data randomly, so stock Redis receives the commands we propagated instead.
    RandomWrite,
}

/// The mode for a comparison with Redis 7.0.
pub fn mode_of(argv: &[Vec<u8>]) -> Mode {
    match argv[0].to_ascii_lowercase().as_slice() {
        b"zrank" | b"zrevrank" if argv.len() == 4 => Mode::Unsupported,
        b"bitcount" if argv.len() == 3 => Mode::Unsupported,
        b"xread" if argv.iter().any(|word| word == b"+") => Mode::Unsupported,
        _ => general_mode_of(argv),
    }
}

/// The mode for a server that supports the command.
pub fn general_mode_of(argv: &[Vec<u8>]) -> Mode {
    match argv[0].to_ascii_lowercase().as_slice() {
        b"scan" | b"hscan" | b"sscan" | b"zscan" if is_partial_scan(argv) => Mode::Errors,
        // Vedette has its own help texts.
        b"object" | b"xgroup" | b"xinfo"
            if argv.get(1).is_some_and(|arg| arg.eq_ignore_ascii_case(b"help")) =>
        {
            Mode::Errors
        }
        // The payload layout is implementation-defined.
        b"dump" => Mode::Shape,
        b"sort" | b"sort_ro" => mode_of_sort(argv),
        b"spop" => Mode::RandomWrite,
        b"xadd" if argv.iter().any(|word| word == b"*") => Mode::RandomWrite,
        b"xpending" | b"xinfo" => Mode::Clocks,
        b"xreadgroup" if argv.iter().any(|word| word == b"CLAIM") => Mode::Clocks,
        b"httl" | b"hpttl" | b"hexpiretime" | b"hpexpiretime" => Mode::Time,
        b"randomkey" | b"srandmember" | b"hrandfield" | b"zrandmember" => Mode::Shape,
        b"smembers" | b"sinter" | b"sunion" | b"sdiff" | b"hgetall" | b"hkeys" | b"hvals" | b"keys"
        | b"scan" | b"hscan" | b"sscan" | b"zscan" => Mode::AnyOrder,
        b"ttl" | b"pttl" | b"expiretime" | b"pexpiretime" => Mode::Time,
        b"object" if argv.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"idletime")) => Mode::Time,
        b"object" if argv.get(1).is_some_and(|word| word.eq_ignore_ascii_case(b"encoding")) => Mode::Encoding,
        _ => Mode::Exact,
    }
}

/// The order is undefined for sets and for elements of equal weight.
fn mode_of_sort(argv: &[Vec<u8>]) -> Mode {
    let has = |name: &str| argv.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let by = argv.iter().position(|word| word.eq_ignore_ascii_case(b"by")).and_then(|at| argv.get(at + 1));
    let is_sorted = by.is_none_or(|by| by.contains(&b'*'));
    // RENAME and COPY can put a set under the key of another command family.
    let may_be_set = argv.get(1).is_some_and(|key| !key.starts_with(b"y"));
    let order_undefined = by.is_some() && if is_sorted { has("alpha") } else { may_be_set };
    match () {
        () if by.is_none() && has("alpha") && !has("store") && !has("get") => Mode::Collated,
        () if !order_undefined || has("store") => Mode::Exact,
        () if has("limit") && has("get") => Mode::Errors,
        () if has("limit") => Mode::Shape,
        () => Mode::AnyOrder,
    }
}

/// Whether this scan may return only part of the collection.
fn is_partial_scan(argv: &[Vec<u8>]) -> bool {
    let at = if argv[0].eq_ignore_ascii_case(b"scan") { 1 } else { 2 };
    argv.len() > at && (argv[at] != b"0" || !argv.iter().any(|word| word == b"100000"))
}

fn canonical(reply: &Reply) -> String {
    match reply {
        // Whether Redis keeps the sign of a zero score depends on the encoding.
        Reply::Bulk(text) if text == b"-0" => "$0".into(),
        Reply::Double(value) => format!("{:?}", value + 0.0),
        Reply::Bulk(text) => format!("${}", text.escape_ascii()),
        other => format!("{other:?}"),
    }
}

pub fn children(reply: &Reply) -> Option<Vec<Reply>> {
    match reply {
        Reply::Map(pairs) => {
            Some(pairs.iter().flat_map(|(key, value)| [key.clone(), value.clone()]).collect())
        }
        other => other.as_array().map(<[Reply]>::to_vec),
    }
}

fn flatten(reply: &Reply, into: &mut Vec<String>) {
    match children(reply) {
        Some(elements) => {
            into.push(format!("*{}", elements.len()));
            elements.iter().for_each(|element| flatten(element, into));
        }
        None => into.push(canonical(reply)),
    }
}

fn shape(reply: &Reply, into: &mut Vec<&'static str>) {
    match children(reply) {
        Some(elements) => {
            into.push("(");
            elements.iter().for_each(|element| shape(element, into));
            into.push(")");
        }
        None => into.push(match reply {
            Reply::Bulk(_) => "bulk",
            Reply::Integer(_) => "integer",
            Reply::Error(_) => "error",
            _ => "other",
        }),
    }
}

/// Zeroes the idle times and delivery times in the replies of XPENDING, XINFO and XREADGROUP CLAIM.
pub fn without_clocks(reply: &Reply) -> Reply {
    let is_time = |reply: &Reply| matches!(reply, Reply::Integer(time) if *time >= 0);
    let mut parts = match (children(reply), reply) {
        (Some(parts), _) => parts.iter().map(without_clocks).collect::<Vec<_>>(),
        (None, other) => return other.clone(),
    };
    let named =
        |name: &Reply| matches!(name.as_str(), Some("idle" | "inactive" | "seen-time" | "active-time"));
    for at in 1..parts.len() {
        if named(&parts[at - 1]) && is_time(&parts[at]) {
            parts[at] = Reply::Integer(0);
        }
    }
    // `id consumer time count`, `id fields time count` and `id time count`.
    let time_at = match parts.as_slice() {
        [Reply::Bulk(_), Reply::Bulk(_) | Reply::Array(_), Reply::Integer(_), Reply::Integer(_)] => Some(2),
        [Reply::Bulk(_), Reply::Integer(_), Reply::Integer(_)] => Some(1),
        _ => None,
    };
    if let Some(at) = time_at.filter(|&at| is_time(&parts[at])) {
        parts[at] = Reply::Integer(0);
    }
    Reply::Array(parts)
}

pub fn compare(mode: Mode, ours: &[u8], theirs: &[u8]) -> Result<(), String> {
    if ours == theirs || mode == Mode::Unsupported {
        return Ok(());
    }
    let (a, used) = parse(ours, 1 << 26)
        .map_err(|_| "our reply is not valid RESP".to_owned())?
        .ok_or("our reply is truncated".to_owned())?;
    if used != ours.len() {
        return Err("ours has more than one reply".into());
    }
    let (b, _) = parse(theirs, 1 << 26)
        .map_err(|_| "the Redis reply is not valid RESP".to_owned())?
        .ok_or("the Redis reply is truncated".to_owned())?;
    if mode == Mode::Encoding && ours == b"$8\r\nlistpack\r\n" && theirs == b"$8\r\nskiplist\r\n" {
        return Ok(());
    }
    // Redis's SDIFFSTORE may add members and then remove them; the result keeps the larger encoding.
    if mode == Mode::Encoding && ours == b"$6\r\nintset\r\n" && theirs == b"$9\r\nhashtable\r\n" {
        return Ok(());
    }
    if mode == Mode::Errors {
        return if a.error() == b.error() { Ok(()) } else { Err("errors differ".into()) };
    }
    // Non-zero doubles must be formatted identically.
    if mode == Mode::Exact && matches!((&a, &b), (Reply::Double(_), Reply::Double(zero)) if *zero != 0.0) {
        return Err("doubles differ".into());
    }
    // The RESP type must match even if the contents are equal.
    if ours.first() != theirs.first() {
        return Err("RESP types differ".into());
    }
    compare_values(mode, a, b)
}

/// Whether two times, or two arrays of times, are equal apart from latency. Negative values are status codes.
fn are_close(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Integer(a @ 0..), Reply::Integer(b @ 0..)) => a.abs_diff(*b) <= 2000,
        (Reply::Array(a), Reply::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| are_close(a, b))
        }
        _ => ours == theirs,
    }
}

/// Compares parsed replies, whose RESP types the caller has checked.
pub fn compare_values(mode: Mode, a: Reply, b: Reply) -> Result<(), String> {
    let (a, b) = if mode == Mode::Clocks { (without_clocks(&a), without_clocks(&b)) } else { (a, b) };
    let same = match mode {
        Mode::Time => are_close(&a, &b),
        Mode::Shape => {
            let (mut left, mut right) = (Vec::new(), Vec::new());
            shape(&a, &mut left);
            shape(&b, &mut right);
            left == right && a.error() == b.error()
        }
        _ => {
            let (mut left, mut right) = (Vec::new(), Vec::new());
            flatten(&a, &mut left);
            flatten(&b, &mut right);
            if mode == Mode::Collated {
                let cut = |text: &mut String| text.truncate(text.find("\\x00").unwrap_or(text.len()));
                left.iter_mut().chain(&mut right).for_each(cut);
            }
            if mode == Mode::AnyOrder {
                left.sort();
                right.sort();
            }
            if let Some(at) = (0..left.len().max(right.len())).find(|&at| left.get(at) != right.get(at)) {
                return Err(format!("element {at}: {:?}, {:?}", left.get(at), right.get(at)));
            }
            true
        }
    };
    if same { Ok(()) } else { Err("replies differ".into()) }
}

#[test]
fn compare_detects_differences() {
    assert!(compare(Mode::Exact, b"*2\r\n:1\r\n:2\r\n", b"*2\r\n:2\r\n:1\r\n").is_err());
    assert!(compare(Mode::AnyOrder, b"*2\r\n:1\r\n:2\r\n", b"*2\r\n:2\r\n:1\r\n").is_ok());
    assert!(compare(Mode::AnyOrder, b"*1\r\n:1\r\n", b"~1\r\n:1\r\n").is_err());
    assert!(compare(Mode::Exact, b"$3\r\n0.1\r\n", b"$19\r\n0.10000000000000001\r\n").is_err());
    assert!(compare(Mode::Exact, b",0.1\r\n", b",0.10000000000000001\r\n").is_err());
    assert!(compare(Mode::Exact, b"$3\r\n0.1\r\n", b"$3\r\n0.2\r\n").is_err());
    let (one, other) = (b"*2\r\n$0\r\n\r\n$2\r\n\0a\r\n", b"*2\r\n$2\r\n\0a\r\n$0\r\n\r\n");
    assert!(compare(Mode::Collated, one, other).is_ok() && compare(Mode::Exact, one, other).is_err());
    assert!(
        compare(Mode::Collated, b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", b"*2\r\n$1\r\nb\r\n$1\r\na\r\n").is_err()
    );
    assert!(compare(Mode::Time, b":100\r\n", b":101\r\n").is_ok());
    assert!(compare(Mode::Time, b":-1\r\n", b":-2\r\n").is_err());
}
