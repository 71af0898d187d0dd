//! Refuses a new server whose files would bring back a user or password that its group has revoked.

use super::fleet::Fleet;
use super::source::{self, INSTALLED, Source};
use crate::base::config::Secret;
use crate::base::model::rotation::fingerprint_of_hash;
use crate::base::model::shared_state::SharedStatus;
use crate::base::model::status::GroupStatus;
use crate::base::model::tolerance::enumerate;
use crate::base::session::acl::{Acl, User};
use crate::client::Failure;
use crate::client::progress::warn;
use crate::deploy::rotate::logins::listed_users;
use std::collections::BTreeSet;

/// An enabled user with one of its passwords.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Login {
    user: String,
    /// `nopass` counts as a hash.
    hash: String,
}

impl Login {
    /// Names the login on a command line, where a whole hash must not appear.
    pub(super) fn label(&self) -> String {
        format!("{}:{}", self.user, fingerprint_of_hash(self.hash.clone()))
    }
}

/// `unloaded` has the labels of the logins that no server accepted when the folder was written, although they were
/// in a running host's files. Those are new rather than revoked.
pub(super) fn check(
    fleet: &mut Fleet,
    source: &Source,
    group: &GroupStatus,
    port: u16,
    unloaded: &[String],
) -> Result<(), Failure> {
    let mut logins = not_accepted(fleet, source, group, port)?;
    if logins.is_empty() {
        return Ok(());
    }
    // A shared definition or deletion overrides the files.
    let reply = fleet.session.call(&["SENTINEL", "SHARED", "STATUS", &group.name]).ok();
    let shared: SharedStatus =
        reply.and_then(|reply| serde_json::from_slice(reply.as_bytes()?).ok()).unwrap_or_default();
    logins.retain(|login| !shared.users.iter().chain(&shared.deleted_users).any(|name| *name == login.user));
    let describe = |logins: &[Login]| {
        let users = BTreeSet::from_iter(logins.iter().map(|login| &login.user));
        let (name, users) = (&group.name, enumerate(users, "and"));
        format!("server-{port}.conf or its aclfile defines logins that no server of {name} accepts: {users}")
    };
    let (new, revoked): (Vec<_>, Vec<_>) =
        logins.into_iter().partition(|login| unloaded.contains(&login.label()));
    if !revoked.is_empty() {
        return Err(Failure::new(format!(
            "{}. If they were revoked, write this host's folder again with `vedette host add` or `replace`. If they \
             are new, first create them on a running server with `ACL SETUSER`",
            describe(&revoked)
        )));
    }
    if !new.is_empty() {
        warn(&format!(
            "{}. They were copied from a host whose server has not loaded them; to give them to the whole group, \
             use `ACL SETUSER`",
            describe(&new)
        ));
    }
    Ok(())
}

/// The logins in the files of the server on `port` that no server of `group` accepts. Empty if no server lists its
/// users, as in a group with its own password.
pub(super) fn not_accepted(
    fleet: &Fleet,
    source: &Source,
    group: &GroupStatus,
    port: u16,
) -> Result<Vec<Login>, Failure> {
    // The password of `default` comes from `requirepass-file`.
    let users = in_files(source, port)?.into_iter().filter(|user| user.name != "default");
    let mut own = Vec::from_iter(users.flat_map(logins_of));
    if own.is_empty() {
        return Ok(own);
    }
    let servers = group.servers().filter(|server| server.reachable);
    let listed =
        Vec::from_iter(servers.flat_map(|it| listed_users(&mut fleet.server(&it.address)).into_values()));
    if listed.is_empty() {
        return Ok(Vec::new());
    }
    let accepted = BTreeSet::from_iter(listed.into_iter().flat_map(logins_of));
    own.retain(|login| !accepted.contains(login));
    Ok(own)
}

fn in_files(source: &Source, port: u16) -> Result<Vec<User>, Failure> {
    let name = format!("server-{port}.conf");
    let (config, acl) = (source.server_config(&source.read(&name)?), Acl::default());
    let mut users = acl.parse_definitions(config.users.iter().map(Secret::expose));
    if let Some(path) = &config.aclfile {
        let path = source.path("").join(path.strip_prefix(INSTALLED).unwrap_or(path));
        // A file in the data directory is not part of the folder.
        let in_file = acl.parse_file(&source::read(&path).unwrap_or_default(), "aclfile");
        users = users.and_then(|users| Ok(users.into_iter().chain(in_file?).collect()));
    }
    Ok(users.map_err(|_| source.invalid(&name))?.into_values().collect())
}

fn logins_of(user: User) -> Vec<Login> {
    let hashes = user.hashes().chain(user.no_password.then(|| "nopass".to_owned()));
    hashes.filter(|_| user.enabled).map(|hash| Login { user: user.name.clone(), hash }).collect()
}
