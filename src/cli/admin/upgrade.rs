//! `vedette upgrade`: holds the feature level so that an upgrade can be undone, and confirms the upgrade.
//!
//! `hold` and `status` also work while the sentinels still run the previous release.

use crate::base::model::status::Status;
use crate::base::model::upgrade::{MIN_LEVEL, NEWEST_LEVEL, OLDEST_RELEASE, UPGRADE_PATHS, is_too_old};
use crate::base::model::{Address, NodeId};
use crate::client::fleet::{FleetClient, list};
use crate::client::interrupt::Interrupt;
use crate::client::output::render;
use crate::client::{Failure, SentinelOptions, print_result};
use serde::Serialize;
use std::time::Duration;

/// How long a follower may take to apply a committed entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub(in crate::cli) struct UpgradeOptions {
    #[command(subcommand)]
    action: Action,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten, next_help_heading = "Connection options")]
    to: SentinelOptions,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Keep the current feature level; run this once, before the sentinels are upgraded
    Hold,
    /// Show the feature level, whether it is held, and the version of each process
    Status,
    /// End the hold and raise the feature level; after this, no downgrade is possible
    Confirm,
}

#[derive(Serialize)]
struct Report {
    feature_level: u16,
    /// The highest level of this program, which the sentinels may not run yet.
    supported_level: u16,
    held: bool,
    sentinels: Vec<SentinelVersion>,
    servers: Vec<ServerVersion>,
}

#[derive(Serialize)]
struct SentinelVersion {
    id: NodeId,
    address: Address,
    reachable: bool,
    version: Option<String>,
}

#[derive(Serialize)]
struct ServerVersion {
    group: String,
    role: &'static str,
    address: Address,
    reachable: bool,
    version: Option<String>,
}

pub(in crate::cli) fn run(options: &UpgradeOptions) -> Result<(), Failure> {
    let mut session = FleetClient::open(&options.to, None, Interrupt::default())?;
    let report = match options.action {
        Action::Hold => hold(&mut session)?,
        Action::Status => Report::fetch(&mut session)?,
        Action::Confirm => {
            session.request(&["SENTINEL", "UPGRADE", "CONFIRM"])?;
            wait_until_applied(&mut session, false)?
        }
    };
    let table = if matches!(options.action, Action::Status) { report.table() } else { String::new() };
    print_result(options.json, &report, report.summary(&session) + &table)
}

fn hold(session: &mut FleetClient) -> Result<Report, Failure> {
    let before = session.status()?;
    let too_old = too_old_processes(&before);
    if !too_old.is_empty() {
        return Err(Failure::new(format!(
            "nothing was changed, because these run a release before {OLDEST_RELEASE}: {}. {UPGRADE_PATHS}",
            list(too_old.iter().map(String::as_str))
        )));
    }
    session.request(&["SENTINEL", "UPGRADE", "HOLD"])?;
    let report = wait_until_applied(session, true)?;
    if report.feature_level > before.feature_level {
        return Err(Failure::new(format!(
            "the feature level rose to {} before the hold took effect, so this upgrade cannot be undone; end the \
             hold with `{}`",
            report.feature_level,
            session.command(&["upgrade", "confirm"])
        )));
    }
    Ok(report)
}

/// The sentinels and servers whose last known version cannot run beside this release.
fn too_old_processes(status: &Status) -> Vec<String> {
    let sentinels = status.peers.iter().filter(|peer| {
        status.too_old_sentinels.contains(&peer.id)
            || status.sentinel_version(peer.id).is_some_and(is_too_old)
    });
    let servers = status.groups.iter().flat_map(|group| group.servers()).filter(|server| {
        let software = server.stats.as_ref().and_then(|stats| stats.software.as_ref());
        software.is_some_and(|software| software.name == "vedette" && is_too_old(&software.version))
    });
    let sentinels = sentinels.map(|peer| format!("sentinel {}", peer.id));
    sentinels.chain(servers.map(|server| format!("server {}", server.address))).collect()
}

fn wait_until_applied(session: &mut FleetClient, held: bool) -> Result<Report, Failure> {
    match session.poll_with(APPLY_TIMEOUT, Report::fetch, |report| report.held == held)? {
        (report, true) => Ok(report),
        (_, false) => Err(Failure::new(format!(
            "the change was committed, but the sentinel at {} does not show it; see `{}`",
            session.address(),
            session.command(&["upgrade", "status"])
        ))),
    }
}

impl Report {
    fn fetch(session: &mut FleetClient) -> Result<Self, Failure> {
        let status = session.status()?;
        let peers = status.peers.iter().filter(|peer| peer.id != status.node);
        let mut sentinels: Vec<SentinelVersion> = peers
            .map(|peer| (peer.id, &peer.address, peer.connected))
            .chain([(status.node, session.address(), true)])
            .map(|(id, address, reachable)| SentinelVersion {
                id,
                address: address.clone(),
                reachable,
                version: status.sentinel_version(id).map(str::to_owned),
            })
            .collect();
        sentinels.sort_by_key(|sentinel| sentinel.id);
        let mut servers = Vec::new();
        for group in &status.groups {
            let replicas = group.replicas.iter().map(|replica| ("replica", replica));
            servers.extend([("master", &group.master)].into_iter().chain(replicas).map(|(role, server)| {
                ServerVersion {
                    group: group.name.clone(),
                    role,
                    address: server.address.clone(),
                    reachable: server.reachable,
                    version: server
                        .stats
                        .as_ref()
                        .and_then(|stats| Some(stats.software.as_ref()?.to_string())),
                }
            }));
        }
        Ok(Report {
            feature_level: status.feature_level,
            supported_level: NEWEST_LEVEL,
            held: status.feature_level_held,
            sentinels,
            servers,
        })
    }

    fn summary(&self, session: &FleetClient) -> String {
        let [hold, confirm] = ["hold", "confirm"].map(|action| session.command(&["upgrade", action]));
        let Report { feature_level: level, supported_level: supported, .. } = self;
        match (self.held, level < supported) {
            (true, _) if *level < MIN_LEVEL => format!(
                "The feature level is held at {level}. The first upgraded leader raises it to {MIN_LEVEL}, so you can \
                 return to {OLDEST_RELEASE}, but to no older release.\n"
            ),
            (true, true) => format!(
                "The feature level is held at {level}, so the upgrade can be undone.\n\
                 To raise it to {supported} for good, upgrade every sentinel, then run `{confirm}`.\n"
            ),
            (true, false) => format!(
                "The feature level is held at {level}, so the next upgrade can be undone. Releases with a lower \
                 level can no longer run.\nTo end the hold, run `{confirm}`.\n"
            ),
            (false, true) => format!(
                "The feature level is {level}. It rises to {supported} as soon as every sentinel is upgraded.\n\
                 To be able to downgrade after that, first run `{hold}`.\n"
            ),
            (false, false) => {
                format!(
                    "The feature level is {level}, and is not held. Releases with a lower level can no longer run.\n"
                )
            }
        }
    }

    fn table(&self) -> String {
        let mut table = render::table(&["process", "address", "link", "version"]);
        let mut add = |name: String, address: &Address, reachable: bool, version: Option<&str>| {
            let link = if reachable { "up" } else { "down" };
            table.add_row([name.as_str(), &address.to_string(), link, version.unwrap_or("unknown")]);
        };
        for SentinelVersion { id, address, reachable, version } in &self.sentinels {
            add(format!("sentinel {id}"), address, *reachable, version.as_deref());
        }
        for ServerVersion { group, role, address, reachable, version } in &self.servers {
            add(format!("{role} of {group}"), address, *reachable, version.as_deref());
        }
        format!("\n{}", render::indent(&table))
    }
}
