//! The directive `read-consistency`.

use super::directives::{Directive, live};
use super::values::choice;

/// How a supervised master makes sure that it has not been replaced before it answers a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Reads need the lease in a synchronous group, and otherwise unless all other servers follow the master.
    #[default]
    Auto,
    /// Reads need the lease in every group.
    Lease,
    /// In a synchronous group, the sync quorum also confirms each read, which relies on no clock.
    Quorum,
}

impl ReadConsistency {
    const ALL: [Self; 3] = [Self::Auto, Self::Lease, Self::Quorum];

    fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Lease => "lease",
            Self::Quorum => "quorum",
        }
    }

    fn parse(args: &[String]) -> Result<Self, String> {
        let name = choice(args, &Self::ALL.map(Self::name))?;
        Ok(Self::ALL.into_iter().find(|level| level.name() == name).unwrap_or_default())
    }
}

pub(super) const DIRECTIVE: Directive = live(
    "read-consistency",
    |c| c.read_consistency.name().to_owned(),
    |c, w| ReadConsistency::parse(w).map(|v| c.read_consistency = v),
);
