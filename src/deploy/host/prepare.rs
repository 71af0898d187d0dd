//! `vedette host add` and `replace`: write the new host's folder and print the remaining steps.

use super::HostOptions;
use super::files::{NewHost, TlsOptions};
use super::fleet::{Fleet, State, is_stock_group, note};
use super::placement::{self, Server};
use super::revoked_users::{self, Login};
use super::server_settings::{Choice, OldServer};
use super::source::Source;
use super::zones::{self, Role};
use crate::base::config::Secret;
use crate::base::model::{Address, NodeId};
use crate::client::{Failure, print_result};
use crate::deploy::init::host::{self, Host};
use crate::deploy::init::layout::{HOSTS_MAX, HTTP_PORT};
use crate::deploy::init::templates;
use crate::sentinel::io::next_free_id;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

struct Preparation<'a> {
    options: &'a HostOptions,
    source: Source,
    fleet: Fleet,
    state: State,
}

pub(super) fn add(
    options: &HostOptions,
    host: &Host,
    groups: &[String],
    role: &Role,
    tls: &TlsOptions,
) -> Result<(), Failure> {
    let preparation = Preparation::begin(options, host)?;
    preparation.refuse_member(host)?;
    if preparation.state.sentinels.len() >= HOSTS_MAX {
        return Err(Failure::usage(format!("a fleet has at most {HOSTS_MAX} hosts; remove one first")));
    }
    let (state, zone) = (&preparation.state, role.zone.as_deref());
    role.require_zone(state, host)?;
    let servers = if role.witness { Vec::new() } else { placement::for_addition(state, groups, zone)? };
    preparation.write(host, None, role, servers, tls)
}

pub(super) fn replace(
    options: &HostOptions,
    old: &Host,
    new: &Host,
    role: &Role,
    tls: &TlsOptions,
) -> Result<(), Failure> {
    let preparation = Preparation::begin(options, new)?;
    preparation.state.require_host(old)?;
    if new != old {
        preparation.refuse_member(new)?;
    }
    let state = &preparation.state;
    let role = role.inheriting(state, old, preparation.files_of(old)?.as_ref())?;
    role.require_zone(state, new)?;
    check_stock_servers(state, old, new)?;
    let zone = role.zone.as_deref();
    let servers = if role.witness { Vec::new() } else { placement::for_replacement(state, old, zone) };
    preparation.write(new, Some(old), &role, servers, tls)
}

/// The new host gets no stock server, so retiring one that runs would leave its group with fewer copies.
fn check_stock_servers(state: &State, old: &Host, new: &Host) -> Result<(), Failure> {
    for (group, server) in
        state.servers_on(old.as_str()).into_iter().filter(|(group, _)| is_stock_group(group))
    {
        let (name, address) = (&group.name, &server.address);
        if server.reachable && new != old {
            return Err(Failure::usage(format!(
                "{address} is a running stock server, which this command cannot move. Use `vedette host add \
                 {new}`, start a replica of {name} there, and then use `vedette host remove {old}`"
            )));
        }
        note(&format!(
            "{address} is a stock server, so the folder does not include it. Once {new} has joined, start a \
             replica of {name} there."
        ));
    }
    Ok(())
}

impl<'a> Preparation<'a> {
    fn begin(options: &'a HostOptions, host: &Host) -> Result<Self, Failure> {
        host::check_folders(std::slice::from_ref(host)).map_err(Failure::usage)?;
        if host.is_loopback() {
            return Err(Failure::usage(format!(
                "{host} is a loopback address; give the address at which the other hosts reach it"
            )));
        }
        let source = Source::find(&options.config_dir, &options.dir)?;
        let mut fleet = Fleet::connect(&source, options)?;
        let state = fleet.state()?;
        if !state.hosts().iter().any(|host| options.dir.join(host).is_dir()) {
            return Err(Failure::usage(format!(
                "{} has no folder for any host of this fleet; copy the folder that `vedette init` wrote here, or \
                 name it with --dir",
                options.dir.display()
            )));
        }
        fleet.check_data_password(&state).map_err(|failure| source.explain(failure))?;
        Ok(Preparation { options, source, fleet, state })
    }

    fn refuse_member(&self, host: &Host) -> Result<(), Failure> {
        if !self.state.hosts().contains(host.as_str()) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{host} is already a host of the fleet; to rebuild it, run: {}",
            self.options.command(&["replace", host.as_str()])
        )))
    }

    fn write(
        &self,
        host: &Host,
        old: Option<&Host>,
        role: &Role,
        servers: Vec<Server>,
        tls: &TlsOptions,
    ) -> Result<(), Failure> {
        let (dir, state) = (&self.options.dir, &self.state);
        let id = self.choose_id(host)?;
        let old_servers = old.map(|old| self.old_servers(old, &servers)).transpose()?.unwrap_or_default();
        let without_zone = match role.zone {
            Some(_) => BTreeMap::new(),
            None => self.servers_without_zone(host, old, &servers)?,
        };
        let source = &self.source;
        let unloaded_logins = BTreeSet::new();
        let mut new = NewHost { host, id, old, role, servers, old_servers, unloaded_logins, source, state };
        new.unloaded_logins = self.unloaded_logins(&new)?;
        // This reads the source, which may be the folder that is replaced next.
        let notes = setting_notes(&new)?;
        new.folder(dir, tls)?.replace_subfolder(dir, host.as_str())?;

        let ports = new.servers.iter().map(|server| server.port).chain([source.sentinel_port()?, HTTP_PORT]);
        let servers = new
            .servers
            .iter()
            .map(|server| json!({ "group": server.group.name, "address": host.with_port(server.port) }));
        let mut result = json!({
            "host": host.as_str(),
            "dir": dir.join(host.as_str()).display().to_string(),
            "copied_from": self.source.path("").components().as_path().display().to_string(),
            "replaces": old.map(Host::as_str),
            "sentinel_id": id,
            "servers": Vec::from_iter(servers),
            "ports": Vec::from_iter(ports.chain(new.proxy_ports()?)),
            "units": new.units(),
            "archive_directories": Vec::from_iter(new.archives()?.into_iter().filter_map(|archive| archive.directory)),
            "server_settings": notes,
            "servers_without_zone": without_zone,
        });
        if let Some(zone) = &role.zone {
            result["zone"] = json!(zone);
            result["standby"] = json!(state.groups().any(|group| state.is_standby(group, Some(zone))));
            result["zone_warnings"] = json!(zones::warnings(state, zone, old, &new.servers));
        }
        if role.witness {
            result["witness"] = json!(true);
        }
        print_result(self.options.json, &result, templates::host_instructions(&result, dir)?)
    }

    /// A folder may be older than a revocation, so only installed files show that such a login is new.
    fn unloaded_logins(&self, new: &NewHost) -> Result<BTreeSet<String>, Failure> {
        let mut labels = BTreeSet::new();
        for server in new.servers.iter().filter(|_| self.source.is_installed) {
            let (_, template) = new.server_template(server)?;
            // Invalid users are reported by `install`, after the operator has had the chance to correct the folder.
            let logins = revoked_users::not_accepted(&self.fleet, &self.source, server.group, template.port);
            labels.extend(logins.unwrap_or_default().iter().map(Login::label));
        }
        Ok(labels)
    }

    /// The installed files if the command runs on `host`, and otherwise its folder.
    fn files_of(&self, host: &Host) -> Result<Option<Source>, Failure> {
        let runs_there = self.source.is_installed
            && self.state.sentinel_on(host).is_some_and(|peer| peer.id == self.source.id);
        match runs_there {
            true => Source::open(&self.options.config_dir, true),
            false => Source::open(&self.options.dir.join(host.as_str()), false),
        }
    }

    /// The servers of `old` that `added` replace, by port.
    fn old_servers(&self, old: &Host, added: &[Server]) -> Result<BTreeMap<u16, OldServer>, Failure> {
        let files = self.files_of(old)?;
        let found = added.iter().map(|Server { group, port }| {
            let address = old.with_port(*port);
            let status = group.servers().find(|server| server.address == address);
            (*port, OldServer::find(address, status, files.as_ref(), &self.fleet))
        });
        Ok(found.collect())
    }

    /// The new servers that get no zone although their groups have zones, by group.
    fn servers_without_zone(
        &self,
        host: &Host,
        old: Option<&Host>,
        added: &[Server],
    ) -> Result<BTreeMap<String, Address>, Failure> {
        let groups = self.fleet.zones()?;
        let without_zone = added.iter().filter_map(|Server { group, port }| {
            let zones = groups.get(&group.name)?;
            let has_zone = |host: &Host| zones.contains_key(&host.with_port(*port));
            let gets_zone = has_zone(host) || old.is_some_and(has_zone);
            (!gets_zone).then(|| (group.name.clone(), host.with_port(*port)))
        });
        Ok(without_zone.collect())
    }

    /// A rebuilt host keeps its id. Any other gets one that neither the fleet nor another folder has used.
    fn choose_id(&self, host: &Host) -> Result<NodeId, Failure> {
        let target = self.fleet.session.target();
        let secret = Secret::from_file_text(&self.source.cluster_secret()?);
        // This also proves that the new sentinel gets the current cluster secret.
        let next = next_free_id(&target.sentinels, target.tls.connector()?, secret.as_ref())
            .ok_or_else(|| self.source.explain(Failure::new("no sentinel accepts this cluster secret")))?;
        if let Some(member) = self.state.sentinel_on(host) {
            return Ok(member.id);
        }
        let own = self.options.dir.join(host.as_str());
        let others = Source::all_in(&self.options.dir)?.into_iter().filter(|other| other.path("") != own);
        Ok(others.fold(next, |next, other| next.max(other.id + 1)))
    }
}

/// The settings that the operator should check. A note that applies to several servers appears once.
fn setting_notes(new: &NewHost) -> Result<Vec<Value>, Failure> {
    let mut notes: BTreeMap<(&str, Option<String>, String), Vec<String>> = BTreeMap::new();
    for server in &new.servers {
        for Choice { name, value, note } in new.own_settings(server)? {
            if let Some(note) = note {
                notes.entry((name, value, note)).or_default().push(format!("server-{}.conf", server.port));
            }
        }
    }
    let notes = notes.into_iter().map(
        |((name, value, note), files)| json!({ "name": name, "value": value, "note": note, "files": files }),
    );
    Ok(notes.collect())
}
