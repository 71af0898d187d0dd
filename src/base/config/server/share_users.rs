//! The directive `share-users`.

use super::directives::{Directive, live};
use super::values::choice;

/// Whether ACL changes on a supervised server apply to its whole group or cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ShareUsers {
    /// The same as `Yes`.
    #[default]
    Auto,
    Yes,
    No,
}

impl ShareUsers {
    const ALL: [Self; 3] = [Self::Auto, Self::Yes, Self::No];

    fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Yes => "yes",
            Self::No => "no",
        }
    }

    fn parse(args: &[String]) -> Result<Self, String> {
        let name = choice(args, &Self::ALL.map(Self::name))?;
        Ok(Self::ALL.into_iter().find(|mode| mode.name() == name).unwrap_or_default())
    }
}

pub(super) const DIRECTIVE: Directive = live(
    "share-users",
    |c| c.stock.share_users.name().to_owned(),
    |c, w| ShareUsers::parse(w).map(|v| c.stock.share_users = v),
);
