//! The user and groups of a unit's process, and the file permissions that follow from them. They are
//! computed, because a dynamic user exists only while its unit runs.

use crate::base::config::unit_file::Service;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) const READ: u32 = 4;
pub(super) const WRITE: u32 = 2;
pub(super) const EXECUTE: u32 = 1;

/// Entry tags of a POSIX access control list.
const ACL_USER: u16 = 0x02;
const ACL_OWNING_GROUP: u16 = 0x04;
const ACL_GROUP: u16 = 0x08;

#[derive(Default)]
pub(super) struct Account {
    /// `None` for a dynamic user, which owns no file outside the unit's directories.
    uid: Option<u32>,
    gids: Vec<u32>,
    /// Users and groups that do not exist, each with the setting that names it.
    unknown_names: Vec<(&'static str, String)>,
}

impl Account {
    pub(super) fn of(service: &Service) -> Account {
        let mut account = Account::default();
        let is_dynamic = service.is_on("DynamicUser");
        // systemd prefers an existing user of that name to a dynamic one.
        if let Some(user) = service.value("User").or((!is_dynamic).then_some("root")) {
            let entry = getent("passwd", user);
            account.uid = number(&entry, 2).or_else(|| user.parse().ok());
            account.gids.extend(number(&entry, 3).filter(|_| service.value("Group").is_none()));
            let memberships = getent("initgroups", user);
            account
                .gids
                .extend(memberships.split_whitespace().skip(1).filter_map(|gid| gid.parse::<u32>().ok()));
            if account.uid.is_none() && !is_dynamic {
                account.unknown_names.push(("User", user.to_owned()));
            }
        }
        let primary = service.value("Group").map(|group| ("Group", group.to_owned()));
        let others =
            service.words("SupplementaryGroups").into_iter().map(|name| ("SupplementaryGroups", name));
        for (setting, group) in primary.into_iter().chain(others) {
            match number(&getent("group", &group), 2).or_else(|| group.parse().ok()) {
                Some(gid) => account.gids.push(gid),
                None if is_dynamic && setting == "Group" => {}
                None => account.unknown_names.push((setting, group)),
            }
        }
        account
    }

    pub(super) fn unknown_names(&self) -> &[(&'static str, String)] {
        &self.unknown_names
    }

    /// The first directory on the way to `path` that may not be entered, or the file itself if it does not
    /// grant `wanted`. Files that cannot be inspected count as accessible.
    pub(super) fn first_denied(&self, path: &Path, wanted: u32) -> Option<PathBuf> {
        let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let mut dirs: Vec<&Path> = target.ancestors().skip(1).chain(path.ancestors().skip(1)).collect();
        dirs.reverse();
        let closed = dirs.into_iter().find(|dir| !self.may(dir, EXECUTE)).map(Path::to_owned);
        closed.or_else(|| (!self.may(&target, wanted)).then(|| target.clone()))
    }

    fn may(&self, path: &Path, wanted: u32) -> bool {
        let Ok(metadata) = fs::metadata(path) else { return true };
        let (mode, grants) = (metadata.mode(), |bits: u32| bits & wanted == wanted);
        if self.uid == Some(0) {
            return true;
        }
        if self.uid == Some(metadata.uid()) {
            return grants(mode >> 6);
        }
        // With an access control list, the mode's group bits limit every entry.
        let mask = mode >> 3;
        let mut entries = access_control_list(path);
        if entries.is_empty() {
            entries.push((ACL_OWNING_GROUP, mask, 0));
        }
        if let Some((_, bits, _)) =
            entries.iter().find(|(tag, _, id)| *tag == ACL_USER && Some(*id) == self.uid)
        {
            return grants(bits & mask);
        }
        entries.retain(|(tag, _, id)| match *tag {
            ACL_OWNING_GROUP => self.gids.contains(&metadata.gid()),
            ACL_GROUP => self.gids.contains(id),
            _ => false,
        });
        if entries.is_empty() { grants(mode) } else { entries.iter().any(|(_, bits, _)| grants(bits & mask)) }
    }
}

/// The tag, permission bits and ID of each entry.
fn access_control_list(path: &Path) -> Vec<(u16, u32, u32)> {
    const HEADER_BYTES: usize = 4;
    let mut bytes = [0_u8; 4096];
    let length = rustix::fs::getxattr(path, "system.posix_acl_access", &mut bytes[..]).unwrap_or(0);
    let (entries, _) = bytes.get(HEADER_BYTES..length).unwrap_or_default().as_chunks::<8>();
    let decode = |&[t0, t1, bits, _, i0, i1, i2, i3]: &[u8; 8]| {
        (u16::from_le_bytes([t0, t1]), u32::from(bits), u32::from_le_bytes([i0, i1, i2, i3]))
    };
    entries.iter().map(decode).collect()
}

/// An entry of a name service database, or an empty string. Unlike /etc/group, getent also knows LDAP.
fn getent(database: &str, name: &str) -> String {
    let output = Command::new("getent").args([database, "--", name]).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn number(entry: &str, field: usize) -> Option<u32> {
    entry.split(':').nth(field)?.parse().ok()
}

/// The name of a user or group, or else its number.
fn name(database: &str, id: u32) -> String {
    let entry = getent(database, &id.to_string());
    entry.split_once(':').map_or_else(|| id.to_string(), |(name, _)| name.to_owned())
}

/// The group of `path`, if it is not root's and may read that file or enter that directory.
pub(super) fn reading_group(path: &Path) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    let wanted = if metadata.is_dir() { EXECUTE } else { READ };
    (metadata.gid() != 0 && (metadata.mode() >> 3) & wanted != 0).then(|| name("group", metadata.gid()))
}

/// For example `owner root:root, mode 0600`.
pub(super) fn describe_ownership(path: &Path) -> String {
    let Ok(metadata) = fs::metadata(path) else { return "an unknown owner".to_owned() };
    let (user, group) = (name("passwd", metadata.uid()), name("group", metadata.gid()));
    format!("owner {user}:{group}, mode {:04o}", metadata.mode() & 0o7777)
}
