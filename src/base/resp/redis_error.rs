//! Recognizes the error replies of Redis, Valkey and Redis Sentinel, which Vedette sends too. Many have only the
//! code `ERR`, so their text has to be matched. Vedette's own texts are in `base::model::message`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RedisError {
    Ask,
    Busy,
    ClusterDown,
    Denied,
    Loading,
    MasterDown,
    MaxClients,
    Misconf,
    Moved,
    NoAuth,
    NoMasterLink,
    NoPasswordSet,
    NoPerm,
    NoQuorum,
    NoSuchKey,
    NoSuchMaster,
    OutOfRange,
    RewriteFailed,
    SaveInProgress,
    Syntax,
    TryAgain,
    UnknownCommand,
    UnknownSentinelSubcommand,
    UnknownSubcommand,
    WrongPass,
    WrongType,
    Other,
}

/// The first words of each error. Their case differs between versions.
const PREFIXES: &[(&str, RedisError)] = &[
    ("ASK", RedisError::Ask),
    ("BUSY", RedisError::Busy),
    ("CLUSTERDOWN", RedisError::ClusterDown),
    ("DENIED", RedisError::Denied),
    ("LOADING", RedisError::Loading),
    ("MASTERDOWN", RedisError::MasterDown),
    ("MISCONF", RedisError::Misconf),
    ("MOVED", RedisError::Moved),
    ("NOAUTH", RedisError::NoAuth),
    ("NOMASTERLINK", RedisError::NoMasterLink),
    ("NOPERM", RedisError::NoPerm),
    ("NOQUORUM", RedisError::NoQuorum),
    ("TRYAGAIN", RedisError::TryAgain),
    ("WRONGPASS", RedisError::WrongPass),
    ("WRONGTYPE", RedisError::WrongType),
    ("ERR AUTH <password> called without any password", RedisError::NoPasswordSet),
    ("ERR Background save already in progress", RedisError::SaveInProgress),
    ("ERR DB index is out of range", RedisError::OutOfRange),
    ("ERR value is out of range", RedisError::OutOfRange),
    ("ERR invalid password", RedisError::WrongPass),
    ("ERR max number of clients", RedisError::MaxClients),
    ("ERR no such key", RedisError::NoSuchKey),
    ("ERR No such master", RedisError::NoSuchMaster),
    ("ERR Rewriting config file", RedisError::RewriteFailed),
    ("ERR syntax error", RedisError::Syntax),
    ("ERR unknown command", RedisError::UnknownCommand),
    ("ERR Unknown sentinel subcommand", RedisError::UnknownSentinelSubcommand),
    ("ERR unknown subcommand", RedisError::UnknownSubcommand),
];

impl RedisError {
    pub(crate) fn of(error: &str) -> Self {
        let begins_with = |prefix: &str| {
            error.split_at_checked(prefix.len()).is_some_and(|(start, rest)| {
                start.eq_ignore_ascii_case(prefix) && !rest.starts_with(char::is_alphanumeric)
            })
        };
        PREFIXES.iter().find(|(prefix, _)| begins_with(prefix)).map_or(Self::Other, |(_, kind)| *kind)
    }

    /// Whether the server lacks the command or denies it to this user, which a retry cannot change.
    pub(crate) fn is_permanent(self) -> bool {
        matches!(self, Self::NoPerm | Self::UnknownCommand | Self::UnknownSubcommand)
    }
}

/// Whether the ACL denies the command itself, and not only a key or a channel.
pub(crate) fn denies_command(error: &str) -> bool {
    error.contains("permissions to run")
}

/// Whether the server runs no scripts for this user.
pub(crate) fn denies_scripts(error: &str) -> bool {
    match RedisError::of(error) {
        RedisError::NoPerm => error.to_ascii_lowercase().contains("eval"),
        kind => kind == RedisError::UnknownCommand,
    }
}

/// Removes the arguments that the error for an unknown command repeats. They may be passwords or data.
pub(crate) fn without_arguments(error: &str) -> &str {
    error.split(", with args beginning").next().unwrap_or_default()
}

/// The text after the error code.
pub(crate) fn without_code(error: &str) -> &str {
    error.split_once(' ').map_or("", |(_, text)| text)
}
