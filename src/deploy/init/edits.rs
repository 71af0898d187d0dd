//! Carries changed options into the files of one host, in its folder or in `/etc/vedette`.
//!
//! Only the settings of an option that has changed are touched. So edits, rotated secrets, and the addresses and ids of a
//! fleet whose hosts have changed all stay as they are.

use super::choices::{Choices, size_text};
use super::proxy;
use crate::base::config::edit::{ConfigText, Syntax};
use crate::base::config::yaml::nested;
use crate::base::model::Address;
use crate::client::Failure;
use crate::deploy::config_files::host::Host as HostFiles;
use crate::deploy::config_files::installed::include_reader;
use serde::Serialize;
use serde_yaml::Value;
use std::collections::BTreeMap;
use std::fmt;

pub(super) const HOST_TIMEOUT: &str = "host-timeout-milliseconds";
/// As in the file of a new fleet.
const HOST_TIMEOUT_MS: u64 = 1000;
const SERVER_USER_COMMENT: &str = "# This user may only pass on the addresses of clients.";

/// One changed setting, or with an empty `key`, a whole file. It holds no secret.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(super) file: String,
    pub(super) key: String,
    pub(super) description: String,
    /// The file has only the initial value, and `vedette config apply` commits the new one.
    #[serde(skip)]
    pub(super) is_replicated: bool,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, format!("{} {}", self.key, self.description).trim_start())
    }
}

/// What happens to a setting that the operator has edited.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// An option names the value, so the option wins.
    Named,
    /// The value only follows from an option, so the edit wins.
    Derived,
}

/// The pending changes of one host's files. Nothing is written here.
pub(super) struct Edits<'a> {
    pub(super) host: &'a HostFiles,
    is_installed: bool,
    /// The new texts by file name.
    pub(super) texts: BTreeMap<String, String>,
    /// Files of a proxy or an archiver that the options no longer have.
    pub(super) removed: Vec<String>,
    pub(super) changes: Vec<Change>,
    /// What the operator has to check or do.
    pub(super) warnings: Vec<String>,
}

impl<'a> Edits<'a> {
    pub(super) fn new(host: &'a HostFiles, is_installed: bool) -> Self {
        let (texts, removed, changes, warnings) = Default::default();
        Edits { host, is_installed, texts, removed, changes, warnings }
    }

    /// The text with the changes so far.
    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        self.texts.get(name).cloned().map_or_else(|| self.host.read(name), Ok)
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        self.texts.contains_key(name)
            || self.host.path(name).exists() && self.removed.iter().all(|removed| removed != name)
    }

    pub(super) fn config(&self, name: &str) -> Result<ConfigText, Failure> {
        let syntax = match name.rsplit('.').next() {
            Some("conf") => Syntax::RedisConf(include_reader(&self.host.path(""), self.is_installed)),
            Some("yaml") => Syntax::Yaml,
            _ => Syntax::Environment,
        };
        Ok(ConfigText::new(syntax, self.read(name)?))
    }

    pub(super) fn yaml(&self, name: &str) -> Result<Value, Failure> {
        // The parser's message may quote a password.
        serde_yaml::from_str(&self.read(name)?).map_err(|_| self.cannot_change(name, "it is not valid YAML"))
    }

    pub(super) fn has_tls(&self, sentinel: &str) -> Result<bool, Failure> {
        Ok(self.config(sentinel)?.get("tls-port").is_some_and(|port| port != "0"))
    }

    pub(super) fn record(&mut self, name: &str, key: &str, description: &str, text: String) {
        let (file, key, description) = (name.to_owned(), key.to_owned(), description.to_owned());
        self.changes.push(Change { file, key, description, is_replicated: false });
        self.texts.insert(name.to_owned(), text);
    }

    pub(super) fn remove(&mut self, name: &str) {
        if self.exists(name) {
            let (file, description) = (name.to_owned(), "removed".to_owned());
            self.changes.push(Change { file, key: String::new(), description, is_replicated: false });
            self.removed.push(name.to_owned());
        }
    }

    /// Changes the sentinel's file, those of `servers`, and that of the archiver.
    pub(super) fn apply(
        &mut self,
        sentinel: &str,
        servers: &[String],
        old: &Choices,
        new: &Choices,
    ) -> Result<(), Failure> {
        let (before, after) = (old.derived(), new.derived());
        let proxy_file = proxy::options_file(&new.name);
        let adds_proxy =
            new.proxy_password_hash.is_some() && !servers.is_empty() && !self.exists(&proxy_file);
        if adds_proxy && !new.tls && self.has_tls(sentinel)? {
            return Err(
                self.cannot_change(sentinel, "the new proxy would lack its TLS; add --tls to `vedette init`")
            );
        }
        for name in servers {
            self.set(name, "maxmemory", [&old.maxmemory, &new.maxmemory], Origin::Named)?;
            self.set(
                name,
                "repl-backlog-size",
                [&before.backlog_size, &after.backlog_size],
                Origin::Derived,
            )?;
            if before.server_proxy_user != after.server_proxy_user {
                self.set_server_user(name, after.server_proxy_user.as_deref())?;
            }
        }
        let open = [old, new].map(|choices| choices.open_lookups.then(|| "yes".to_owned()));
        self.set(sentinel, "open-lookups", open.each_ref(), Origin::Named)?;
        if before.sentinel_proxy_user != after.sentinel_proxy_user {
            self.set_list_item(sentinel, "users", proxy::USER, after.sentinel_proxy_user.as_deref())?;
        }
        if old.archive_url.is_some() != new.archive_url.is_some() {
            let item = new.archive_url.as_ref().map(|_| new.name.as_str());
            self.set_list_item(sentinel, "expect-archives", &new.name, item)?;
        }
        self.set_replicated(sentinel, old, new)?;
        if old.proxy_password_hash.is_some() && new.proxy_password_hash.is_none() {
            self.remove(&proxy_file);
        }
        self.set_archiver(old, new)
    }

    fn set_replicated(&mut self, name: &str, old: &Choices, new: &Choices) -> Result<(), Failure> {
        let owners = if new.is_cluster { "clusters" } else { "masters" };
        let yaml = self.yaml(name)?;
        let Some(index) = position(&yaml, owners, &new.name) else {
            return Err(self.cannot_change(name, &format!("its `{owners}` lack {}", new.name)));
        };
        let durability = [old, new].map(|choices| Value::from(choices.durability.name()));
        self.set_in_item(name, (owners, index, "durability"), durability, Origin::Named)?;
        let policy = [old, new].map(|choices| Value::from(choices.when_degraded.name()));
        self.set_in_item(name, (owners, index, "when-degraded"), policy, Origin::Named)?;
        for index in groups(&yaml, new).iter().filter_map(|group| position(&yaml, "masters", group)) {
            let values = [old, new].map(|choices| Value::from(choices.derived().down_after_ms));
            self.set_in_item(name, ("masters", index, "down-after-milliseconds"), values, Origin::Derived)?;
        }
        match &new.migration {
            Some(migration) if old.is_migrating() => self.finish_migration(name, index, &migration.servers),
            _ => Ok(()),
        }
    }

    /// Makes the group's item in `masters` describe the bundled `servers`, if there are any yet.
    fn finish_migration(&mut self, name: &str, index: usize, servers: &[Address]) -> Result<(), Failure> {
        let Some((master, replicas)) = servers.split_first() else { return Ok(()) };
        let item = self.yaml(name)?["masters"][index].clone();
        if item["down-after-milliseconds"].as_u64().is_none_or(|ms| ms > HOST_TIMEOUT_MS) {
            let values = [Value::Null, HOST_TIMEOUT_MS.into()];
            self.set_in_item(name, ("masters", index, HOST_TIMEOUT), values, Origin::Derived)?;
        }
        let replicas: Value = replicas.iter().map(Address::to_string).collect();
        let mut text = self.read(name)?;
        for (key, value) in [("address", master.to_string().into()), ("replicas", replicas)] {
            text = nested::set_in_item(&text, "masters", index, key, &value)
                .map_err(|why| self.cannot_change(name, &why))?;
        }
        // A sentinel needs the addresses only if its log is lost, so they need no restart.
        self.record(name, "", "lists the bundled servers", text);
        Ok(())
    }

    fn set_archiver(&mut self, old: &Choices, new: &Choices) -> Result<(), Failure> {
        let name = format!("archive-{}.env", new.name);
        if !self.exists(&name)
            || (&old.archive_url, &old.archive_recipients) == (&new.archive_url, &new.archive_recipients)
        {
            return Ok(());
        }
        let config = self.config(&name)?;
        if old.archive_url != new.archive_url && config.get("ARCHIVE_URL") != new.archive_url {
            let units = if self.is_installed { "../systemd/system" } else { "systemd" };
            self.remove(&format!("{units}/vedette-archive@{}.service.d/directory.conf", new.name));
        }
        if new.archive_url.is_none() {
            self.remove(&name);
            return Ok(());
        }
        self.set(&name, "ARCHIVE_URL", [&old.archive_url, &new.archive_url], Origin::Named)?;
        // The variable also has the operator's own flags, such as --retain.
        let current = config.get("ARCHIVE_OPTIONS").unwrap_or_default();
        let mut flags = current.clone();
        for key in old.archive_recipients.iter().filter(|key| !new.archive_recipients.contains(key)) {
            flags = flags.replace(&format!("--encrypt-to {key}"), "");
        }
        for key in new.archive_recipients.iter().filter(|key| !current.contains(key.as_str())) {
            flags = format!("{} --encrypt-to {key}", flags.trim_end());
        }
        self.set(&name, "ARCHIVE_OPTIONS", [&Some(current), &Some(flags.trim().to_owned())], Origin::Named)
    }

    /// Sets or removes a top-level key.
    fn set(
        &mut self,
        name: &str,
        key: &str,
        [old, new]: [&Option<String>; 2],
        origin: Origin,
    ) -> Result<(), Failure> {
        if old == new {
            return Ok(());
        }
        let config = self.config(name)?;
        // The only numbers among these settings are sizes.
        let current = config.get(key).map(|value| value.parse().map_or(value, size_text));
        if let Some(description) = self.decide(name, key, [&current, old, new], origin) {
            let edited = config.with(&[(key, new.clone())]).map_err(|why| self.cannot_change(name, &why))?;
            self.record(name, key, &description, edited.text().to_owned());
        }
        Ok(())
    }

    /// Sets a replicated key of a group or cluster. A default is written too, because `vedette config apply` ignores
    /// a key that no file names.
    fn set_in_item(
        &mut self,
        name: &str,
        (list, index, key): (&str, usize, &str),
        [old, new]: [Value; 2],
        origin: Origin,
    ) -> Result<(), Failure> {
        if old == new {
            return Ok(());
        }
        let item = self.yaml(name)?[list][index].clone();
        let label = format!("{} {key}", item["name"].as_str().unwrap_or_default());
        let values = [&item[key], &old, &new].map(scalar_text);
        if let Some(description) = self.decide(name, &label, values.each_ref(), origin) {
            let text = nested::set_in_item(&self.read(name)?, list, index, key, &new)
                .map_err(|why| self.cannot_change(name, &why))?;
            self.changes.push(Change { file: name.to_owned(), key: label, description, is_replicated: true });
            self.texts.insert(name.to_owned(), text);
        }
        Ok(())
    }

    /// Describes the change to `new`, unless the file keeps its value.
    fn decide(
        &mut self,
        name: &str,
        key: &str,
        [current, old, new]: [&Option<String>; 3],
        origin: Origin,
    ) -> Option<String> {
        let shown = |value: &Option<String>| {
            value.clone().filter(|text| !text.is_empty()).unwrap_or_else(|| "(none)".to_owned())
        };
        if current == new {
            return None;
        }
        if current != old && (origin == Origin::Derived || new.is_none()) {
            let (path, current, new) = (self.host.path(name), shown(current), shown(new));
            self.warnings
                .push(format!("{} keeps its edited {key} {current} in place of {new}", path.display()));
            return None;
        }
        Some(format!("{} -> {}", shown(current), shown(new)))
    }

    /// Adds or removes the item that starts with the word `first`. An existing one may hold a rotated password.
    fn set_list_item(
        &mut self,
        name: &str,
        key: &str,
        first: &str,
        new: Option<&str>,
    ) -> Result<(), Failure> {
        let yaml = self.yaml(name)?;
        if key == "users" && !yaml["aclfile"].is_null() {
            self.warn_of_aclfile(name, new);
            return Ok(());
        }
        let mut items = strings(&yaml[key]);
        let is_it = |item: &String| item.split(' ').next() == Some(first);
        if items.iter().any(is_it) == new.is_some() {
            return Ok(());
        }
        items.retain(|item| !is_it(item));
        items.extend(new.map(str::to_owned));
        let text =
            nested::set_list(&self.read(name)?, key, &items).map_err(|why| self.cannot_change(name, &why))?;
        self.record(name, key, &format!("{first} {}", if new.is_some() { "added" } else { "removed" }), text);
        Ok(())
    }

    fn set_server_user(&mut self, name: &str, new: Option<&str>) -> Result<(), Failure> {
        let config = self.config(name)?;
        if config.get("aclfile").is_some_and(|path| !path.is_empty()) {
            self.warn_of_aclfile(name, new);
            return Ok(());
        }
        let is_it = |line: &str| line.split_whitespace().take(2).eq(["user", proxy::USER]);
        let included = config.included_files();
        let lines = || config.text().lines();
        let is_included = included.iter().any(|file| file.text.lines().any(is_it));
        if is_included || lines().any(is_it) == new.is_some() {
            return Ok(());
        }
        let kept = lines().filter(|line| !is_it(line) && !line.starts_with(SERVER_USER_COMMENT));
        let mut text: String = kept.flat_map(|line| [line, "\n"]).collect();
        text.extend(new.map(|user| format!("{SERVER_USER_COMMENT}\nuser {user}\n")));
        let description = format!("{} {}", proxy::USER, if new.is_some() { "added" } else { "removed" });
        self.record(name, "user", &description, text);
        Ok(())
    }

    fn warn_of_aclfile(&mut self, name: &str, new: Option<&str>) {
        let step = match new.and_then(|user| user.splitn(4, ' ').nth(3)) {
            Some(rules) => {
                format!("add the user {} there, with the password of proxy.pass and {rules}", proxy::USER)
            }
            None => format!("delete the user {} there", proxy::USER),
        };
        self.warnings.push(format!("{} has an aclfile; {step}", self.host.path(name).display()));
    }

    pub(super) fn cannot_change(&self, name: &str, reason: &str) -> Failure {
        Failure::usage(format!(
            "cannot change {}: {reason}. Nothing was changed",
            self.host.path(name).display()
        ))
    }
}

/// The index of the group or cluster `name` in a sentinel's file.
pub(super) fn position(yaml: &Value, list: &str, name: &str) -> Option<usize> {
    yaml[list].as_sequence()?.iter().position(|item| scalar_text(&item["name"]).as_deref() == Some(name))
}

/// The fleet's group, or the shards of its cluster.
pub(super) fn groups(yaml: &Value, choices: &Choices) -> Vec<String> {
    if !choices.is_cluster {
        return vec![choices.name.clone()];
    }
    position(yaml, "clusters", &choices.name)
        .map(|index| strings(&yaml["clusters"][index]["shards"]))
        .unwrap_or_default()
}

pub(super) fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

pub(super) fn strings(list: &Value) -> Vec<String> {
    list.as_sequence().into_iter().flatten().filter_map(scalar_text).collect()
}
