//! The documentation part of a command row, which COMMAND DOCS and HELP report.

/// The builder methods of [`Command`](super::Command) describe the fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Docs {
    pub group: Option<DocGroup>,
    pub since: &'static str,
    pub complexity: &'static str,
    pub arguments: &'static str,
    pub usage: Option<&'static str>,
    pub tips: &'static str,
    pub history: &'static [(&'static str, &'static str)],
    /// The version that deprecated the command, and its replacement.
    pub deprecated: Option<(&'static str, &'static str)>,
    pub is_internal: bool,
    pub is_supported: bool,
}

impl Docs {
    pub(crate) const NONE: Docs = Docs {
        group: None,
        since: "",
        complexity: "",
        arguments: "",
        usage: None,
        tips: "",
        history: &[],
        deprecated: None,
        is_internal: false,
        is_supported: true,
    };
}

/// The section of the Redis command reference that a command belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DocGroup {
    Bitmap,
    Cluster,
    Connection,
    Generic,
    Geo,
    Hash,
    HyperLogLog,
    List,
    PubSub,
    Scripting,
    Server,
    Set,
    SortedSet,
    Stream,
    String,
    Transactions,
}

impl DocGroup {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            DocGroup::Bitmap => "bitmap",
            DocGroup::Cluster => "cluster",
            DocGroup::Connection => "connection",
            DocGroup::Generic => "generic",
            DocGroup::Geo => "geo",
            DocGroup::Hash => "hash",
            DocGroup::HyperLogLog => "hyperloglog",
            DocGroup::List => "list",
            DocGroup::PubSub => "pubsub",
            DocGroup::Scripting => "scripting",
            DocGroup::Server => "server",
            DocGroup::Set => "set",
            DocGroup::SortedSet => "sorted-set",
            DocGroup::Stream => "stream",
            DocGroup::String => "string",
            DocGroup::Transactions => "transactions",
        }
    }

    /// The value of `CommandSpec::category` for the commands of this group.
    pub(crate) const fn category(self) -> &'static str {
        match self {
            DocGroup::Bitmap => "@bitmap",
            DocGroup::Cluster => "@admin",
            DocGroup::Connection => "@connection",
            DocGroup::Generic => "@keyspace",
            DocGroup::Geo => "@geo",
            DocGroup::Hash => "@hash",
            DocGroup::HyperLogLog => "@hyperloglog",
            DocGroup::List => "@list",
            DocGroup::PubSub => "@pubsub",
            DocGroup::Scripting => "@scripting",
            DocGroup::Server => "@admin",
            DocGroup::Set => "@set",
            DocGroup::SortedSet => "@sortedset",
            DocGroup::Stream => "@stream",
            DocGroup::String => "@string",
            DocGroup::Transactions => "@transaction",
        }
    }
}
