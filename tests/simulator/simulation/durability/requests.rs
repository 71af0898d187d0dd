//! Encodes the commands of the specification as Redis requests, and decodes their replies.

use super::history::Outcome;
use super::model::{Command, KeyType, Output};
use vedette::base::resp::{Reply, encode};

const CHANNEL: &str = "writes";
/// A notification names only a key, so each notified transaction sets a key whose name ends with its ID.
const MARKER_PATTERN: &str = "__keyspace@0__:*:marker:*";
const BLOCK_SECONDS: &str = "0.08";
const CALL_SCRIPT: &str = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))";
const RELEASE_SCRIPT: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
pub const SCRIPTS: [&str; 2] = [CALL_SCRIPT, RELEASE_SCRIPT];
/// The errors that a fault can cause. Any other one is a fault of the server or of the workload.
const EXPECTED_ERRORS: [&str; 10] = [
    "MOVED",
    "TRYAGAIN",
    "CLUSTERDOWN",
    "READONLY",
    "NOREPLICAS",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "EXECABORT",
    "UNBLOCKED",
];

/// How a command is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Plain,
    Script,
    Transaction,
    /// A transaction that also publishes the operation's ID.
    Published,
    /// A transaction that also causes a keyspace notification with the operation's ID.
    Notified,
}

impl Form {
    pub fn reply_count(self) -> usize {
        match self {
            Form::Plain | Form::Script => 1,
            Form::Transaction => 3,
            Form::Published | Form::Notified => 4,
        }
    }
}

fn arguments(key: &str, key_type: KeyType, command: Command) -> Vec<String> {
    let expiry = key_type.ttl_ms().map(|ttl_ms| format!(" PX {ttl_ms}")).unwrap_or_default();
    let text = match command {
        Command::Read if matches!(key_type, KeyType::List | KeyType::Queue) => format!("LRANGE {key} 0 -1"),
        Command::Read => format!("GET {key}"),
        Command::Set(value) => format!("SET {key} {value}{expiry}"),
        Command::Swap(value) => format!("SET {key} {value} GET{expiry}"),
        Command::Acquire(token) => format!("SET {key} {token} NX{expiry}"),
        Command::Release(token) => {
            return ["EVAL", RELEASE_SCRIPT, "1", key, &token.to_string()].map(str::to_owned).into();
        }
        Command::Increment => format!("INCR {key}"),
        Command::Push(value) => format!("RPUSH {key} {value}"),
        Command::Pop => format!("BLPOP {key} {BLOCK_SECONDS}"),
    };
    text.split(' ').map(str::to_owned).collect()
}

pub fn encode_operation(
    out: &mut Vec<u8>,
    id: usize,
    key: &str,
    key_type: KeyType,
    command: Command,
    form: Form,
) {
    let mut argv = arguments(key, key_type, command);
    if form == Form::Script && argv[0] != "EVAL" {
        argv.swap(0, 1);
        argv.splice(..0, ["EVAL", CALL_SCRIPT, "1"].map(str::to_owned));
    }
    if form.reply_count() == 1 {
        return encode::command(out, &argv);
    }
    encode::command(out, &["MULTI"]);
    encode::command(out, &argv);
    match form {
        Form::Published => encode::command(out, &["PUBLISH", CHANNEL, &id.to_string()]),
        Form::Notified => encode::command(out, &["SET", &format!("{{{key}}}:marker:{id}"), "1", "PX", "50"]),
        _ => {}
    }
    encode::command(out, &["EXEC"]);
}

pub fn encode_subscriptions(out: &mut Vec<u8>) {
    encode::command(out, &["SUBSCRIBE", CHANNEL]);
    encode::command(out, &["PSUBSCRIBE", MARKER_PATTERN]);
}

/// The ID of the operation that caused this message.
pub fn published_operation(reply: &Reply) -> Option<usize> {
    let words: Vec<&str> = reply.as_array()?.iter().filter_map(Reply::as_str).collect();
    match words[..] {
        ["message", _, id] => id.parse().ok(),
        ["pmessage", _, channel, _] => channel.rsplit(':').next()?.parse().ok(),
        _ => None,
    }
}

/// `replies` are all replies to one operation. `Err` describes a reply that no fault explains.
pub fn decode_outcome(command: Command, replies: &[Reply]) -> Result<Outcome, String> {
    let unexpected = || format!("{command:?} got the replies {replies:?}");
    let reply = match replies {
        [reply] => reply,
        // Without MULTI, the commands have run or failed one by one.
        [Reply::Error(_), reply, ..] => reply,
        [.., Reply::Array(results)] => results.first().ok_or_else(unexpected)?,
        [.., reply] => reply,
        [] => return Err(unexpected()),
    };
    match reply.error() {
        Some(text) if EXPECTED_ERRORS.iter().any(|code| text.starts_with(code)) => Ok(Outcome::Refused),
        _ => decode_output(command, reply).map(Outcome::Replied).ok_or_else(unexpected),
    }
}

fn decode_output(command: Command, reply: &Reply) -> Option<Output> {
    let number = |reply: &Reply| reply.as_integer().map(|number| number as u64);
    match (command, reply) {
        (Command::Set(_) | Command::Acquire(_), _) if reply.is_ok() => Some(vec![1]),
        (Command::Acquire(_), Reply::Null) => Some(vec![0]),
        (_, Reply::Null) => Some(Vec::new()),
        (Command::Pop, Reply::Array(key_and_value)) => Some(vec![number(key_and_value.get(1)?)?]),
        (_, Reply::Array(values)) => values.iter().map(number).collect(),
        _ => Some(vec![number(reply)?]),
    }
}
