//! The durability options of the commands that create a fleet.

use crate::base::model::durability::{Durability, WhenDegraded};
use clap::builder::{PossibleValuesParser, TypedValueParser};

#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(crate) struct DurabilityOptions {
    /// When a write is acknowledged: at once (async), once replicas have it (sync), or once it is also on disk
    /// (sync-disk) [default: async]
    #[arg(long, value_name = "MODE", value_parser = modes())]
    pub(crate) durability: Option<Durability>,
    /// What a synchronous group does with writes while too few replicas are in sync [default: refuse]
    #[arg(long, value_name = "POLICY", value_parser = policies())]
    pub(crate) when_degraded: Option<WhenDegraded>,
}

impl DurabilityOptions {
    /// The options that were given, as configuration keys and values.
    pub(crate) fn assignments(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let mode = self.durability.map(|mode| ("durability", mode.name()));
        mode.into_iter().chain(self.when_degraded.map(|policy| ("when-degraded", policy.name())))
    }
}

fn modes() -> impl TypedValueParser<Value = Durability> {
    PossibleValuesParser::new(Durability::ALL.map(Durability::name))
        .try_map(|name| name.parse::<Durability>())
}

fn policies() -> impl TypedValueParser<Value = WhenDegraded> {
    let names = [WhenDegraded::Refuse, WhenDegraded::Continue].map(WhenDegraded::name);
    PossibleValuesParser::new(names).try_map(|name| name.parse::<WhenDegraded>())
}
