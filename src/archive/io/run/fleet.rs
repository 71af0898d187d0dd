//! The exchange with the sentinels: which servers form the shards, the health report, and whether to stand by.

use super::shared::{ErrorSlot, Shared, Stop};
use super::shared_records::RecordUploader;
use crate::archive::format::{ShardPath, escape};
use crate::archive::io::store::{Location, StorageId};
use crate::archive::timeline::installation_directory;
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::base::resp::Reply;
use crate::base::stdx::text::one_line;
use crate::client::data::connection::Connection;
use crate::io::net::clock;
use crate::io::process::machine::host_name;
use slog::{info, warn};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(400);
/// A first report without the directory's id would make a standby start to record.
const FIRST_STORAGE_ID_WAIT: Duration = Duration::from_secs(1);

/// A connection to any sentinel of the fleet. After a failure, the next call tries another.
pub(crate) trait Sentinels: Send + 'static {
    /// The fleet's status, and the groups that make up the group or cluster `name`.
    fn find(&mut self, name: &str) -> Result<(Status, Vec<GroupStatus>), String>;
    fn call(&mut self, args: &[&str]) -> Result<Reply, String>;
}

pub(super) type Topology = BTreeMap<ShardPath, Members>;

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Members {
    /// The master comes first.
    pub(super) addresses: Vec<Address>,
    pub(super) master_run_id: Option<String>,
    /// The servers whose data should not be copied, each with the reason.
    pub(super) obstacles: BTreeMap<Address, String>,
}

/// What the archive's policy depends on.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct FleetView {
    /// The directory for the id of the group or cluster.
    pub(super) installation: String,
    /// The directory that a group has with stock servers. For a cluster it equals `installation`.
    pub(super) stock_installation: String,
    /// The shards' directories within it.
    pub(super) shards: Vec<String>,
    /// The `writer` of each archiver that reports to the sentinels, in ascending order.
    pub(super) running: Vec<u32>,
}

pub(super) fn run(shared: &Arc<Shared>, mut sentinels: impl Sentinels, stop: &Stop) {
    let (errors, clock_errors) = (ErrorSlot::new(shared), ErrorSlot::new(shared));
    let (mut is_active, mut report_error, mut group_id) = (None, None, None);
    let mut records = RecordUploader::new(shared);
    let storage_ids = watch_storage_id(shared);
    let mut storage_id = storage_ids.recv_timeout(FIRST_STORAGE_ID_WAIT).ok().flatten();
    while !stop.is_set() {
        storage_id = storage_ids.try_iter().last().unwrap_or(storage_id);
        let state = if is_active == Some(true) { "ACTIVE" } else { "STANDBY" };
        let reply = report(shared, &mut sentinels, state, storage_id.as_deref());
        // Two active archivers do no harm, so any doubt means active.
        let must_stand_by = reply.as_ref().is_ok_and(|reply| reply.as_str() == Some("STANDBY"));
        if is_active.replace(!must_stand_by) != Some(!must_stand_by) {
            let state = if must_stand_by { "standing by for another archiver" } else { "active" };
            info!(shared.logger, "this archiver is {state}");
        }
        if let (Err(error), None) = (&reply, &report_error) {
            warn!(shared.logger, "cannot report to the sentinels: {error}");
        }
        report_error = reply.err();
        shared.is_standby.store(must_stand_by, Ordering::Relaxed);
        if let Some((topology, groups)) = errors.check(discover(shared, &mut sentinels, &mut group_id)) {
            clock_errors.check(shared.check_clock());
            let path = topology.keys().next().cloned();
            *shared.topology.lock() = topology;
            records.tick(&mut sentinels, path.as_ref(), groups);
        }
        std::thread::sleep(INTERVAL);
    }
    // Without this report, a standby only takes over later.
    let _ = report(shared, &mut sentinels, "STOPPED", storage_id.as_deref());
}

/// Reads the id of a directory on another thread, because a mount can hang. Sends `None` while reading fails. For a
/// bucket, the channel is closed.
fn watch_storage_id(shared: &Arc<Shared>) -> Receiver<Option<String>> {
    let (sender, receiver) = mpsc::channel();
    let Some(mut storage) = StorageId::new(shared.settings.store.location(), &shared.settings.name) else {
        return receiver;
    };
    shared.spawn(move |shared| {
        let mut was_failing = false;
        loop {
            let id = storage.refresh(Instant::now(), shared.is_standby());
            if let (Err(error), false) = (&id, was_failing) {
                let url = shared.settings.store.location();
                warn!(shared.logger, "cannot check whether other hosts share {url}: {error}");
            }
            was_failing = id.is_err();
            if sender.send(id.ok()).is_err() {
                return;
            }
            std::thread::sleep(StorageId::REFRESH_INTERVAL);
        }
    });
    receiver
}

/// `known` caches the fleet's id and the id of its group.
fn discover(
    shared: &Shared,
    sentinels: &mut impl Sentinels,
    known: &mut Option<(String, String)>,
) -> Result<(Topology, Vec<GroupStatus>), String> {
    let name = &shared.settings.name;
    let (status, groups) = sentinels.find(name)?;
    shared.note_fleet_time(status.time_ms);
    let cluster = status.clusters.iter().find(|cluster| cluster.name == *name);
    let (mut topology, mut directories) = (Topology::new(), None);
    for group in &groups {
        let id = match (cluster, &*known) {
            (Some(cluster), _) => cluster.id.clone(),
            (None, Some((fleet, id))) if *fleet == status.cluster_id => id.clone(),
            (None, _) => {
                known.insert((status.cluster_id.clone(), group_id(shared, &status, group)?)).1.clone()
            }
        };
        let members = Members {
            addresses: group.servers().map(|server| server.address.clone()).collect(),
            master_run_id: group.master.run_id.clone().filter(|_| group.why_not_served().is_none()),
            obstacles: (group.servers())
                .filter_map(|it| Some((it.address.clone(), group.copy_obstacle(&it.address)?.to_owned())))
                .collect(),
        };
        let shard = group.name.clone();
        let path = ShardPath { name: name.clone(), is_cluster: cluster.is_some(), id, shard };
        let stock_id = cluster.map_or(&status.cluster_id, |cluster| &cluster.id).clone();
        let stock_path = ShardPath { id: stock_id, ..path.clone() };
        let (installation, stock) = (installation_directory(&path), installation_directory(&stock_path));
        let path =
            if shared.applied.lock().installation.as_ref() == Some(&stock) { stock_path } else { path };
        directories = Some((installation, stock));
        // Only polls can date the writes that stock servers take during a takeover.
        if !(shared.is_standby() && group.master.bundled) {
            topology.insert(path, members);
        }
    }
    *shared.view.lock() = directories.map(|(installation, stock_installation)| FleetView {
        installation,
        stock_installation,
        shards: groups.iter().map(|group| escape(&group.name)).collect(),
        running: running_writers(&status, name),
    });
    Ok((topology, groups))
}

/// Those of every destination, because two URLs can name the same storage.
fn running_writers(status: &Status, name: &str) -> Vec<u32> {
    let archives = status.archives.iter().filter(|archive| archive.name == name);
    let ids = archives.flat_map(|archive| archive.archivers.iter().chain(&archive.standbys));
    let mut writers =
        Vec::from_iter(ids.filter_map(|id| u32::from_str_radix(id.rsplit(':').next()?, 16).ok()));
    writers.sort_unstable();
    writers
}

/// The id of bundled servers outlasts their sentinels and differs in a copy of the installation. Stock servers have
/// none, so the fleet's id stands in.
fn group_id(shared: &Shared, status: &Status, group: &GroupStatus) -> Result<String, String> {
    let unsupervised = || format!("the sentinels do not supervise a master of {} yet", group.name);
    if status.cluster_id.is_empty() || group.master.run_id.is_none() || group.master_withheld {
        return Err(unsupervised());
    }
    // The status of a new fleet does not show yet which servers are bundled.
    let info = |server: &InstanceStatus| Connection::new(&server.address, &shared.access()).info();
    let master = info(&group.master)?;
    let is_bundled = !master.text("vedette_version").is_empty();
    let replicas = group.replicas.iter().filter(|replica| replica.reachable).flat_map(info);
    let identified = std::iter::once(master)
        .chain(replicas)
        .find(|info| info.text("vedette_group") == group.name && !info.text("vedette_group_id").is_empty());
    match identified {
        Some(info) => Ok(info.text("vedette_group_id").to_owned()),
        None if is_bundled => Err(unsupervised()),
        None => Ok(status.cluster_id.clone()),
    }
}

/// The URL as the sentinels know it.
pub(crate) fn destination(location: &Location) -> String {
    location.to_string().replace(char::is_whitespace, "%20")
}

fn report(
    shared: &Shared,
    sentinels: &mut impl Sentinels,
    state: &str,
    storage_id: Option<&str>,
) -> Result<Reply, String> {
    let destination = destination(shared.settings.store.location());
    let host = host_name();
    // Containers can share both the host name and the pid.
    let id = format!("{host}:{}:{:08x}", std::process::id(), shared.own_policy.writer);
    let health = shared.health.lock().clone();
    let mut details = Vec::new();
    if let Some(until) = health.iter().map(|shard| shard.stored_until).min().flatten() {
        details.extend(["LAG".to_owned(), clock::mono().since(until).as_millis().to_string()]);
    }
    if let Some(error) = shared.error() {
        details.extend(["ERROR".to_owned(), one_line(&error).to_string()]);
    }
    if let Some(gap) = *shared.gap.lock() {
        details.extend(["GAP".to_owned(), gap.from_ms.to_string(), gap.to_ms.to_string()]);
    }
    let mut notices = shared.applied.lock().differences.clone();
    notices.extend(shared.settings.warning.iter().map(|warning| format!("on {host}, {warning}")));
    details.extend(notices.iter().flat_map(|notice| ["NOTICE".to_owned(), one_line(notice).to_string()]));
    if destination.starts_with("file:") {
        // Archivers stand by only for one that sends the same value.
        details.extend(["HOST".to_owned(), storage_id.map_or(host, str::to_owned)]);
    }
    let mut args = vec!["SENTINEL", "ARCHIVE", "REPORT", &shared.settings.name, &destination, &id, state];
    args.extend(details.iter().map(String::as_str));
    sentinels.call(&args)
}
