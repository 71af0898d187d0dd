//! The fleet membership flags that `vedette sentinel`, `recover` and `import` share.

use crate::base::config::sentinel_conf::Fleet;
use crate::base::model::{Address, NodeId};

/// Fleet membership flags. They override the configuration file.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct FleetOptions {
    /// ID of this sentinel, or `ordinal` for the number that ends the host name plus 1
    #[arg(long, value_name = "N", value_parser = id)]
    pub(crate) id: Option<NodeId>,
    /// All initial members of the fleet; use the same list on every sentinel
    #[arg(long, value_name = "N=HOST:PORT,...", value_delimiter = ',', value_parser = peer)]
    pub(crate) peers: Vec<(NodeId, Address)>,
    /// Sentinels of an existing fleet for this new sentinel to join (see vedette peer add)
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub(crate) join: Vec<Address>,
    /// Bootstrap the fleet once N sentinels that monitor the same masters discover each other; use the same N
    /// on every sentinel (instead of --peers)
    #[arg(long, value_name = "N", conflicts_with = "peers")]
    pub(crate) bootstrap_expect: Option<usize>,
}

fn id(text: &str) -> Result<NodeId, String> {
    match text {
        "ordinal" => crate::base::config::environment::ordinal_id(&crate::io::process::machine::host_name()),
        _ => text.parse().map_err(|_| "expected a number, or `ordinal`".to_owned()),
    }
}

fn peer(text: &str) -> Result<(NodeId, Address), String> {
    let parts =
        text.split_once('=').and_then(|(id, address)| Some((id.parse().ok()?, address.parse().ok()?)));
    parts.ok_or_else(|| "expected N=HOST:PORT, for example 1=10.0.0.1:26379".to_owned())
}

impl FleetOptions {
    pub(crate) fn as_fleet(&self) -> Fleet {
        Fleet {
            id: self.id,
            peers: self.peers.clone(),
            join: self.join.clone(),
            bootstrap_expect: self.bootstrap_expect,
        }
    }
}
