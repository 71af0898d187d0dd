//! The settings that belong to one data server, such as `replica-priority`. A new server's file is a copy
//! of another host's, so these are taken from the server that it replaces, or else left at their defaults.

use super::fleet::Fleet;
use super::source::Source;
use crate::base::config::edit::{ConfigText, Syntax};
use crate::base::config::server::group_settings::{self, SettingError};
use crate::base::config::server::rewrite::quote_argument;
use crate::base::config::server::{ConfigFile, DIRECTIVES, Directive, ServerConfig, directives};
use crate::base::model::Address;
use crate::base::model::status::InstanceStatus;
use crate::base::model::status::ReportedRole;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

const PRIORITY: &str = "replica-priority";
const NO_FAILOVER: &str = "cluster-replica-no-failover";
pub(super) const ZONE: &str = "availability-zone";
const ANNOUNCED: &str = "replica-announced";
pub(super) const ANNOUNCE_IP: &str = "replica-announce-ip";

/// These stay valid on another machine. The other settings hold an address, a name or a port.
const PORTABLE: [&str; 5] = [PRIORITY, NO_FAILOVER, ZONE, ANNOUNCED, "share-users"];
/// `NewHost::server_file` derives these from the fleet's layout.
const FROM_LAYOUT: [&str; 4] = ["bind", "port", ANNOUNCE_IP, "require-supervision"];

/// The settings of the server whose file is copied.
pub(super) struct Template {
    pub(super) address: Address,
    pub(super) config: ServerConfig,
}

/// The known settings of a server that is replaced.
pub(super) struct OldServer {
    address: Address,
    /// Each value with its origin, which completes "according to".
    values: BTreeMap<&'static str, (String, &'static str)>,
}

/// One setting of a new server.
pub(super) struct Choice {
    pub(super) name: &'static str,
    /// `None`: the default.
    pub(super) value: Option<String>,
    /// What the operator should check, if anything.
    pub(super) note: Option<String>,
}

fn rows() -> impl Iterator<Item = &'static Directive> {
    DIRECTIVES.iter().filter(|row| {
        matches!(group_settings::find(row.name), Err(SettingError::PerServer(_)))
            && !FROM_LAYOUT.contains(&row.name)
    })
}

fn default_of(row: &Directive) -> String {
    (row.get)(&ServerConfig::default())
}

impl OldServer {
    /// `files` are the old host's installed files, or its folder in the fleet's folder.
    pub(super) fn find(
        address: Address,
        status: Option<&InstanceStatus>,
        files: Option<&Source>,
        fleet: &Fleet,
    ) -> Self {
        let mut old = OldServer { address, values: BTreeMap::new() };
        // Each origin overrides the less reliable ones before it.
        if let Some(folder) = files.filter(|files| !files.is_installed) {
            old.read_files(folder);
        }
        // A master reports no priority, and the status then shows the default.
        if let Some(priority) =
            status.filter(|it| it.role == ReportedRole::Replica).and_then(|it| it.priority)
        {
            old.set_reported_priority(priority.to_string(), "the sentinels");
        }
        if let Some(installed) = files.filter(|files| files.is_installed) {
            old.read_files(installed);
        }
        if let Some(status) = status.filter(|status| status.reachable) {
            old.ask_server(status, fleet);
        }
        old
    }

    fn read_files(&mut self, host: &Source) {
        let Ok(text) = host.read(&format!("server-{}.conf", self.address.port)) else { return };
        let config = host.server_config(&text);
        for row in rows() {
            let value = (row.get)(&config);
            if host.is_installed {
                self.values.insert(row.name, (value, "its file"));
            } else if value != default_of(row) {
                // A folder cannot show that a setting is still at its default.
                self.values.insert(row.name, (value, "its folder, which lacks later edits"));
            }
        }
    }

    /// The priority in INFO is 0 with `cluster-replica-no-failover`, so it stands for both settings.
    fn set_reported_priority(&mut self, priority: String, origin: &'static str) {
        self.values.insert(PRIORITY, (priority, origin));
        self.values.insert(NO_FAILOVER, ("no".to_owned(), origin));
    }

    /// A failure leaves the values unknown, because a broken host must still be replaceable.
    fn ask_server(&mut self, status: &InstanceStatus, fleet: &Fleet) {
        const ORIGIN: &str = "the running server";
        let mut connection = fleet.server(&self.address);
        let Ok(info) = connection.info() else { return };
        if status.run_id.as_deref() != Some(info.text("run_id")) {
            return;
        }
        // INFO has the most important values, in case an ACL denies CONFIG.
        self.values.insert(ZONE, (info.text("availability_zone").to_owned(), ORIGIN));
        if !info.text("slave_priority").is_empty() {
            self.set_reported_priority(info.text("slave_priority").to_owned(), ORIGIN);
            let announced = if info.text("replica_announced") == "0" { "no" } else { "yes" };
            self.values.insert(ANNOUNCED, (announced.to_owned(), ORIGIN));
        }
        let mut command = vec!["CONFIG", "GET"];
        for row in rows() {
            command.push(row.name);
        }
        let Ok(reply) = connection.call(&command) else { return };
        for pair in reply.as_array().unwrap_or_default().as_chunks::<2>().0 {
            if let (Some(row), Some(value)) = (pair[0].as_str().and_then(directives::find), pair[1].as_str())
            {
                self.values.insert(row.name, (value.to_owned(), ORIGIN));
            }
        }
    }
}

/// The settings of the server at `new`.
pub(super) fn choose(new: &Address, old: Option<&OldServer>, template: &Template) -> Vec<Choice> {
    let choice = |row: &'static Directive| {
        let known = old.and_then(|old| Some((&old.address, old.values.get(row.name)?)));
        let (value, note) = match known {
            Some((address, (value, origin))) => inherit(row, value, origin, address, new),
            None => choose_unknown(row, new, old, template),
        };
        Choice { name: row.name, value, note }
    };
    rows().map(choice).collect()
}

/// Returns the value and the note of a `Choice`.
fn inherit(
    row: &Directive,
    value: &str,
    origin: &str,
    old: &Address,
    new: &Address,
) -> (Option<String>, Option<String>) {
    let (name, shown, host) = (row.name, quote_argument(value), &old.host);
    if value == default_of(row) {
        (None, None)
    } else if PORTABLE.contains(&name) || old == new {
        (Some(value.to_owned()), Some(format!("{name} is {shown}, as on {host} according to {origin}")))
    } else if let Some(value) = with_new_address(row, value, old, new) {
        (Some(value), None)
    } else {
        (None, Some(format!("{name} is not set; {host} has {shown}, so set the new host's value")))
    }
}

/// Like `inherit`, for an added server, or one whose predecessor's value is unknown.
fn choose_unknown(
    row: &Directive,
    new: &Address,
    old: Option<&OldServer>,
    template: &Template,
) -> (Option<String>, Option<String>) {
    let (name, other) = (row.name, (row.get)(&template.config));
    if let Some(value) = with_new_address(row, &other, &template.address, new) {
        return (Some(value), None);
    }
    // The other settings are rare, so they are worth a note only if the fleet is seen to use them.
    let is_used = other != default_of(row);
    let note = match old {
        Some(old) if is_used || name == PRIORITY || name == ZONE => Some(format!(
            "{name} is not set, because its value on {} is unknown; set it if that host had one",
            old.address.host
        )),
        None if is_used => Some(format!(
            "{name} is not set; {} has {}, so set the new host's value",
            template.address.host,
            quote_argument(&other)
        )),
        _ => None,
    };
    (None, note)
}

/// The new server's host or port, if `value` is just that of its `owner`.
fn with_new_address(row: &Directive, value: &str, owner: &Address, new: &Address) -> Option<String> {
    if PORTABLE.contains(&row.name) || value.is_empty() {
        return None;
    }
    let pairs = [(owner.host.clone(), new.host.clone()), (owner.port.to_string(), new.port.to_string())];
    let (_, value) = pairs.into_iter().find(|(own, _)| own == value)?;
    // Some directives take only a name, and some only an IP address.
    row.apply(&mut ServerConfig::default(), std::slice::from_ref(&value)).is_ok().then_some(value)
}

/// Removes the settings from an included file, where they would override the new server's own.
pub(super) fn remove_all(text: String) -> Result<String, String> {
    let settings = Vec::from_iter(rows().map(|row| row.name).chain([ANNOUNCE_IP]).map(|name| (name, None)));
    // Each file that this one includes is edited by itself.
    let syntax = Syntax::RedisConf(Rc::new(|_: &Path| Ok(Vec::new())));
    Ok(ConfigText::new(syntax, text).with(&settings)?.text().to_owned())
}

/// A server's file of `source` as the new host will read it, that is, after [`remove_all`] on the included files.
pub(super) fn as_copied(source: &Source, text: String) -> ConfigText {
    let read = source.include_reader();
    let copy = |ConfigFile { name, text }| {
        remove_all(text).map(|text| ConfigFile { name, text }).map_err(std::io::Error::other)
    };
    let read_copies = move |path: &Path| -> std::io::Result<Vec<ConfigFile>> {
        read(path)?.into_iter().map(copy).collect()
    };
    ConfigText::new(Syntax::RedisConf(Rc::new(read_copies)), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(text: &str) -> Template {
        let mut config = ServerConfig::default();
        config.apply_text(text, "test").unwrap();
        Template { address: Address::new("db1", 6379), config }
    }

    /// The server db3:6379, with these files.
    fn old_server(files: &[(&str, &str)], is_installed: bool) -> OldServer {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("sentinel-3.yaml"), "").unwrap();
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut old = OldServer { address: Address::new("db3", 6379), values: BTreeMap::new() };
        old.read_files(&Source::open(dir.path(), is_installed).unwrap().unwrap());
        old
    }

    /// The lines of the new file, and the names of the settings that are left to the operator.
    fn outcome(new: &str, old: Option<&OldServer>, template: &Template) -> (Vec<String>, Vec<&'static str>) {
        let (mut lines, mut open) = (Vec::new(), Vec::new());
        for Choice { name, value, note } in choose(&new.parse().unwrap(), old, template) {
            match value {
                Some(value) => lines.push(format!("{name} {value}")),
                None => open.extend(note.map(|_| name)),
            }
        }
        lines.sort();
        open.sort();
        (lines, open)
    }

    #[test]
    fn an_added_server_copies_no_setting_of_another_host() {
        let template = template(
            "replica-priority 0\navailability-zone near\nbind-source-addr 10.0.0.1\n\
             cluster-announce-hostname db1\nreplica-announce-port 6379\n",
        );
        let (lines, open) = outcome("db4:6380", None, &template);
        assert_eq!(lines, ["cluster-announce-hostname db4", "replica-announce-port 6380"]);
        assert_eq!(open, [ZONE, "bind-source-addr", PRIORITY]);
    }

    #[test]
    fn a_replacement_keeps_the_old_settings_and_only_a_rebuild_keeps_addresses() {
        let files = [
            ("server-6379.conf", "slave-priority 0\ninclude /etc/vedette/own.inc\n"),
            ("own.inc", "availability-zone far\nbind-source-addr 10.0.0.3\n"),
        ];
        let (old, template) = (old_server(&files, true), template("availability-zone near\nshare-users no"));
        let (lines, open) = outcome("db4:6379", Some(&old), &template);
        assert_eq!(lines, ["availability-zone far", "replica-priority 0"]);
        assert_eq!(open, ["bind-source-addr"]);
        let (lines, open) = outcome("db3:6379", Some(&old), &template);
        assert_eq!(lines, ["availability-zone far", "bind-source-addr 10.0.0.3", "replica-priority 0"]);
        assert!(open.is_empty());
    }

    #[test]
    fn values_that_a_lost_host_may_have_changed_are_reported() {
        let mut old = old_server(&[("server-6379.conf", "replica-announced no\n")], false);
        let template = template("share-users no");
        let (lines, open) = outcome("db4:6379", Some(&old), &template);
        assert_eq!(lines, ["replica-announced no"]);
        assert_eq!(open, [ZONE, PRIORITY, "share-users"]);
        old.set_reported_priority("0".to_owned(), "the sentinels");
        let (lines, open) = outcome("db4:6379", Some(&old), &template);
        assert_eq!(lines, ["replica-announced no", "replica-priority 0"]);
        assert_eq!(open, [ZONE, "share-users"]);
    }

    #[test]
    fn included_files_lose_only_the_settings_of_one_server() {
        let text = "hz 20\nSLAVE-PRIORITY 0\navailability-zone near\nreplica-announce-ip db1\n";
        assert_eq!(remove_all(text.to_owned()).unwrap(), "hz 20\n");
    }
}
