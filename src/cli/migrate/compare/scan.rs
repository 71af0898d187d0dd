//! Lists the keys of all databases of a server, in batches.

use super::elements;
use crate::cli::transfer::connection::{Connection, NodeInfo};
use crate::resp::Reply;

/// A database and some of its keys.
type Batch = (u32, Vec<Vec<u8>>);

pub(in crate::cli::migrate) struct KeyScan {
    /// The databases that are left. The last one is being scanned.
    databases: Vec<u32>,
    cursor: String,
}

impl KeyScan {
    pub(in crate::cli::migrate) fn new(info: &NodeInfo) -> Self {
        KeyScan { databases: info.keys_by_db().into_keys().rev().collect(), cursor: "0".to_owned() }
    }

    /// Leaves the batch's database selected.
    pub(in crate::cli::migrate) fn next(&mut self, server: &mut Connection) -> Result<Option<Batch>, String> {
        let Some(&db) = self.databases.last() else { return Ok(None) };
        server.call(&["SELECT", &db.to_string()])?;
        let reply = server.call(&["SCAN", &self.cursor, "COUNT", "1000"])?;
        let [cursor, keys] = elements(&reply) else {
            return Err(format!("{} sent an unexpected reply to SCAN", server.address));
        };
        self.cursor = cursor.as_str().unwrap_or("0").to_owned();
        if self.cursor == "0" {
            self.databases.pop();
        }
        Ok(Some((db, elements(keys).iter().filter_map(Reply::as_bytes).map(<[u8]>::to_vec).collect())))
    }
}
