//! The known differences from Redis 8.8 and Valkey 9.1. Where the two disagree, Vedette replies as Redis does
//! and accepts the syntax of both.

use super::compare::{self, Mode};
use crate::support::Peer;
use vedette::base::resp::Reply;
use vedette::base::resp::reply::parse;

pub struct Rule {
    pub name: &'static str,
    peers: &'static [Peer],
    /// The two sides may hold different data afterwards.
    changes_data: bool,
    scope: Scope,
}

enum Scope {
    /// The whole reply, in the cases that the function accepts.
    Reply(fn(&Case<'_>) -> bool),
    /// These fields of an XINFO reply. All other fields must still match.
    StreamFields(&'static [&'static str]),
}

const REDIS: &[Peer] = &[Peer::Redis8];
const VALKEY: &[Peer] = &[Peer::Valkey9];
const BOTH: &[Peer] = &Peer::ALL;

const fn rule(name: &'static str, peers: &'static [Peer], applies: fn(&Case<'_>) -> bool) -> Rule {
    Rule { name, peers, changes_data: false, scope: Scope::Reply(applies) }
}

const fn fields(name: &'static str, peers: &'static [Peer], names: &'static [&'static str]) -> Rule {
    Rule { name, peers, changes_data: false, scope: Scope::StreamFields(names) }
}

impl Rule {
    const fn changing_data(self) -> Rule {
        Rule { changes_data: true, ..self }
    }
}

struct Case<'a> {
    argv: &'a [Vec<u8>],
    ours: Reply,
    theirs: Reply,
    /// The peer has not replied yet, so it may give any error.
    is_prediction: bool,
}

impl Case<'_> {
    /// `names` is a list separated by spaces.
    fn is(&self, names: &str) -> bool {
        names.split(' ').any(|name| self.argv[0].eq_ignore_ascii_case(name.as_bytes()))
    }

    fn has(&self, word: &str) -> bool {
        self.argv[1..].iter().any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    fn our_error_has(&self, text: &str) -> bool {
        self.ours.error().is_some_and(|error| error.contains(text))
    }

    fn their_error_has(&self, text: &str) -> bool {
        self.is_prediction || self.theirs.error().is_some_and(|error| error.contains(text))
    }

    fn both_refuse(&self) -> bool {
        self.ours.error().is_some() && self.theirs.error().is_some()
    }

    /// Whether OBJECT ENCODING gave one of these pairs, each written as `ours/theirs`.
    fn encodings_are(&self, pairs: &str) -> bool {
        let (Some(ours), Some(theirs)) = (self.ours.as_str(), self.theirs.as_str()) else { return false };
        self.is("object") && pairs.split(' ').any(|pair| pair.split_once('/') == Some((ours, theirs)))
    }

    fn integer_at(&self, at: usize) -> Option<i64> {
        std::str::from_utf8(self.argv.get(at)?).ok()?.parse().ok()
    }
}

const FIELD_COMMANDS: &str = "hexpire hpexpire hexpireat hpexpireat httl hpttl hexpiretime hpexpiretime hpersist hgetdel hgetex hsetex";
const GEO_SEARCHES: &str =
    "geosearch geosearchstore georadius georadius_ro georadiusbymember georadiusbymember_ro";
const SCORE_RANGES: &str = "zrange zrangestore zrangebyscore zrevrangebyscore zcount zremrangebyscore";

/// Whether the replies are equal once every coordinate is parsed.
fn equal_as_numbers(ours: &Reply, theirs: &Reply) -> bool {
    let number = |reply: &Reply| reply.as_str().filter(|text| text.contains('.'))?.parse::<f64>().ok();
    let number = |reply: &Reply| if let Reply::Double(value) = reply { Some(*value) } else { number(reply) };
    match (ours.as_array().zip(theirs.as_array()), number(ours).zip(number(theirs))) {
        (Some((a, b)), _) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal_as_numbers(a, b)),
        // 17 decimals are fewer digits than a coordinate near zero has.
        (_, Some((a, b))) => (a - b).abs() <= 2e-17,
        _ => ours == theirs,
    }
}

fn collect_leaves(reply: &Reply, leaves: &mut Vec<String>) {
    match compare::children(reply) {
        Some(children) => children.iter().for_each(|child| collect_leaves(child, leaves)),
        None => leaves.push(format!("{reply:?}")),
    }
}

/// Removes the database rules from the replies of `ACL GETUSER` and `ACL LIST`.
fn without_database_rules(reply: &Reply) -> Reply {
    match (compare::children(&remove_fields(reply, &["databases"], &mut Vec::new())), reply.as_str()) {
        (Some(children), _) => Reply::Array(children.iter().map(without_database_rules).collect()),
        (None, Some(text)) => Reply::Bulk(text.replace(" alldbs", "").into_bytes()),
        (None, None) => reply.clone(),
    }
}

/// A comment gives the reason for each rule.
const RULES: &[Rule] = &[
    // `XREADGROUP ... CLAIM` orders entries by delivery time, and each side has its own clock. The content must still
    // be equal.
    rule("claim-order", REDIS, |case| {
        let sorted = |reply: &Reply| {
            let mut leaves = Vec::new();
            collect_leaves(&compare::without_clocks(reply), &mut leaves);
            leaves.sort_unstable();
            leaves
        };
        case.is("xreadgroup") && case.has("claim") && sorted(&case.ours) == sorted(&case.theirs)
    }),
    // Vedette accepts this syntax of Valkey.
    rule("bitcount-without-end", REDIS, |case| {
        case.is("bitcount") && case.argv.len() == 3 && case.their_error_has("syntax error")
    }),
    // Vedette accepts Valkey's `XX` together with `GT` or `LT` in `HEXPIRE`.
    rule("combined-field-conditions", REDIS, |case| {
        case.is(FIELD_COMMANDS)
            && case.has("xx")
            && (case.has("gt") || case.has("lt"))
            && case.their_error_has("Multiple condition flags")
    })
    .changing_data(),
    // Vedette has Valkey's database rules, and shows them. All else must match.
    rule("acl-database-rules", REDIS, |case| {
        case.is("acl")
            && (case.has("getuser") || case.has("list"))
            && without_database_rules(&case.ours) == without_database_rules(&case.theirs)
    }),
    // Vedette has no arrays.
    rule("no-array-category", REDIS, |case| {
        let theirs =
            case.theirs.as_array().unwrap_or_default().iter().filter(|name| name.as_str() != Some("array"));
        case.is("acl") && case.has("cat") && case.ours.as_array().is_some_and(|ours| theirs.eq(ours))
    }),
    // The vector sets of Redis are a built-in module.
    rule("no-modules", REDIS, |case| {
        case.is("module") && case.has("list") && case.ours.as_array().is_some_and(<[Reply]>::is_empty)
    }),
    // The destination is `RW`, as in Redis 7.0, and not `OW`. Both need the same permission.
    rule("sinterstore-key-flags", REDIS, |case| {
        case.is("command")
            && case.has("getkeysandflags")
            && case.has("sinterstore")
            && case.ours.error() == case.theirs.error()
    }),
    // For a listpack, the peers wrap an index of 2^62 or more and find an element.
    rule("list-index-overflow", BOTH, |case| {
        let is_huge = case.integer_at(2).is_some_and(|index| index.unsigned_abs() >= 1 << 62);
        case.is("lset lindex") && is_huge && case.theirs.error().is_none()
    })
    .changing_data(),
    // A negative `LIMIT` offset gives an empty range in Redis. Valkey returns members of a skiplist.
    rule("negative-limit-offset", VALKEY, |case| {
        let limit = case.argv.iter().position(|arg| arg == b"LIMIT");
        let is_empty =
            case.ours == Reply::Integer(0) || case.ours.as_array().is_some_and(<[Reply]>::is_empty);
        (case.is(SCORE_RANGES) || case.is("zrangebylex zrevrangebylex"))
            && limit.and_then(|at| case.integer_at(at + 1)).is_some_and(i64::is_negative)
            && is_empty
    })
    .changing_data(),
    // `XREAD +` finds nothing in Valkey if the entry with the stream's last ID is gone. Redis returns the last one
    // that remains.
    rule("xread-last-entry-deleted", VALKEY, |case| {
        let streams = |reply: &Reply| compare::children(reply).map_or(0, |streams| streams.len());
        case.is("xread") && case.has("+") && streams(&case.theirs) < streams(&case.ours)
    }),
    // The peers keep a large encoding after `SORT` or after a list shrinks, and choose one from the number of
    // arguments.
    rule("larger-encoding-kept", BOTH, |case| {
        case.encodings_are("listpack/skiplist listpack/quicklist listpack/hashtable listpackex/hashtable")
    }),
    // Redis keeps this encoding after the last field has lost its expiry time.
    rule("listpackex-kept", REDIS, |case| case.encodings_are("listpack/listpackex")),
    // A computed set of integers is always an intset in Vedette. In the peers that depends on the inputs.
    rule("encoding-of-computed-set", BOTH, |case| case.encodings_are("intset/listpack intset/hashtable")),
    // Valkey embeds longer strings than Redis.
    rule("embedded-string-limit", VALKEY, |case| case.encodings_are("raw/embstr")),
    // Only Redis has this encoding for hashes with expiring fields.
    rule("no-listpackex", VALKEY, |case| case.encodings_are("listpackex/listpack")),
    // Valkey prints coordinates with 17 decimals. The values must still be equal.
    rule("coordinate-digits", VALKEY, |case| {
        (case.is("geopos") || case.is(GEO_SEARCHES) && case.has("withcoord"))
            && equal_as_numbers(&case.ours, &case.theirs)
    }),
    // Listed pairs of error texts that mean the same.
    rule("error-wording", VALKEY, |case| {
        let wordings = [
            ("could not decode requested zset member", " does not exist"),
            ("exactly one of BYRADIUS and BYBOX", "exactly one of BYRADIUS, BYBOX and BYPOLYGON"),
            ("invalid numkeys value", "invalid numkeys value or out of range"),
            ("wrong number of key-value pairs", "syntax error"),
            ("Unbalanced 'xread", "Unbalanced 'xread"),
        ];
        wordings.iter().any(|(ours, theirs)| case.our_error_has(ours) && case.their_error_has(theirs))
    }),
    // Both sides refuse a field-expiry command. The peers differ in nearly every text and in the order of checks.
    rule("field-command-errors", VALKEY, |case| case.is(FIELD_COMMANDS) && case.both_refuse()),
    // Valkey accepts repeated options and any word in place of `FIELDS`.
    rule("field-options-lenient", VALKEY, |case| {
        let errors = ["Multiple condition flags", "Only one of ", "FIELDS is missing", "unknown argument"];
        case.is(FIELD_COMMANDS) && errors.iter().any(|text| case.our_error_has(text))
    })
    .changing_data(),
    // Redis refuses field expiry times from 2^46 ms on.
    rule("field-expiry-limit", VALKEY, |case| {
        case.is(FIELD_COMMANDS) && case.our_error_has("invalid expire time in")
    })
    .changing_data(),
    // Valkey does not validate the time if `NX` or `XX` rejects the key.
    rule("hsetex-checks-key-first", VALKEY, |case| {
        case.is("hsetex")
            && (case.has("nx") || case.has("xx"))
            && case.theirs == Reply::Integer(0)
            && (case.our_error_has("invalid expire time") || case.our_error_has("not an integer"))
    }),
    // Valkey validates the time before it looks up the key.
    rule("getex-checks-time-first", VALKEY, |case| {
        case.is("getex")
            && (case.ours == Reply::Null || case.our_error_has("WRONGTYPE"))
            && (case.their_error_has("invalid expire time") || case.their_error_has("not an integer"))
    }),
    // An unknown `TYPE` is an error in Valkey and matches nothing in Redis.
    rule("scan-unknown-type", VALKEY, |case| case.is("scan") && case.their_error_has("unknown type name")),
    // Redis accepts hexadecimal doubles, and a leading space in a score range.
    rule("lenient-float-syntax", VALKEY, |case| {
        let errors = ["float", "need numeric"];
        !case.argv[0].to_ascii_lowercase().starts_with(b"x")
            && (case.has("0x10") || case.is(SCORE_RANGES) && (case.has(" 1")))
            && errors.iter().any(|text| case.their_error_has(text))
    })
    .changing_data(),
    // The `XINFO` fields for idempotence and `XNACK` are removed before the comparison.
    fields(
        "stream-fields-of-redis",
        VALKEY,
        &[
            "idmp-duration",
            "idmp-maxsize",
            "pids-tracked",
            "iids-tracked",
            "iids-added",
            "iids-duplicates",
            "nacked-count",
        ],
    ),
    // The peers estimate `entries-read` and `lag` differently after deletions. All other `XINFO` fields must match.
    fields("group-read-counter", VALKEY, &["entries-read", "lag"]),
];

pub fn of(peer: Peer) -> impl Iterator<Item = &'static Rule> {
    RULES.iter().filter(move |rule| rule.peers.contains(&peer))
}

fn parsed(reply: &[u8]) -> Reply {
    parse(reply, 1 << 26).expect("a reply").expect("a whole one").0
}

/// Whether a rule may apply after which the data differs. Both sides then delete the command's keys. Commands
/// are pipelined, so this is decided without the peer's reply.
pub fn may_change_data(peer: Peer, argv: &[Vec<u8>], ours: &[u8]) -> bool {
    let case = Case { argv, ours: parsed(ours), theirs: Reply::Null, is_prediction: true };
    of(peer).any(|rule| rule.changes_data && matches!(rule.scope, Scope::Reply(applies) if applies(&case)))
}

/// Moves the named fields and their values, at any depth, to `removed`.
fn remove_fields(reply: &Reply, names: &[&str], removed: &mut Vec<Reply>) -> Reply {
    let Some(children) = compare::children(reply) else { return reply.clone() };
    let (mut kept, mut children) = (Vec::new(), children.into_iter());
    while let Some(child) = children.next() {
        if child.as_str().is_some_and(|name| names.contains(&name)) {
            removed.extend(children.next());
        } else {
            kept.push(remove_fields(&child, names, removed));
        }
    }
    Reply::Array(kept)
}

/// Returns the rules that explain a difference. The error describes what still differs without the fields
/// that rules exempt, if any were removed.
pub fn explain(
    peer: Peer,
    argv: &[Vec<u8>],
    mode: Mode,
    ours: &[u8],
    theirs: &[u8],
) -> Result<Vec<&'static Rule>, Option<String>> {
    let mut case = Case { argv, ours: parsed(ours), theirs: parsed(theirs), is_prediction: false };
    let mut applied = Vec::new();
    for rule in of(peer) {
        match rule.scope {
            Scope::Reply(applies) if applies(&case) => return Ok(vec![rule]),
            Scope::StreamFields(names) if case.is("xinfo") => {
                let (mut our_values, mut their_values) = (Vec::new(), Vec::new());
                case.ours = remove_fields(&case.ours, names, &mut our_values);
                case.theirs = remove_fields(&case.theirs, names, &mut their_values);
                applied.extend((our_values != their_values).then_some(rule));
            }
            _ => {}
        }
    }
    if applied.is_empty() {
        return Err(None);
    }
    compare::compare_values(mode, case.ours, case.theirs).map(|()| applied).map_err(Some)
}

#[test]
fn every_rule_is_documented() {
    for rule in RULES {
        let (before, _) = include_str!("modern_rules.rs").split_once(&format!("{:?},", rule.name)).unwrap();
        let mut lines = before.trim_end().lines().rev().skip(1);
        assert!(lines.next().unwrap().trim_start().starts_with("// "), "{} lacks its reason", rule.name);
    }
}

#[test]
fn rules_leave_other_differences_unexplained() {
    let is_explained = |line: &str, ours: &[u8], theirs: &[u8]| {
        let argv: Vec<Vec<u8>> = line.split(' ').map(|word| word.into()).collect();
        explain(Peer::Valkey9, &argv, Mode::Exact, ours, theirs).is_ok()
    };
    assert!(is_explained("HTTL h FIELDS 0 f", b"-ERR one\r\n", b"-ERR other\r\n"));
    assert!(!is_explained("HTTL h FIELDS 1 f", b"*1\r\n:-1\r\n", b"*1\r\n:-2\r\n"));
    assert!(!is_explained("GET k", b"-ERR one\r\n", b"-ERR other\r\n"));
    let group =
        |lag: u8, pending: u8| format!("*4\r\n+lag\r\n:{lag}\r\n+pending\r\n:{pending}\r\n").into_bytes();
    assert!(is_explained("XINFO GROUPS r", &group(1, 5), &group(2, 5)));
    assert!(!is_explained("XINFO GROUPS r", &group(1, 5), &group(2, 6)));
}
