//! The texts of Vedette on which their receiver acts: error replies, and reasons in the log and the status.
//!
//! Released formats carry them without a code. The sender formats a [`Message`] and the receiver parses one, so
//! only this file knows the wording. Each row has two strings. The first identifies the message to every release,
//! and must not change. The second is not needed to recognize it.

use std::fmt;

macro_rules! messages {
    ($($name:ident $({ $($field:ident),+ })? = $head:literal $tail:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Message<'a> {
            $($name $({ $($field: &'a str),+ })?,)*
        }

        impl<'a> Message<'a> {
            /// The first row that fits, with or without `ERR`. If another release words the second string
            /// differently, the fields in it are empty.
            pub(crate) fn parse(text: &'a str) -> Option<Self> {
                $(if capture($head, text, "").is_some() {
                    return Some(Message::$name $({ $(
                        $field: [concat!($head, $tail), $head]
                            .iter()
                            .find_map(|template| capture(template, text, stringify!($field)))?
                    ),+ })?);
                })*
                None
            }

            /// For a message without fields, this is its text.
            pub(crate) const fn template(self) -> &'static str {
                match self {
                    $(Message::$name { .. } => concat!($head, $tail),)*
                }
            }
        }

        impl fmt::Display for Message<'_> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Message::$name $({ $($field),+ })? => {
                        write!(f, concat!($head, $tail) $($(, $field = $field)+)?)
                    })*
                }
            }
        }
    };
}

messages! {
    NoLeader = "ERR no sentinel leads"
        ": a majority of the fleet cannot be reached; nothing was changed, try again; if that majority is lost \
         for good, use `vedette recover`";
    LeaderBusy = "ERR too many uncommitted entries, or a leadership transfer is in progress"
        "; nothing was changed, try again";
    Removed = "ERR this sentinel was removed" " from the fleet; ask another one, and stop this one";
    OutcomeUnknown = "ERR leadership changed"
        " before the command was committed; it may or may not take effect: check the state, then try again";
    FailoverAborted { reason } = "ERR the failover was given up" ": {reason}";
    NoSuchIncident = "ERR No such incident" "; SENTINEL INCIDENTS lists them";
    NoSuchWebhook { name, known } = "ERR No webhook '{name}'"
        " in this sentinel's configuration; configured: {known}";
    NoSuchSentinel { id, known } = "there is no sentinel {id};" " the fleet is {known}";
    IdUsedBefore { id, next } = "the id {id} was used before"
        ", and ids are never reused; the next free one is {next}";
    OnlyShard { shard, cluster, force } = "ERR '{shard}' is the only shard of '{cluster}'"
        "; add {force} to remove it and the cluster";
    DuplicateShard { shard } = "ERR the shard '{shard}' is listed twice" "; list it once";
    SlotsOverlap { slots, shard } = "ERR slots {slots} of '{shard}' overlap those of another shard"
        "; give each slot to one shard";
    SlotsNotCovered { slots } = "ERR slots {slots} are not covered; " "give every slot from 0 to 16383 to a shard";
    DrillUnsafe { reasons } = "UNSAFE " "{reasons}";
    DrillsDisabled = "ERR drills are not allowed"
        " from this connection; set enable-drill-command to yes (any client) or local (loopback clients) and \
         restart the server";
    DrillFaultRefused { master, reply } = "the master would not crash or hang for a drill"
        " ('planned' works without that); {master} replies: {reply}";
    DurabilityNotInForce { mode, reason } = "durability {mode} is not in force" ": {reason}";
    StateFileFailed { reason } = "ERR cannot write the state file" ": {reason}";

    // These begin with a field. They come last, because a reason in a message above may quote them.
    NoSuchReplica { address, group } = "ERR {address} is not a known replica of " "'{group}'";
    CannotPauseMaster { address, group } = "ERR {address} is the master; pause "
        "the whole group, or move the master away first with vedette failover {group}";
    TimeHasPassed { time, now } = "ERR {time} is over, it is " "{now}; omit AT to start the switchover now";
}

impl Message<'_> {
    /// Whether the request has an invalid argument, so that a retry cannot succeed.
    pub(crate) fn is_usage_error(self) -> bool {
        matches!(
            self,
            Self::NoSuchIncident
                | Self::NoSuchWebhook { .. }
                | Self::NoSuchSentinel { .. }
                | Self::NoSuchReplica { .. }
                | Self::CannotPauseMaster { .. }
                | Self::TimeHasPassed { .. }
                | Self::DuplicateShard { .. }
                | Self::SlotsOverlap { .. }
                | Self::SlotsNotCovered { .. }
        )
    }
}

/// If `text` begins as `template` does, returns the value of `field`, which is empty if there is no such field.
fn capture<'a>(template: &str, text: &'a str, field: &str) -> Option<&'a str> {
    let mut parts = template.trim_start_matches("ERR ").split('{');
    let mut rest = text.trim_start_matches("ERR ").strip_prefix(parts.next()?)?;
    let mut found = "";
    for part in parts {
        let (name, literal) = part.split_once('}')?;
        let (value, after) = if literal.is_empty() { (rest, "") } else { rest.split_once(literal)? };
        if name == field {
            found = value;
        }
        rest = after;
    }
    Some(found)
}
