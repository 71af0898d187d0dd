//! The `users` and `aclfile` keys of `sentinel.yaml`. A user line may contain a password, so it is never
//! printed.

use serde::{Deserialize, Serialize};

/// A user in ACL LIST format, without the leading `user`: `alice on >secret ~* &* +@all`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserLine(pub String);

impl std::fmt::Debug for UserLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("UserLine(redacted)")
    }
}
