//! Refuses a new server whose files would bring back a user or password that its group has revoked.

use super::fleet::Fleet;
use super::server_settings;
use super::source::{self, INSTALLED, Source};
use crate::base::model::shared_state::SharedStatus;
use crate::base::model::status::GroupStatus;
use crate::base::model::tolerance::enumerate;
use crate::base::resp::Reply;
use crate::base::stdx::byte_text;
use crate::client::Failure;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The password hashes of each enabled user. `nopass` counts as a hash.
type Logins = BTreeMap<String, BTreeSet<String>>;

pub(super) fn check(
    fleet: &mut Fleet,
    source: &Source,
    group: &GroupStatus,
    port: u16,
) -> Result<(), Failure> {
    let mut own = in_files(source, port)?;
    // Its password comes from `requirepass-file`.
    own.remove("default");
    if own.is_empty() {
        return Ok(());
    }
    let Some(accepted) = on_servers(fleet, group) else { return Ok(()) };
    own.retain(|name, hashes| accepted.get(name).is_none_or(|known| !hashes.is_subset(known)));
    // A shared definition or deletion overrides the files. Earlier releases have none.
    let reply = fleet.session.call(&["SENTINEL", "SHARED", "STATUS", &group.name]).ok();
    let shared: SharedStatus =
        reply.and_then(|reply| serde_json::from_slice(reply.as_bytes()?).ok()).unwrap_or_default();
    for name in shared.users.iter().chain(&shared.deleted_users) {
        own.remove(name);
    }
    if own.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "server-{port}.conf or its aclfile defines logins that no server of {} accepts: {}. If they were revoked, \
         write this host's folder again with `vedette host add` or `replace`. If they are new, first create them \
         on a running server with `ACL SETUSER`",
        group.name,
        enumerate(own.keys(), "and")
    )))
}

fn in_files(source: &Source, port: u16) -> Result<Logins, Failure> {
    let config = server_settings::parse(source, &source.read(&format!("server-{port}.conf"))?);
    let mut logins = Logins::new();
    config.users.iter().for_each(|user| add(&mut logins, user.expose()));
    if let Some(path) = &config.aclfile {
        let path = source.path("").join(path.strip_prefix(INSTALLED).unwrap_or(path));
        // A file in the data directory is not part of the folder.
        add_lines(&mut logins, &source::read(&path).unwrap_or_default());
    }
    Ok(logins)
}

/// `None` if no server lists its users, as in a group with its own password.
fn on_servers(fleet: &Fleet, group: &GroupStatus) -> Option<Logins> {
    let mut logins = Logins::new();
    for server in group.servers().filter(|server| server.reachable) {
        let Ok(reply) = fleet.server(&server.address).call(&["ACL", "LIST"]) else { continue };
        for line in reply.as_array().unwrap_or_default().iter().filter_map(Reply::as_bytes) {
            add_lines(&mut logins, &byte_text::encode(line));
        }
    }
    (!logins.is_empty()).then_some(logins)
}

fn add_lines(logins: &mut Logins, text: &str) {
    text.lines()
        .filter_map(|line| line.trim_start().strip_prefix("user "))
        .for_each(|user| add(logins, user));
}

/// `definition` is a user's name, followed by its rules.
fn add(logins: &mut Logins, definition: &str) {
    let hash = |password: &str| hex::encode(Sha256::digest(byte_text::decode(password)));
    let mut words = definition.split_ascii_whitespace();
    let Some(name) = words.next() else { return };
    let (mut is_enabled, mut hashes) = (false, BTreeSet::new());
    for rule in words {
        match (rule.to_ascii_lowercase().as_str(), rule.split_at_checked(1)) {
            ("on", _) => is_enabled = true,
            ("off", _) => is_enabled = false,
            ("resetpass" | "reset", _) => hashes.clear(),
            ("nopass", _) => hashes = BTreeSet::from(["nopass".to_owned()]),
            (_, Some((kind @ (">" | "#"), value))) => {
                hashes.remove("nopass");
                hashes.insert(if kind == ">" { hash(value) } else { value.to_owned() });
            }
            (_, Some(("<", password))) => _ = hashes.remove(&hash(password)),
            (_, Some(("!", value))) => _ = hashes.remove(value),
            _ => {}
        }
    }
    if is_enabled {
        logins.entry(name.to_owned()).or_default().extend(hashes);
    }
}
