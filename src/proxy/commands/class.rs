//! How a request is treated when its server changes. The class follows from the flags of the command's row, so a new
//! data command needs no change here.

use super::{blocking, has_keyword};
use crate::base::resp::spec::{ADMIN, BLOCKING, CommandSpec, MAY_REPLICATE, READONLY, RUNS_SCRIPT, WRITE};
use crate::base::session::ReplyMode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Has no effects, so it may always be repeated.
    Read,
    /// May have effects, which a bundled server records.
    Write,
    BlockingRead,
    BlockingWrite,
    /// WAIT and WAITAOF.
    Wait,
    /// Changes a setting of the connection.
    State,
    /// AUTH and HELLO.
    Login,
    Reset,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Quit,
    ClientReply(ReplyMode),
    /// Subscribes or unsubscribes.
    Subscription,
    Tracking,
    /// CLIENT CACHING, which applies to the next request.
    Caching,
    /// CLIENT MAINT_NOTIFICATIONS.
    Notifications,
    /// May have effects that are not recorded.
    NeverRepeated,
    Monitor,
    /// Has the wrong number of arguments, which the server reports.
    Invalid,
    /// Must not reach a server, because the connection would stop having one reply per request.
    Refused,
}

impl Class {
    pub(crate) fn is_blocking(self) -> bool {
        matches!(self, Class::BlockingRead | Class::BlockingWrite | Class::Wait)
    }

    pub(crate) fn waits_for_element(self) -> bool {
        matches!(self, Class::BlockingRead | Class::BlockingWrite)
    }

    pub(super) fn of(spec: &CommandSpec) -> Class {
        match spec.name {
            "auth" | "hello" => Class::Login,
            "reset" => Class::Reset,
            "multi" => Class::Multi,
            "exec" => Class::Exec,
            "discard" => Class::Discard,
            "watch" => Class::Watch,
            "unwatch" => Class::Unwatch,
            "quit" => Class::Quit,
            "monitor" => Class::Monitor,
            "wait" | "waitaof" => Class::Wait,
            "client|reply" => Class::ClientReply(ReplyMode::On),
            "client|tracking" => Class::Tracking,
            "client|caching" => Class::Caching,
            "client|maint_notifications" => Class::Notifications,
            "select" | "durability" | "client|setname" | "client|setinfo" | "client|no-evict"
            | "client|no-touch" => Class::State,
            "subscribe" | "psubscribe" | "ssubscribe" | "unsubscribe" | "punsubscribe" | "sunsubscribe" => {
                Class::Subscription
            }
            "sync" | "psync" | "replconf" | "script|debug" => Class::Refused,
            "script|load" | "script|flush" => Class::Write,
            "migrate" | "script|kill" | "function|kill" => Class::NeverRepeated,
            // Administrative commands that only report.
            "config|get" | "client|list" | "module|list" | "acl|dryrun" | "acl|getuser" | "acl|list"
            | "acl|users" | "slowlog|get" | "slowlog|len" | "commandlog|get" | "commandlog|len"
            | "latency|doctor" | "latency|graph" | "latency|histogram" | "latency|history"
            | "latency|latest" => Class::Read,
            _ if spec.has(ADMIN) => Class::NeverRepeated,
            _ if spec.has(BLOCKING) && spec.has(WRITE) => Class::BlockingWrite,
            _ if spec.has(BLOCKING) => Class::BlockingRead,
            // This includes PFCOUNT, whose only effect is to cache its result.
            _ if spec.has(READONLY) => Class::Read,
            _ if spec.flags & (WRITE | MAY_REPLICATE | RUNS_SCRIPT) != 0 => Class::Write,
            _ => Class::Read,
        }
    }

    /// The class of one request to a command of this class.
    #[inline]
    pub(super) fn with_arguments(self, argv: &[&[u8]]) -> Class {
        match self {
            Class::BlockingRead if blocking::timeout_argument(argv).is_none() => Class::Read,
            Class::BlockingWrite if blocking::timeout_argument(argv).is_none() => Class::Write,
            Class::State if argv.len() == 1 => Class::Read,
            Class::ClientReply(_) if has_keyword(argv, 2, "off") => Class::ClientReply(ReplyMode::Off),
            Class::ClientReply(_) if has_keyword(argv, 2, "skip") => Class::ClientReply(ReplyMode::SkipNext),
            Class::ClientReply(_) if !has_keyword(argv, 2, "on") => Class::Read,
            class => class,
        }
    }

    pub(super) fn with_wrong_arity(self) -> Class {
        match self {
            // A newer server may accept the request.
            Class::Write | Class::BlockingWrite => Class::Write,
            Class::NeverRepeated | Class::Refused => self,
            // A rejected EXEC still ends the transaction.
            Class::Exec => self,
            _ => Class::Invalid,
        }
    }
}
