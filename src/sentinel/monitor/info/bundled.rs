//! Parses the `# Vedette` INFO section of a bundled server: its group, its previous role, and any divergent
//! writes that it saved.

use super::LISTED_MAX;
use crate::base::model::cluster::ServerReport;
use crate::base::model::fsync_stats::FsyncStats;
use crate::base::model::info::Info;
use crate::base::model::persistence::Persistence;
use crate::base::model::{
    Address, Durability, Epoch, GroupId, Offset, ReplId, RunId, readiness, restore, shared_state,
};
use crate::base::stdx::time::Duration;
use crate::sentinel::monitor::shared_state::parse_report;

/// Limits the length of an apply error, because it is copied into the log and into events.
const ERROR_CHARS_MAX: usize = 300;

/// The section `# Vedette` of a bundled server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundled {
    /// The group that supervises the server. Empty if it was never supervised.
    pub group: String,
    pub epoch: Epoch,
    pub role: BundledRole,
    pub has_lease: bool,
    pub set_version: u64,
    pub silence: Option<Duration>,
    pub synced: bool,
    /// Identifies the data directory, so it survives a change of address.
    pub node: Option<Box<str>>,
    /// The slot move attempt of which it has received every key.
    pub(crate) confirmed_import: Option<u64>,
    /// Its `replica-announce-ip`.
    pub(crate) announced_host: Option<Box<str>>,
    /// The machine that its container runs on.
    pub(crate) machine: Option<Box<str>>,
    /// The role before the restart, until the server is assigned a new one.
    pub last_role: Option<BundledRole>,
    /// While awaiting a role: its last master, or its last sync set members.
    pub last_peers: Vec<Address>,
    /// On a master: the members that it counts.
    pub(crate) sync_set: Vec<Address>,
    /// The other servers of its group, as sentinels last listed them. `None` if it reports no such list.
    pub(crate) servers: Option<Vec<Address>>,
    /// After a restore from another installation: how many servers it knew, including itself. Otherwise 0.
    pub(crate) restored_servers: usize,
    /// While awaiting a role: its replication ID when it was last master, regardless of the data it has now
    /// loaded.
    pub last_history: Option<ReplId>,
    pub diverged: Option<Diverged>,
    /// On a master: the offset at the end of its latest write.
    pub wrote: Option<Offset>,
    pub group_id: Option<GroupId>,
    /// Why it cannot apply its master's stream.
    pub apply_error: Option<String>,
    /// The down-after value that the server uses.
    pub(crate) down_after_ms: Option<u64>,
    /// It runs a release before the oldest supported one, which added the capability `check`.
    pub(crate) is_too_old: bool,
    /// Its mode as master, which survives a restart. On a replica, the mode of its master.
    pub(crate) durability: Durability,
    pub(crate) aof_enabled: bool,
    /// In a `sync-disk` group: the offset up to which its data is on its disk.
    pub(crate) fsynced_offset: Option<Offset>,
    pub(crate) files: Option<Box<LoadedFiles>>,
    pub(crate) slow_fsyncs: u64,
    /// `None` if it is not reported and there is no AOF. The server may then still save snapshots.
    pub(crate) persistence: Option<Persistence>,
    /// It has `require-supervision no`.
    pub(crate) serves_unsupervised: bool,
    /// The live fleet that it obeys.
    pub(crate) fleet: Option<Box<str>>,
    /// Its data comes from files that changed while it was stopped, and it has not been master since.
    pub(crate) holds_modified_data: bool,
    /// A full sync has replaced such data.
    pub(crate) replaced_modified_data: bool,
    /// It could not load its files, and refuses FENCE until a full sync.
    pub(crate) has_damaged_files: bool,
    /// Servers that it has just refused, because they have its group's name and another id.
    pub(crate) refused_replicas: Vec<Address>,
    /// It is shutting down.
    pub(crate) stopping: bool,
    /// On a paused master: a fence would discard replies, for example those that wait for a commit.
    pub(crate) has_pending_replies: bool,
    pub(crate) restore: Option<Box<restore::ServerReport>>,
    pub(crate) shared: Option<Box<shared_state::ServerReport>>,
    /// Set in cluster mode.
    pub(crate) cluster: Option<Box<ServerReport>>,
}

impl Bundled {
    /// Whether it is a master, or was one before it restarted or was fenced.
    pub(crate) fn is_or_was_master(&self) -> bool {
        self.role == BundledRole::Master
            || self.last_role == Some(BundledRole::Master)
            || self.last_history.is_some()
    }
}

/// Divergent writes that a returning master saved before it resynced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    pub history: ReplId,
    pub from: Offset,
    /// Size of the divergent writes.
    pub bytes: u64,
    /// Empty if there was nothing to save or saving failed.
    pub file: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BundledRole {
    Master,
    Replica,
    Awaiting,
    Unsupervised,
}

/// What a server reports about the files that it found at its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoadedFiles {
    /// The earlier process whose fsynced writes it has loaded completely.
    pub log_written_by: Option<RunId>,
    /// The earlier process that saved all its writes at a clean shutdown.
    pub saved_by: Option<RunId>,
    /// The position up to which damaged files are intact.
    pub repairable: Option<(ReplId, Offset)>,
}

impl LoadedFiles {
    fn from_fields(info: &Info<'_>) -> Option<Self> {
        let repairable = || {
            let history = ReplId::parse(info.get("vedette_repairable_replid")?)?;
            Some((history, info.offset("vedette_repairable_offset")?))
        };
        let files = LoadedFiles {
            log_written_by: info.get("vedette_log_written_by").and_then(RunId::parse),
            saved_by: info.get("vedette_saved_by").and_then(RunId::parse),
            repairable: repairable(),
        };
        (files != LoadedFiles::default()).then_some(files)
    }
}

pub(super) fn bundled(info: &Info<'_>) -> Option<Bundled> {
    let role = match info.get("vedette_role")? {
        "master" => BundledRole::Master,
        "replica" => BundledRole::Replica,
        "awaiting" => BundledRole::Awaiting,
        _ => BundledRole::Unsupervised,
    };
    let silence = info.number("vedette_link_silence_ms").and_then(|ms| u64::try_from(ms).ok());
    let mut capabilities = info.get("vedette_capabilities").unwrap_or_default().split(',');
    let peers = info.get("vedette_last_peers").into_iter().flat_map(|peers| peers.split(','));
    let (placeholders, last_peers): (Vec<Address>, Vec<Address>) =
        peers.filter_map(|peer| peer.parse().ok()).take(LISTED_MAX).partition(Address::is_placeholder);
    Some(Bundled {
        refused_replicas: info.get("vedette_refused_replicas").map(addresses).unwrap_or_default(),
        sync_set: info.get("vedette_sync_set").map(addresses).unwrap_or_default(),
        servers: info.get("vedette_servers").map(addresses),
        group_id: info.get("vedette_group_id").and_then(GroupId::parse),
        down_after_ms: info.offset("vedette_down_after_ms"),
        fleet: info.get("vedette_fleet").map(Into::into),
        restore: info.get("vedette_restore").and_then(|json| serde_json::from_str(json).ok()),
        shared: info.get("vedette_shared").and_then(parse_report),
        is_too_old: !capabilities.any(|name| name == readiness::CAPABILITY),
        durability: info.get("vedette_durability").and_then(|mode| mode.parse().ok()).unwrap_or_default(),
        persistence: info
            .get("vedette_persistence")
            .and_then(Persistence::from_name)
            .or_else(|| (info.get("aof_enabled") == Some("1")).then_some(Persistence::Aof)),
        aof_enabled: info.get("aof_enabled") == Some("1"),
        slow_fsyncs: FsyncStats::read(info).slow_calls,
        serves_unsupervised: info.get("vedette_require_supervision") == Some("0"),
        holds_modified_data: info.get("vedette_modified_files") == Some("loaded"),
        replaced_modified_data: info.get("vedette_modified_files") == Some("replaced"),
        has_damaged_files: info.get("vedette_modified_files") == Some("damaged"),
        stopping: info.get("vedette_stopping") == Some("1"),
        has_pending_replies: info.get("vedette_replies_pending") == Some("1"),
        apply_error: info
            .get("vedette_apply_error")
            .map(|text| text.chars().filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect()),
        announced_host: info.get("vedette_announced_host").map(Into::into),
        machine: info.get("vedette_machine").filter(|name| Address::is_valid_host(name)).map(Into::into),
        node: info.get("vedette_node").map(Into::into),
        group: info.get("vedette_group").unwrap_or_default().to_owned(),
        epoch: info.offset("vedette_epoch").unwrap_or(0),
        role,
        has_lease: info.get("vedette_vouched") == Some("yes"),
        files: LoadedFiles::from_fields(info).map(Box::new),
        fsynced_offset: info.offset("vedette_fsynced_offset"),
        set_version: info.offset("vedette_set_version").unwrap_or(0),
        silence: silence.map(Duration::from_millis),
        synced: info.get("vedette_synced") == Some("1"),
        last_role: info.get("vedette_was").map(|role| match role {
            "master" => BundledRole::Master,
            "replica" => BundledRole::Replica,
            _ => BundledRole::Awaiting,
        }),
        last_peers,
        restored_servers: placeholders.len(),
        last_history: info.get("vedette_last_history").and_then(ReplId::parse),
        diverged: info.get("vedette_diverged").and_then(diverged),
        cluster: info.get("vedette_cluster").and_then(ServerReport::decode).map(Box::new),
        confirmed_import: info.get("vedette_confirmed_import").and_then(|text| text.parse().ok()),
        wrote: info.offset("vedette_wrote"),
    })
}

fn addresses(list: &str) -> Vec<Address> {
    list.split(',').filter_map(|address| address.parse().ok()).take(LISTED_MAX).collect()
}

/// `replid=...,from=100,to=140,commands=1,bytes=31,file=divergent-...resp`
fn diverged(text: &str) -> Option<Diverged> {
    let field = |wanted: &str| {
        text.split(',').find_map(|pair| pair.split_once('=').filter(|(n, _)| *n == wanted)).map(|(_, v)| v)
    };
    let file = field("file")?;
    let is_safe_name =
        file.len() <= 128 && file.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    is_safe_name.then_some(Diverged {
        history: ReplId::parse(field("replid")?)?,
        from: field("from")?.parse().ok()?,
        bytes: field("bytes")?.parse().ok()?,
        file: file.to_owned(),
    })
}
