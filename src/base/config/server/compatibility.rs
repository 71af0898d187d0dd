//! `redis-compatibility`: the Redis version that the server reports, and the forms of its replies.

use super::ServerConfig;
use super::directives::{Directive, start};
use super::values::choice;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compatibility {
    /// The version string and the reply forms of Redis 7.0.15.
    Redis7_0,
    /// The current version string. A reply that Redis 7.0 also has keeps its form, so that existing clients
    /// read what they always read.
    #[default]
    Default,
    /// The current version string and the reply forms of current servers.
    Latest,
}

impl Compatibility {
    const ALL: [Compatibility; 3] = [Compatibility::Redis7_0, Compatibility::Default, Compatibility::Latest];

    /// The version in `INFO`, `HELLO` and scripts. It stays below 8.0, which added vector sets.
    pub(crate) const fn redis_version(self) -> &'static str {
        match self {
            Compatibility::Redis7_0 => "7.0.15",
            Compatibility::Default | Compatibility::Latest => "7.4.7",
        }
    }

    pub(crate) fn has_latest_forms(self) -> bool {
        self == Compatibility::Latest
    }

    fn name(self) -> &'static str {
        match self {
            Compatibility::Redis7_0 => "7.0",
            Compatibility::Default => "default",
            Compatibility::Latest => "latest",
        }
    }
}

fn set(config: &mut ServerConfig, args: &[String]) -> Result<(), String> {
    let name = choice(args, &Compatibility::ALL.map(Compatibility::name))?;
    config.compatibility =
        Compatibility::ALL.into_iter().find(|known| known.name() == name).unwrap_or_default();
    Ok(())
}

pub(super) const ROWS: &[Directive] = &[
    // Needs a restart, because connected clients and loaded scripts have already seen the version.
    start("redis-compatibility", |c| c.compatibility.name().to_owned(), set),
];
