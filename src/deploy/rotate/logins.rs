//! The named users that log in with the data password. A rotation changes what they send, but only the `default`
//! user takes its passwords from the rotated files.

use super::host::Host;
use crate::base::config::sentinel;
use crate::base::resp::Reply;
use crate::base::session::acl::{Acl, UserTable};
use crate::base::stdx::byte_text;
use crate::client::Failure;
use crate::client::data::connection::Connection;
use std::collections::BTreeSet;
use std::path::Path;

/// The `masteruser` and `auth-user` of each login in this host's files that uses `secrets/data.pass`.
pub(super) fn users_of_data_password(host: &Host) -> Result<BTreeSet<String>, Failure> {
    let mut logins = Vec::new();
    for name in &host.servers {
        let config = host.server_file(name)?;
        logins.push((config.get("masteruser"), config.get("masterauth-file").map(Into::into)));
    }
    for name in &host.sentinels {
        // A file that needs environment variables cannot be read here.
        let Ok(config) = sentinel::parse(&host.read(name)?) else { continue };
        logins.push((config.auth_user, config.auth_pass_file));
        logins.extend(config.masters.into_iter().map(|group| (group.auth_user, group.auth_pass_file)));
    }
    let is_rotated = |file: &Path| file.ends_with("secrets/data.pass");
    let users = logins
        .into_iter()
        .filter_map(|(user, file)| user.filter(|_| file.as_deref().is_some_and(is_rotated)));
    Ok(users.filter(|user| !matches!(user.as_str(), "" | "default")).collect())
}

/// The users in ACL LIST, which is empty if the server does not answer it. A stock server may have users whose
/// rules the parser does not know, and those are left out.
pub(in crate::deploy) fn listed_users(server: &mut Connection) -> UserTable {
    let Ok(reply) = server.call(&["ACL", "LIST"]) else { return UserTable::new() };
    let (acl, lines) =
        (Acl::default(), reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_bytes));
    lines.filter_map(|line| acl.parse_file(&byte_text::encode(line), "ACL LIST").ok()).flatten().collect()
}
