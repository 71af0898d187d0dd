//! The files of a new host. They are copies of an existing host's, so that edits, rotated secrets and the defaults
//! of the release that installed the fleet carry over. Only identities, addresses and the settings of single
//! servers change.

use super::fleet::State;
use super::placement::Server;
use super::server_settings::{self, ANNOUNCE_IP, Choice, OldServer, Template, ZONE};
use super::source::{self, INSTALLED, Source};
use super::zones::Role;
use crate::base::config::edit::{ConfigText, Syntax};
use crate::base::model::{Address, NodeId};
use crate::base::stdx::tally::majority;
use crate::client::Failure;
use crate::client::progress::warn;
use crate::deploy::ca_file;
use crate::deploy::init::authority::{self, Authority};
use crate::deploy::init::certs::{CertificateOptions, issued_names};
use crate::deploy::init::choices;
use crate::deploy::init::folder::Folder;
use crate::deploy::init::host::Host;
use crate::deploy::init::proxy;
use crate::deploy::init::templates::{self, Archiver, InstallScript};
use crate::io::net::tls::chain::CaBundle;
use serde_yaml::{Mapping, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const TLS_FILES: [&str; 3] = ["ca.crt", "host.crt", "host.key"];

#[derive(clap::Args, Debug)]
pub(super) struct TlsOptions {
    #[command(flatten)]
    certificate: CertificateOptions,
    /// Take host.crt and host.key from this folder, if your own CA issues the certificates
    #[arg(long, value_name = "DIR", conflicts_with_all = ["days", "alt_name"])]
    tls_dir: Option<PathBuf>,
}

pub(super) struct NewHost<'a> {
    pub(super) host: &'a Host,
    pub(super) id: NodeId,
    /// The host that it replaces, which is `host` itself for a rebuild.
    pub(super) old: Option<&'a Host>,
    pub(super) role: &'a Role,
    pub(super) servers: Vec<Server<'a>>,
    /// The servers that are replaced, by port.
    pub(super) old_servers: BTreeMap<u16, OldServer>,
    /// The labels of the logins in the source's files that no server has loaded.
    pub(super) unloaded_logins: BTreeSet<String>,
    pub(super) source: &'a Source,
    pub(super) state: &'a State,
}

impl NewHost<'_> {
    pub(super) fn folder(&self, fleet_dir: &Path, tls: &TlsOptions) -> Result<Folder, Failure> {
        let mut folder = Folder::default();
        let mut files = vec![
            (format!("sentinel-{}.yaml", self.id), self.sentinel_file()?),
            ("cli.yaml".to_owned(), self.cli_file()?),
        ];
        for server in &self.servers {
            files.push((format!("server-{}.conf", server.port), self.server_file(server)?));
        }
        let archives = self.archives()?;
        for Archiver { name, .. } in &archives {
            let file = format!("archive-{name}.env");
            let header = self.header(&format!("The archiver of {name}"), &format!("archive@{name}"));
            files.push((file.clone(), header + without_header(&self.source.read(&file)?)));
        }
        for name in self.proxy_names() {
            files.push((proxy::options_file(name), self.proxy_file(name)?));
        }
        if files.iter().any(|(_, text)| references(text).any(|name| name == "tls/host.crt")) {
            self.add_certificate(fleet_dir, tls, &mut folder)?;
        } else if tls.certificate.is_given() || tls.tls_dir.is_some() {
            return Err(Failure::usage("this fleet does not use TLS; omit --days, --alt-name and --tls-dir"));
        }
        let copied = self.copy_referenced(&files, &mut folder)?;
        files.push(("secrets/cluster.secret".to_owned(), self.source.cluster_secret()?));
        // The copied files have the source's options, so a later `vedette init` must start from those.
        if self.source.path(choices::FILE).exists() {
            files.push((choices::FILE.to_owned(), self.source.read(choices::FILE)?));
        }
        for Archiver { name, credentials, .. } in &archives {
            files.extend(self.source.archive_credentials(name)?.map(|text| (credentials.clone(), text)));
        }
        files.extend(templates::units(&archives, self.proxy_names().next().is_some())?);
        for (name, text) in files {
            folder.add(self.path(&name), text);
        }
        let script = InstallScript {
            host: self.host.to_string(),
            id: self.id,
            sentinel_port: self.source.sentinel_port()?,
            all_hosts: self
                .state
                .hosts()
                .iter()
                .filter_map(|host| Some(host.parse::<Host>().ok()?.to_string()))
                .collect(),
            units: self.units(),
            archives,
            further_files: copied,
            old_tls_files: Vec::new(),
            join: self.join_arguments(),
        };
        folder.add_script(self.path("install"), script.render()?);
        Ok(folder)
    }

    pub(super) fn units(&self) -> Vec<String> {
        let servers = self.servers.iter().map(|server| format!("vedette-server@{}", server.port));
        let archivers = self.archive_names().map(|name| format!("vedette-archive@{name}"));
        let proxies = self.proxy_names().map(proxy::unit);
        servers.chain([format!("vedette-sentinel@{}", self.id)]).chain(archivers).chain(proxies).collect()
    }

    pub(super) fn proxy_ports(&self) -> Result<Vec<u16>, Failure> {
        let mut ports = Vec::new();
        for name in self.proxy_names() {
            ports.extend(
                proxy_listeners(&self.read_proxy_options(name)?).into_iter().map(|(_, address)| address.port),
            );
        }
        Ok(ports)
    }

    pub(super) fn archives(&self) -> Result<Vec<Archiver>, Failure> {
        let archiver = |name: &str| {
            let text = self.source.read(&format!("archive-{name}.env"))?;
            let url = ConfigText::new(Syntax::Environment, text).get("ARCHIVE_URL");
            let directory = url.as_deref().and_then(|url| url.strip_prefix("file://"));
            let credentials = format!("secrets/archive-{name}.credentials");
            Ok(Archiver { name: name.to_owned(), directory: directory.map(str::to_owned), credentials })
        };
        self.archive_names().map(archiver).collect()
    }

    fn proxy_names(&self) -> impl Iterator<Item = &str> {
        self.source.proxies().filter(|_| !self.role.witness)
    }

    fn archive_names(&self) -> impl Iterator<Item = &str> {
        self.source.archives().filter(|_| !self.role.witness)
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.host)
    }

    fn header(&self, subject: &str, unit: &str) -> String {
        format!(
            "# {subject} on {}, written by `vedette host`.\n# After a change: systemctl restart vedette-{unit}\n",
            self.host
        )
    }

    fn join_arguments(&self) -> Vec<String> {
        let servers =
            self.servers.iter().map(|server| format!("--server={}={}", server.group.name, server.port));
        let replaces = self.old.filter(|old| *old != self.host).map(|old| format!("--replaces={old}"));
        let zone =
            self.changed_zone().filter(|_| self.old == Some(self.host)).map(|zone| format!("--zone={zone}"));
        let logins = self.unloaded_logins.iter().map(|label| format!("--unloaded-login={label}"));
        let flags = servers.chain(replaces).chain(zone).chain(logins);
        std::iter::once(self.host.to_string()).chain(flags).collect()
    }

    /// The zone of a replacement, if it is not that of the old host.
    fn changed_zone(&self) -> Option<String> {
        self.state.changed_zone(self.old?, self.role.zone.as_deref()).filter(|_| !self.role.is_zone_inherited)
    }

    /// Whether `address` is on another host that stays in the fleet.
    fn remains(&self, address: &Address) -> bool {
        self.old.is_none_or(|old| old.as_str() != address.host)
    }

    /// The host that the files are copied from. Its `cli.yaml` lists its own sentinel first.
    fn source_host(&self) -> Result<String, Failure> {
        let member = self
            .state
            .sentinels
            .iter()
            .find(|peer| peer.id == self.source.id)
            .map(|peer| peer.address.clone());
        let listed = self.source.cli_config()?.sentinels.into_iter().next();
        Ok(member.or(listed).map(|address| address.host).unwrap_or_default())
    }

    /// A list of listen addresses, with the new host in place of the source.
    fn own_addresses(&self, list: &str) -> Result<String, Failure> {
        let source = self.source_host()?;
        let words = list
            .split_whitespace()
            .map(|word| if word.trim_start_matches('-') == source { self.host.as_str() } else { word });
        Ok(Vec::from_iter(words).join(" "))
    }

    fn own_listener(&self, Address { host, port }: Address) -> Result<Address, Failure> {
        let any = if self.host.is_ipv6() { "::" } else { "0.0.0.0" };
        let host = if host == "0.0.0.0" { any.to_owned() } else { self.own_addresses(&host)? };
        Ok(Address::new(host, port))
    }

    fn read_proxy_options(&self, name: &str) -> Result<ConfigText, Failure> {
        Ok(ConfigText::new(Syntax::Environment, self.source.read(&proxy::options_file(name))?))
    }

    fn proxy_file(&self, name: &str) -> Result<String, Failure> {
        let mut config = self.read_proxy_options(name)?;
        for (variable, address) in proxy_listeners(&config) {
            let setting = (variable, Some(self.own_listener(address)?.to_string()));
            config = config.with(&[setting]).map_err(|why| cannot_copy(&proxy::options_file(name), &why))?;
        }
        Ok(self.header(&format!("The proxy of {name}"), &format!("proxy@{name}"))
            + without_header(config.text()))
    }

    fn read_yaml(&self, name: &str) -> Result<Mapping, Failure> {
        serde_yaml::from_str(&self.source.read(name)?).map_err(|_| self.source.invalid(name))
    }

    fn cli_file(&self) -> Result<String, Failure> {
        let mut config = self.read_yaml("cli.yaml")?;
        let own = self.host.with_port(self.source.sentinel_port()?);
        let mut peers = Vec::from_iter(&self.state.sentinels);
        // They are tried in this order, and the other site may be slow or cut off.
        peers.sort_by_key(|peer| {
            !self.state.is_same_site(self.state.zone_of(peer), self.role.zone.as_deref())
        });
        let others = peers.into_iter().map(|peer| &peer.address).filter(|address| self.remains(address));
        config.insert("sentinels".into(), address_list(std::iter::once(&own).chain(others)));
        Ok(format!(
            "# Defaults of the operator commands on {}. Flags override them.\n{}",
            self.host,
            yaml_text(&config)?
        ))
    }

    fn sentinel_file(&self) -> Result<String, Failure> {
        let (id, source_id) = (self.id, self.source.id);
        let mut config = self.read_yaml(&format!("sentinel-{source_id}.yaml"))?;
        for (key, value) in &mut config {
            match (key.as_str().unwrap_or_default(), value) {
                ("masters", Value::Sequence(groups)) => groups
                    .iter_mut()
                    .filter_map(Value::as_mapping_mut)
                    .for_each(|group| self.update_group(group)),
                ("bind", Value::Sequence(hosts)) => {
                    for host in hosts {
                        *host = self.own_addresses(host.as_str().unwrap_or_default())?.into();
                    }
                }
                ("bind", Value::String(hosts)) => *hosts = self.own_addresses(hosts)?,
                ("http", Value::String(listener)) => {
                    if let Ok(address) = listener.parse() {
                        *listener = self.own_listener(address)?.to_string();
                    }
                }
                // The path of a credential contains the name of the unit.
                (_, Value::String(text)) => {
                    *text = text.replace(&format!("@{source_id}.service/"), &format!("@{id}.service/"))
                }
                _ => {}
            }
        }
        match &self.role.zone {
            Some(zone) => config.insert(ZONE.into(), zone.as_str().into()),
            None => config.shift_remove(ZONE),
        };
        let peers = self.state.voters().chain(self.state.standby_sentinels()).map(|peer| {
            Mapping::from_iter([
                ("id".into(), peer.id.into()),
                ("address".into(), peer.address.to_string().into()),
            ])
        });
        let others = self
            .state
            .sentinels
            .iter()
            .map(|peer| &peer.address)
            .filter(|address| address.host != self.host.as_str());
        let identity: [(&str, Value); 6] = [
            ("id", id.into()),
            ("dir", format!("/var/lib/vedette/sentinel-{id}").into()),
            ("peers", peers.collect()),
            ("announce-ip", self.host.as_str().into()),
            ("announce-port", self.source.sentinel_port()?.into()),
            ("join", address_list(others)),
        ];
        config.extend(identity.map(|(key, value)| (key.into(), value)));
        Ok(self.header("The sentinel", &format!("sentinel@{id}")) + &yaml_text(&config)?)
    }

    fn update_group(&self, config: &mut Mapping) {
        let Some(group) = config.get("name").and_then(|name| self.state.group(name.as_str()?)) else {
            return;
        };
        let mut remaining = Vec::from_iter(group.servers().filter(|server| self.remains(&server.address)));
        // The first one is written as the master.
        remaining.sort_by_key(|server| server.standby);
        let mut addresses = Vec::from_iter(remaining.iter().map(|server| server.address.clone()));
        for server in self.servers.iter().filter(|server| server.group.name == group.name) {
            let address = self.host.with_port(server.port);
            // `join` makes the same change to the replicated setting.
            if let Some(old) = self.old
                && let Some(Value::Mapping(zones)) = config.get_mut("zones")
                && let Some(zone) = zones.remove(old.with_port(server.port).to_string().as_str())
            {
                zones
                    .entry(address.to_string().into())
                    .or_insert(self.changed_zone().map_or(zone, Value::from));
            }
            addresses.push(address);
        }
        if let Some((master, replicas)) = addresses.split_first() {
            config.insert("address".into(), master.to_string().into());
            config.insert("replicas".into(), address_list(replicas.iter()));
        }
        // `config apply` needs all files to name the same keys.
        let omits_quorum = !config.contains_key("quorum");
        // After `vedette recover`, the quorum of a single voter is temporary.
        if group.quorum > 1 && group.quorum == majority(self.state.voters().count()) && !omits_quorum {
            config.insert("quorum".into(), group.quorum.into());
        }
    }

    fn server_file(&self, server: &Server) -> Result<String, Failure> {
        let Server { group, port } = server;
        let (mut config, template) = self.server_template(server)?;
        let master =
            group.servers().map(|server| &server.address).find(|address| address.host != self.host.as_str());
        let port_key = if config.get("port").as_deref() == Some("0") { "tls-port" } else { "port" };
        let mut settings = vec![
            (port_key, Some(port.to_string())),
            ("bind", config.get("bind").map(|hosts| self.own_addresses(&hosts)).transpose()?),
            // The template may be an old file that lacks it.
            ("require-supervision", config.get("require-supervision").or_else(|| Some("yes".to_owned()))),
            ("replicaof", master.map(|master| format!("{} {}", master.host, master.port))),
            (ANNOUNCE_IP, Some(self.host.as_str().to_owned())),
        ];
        settings.extend(self.own_settings(server)?.into_iter().map(|choice| (choice.name, choice.value)));
        // One at a time, so that each line stays below its comment.
        for setting in settings {
            let name = format!("server-{}.conf", template.port);
            config = config.with(&[setting]).map_err(|why| cannot_copy(&name, &why))?;
        }
        let header = self.header(&format!("The data server of {}", group.name), &format!("server@{port}"));
        Ok(header + without_header(config.text()))
    }

    pub(super) fn own_settings(&self, server: &Server) -> Result<Vec<Choice>, Failure> {
        let (text, address) = self.server_template(server)?;
        let template = Template { address, config: self.source.server_config(text.text()) };
        let old = self.old_servers.get(&server.port);
        let mut choices = server_settings::choose(&self.host.with_port(server.port), old, &template);
        if let Some(zone) = &self.role.zone {
            choices.retain(|choice| choice.name != ZONE);
            choices.push(Choice { name: ZONE, value: Some(zone.clone()), note: None });
        }
        Ok(choices)
    }

    /// The source's file for the same group or, failing that, for another shard of its cluster. Also returns
    /// the address of that file's server.
    pub(super) fn server_template(&self, server: &Server) -> Result<(ConfigText, Address), Failure> {
        let name = &server.group.name;
        let cluster_of = |group: &str| {
            self.state
                .status
                .clusters
                .iter()
                .position(|cluster| cluster.shards.iter().any(|shard| shard.name == group))
        };
        let shards = self
            .state
            .groups()
            .filter(|other| cluster_of(name).is_some() && cluster_of(&other.name) == cluster_of(name));
        let source = self.source_host()?;
        // The folder of a host that has not joined yet, or has left, can only be matched by port.
        let is_member = self.state.hosts().contains(source.as_str());
        let mut addresses = std::iter::once(server.group)
            .chain(shards)
            .flat_map(|group| group.servers())
            .map(|server| &server.address);
        let found = addresses.find(|address| {
            (!is_member || address.host == source) && self.source.servers().any(|port| port == address.port)
        });
        let address = found.ok_or_else(|| {
            Failure::usage(format!(
                "{} has no server-PORT.conf of {name} to copy; run this command on a host that has one",
                self.source.path("").display()
            ))
        })?;
        let text = self.source.read(&format!("server-{}.conf", address.port))?;
        Ok((server_settings::as_copied(self.source, text), Address::new(source.as_str(), address.port)))
    }

    /// Copies the files that the configuration names, such as passwords, an ACL file or a hook. Returns their names.
    fn copy_referenced(
        &self,
        files: &[(String, String)],
        folder: &mut Folder,
    ) -> Result<Vec<String>, Failure> {
        let mut pending =
            Vec::from_iter(files.iter().flat_map(|(_, text)| references(text)).map(str::to_owned));
        // Only a server's file names this one, but `vedette rotate` needs it on every host.
        pending.push("secrets/data.extra".to_owned());
        // The configuration has only its hash, so it would be lost with the last of the first hosts.
        pending.push(format!("secrets/{}", crate::deploy::app_user::PASSWORD_FILE));
        let servers = files.iter().filter(|(name, _)| name.starts_with("server-"));
        let included = BTreeSet::from_iter(servers.flat_map(|(_, text)| included_files(self.source, text)));
        pending.extend(included.iter().cloned());
        let mut copied = BTreeSet::new();
        while let Some(name) = pending.pop() {
            let is_generated = name.strip_prefix("tls/").is_some_and(|name| TLS_FILES.contains(&name))
                || files.iter().any(|(file, _)| *file == name);
            let Ok(metadata) = self.source.path(&name).metadata() else { continue };
            if is_generated || !metadata.is_file() || !copied.insert(name.clone()) {
                continue;
            }
            let mut text = self.source.read(&name)?;
            if included.contains(&name) {
                text = server_settings::remove_all(text).map_err(|why| cannot_copy(&name, &why))?;
            }
            pending.extend(references(&text).map(str::to_owned));
            match metadata.permissions().mode() & 0o100 {
                0 => folder.add(self.path(&name), text),
                _ => folder.add_script(self.path(&name), text),
            }
        }
        Ok(copied.into_iter().collect())
    }

    fn add_certificate(
        &self,
        fleet_dir: &Path,
        tls: &TlsOptions,
        folder: &mut Folder,
    ) -> Result<(), Failure> {
        if let Some(dir) = &tls.tls_dir {
            for name in ["host.crt", "host.key"] {
                folder.add(self.path(&format!("tls/{name}")), source::read(&dir.join(name))?);
            }
            folder.add(self.path("tls/ca.crt"), trusted_cas(&self.source.path("tls/ca.crt"), dir)?);
            return Ok(());
        }
        let (ca_path, trusted) =
            (fleet_dir.join(authority::CERTIFICATE_FILE), self.source.read("tls/ca.crt")?);
        let issuer = source::read(&ca_path).unwrap_or_default();
        let is_trusted = trusted.contains(issuer.trim());
        let authority = Authority::load(fleet_dir)?.filter(|_| is_trusted).ok_or_else(|| {
            Failure::usage(format!(
                "{} is not a CA that the fleet trusts; complete `vedette rotate ca`, or pass a certificate from \
                 your own CA with --tls-dir DIR",
                ca_path.display()
            ))
        })?;
        let names = self.inherited_names(fleet_dir)?;
        tls.certificate.issue(&authority, std::slice::from_ref(self.host), |_| Ok(names.clone()), folder)?;
        // The fleet may trust further CAs, as it does while one is being replaced.
        folder.add(self.path("tls/ca.crt"), ca_file::with_inherited(&issuer, &trusted));
        Ok(())
    }

    /// The names that all hosts share, and the aliases of the host that is replaced.
    fn inherited_names(&self, fleet_dir: &Path) -> Result<Vec<String>, Failure> {
        let mut certificates = self
            .state
            .hosts()
            .iter()
            .map(|host| issued_names(fleet_dir, host))
            .collect::<Result<Vec<_>, _>>()?;
        certificates.retain(|names| !names.is_empty());
        let mut names = certificates.pop().unwrap_or_default();
        names.retain(|name| certificates.iter().all(|other| other.contains(name)));
        if let Some(old) = self.old {
            let moves = |name: &String| old == self.host || name.parse::<std::net::IpAddr>().is_err();
            names.extend(issued_names(fleet_dir, old.as_str())?.into_iter().filter(moves));
        }
        let hosts = self.state.hosts();
        names.retain(|name| !hosts.contains(name.as_str()));
        Ok(names)
    }
}

fn proxy_listeners(config: &ConfigText) -> Vec<(&'static str, Address)> {
    proxy::LISTENERS.into_iter().filter_map(|name| Some((name, config.get(name)?.parse().ok()?))).collect()
}

/// The paths below `/etc/vedette` that `text` names outside comments, relative to that directory.
fn references(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"',=[]{}".contains(c)));
    words.filter_map(relative_name)
}

/// The fleet's CAs, which may include further ones such as that of the applications. A CA that only `dir` has may
/// have been revoked.
fn trusted_cas(of_fleet: &Path, dir: &Path) -> Result<String, Failure> {
    let given = dir.join("ca.crt");
    if !of_fleet.exists() {
        return source::read(&given);
    }
    let (trusted, own) = (source::read(of_fleet)?, source::read(&given).unwrap_or_default());
    let bundle = |pem: &str| CaBundle::from_pem(pem.as_bytes());
    if let Some((ours, theirs)) = bundle(&trusted).zip(bundle(&own))
        && theirs.count_missing_in(&ours) > 0
    {
        warn(&format!(
            "{} has a CA that the fleet does not trust, so the new host does not trust it either; to add it, run \
             `vedette rotate ca add` on every host",
            given.display()
        ));
    }
    Ok(ca_file::with_inherited(&own, &trusted))
}

fn relative_name(path: &str) -> Option<&str> {
    path.strip_prefix(INSTALLED)?.strip_prefix('/').filter(|name| is_inside(name))
}

fn is_inside(name: &str) -> bool {
    name.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// The names of the files of `source` that a server's file includes.
fn included_files(source: &Source, text: &str) -> Vec<String> {
    let files = ConfigText::new(Syntax::RedisConf(source.include_reader()), text.to_owned()).included_files();
    let name_in_source =
        |path: &str| Some(Path::new(path).strip_prefix(source.path("")).ok()?.to_str()?.to_owned());
    files.iter().filter_map(|file| name_in_source(&file.name)).filter(|name| is_inside(name)).collect()
}

fn cannot_copy(name: &str, reason: &str) -> Failure {
    Failure::usage(format!("cannot adapt {name} to the new host: {reason}; run this command on another host"))
}

/// Removes the two generated lines that name the source's host and unit.
fn without_header(text: &str) -> &str {
    match Vec::from_iter(text.splitn(3, '\n'))[..] {
        [first, second, rest] if first.starts_with("# The ") && second.starts_with("# After a change") => {
            rest
        }
        _ => text,
    }
}

fn address_list<'a>(addresses: impl Iterator<Item = &'a Address>) -> Value {
    addresses.map(Address::to_string).collect()
}

fn yaml_text(config: &Mapping) -> Result<String, Failure> {
    serde_yaml::to_string(config)
        .map_err(|error| Failure::new(format!("cannot generate a YAML file: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_inside_the_configuration_directory_are_references() {
        let text = "aclfile \"/etc/vedette/users.acl\"\n# /etc/vedette/old\n- {file: /etc/vedette/a/b, may: act}\n\
                    /etc/vedette/../other /etc/vedette//other /etc/vedette2/other /etc/vedette/";
        assert_eq!(Vec::from_iter(references(text)), ["users.acl", "a/b"]);
    }

    #[test]
    fn wildcards_of_includes_are_expanded() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("conf.d")).unwrap();
        for name in ["sentinel-1.yaml", "own.inc", "conf.d/1.conf", "conf.d/2.conf", "conf.d/2.conf.old"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let source = Source::open(dir.path(), true).unwrap().unwrap();
        let text = "include \"/etc/vedette/conf.d/[0-9]*.conf\"\nINCLUDE /etc/vedette/own.inc\n# include /etc/vedette/*";
        assert_eq!(included_files(&source, text), ["conf.d/1.conf", "conf.d/2.conf", "own.inc"]);
    }
}
