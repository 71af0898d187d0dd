//! Reads `samples.txt`, whose head describes the notation, and creates the data that samples use.

use crate::support::Wire;

pub(super) const FOLDER: &str = "tests/real_processes/proxy/every_command";

/// Each key, the requests that create it, and those that read it. `DUMP` would include the times of deliveries and
/// of relative expiries.
pub(super) const KEYS: &[(&str, &str, &str)] = &[
    ("$text", "SET $text hello", "GET $text"),
    ("$count", "SET $count 10", "GET $count"),
    ("$list", "RPUSH $list 3 1 2", "DUMP $list"),
    ("$set", "SADD $set 1", "DUMP $set"),
    ("$zset", "ZADD $zset 1 a 2 b", "DUMP $zset"),
    ("$hash", "HSET $hash f 1", "HGETALL $hash"),
    ("$geo", "GEOADD $geo 13 38 a 15 37 b", "DUMP $geo"),
    ("$hll", "PFADD $hll a b", "PFCOUNT $hll"),
    (
        "$stream",
        "XADD $stream 1-1 f 1; XADD $stream 2-1 f 2; XGROUP CREATE $stream g 0; \
         XREADGROUP GROUP g c COUNT 1 STREAMS $stream >",
        "XRANGE $stream - +; XPENDING $stream g",
    ),
    ("$new", "", "DUMP $new"),
];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mark {
    None,
    Fails,
    ValueVaries,
    ErrorVaries,
}

pub(super) struct Sample {
    /// Separated by `; `.
    pub(super) requests: String,
    pub(super) mark: Mark,
    /// The names that each request may have in the command table, such as `client` and `client|id`.
    pub(super) commands: Vec<String>,
}

/// The samples of each section.
pub(super) fn read() -> Vec<Vec<Sample>> {
    let text = std::fs::read_to_string(format!("{FOLDER}/samples.txt")).unwrap();
    let section = |text: &str| {
        text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
    };
    text.split("\n---\n").map(section).collect()
}

fn parse(line: &str) -> Sample {
    let (mark, requests) = match line.split_at(2) {
        ("! ", rest) => (Mark::Fails, rest),
        ("~ ", rest) => (Mark::ValueVaries, rest),
        ("? ", rest) => (Mark::ErrorVaries, rest),
        _ => (Mark::None, line),
    };
    let names = |request: &str| {
        let words = Vec::from_iter(request.split(' ').take(2).map(str::to_lowercase));
        [words[0].clone(), words.join("|")]
    };
    Sample { requests: requests.to_owned(), mark, commands: requests.split("; ").flat_map(names).collect() }
}

/// Loads the script and the functions that the samples call.
pub(super) fn load_scripts(master: u16) {
    let library = "#!lua name=samples\n\
        redis.register_function('write', function(keys) return redis.call('INCR', keys[1]) end)\n\
        redis.register_function{function_name='read', flags={'no-writes'}, \
            callback=function(keys) return redis.call('GET', keys[1]) end}";
    let mut wire = Wire::connect(master);
    assert_eq!(wire.ask(&["FUNCTION", "LOAD", "REPLACE", library]).error(), None);
    assert_eq!(wire.line("SCRIPT LOAD return(1)").error(), None);
}
