//! Changes of shared users and settings, and how a client sees them.

use crate::simulation::world::{GROUP, World};
use vedette::base::resp::Reply;

/// Each is set once, because a command without a reply may still be committed after a later one.
pub(super) const SETTINGS: [&str; 3] = ["slowlog-max-len", "acllog-max-len", "hash-max-listpack-entries"];
const VALUE: &str = "777";
/// Five such users exceed a log entry.
const LARGE_USER_BYTES: usize = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Adds a key pattern to the one user that all clients change.
    Grant(u64),
    Create(u64),
    CreateLarge(u64),
    Delete(u64),
    Set(&'static str),
}

impl Change {
    pub(super) fn command(self) -> String {
        match self {
            Change::Grant(n) => format!("ACL SETUSER app ~key{n}:"),
            Change::Create(n) => format!("ACL SETUSER temp{n} on >secret{n}"),
            Change::CreateLarge(n) => format!("ACL SETUSER large{n} ~{}", "k".repeat(LARGE_USER_BYTES)),
            Change::Delete(n) => format!("ACL DELUSER temp{n}"),
            Change::Set(name) => format!("SENTINEL SHARED SET {GROUP} {name} {VALUE}"),
        }
    }

    pub(super) fn is_in(self, state: &str) -> bool {
        match self {
            Change::Grant(n) => state.contains(&format!("~key{n}:")),
            Change::Create(n) => state.contains(&format!("user temp{n} ")),
            Change::CreateLarge(n) => state.contains(&format!("user large{n} ")),
            Change::Delete(n) => !Change::Create(n).is_in(state),
            Change::Set(name) => state.contains(&format!("{name} {VALUE}")),
        }
    }
}

impl World {
    /// The users and settings as clients see them.
    pub(super) fn read_shared_state(&mut self, node: usize) -> Option<String> {
        let mut words = Vec::new();
        for argv in [&["ACL", "LIST"][..], &[&["CONFIG", "GET"][..], &SETTINGS].concat()] {
            let reply = self.query_process(node, argv)?;
            words.extend(reply.as_array()?.iter().filter_map(Reply::as_str).map(str::to_owned));
        }
        Some(words.join(" "))
    }
}
