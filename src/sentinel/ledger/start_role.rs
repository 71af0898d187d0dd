//! The role in which a stock master would restart. No command reads a server's file, so the ledger remembers it.

use super::Group;
use crate::base::model::RunId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRole {
    pub(crate) run_id: RunId,
    /// False if the sentinels could not arrange it.
    pub(crate) is_replica: bool,
    /// The server's count of `CONFIG REWRITE` when the sentinels wrote its file. Redis 6.2 has no such count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rewrites: Option<u64>,
}

impl Group {
    /// `None` until it is known for the committed master process.
    pub(crate) fn master_start_role(&self) -> Option<&StartRole> {
        self.start_role.as_ref().filter(|role| Some(&role.run_id) == self.run_id.as_ref())
    }

    pub(crate) fn master_starts_as_replica(&self) -> bool {
        self.master_start_role().is_some_and(|role| role.is_replica)
    }
}
