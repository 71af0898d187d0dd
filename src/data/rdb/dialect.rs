//! The RDB versions that this server writes, and which data each of them holds.

use super::{VERSION_WRITTEN, kind};
use crate::data::store::FormatNeeds;
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Redis 7.0 and later, every Valkey and every Vedette load it.
    #[default]
    Redis10,
    /// Adds field expiry.
    Redis12,
    /// Adds stream idempotence.
    Redis13,
    /// Adds released stream entries.
    Redis14,
    /// Version 11 with field expiry in Valkey's own layout.
    Valkey80,
}

impl Dialect {
    /// The oldest version of Redis that holds the data.
    pub(crate) fn oldest_for(needs: FormatNeeds) -> Dialect {
        let older = [Dialect::Redis10, Dialect::Redis12, Dialect::Redis13];
        older.into_iter().find(|dialect| dialect.holds(needs)).unwrap_or(Dialect::Redis14)
    }

    pub(crate) fn holds(self, needs: FormatNeeds) -> bool {
        let FormatNeeds { field_expiry, stream_idempotence, released_entries } = needs;
        match self {
            Dialect::Redis10 => !field_expiry && !stream_idempotence && !released_entries,
            Dialect::Redis12 | Dialect::Valkey80 => !stream_idempotence && !released_entries,
            Dialect::Redis13 => !released_entries,
            Dialect::Redis14 => true,
        }
    }

    pub(crate) fn version(self) -> u16 {
        match self {
            Dialect::Redis10 => VERSION_WRITTEN,
            Dialect::Redis12 => 12,
            Dialect::Redis13 => 13,
            Dialect::Redis14 => 14,
            Dialect::Valkey80 => 80,
        }
    }

    /// A release that introduced this version.
    pub(crate) fn release(self) -> &'static str {
        match self {
            Dialect::Redis10 => "7.0.15",
            Dialect::Redis12 => "7.4.0",
            Dialect::Redis13 => "8.6.0",
            Dialect::Redis14 => "8.8.0",
            Dialect::Valkey80 => "9.0.0",
        }
    }

    pub(crate) fn magic(self) -> String {
        match self {
            Dialect::Valkey80 => format!("VALKEY{:03}", self.version()),
            _ => format!("REDIS{:04}", self.version()),
        }
    }

    /// The auxiliary field that holds [`Dialect::release`].
    pub(super) fn release_field(self) -> &'static str {
        if self == Dialect::Valkey80 { "valkey-ver" } else { "redis-ver" }
    }

    /// The type for a stream with these needs. The needs take precedence over the dialect: a reader that is too
    /// old then fails on an unknown type, and no data is dropped.
    pub(super) fn stream_kind(self, needs: FormatNeeds) -> u8 {
        match self {
            _ if needs.released_entries => kind::STREAM_5,
            _ if needs.stream_idempotence => kind::STREAM_4,
            Dialect::Redis10 => kind::STREAM_2,
            _ => kind::STREAM_3,
        }
    }
}

impl fmt::Display for Dialect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = if *self == Dialect::Valkey80 { "Valkey's " } else { "" };
        write!(f, "{family}RDB version {}", self.version())
    }
}
