//! Lists the keys of all databases of a server, in batches.

use super::connection::{Connection, NodeInfo, RequestError};
use crate::base::resp::Reply;

/// A database and some of its keys.
type Batch = (u32, Vec<Vec<u8>>);

pub(crate) struct KeyScan {
    /// The databases that are left. The last one is being scanned.
    databases: Vec<u32>,
    cursor: String,
    /// A cluster node has one database, so its user needs no permission for SELECT.
    is_cluster_node: bool,
}

impl KeyScan {
    pub(crate) fn new(info: &NodeInfo) -> Self {
        KeyScan {
            databases: info.keys_by_db().into_keys().rev().collect(),
            cursor: "0".to_owned(),
            is_cluster_node: info.number("cluster_enabled") > 0,
        }
    }

    /// Leaves the batch's database selected.
    pub(crate) fn next(&mut self, server: &mut Connection) -> Result<Option<Batch>, RequestError> {
        let Some(&db) = self.databases.last() else { return Ok(None) };
        if db != 0 || !self.is_cluster_node {
            server.call(&["SELECT", &db.to_string()])?;
        }
        let reply = server.call(&["SCAN", &self.cursor, "COUNT", "1000"])?;
        let Some([cursor, Reply::Array(keys)]) = reply.as_array() else {
            return Err(format!("{} sent an unexpected reply to SCAN", server.address).into());
        };
        self.cursor = cursor.as_str().unwrap_or("0").to_owned();
        if self.cursor == "0" {
            self.databases.pop();
        }
        Ok(Some((db, keys.iter().filter_map(Reply::as_bytes).map(<[u8]>::to_vec).collect())))
    }
}
