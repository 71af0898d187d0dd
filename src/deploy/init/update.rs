//! A later run of `vedette init`, on a folder that has the files of a fleet.
//!
//! The files are edited and not generated again, because `vedette host`, `vedette certs` and the operator have their
//! share in them.

use super::certs::CertificateOptions;
use super::choices::{self, Choices};
use super::edits::{self, Change, Edits};
use super::folder::Folder;
use super::layout::{HostLayout, Layout, sentinel_port};
use super::templates::{self, Archiver, InstallScript};
use super::{Plan, authority, passwords, proxy};
use crate::base::config::Secret;
use crate::base::model::NodeId;
use crate::client::Failure;
use crate::deploy::app_user;
use crate::deploy::config_files::host::Host as HostFiles;
use crate::deploy::rotate::tls::with_tls;
use std::collections::BTreeSet;
use std::path::Path;

const SCRIPT: &str = "install";

/// The result for one host.
pub(super) struct UpdatedHost {
    pub(super) host: String,
    pub(super) id: NodeId,
    pub(super) units: Vec<String>,
    pub(super) changes: Vec<Change>,
}

#[derive(Default)]
pub(super) struct Update {
    pub(super) hosts: Vec<UpdatedHost>,
    pub(super) warnings: Vec<String>,
    folder: Folder,
    removed: Vec<(HostFiles, Vec<String>)>,
}

/// The names of the hosts that have a folder in `dir`.
pub(super) fn host_folders(dir: &Path) -> BTreeSet<String> {
    let names = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let is_host = |name: &String| {
        name.parse::<super::host::Host>().is_ok()
            && HostFiles::open(&dir.join(name)).is_ok_and(|files| !files.sentinels.is_empty())
    };
    names.filter(is_host).collect()
}

/// The password that the proxies have, or had before they were removed.
pub(super) fn proxy_password(dir: &Path) -> Result<Option<String>, Failure> {
    for host in host_folders(dir) {
        let text = authority::read(&dir.join(host).join(proxy::PASSWORD_FILE))?;
        if let Some(password) = text.as_deref().and_then(Secret::from_file_text) {
            return Ok(Some(password.expose().to_owned()));
        }
    }
    Ok(None)
}

impl Update {
    pub(super) fn prepare(
        dir: &Path,
        plan: &Plan,
        certificates: &CertificateOptions,
        may_replace_secrets: bool,
    ) -> Result<Self, Failure> {
        let (layout, mut update, mut unlisted) = (&plan.layout, Update::default(), host_folders(dir));
        if let Some(new) = layout.hosts.iter().find(|host| !unlisted.contains(&host.host)) {
            return Err(refusal(
                dir,
                &format!("it has no folder for {}", new.host),
                "To change the hosts of a running fleet, use `vedette host`, and copy the folder that it writes here",
            ));
        }
        let mut has_groups = false;
        for host in &layout.hosts {
            unlisted.remove(&host.host);
            let files = HostFiles::open(&dir.join(&host.host))?;
            let sentinel = files.sentinels.first().cloned().unwrap_or_default();
            let mut step = HostUpdate { edits: Edits::new(&files, false), dir, plan, host, sentinel };
            step.check_role()?;
            has_groups |= step.has_planned_groups()?;
            step.set_secrets(may_replace_secrets)?;
            let script = step.set_options()?;
            let Edits { mut texts, removed, changes, warnings, .. } = step.edits;
            // The password comes first and the record last, so that an interrupted run can be repeated.
            let (password, record) =
                (texts.remove_entry(proxy::PASSWORD_FILE), texts.remove_entry(choices::FILE));
            for (name, text) in password.into_iter().chain(texts).chain(record) {
                match name.as_str() {
                    SCRIPT => update.folder.add_script(format!("{}/{name}", host.host), text),
                    _ => update.folder.add(format!("{}/{name}", host.host), text),
                }
            }
            update.warnings.extend(warnings);
            update.removed.push((files, removed));
            update.hosts.push(UpdatedHost {
                host: host.host.clone(),
                id: script.id,
                units: script.units,
                changes,
            });
        }
        if !has_groups {
            let remedy = "Repeat the fleet's --shards and --standby-zone. `vedette cluster` and `vedette config` change them";
            return Err(refusal(dir, "it has other shards or another standby zone", remedy));
        }
        if layout.choices.tls {
            update.warnings.extend(certificates.missing_names(dir, &plan.hosts)?);
        }
        if update.is_changed() && !unlisted.is_empty() {
            update.warnings.push(format!(
                "the folders of {} stay as they are; if those hosts are in the fleet, list them too",
                Vec::from_iter(unlisted).join(", ")
            ));
        }
        Ok(update)
    }

    pub(super) fn is_changed(&self) -> bool {
        self.hosts.iter().any(|host| !host.changes.is_empty())
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        self.removed.iter().try_for_each(|(host, names)| move_away(host, names))?;
        self.folder.write(dir)
    }
}

/// Renames the files, because they may have edits.
pub(super) fn move_away(host: &HostFiles, names: &[String]) -> Result<(), Failure> {
    names.iter().try_for_each(|name| {
        let path = host.path(name);
        std::fs::rename(&path, host.path(&format!("{name}.removed")))
            .map_err(|error| Failure::new(format!("cannot rename {}: {error}", path.display())))
    })
}

/// The servers' files that belong to the fleet's group or cluster. `vedette host` also writes those of other groups.
pub(super) fn servers(edits: &Edits, choices: &Choices) -> Result<Vec<String>, Failure> {
    let mut own = Vec::new();
    for name in &edits.host.servers {
        let config = edits.config(name)?;
        let group =
            config.text().strip_prefix("# The data server of ").and_then(|rest| rest.split(' ').next());
        let belongs = match choices.is_cluster {
            true => config.is_on("cluster-enabled"),
            false => group.is_none_or(|group| group == choices.name),
        };
        own.extend(belongs.then(|| name.clone()));
    }
    Ok(own)
}

fn refusal(dir: &Path, difference: &str, remedy: &str) -> Failure {
    let dir = dir.display();
    Failure::usage(format!(
        "{dir} does not match these options: {difference}. {remedy}. For a new fleet, choose another --dir. Nothing \
         was changed"
    ))
}

struct HostUpdate<'a> {
    edits: Edits<'a>,
    dir: &'a Path,
    plan: &'a Plan,
    host: &'a HostLayout,
    /// The name of the sentinel's file. Its id need not be that of `host`.
    sentinel: String,
}

impl HostUpdate<'_> {
    fn check_role(&self) -> Result<(), Failure> {
        let (yaml, host, choices) =
            (self.edits.yaml(&self.sentinel)?, &self.host.host, &self.plan.layout.choices);
        let (list, kind) = if choices.is_cluster { ("clusters", "cluster") } else { ("masters", "group") };
        if edits::position(&yaml, list, &choices.name).is_none() {
            let difference = format!("{host} has no {kind} {}", choices.name);
            return Err(refusal(self.dir, &difference, "Repeat the fleet's --name and --shards"));
        }
        let zone = edits::scalar_text(&yaml["availability-zone"]).filter(|zone| !zone.is_empty());
        // A fleet may have more hosts than servers, so a host without one need not be a witness.
        let lacks_servers = self.edits.host.servers.is_empty() && !self.host.servers.is_empty();
        let difference = match zone {
            _ if lacks_servers && !choices.is_migrating() => "is a witness".to_owned(),
            _ if !self.edits.host.servers.is_empty() && self.host.witness => "is no witness".to_owned(),
            _ if zone == self.host.zone => return Ok(()),
            Some(zone) => format!("is in the zone {zone}"),
            None => "has no zone".to_owned(),
        };
        Err(refusal(self.dir, &format!("{host} {difference}"), "To change that, use `vedette host replace`"))
    }

    /// One host is enough, because the file of a host that joined later may have groups that were added meanwhile.
    fn has_planned_groups(&self) -> Result<bool, Failure> {
        let (yaml, layout) = (self.edits.yaml(&self.sentinel)?, &self.plan.layout);
        let groups = edits::groups(&yaml, &layout.choices);
        let first = groups.first().and_then(|group| edits::position(&yaml, "masters", group));
        let standby_zone =
            first.and_then(|index| edits::scalar_text(&yaml["masters"][index]["standby-zone"]));
        Ok(groups.len() == layout.groups.len() && standby_zone == layout.standby_zone)
    }

    fn set_secrets(&mut self, may_replace: bool) -> Result<(), Failure> {
        for (file, password) in &self.plan.passwords {
            let name = format!("secrets/{file}");
            let current = self.read_optional(&name)?.as_deref().and_then(Secret::from_file_text);
            if current.as_ref() == Some(password) {
                continue;
            }
            if current.is_some() && !may_replace {
                return Err(self.other_secret(passwords::option_of(file), &name));
            }
            self.edits.record(&name, "", "new password", format!("{}\n", password.expose()));
            if let Some(current) = current.filter(|_| *file == app_user::PASSWORD_FILE) {
                let (old, new) = (app_user::hash(&current), app_user::hash(password));
                let text = self.edits.read(&self.sentinel)?;
                if text.contains(&old) {
                    self.edits.record(
                        &self.sentinel,
                        "users",
                        "new password of app",
                        text.replace(&old, &new),
                    );
                }
            }
        }
        let keys = self.plan.layout.archive.as_ref().map_or(&[][..], |archive| &archive.credentials);
        if keys.is_empty() || self.host.witness {
            return Ok(());
        }
        let name = self.credentials_file(&self.plan.layout.choices.name)?;
        let current = self.read_optional(&name)?.unwrap_or_default();
        let current = super::archive::assignments(&current);
        if current != keys {
            if !current.is_empty() && !may_replace {
                return Err(self.other_secret("--archive-credentials", &name));
            }
            self.edits.record(&name, "", "new keys", templates::archive_credentials(&self.plan.layout)?);
        }
        Ok(())
    }

    fn other_secret(&self, option: &str, name: &str) -> Failure {
        refusal(
            self.dir,
            &format!("{option} differs from {}/{name}", self.host.host),
            "First change the secret on the hosts, as docs/rotation.md describes, and then add --update-secrets",
        )
    }

    /// Returns the variables of the host's script.
    fn set_options(&mut self) -> Result<InstallScript, Failure> {
        let (layout, new) = (&self.plan.layout, &self.plan.layout.choices);
        let old = Choices::read(&self.edits.host.path(""))?;
        self.set_tls(old.as_ref())?;
        let (old, servers) = (old.unwrap_or_default(), servers(&self.edits, new)?);
        self.edits.apply(&self.sentinel, &servers, &old, new)?;
        self.add_missing_files(layout, old.archive_url != new.archive_url)?;
        self.add_bundled_server()?;
        let script = self.script()?;
        for (name, text) in [(SCRIPT, script.render()?), (choices::FILE, new.text())] {
            if self.read_optional(name)?.as_ref() != Some(&text) {
                self.edits.record(name, "", "updated", text);
            }
        }
        Ok(script)
    }

    /// Follows a fleet in which `vedette rotate` has turned TLS on.
    fn set_tls(&mut self, old: Option<&Choices>) -> Result<(), Failure> {
        let (has_tls, wants_tls) = (self.edits.has_tls(&self.sentinel)?, self.plan.layout.choices.tls);
        // `vedette host` copies TLS that was turned on later, even if no run had the option.
        if has_tls && !wants_tls && old.is_none_or(|old| old.tls) {
            return Err(refusal(self.dir, "it has TLS", "Add --tls"));
        }
        if has_tls || !wants_tls {
            return Ok(());
        }
        if !self.edits.exists("tls/host.crt") {
            let remedy = "To turn TLS on, first use `vedette certs` and `vedette rotate tls`, as docs/tls.md describes";
            return Err(refusal(self.dir, &format!("{} has no certificate", self.host.host), remedy));
        }
        let (files, cli) = (self.edits.host, "cli.yaml".to_owned());
        for name in files.servers.iter().chain(&files.sentinels).chain(&files.proxies).chain([&cli]) {
            let edited = with_tls(name, &self.edits.config(name)?)
                .map_err(|why| self.edits.cannot_change(name, &why))?;
            self.edits.record(name, "", "TLS turned on", edited.text().to_owned());
        }
        Ok(())
    }

    /// Adds the files of a new proxy or archiver, and the units that an earlier release did not have.
    fn add_missing_files(&mut self, layout: &Layout, is_archive_new: bool) -> Result<(), Failure> {
        let credentials = self.credentials_file(&layout.choices.name)?;
        for (name, text) in templates::companion_files(layout, self.host)? {
            // An archiver that uses the machine's role needs no keys.
            let name = match name.as_str() {
                templates::CREDENTIALS_FILE if !is_archive_new => continue,
                templates::CREDENTIALS_FILE => credentials.clone(),
                _ => name,
            };
            if !self.edits.exists(&name) {
                self.edits.record(&name, "", "added", text);
            }
        }
        Ok(())
    }

    /// Adds the server onto which a migration moves the data.
    fn add_bundled_server(&mut self) -> Result<(), Failure> {
        let Some(conversion) = &self.plan.conversion else { return Ok(()) };
        if self.host.witness || !self.edits.host.servers.is_empty() {
            return Ok(());
        }
        for (name, text) in &conversion.files {
            self.edits.record(name, "", "added", text.clone());
        }
        for (name, text) in templates::configuration(&self.plan.layout, self.host)? {
            if name.starts_with("server-") {
                self.edits.record(&name, "", "added", conversion.apply(&name, text, &self.host.host)?);
            }
        }
        Ok(())
    }

    /// The script for the files as they will be. A host that has joined the fleet keeps the arguments for that.
    fn script(&self) -> Result<InstallScript, Failure> {
        let (files, old) = (self.edits.host, self.read_optional(SCRIPT)?.unwrap_or_default());
        let present = |known: &[String], start: &str| {
            let added = self.edits.texts.keys().filter(|name| name.starts_with(start));
            BTreeSet::from_iter(known.iter().chain(added).filter(|name| self.edits.exists(name)).cloned())
        };
        let (archivers, proxies) = (present(&files.archivers, "archive-"), present(&files.proxies, "proxy-"));
        let mut archives = Vec::new();
        for file in &archivers {
            let name =
                file.strip_prefix("archive-").and_then(|rest| rest.strip_suffix(".env")).unwrap_or(file);
            let url = self.edits.config(file)?.get("ARCHIVE_URL").unwrap_or_default();
            let directory = url.strip_prefix("file://").map(str::to_owned);
            archives.push(Archiver {
                name: name.to_owned(),
                directory,
                credentials: self.credentials_file(name)?,
            });
        }
        let mut further_files = InstallScript::list_in(&old, "further_files");
        if proxies.is_empty() {
            further_files.retain(|name| name != proxy::PASSWORD_FILE);
        } else if further_files.iter().all(|name| name != proxy::PASSWORD_FILE)
            && self.edits.exists(proxy::PASSWORD_FILE)
        {
            further_files.push(proxy::PASSWORD_FILE.to_owned());
        }
        let id = self.sentinel.trim_start_matches("sentinel-").trim_end_matches(".yaml").parse();
        let servers = present(&files.servers, "server-");
        let daemons = servers.iter().chain([&self.sentinel]).chain(&archivers).chain(&proxies);
        Ok(InstallScript {
            host: self.host.host.clone(),
            id: id.map_err(|_| self.edits.cannot_change(&self.sentinel, "its name has no sentinel id"))?,
            sentinel_port: sentinel_port(&self.edits.config(&self.sentinel)?),
            all_hosts: self.all_hosts(&old),
            units: daemons.filter_map(|name| HostFiles::unit_of(name)).collect(),
            archives,
            further_files,
            old_tls_files: InstallScript::list_in(&old, "old_tls_files"),
            join: InstallScript::list_in(&old, "join"),
        })
    }

    /// The script waits for these hosts. Another order of the same hosts is no change.
    fn all_hosts(&self, script: &str) -> Vec<String> {
        let old = InstallScript::list_in(script, "all_hosts");
        let new = Vec::from_iter(self.plan.hosts.iter().map(ToString::to_string));
        let has_joined = !InstallScript::list_in(script, "join").is_empty();
        if has_joined || BTreeSet::from_iter(&old) == BTreeSet::from_iter(&new) { old } else { new }
    }

    /// `vedette host` names the file after the archive, because its host may have several.
    fn credentials_file(&self, archive: &str) -> Result<String, Failure> {
        let script = self.read_optional(SCRIPT)?.unwrap_or_default();
        Ok(match InstallScript::list_in(&script, "join").is_empty() {
            true => templates::CREDENTIALS_FILE.to_owned(),
            false => format!("secrets/archive-{archive}.credentials"),
        })
    }

    fn read_optional(&self, name: &str) -> Result<Option<String>, Failure> {
        self.edits.exists(name).then(|| self.edits.read(name)).transpose()
    }
}
