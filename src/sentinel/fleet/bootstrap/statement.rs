//! The statement that sentinels exchange during and after bootstrap. It is size-limited JSON and is accepted
//! only from authenticated peers.

use super::BootstrapPeer;
use crate::base::model::NodeId;
use crate::base::stdx::version;
use crate::sentinel::consensus::MEMBERS_MAX;
use serde::{Deserialize, Serialize};

pub(crate) const VERSION: u32 = 1;
pub(crate) const BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "stage")]
pub enum Stage {
    /// The sender is still discovering peers.
    Gathering,
    /// The sender sees exactly this set, which includes itself.
    Agreed { set: Vec<BootstrapPeer> },
    /// The sender has persisted its promise to join only this set.
    Promised { set: Vec<BootstrapPeer> },
    /// Bootstrap of this set is complete.
    Founded { set: Vec<BootstrapPeer> },
    /// The sender belongs to a fleet that was created in another way.
    Stands,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub version: u32,
    pub who: BootstrapPeer,
    pub expect: usize,
    pub groups: Vec<String>,
    #[serde(flatten)]
    pub stage: Stage,
    /// An unused node ID, if the sender belongs to an existing fleet.
    #[serde(default)]
    pub next_id: Option<NodeId>,
}

impl Statement {
    pub fn encode(&self) -> Vec<u8> {
        // Serialization cannot fail: the statement holds only strings and numbers.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > BYTES_MAX {
            return Err("its statement is too long".to_owned());
        }
        let unreadable = || "its statement cannot be read".to_owned();
        let found = version::of_json(bytes).ok_or_else(unreadable)?;
        if found > VERSION.into() {
            return Err(format!(
                "its bootstrap statement has version {found}, which is newer than this sentinel reads \
                 ({VERSION}): upgrade this sentinel"
            ));
        }
        let statement = serde_json::from_slice::<Statement>(bytes).ok();
        let statement = statement.filter(|statement| statement.version == VERSION).ok_or_else(unreadable)?;
        // These strings are logged, so they must be short and printable.
        let plain = |text: &str| text.len() <= 300 && text.bytes().all(|b| b.is_ascii_graphic());
        let is_valid_peer = |one: &BootstrapPeer| plain(&one.run_id) && plain(&one.address.host);
        let set = match &statement.stage {
            Stage::Agreed { set } | Stage::Promised { set } | Stage::Founded { set } => set.as_slice(),
            Stage::Gathering | Stage::Stands => &[],
        };
        let sorted = set.windows(2).all(|two| two[0] < two[1]);
        let fits = set.len() <= MEMBERS_MAX && sorted && set.iter().all(is_valid_peer);
        if !fits || !is_valid_peer(&statement.who) || !statement.groups.iter().all(|name| plain(name)) {
            return Err("its statement is invalid".to_owned());
        }
        Ok(statement)
    }
}
