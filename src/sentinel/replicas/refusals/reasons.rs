//! Classifies error replies as refusals, builds the event text for each, and provides the requests that test
//! whether a refused command works again.

use crate::base::model::event_pairs::id::COMMAND_TAG;
use crate::base::model::message::Message;
use crate::base::resp::{RedisError, Reply};
use crate::sentinel::monitor::request::Request;

/// The key under which a refused login is recorded. It represents all commands on that server.
pub(super) const LOGIN: &str = "ping";
const RIGHTS: &[&str] = &[
    LOGIN,
    "info",
    "publish",
    "vedette",
    "slaveof",
    "config|get",
    "config|set",
    "config|rewrite",
    "client|kill",
    "client|pause",
    "client|unpause",
    "script|kill",
    "function|kill",
];
/// Maximum number of characters quoted from a server's error message.
const QUOTED_MAX: usize = 160;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    /// With the text of the event.
    Refused(String),
    /// The server is temporarily not running commands, so the reply proves nothing.
    Unknown,
}

pub(super) fn outcome(right: &'static str, reply: &Reply) -> Outcome {
    let Some(error) = reply.error() else { return Outcome::Accepted };
    let why = match (RedisError::of(error), Message::parse(error)) {
        (RedisError::NoPerm, _) if right == "publish" => {
            "not permitted: the sentinel's ACL user needs +publish and &__sentinel__:hello".to_owned()
        }
        (RedisError::NoPerm, _) => format!("not permitted: the sentinel's ACL user needs +{right}"),
        (RedisError::UnknownCommand | RedisError::UnknownSubcommand, _) => {
            "unknown to the server: if it was renamed, set its new name in rename-commands".to_owned()
        }
        (RedisError::RewriteFailed, _) => format!(
            "failed, so the server would restart in its former role; make its configuration file and \
             directory writable ({})",
            quoted(error)
        ),
        (_, Some(Message::StateFileFailed { .. })) => {
            format!("failed; make the server's dir writable ({})", quoted(error))
        }
        (RedisError::Loading | RedisError::Busy | RedisError::NoAuth | RedisError::MasterDown, _) => {
            return Outcome::Unknown;
        }
        _ => return Outcome::Accepted,
    };
    Outcome::Refused(format!("{} {why}", subject(right)))
}

fn quoted(error: &str) -> String {
    error.chars().filter(|c| !c.is_control()).take(QUOTED_MAX).collect()
}

/// The prefix of an event text for this ACL permission, such as `#command CONFIG GET` for `config|get`.
pub(super) fn subject(right: &str) -> String {
    format!("{COMMAND_TAG}{}", right.replace('|', " ").to_ascii_uppercase())
}

/// The right that the text of an event is about.
pub(super) fn right_of(text: &str) -> Option<&'static str> {
    RIGHTS.iter().copied().find(|right| text.starts_with(&format!("{} ", subject(right))))
}

/// Whether a server cannot be supervised or promoted without this ACL permission.
pub(super) fn is_essential(right: &str) -> bool {
    matches!(right, "info" | "vedette" | "slaveof")
}

/// A request that needs `right` and changes nothing. A server checks the ACL before it looks at arguments, so most of
/// these carry an invalid one.
pub(super) fn permission_check_request(right: &'static str) -> Option<Request> {
    let (right, words): (_, &[&str]) = match right {
        "slaveof" => (right, &["SLAVEOF", "127.0.0.1", "acl-check"]),
        "config|set" => (right, &["CONFIG", "SET", "min-replicas-to-write", "acl-check"]),
        "client|kill" => (right, &["CLIENT", "KILL", "TYPE", "acl-check"]),
        "client|pause" | "client|unpause" => ("client|pause", &["CLIENT", "PAUSE", "acl-check"]),
        // These are sent only to a server that is not busy with a script.
        "script|kill" => (right, &["SCRIPT", "KILL"]),
        "function|kill" => (right, &["FUNCTION", "KILL"]),
        _ => return None,
    };
    Some(Request::CheckRight { right, words })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(right: &'static str, error: &str) -> Outcome {
        outcome(right, &Reply::Error(error.into()))
    }

    #[test]
    fn a_failed_rewrite_is_reported_with_the_servers_message() {
        let Outcome::Refused(text) = of("config|rewrite", "ERR Rewriting config file: Permission denied")
        else {
            panic!("not refused");
        };
        assert!(text.ends_with("(ERR Rewriting config file: Permission denied)"), "{text}");
        assert_eq!(right_of(&text), Some("config|rewrite"));
    }

    #[test]
    fn an_unwritable_state_file_is_a_refusal() {
        assert!(matches!(of("vedette", "ERR cannot write the state file: disk full"), Outcome::Refused(_)));
    }

    #[test]
    fn errors_that_prove_permission_are_not_refusals() {
        for (right, error) in [
            ("config|rewrite", "ERR The server is running without a config file"),
            ("client|kill", "ERR Unknown client type 'acl-check'"),
            ("script|kill", "NOTBUSY No scripts in execution right now."),
            ("vedette", "STALEEPOCH 7"),
        ] {
            assert_eq!(of(right, error), Outcome::Accepted, "{error}");
        }
    }
}
