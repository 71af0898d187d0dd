//! The I/O of `vedette recover`: opens the surviving sentinel's log, checks that the old fleet is gone, and
//! stores the result. Also checks at start-up whether the fleet was recovered without this sentinel.

use super::lifecycle::identity::my_id;
use super::lifecycle::start;
use super::security::secrets::Secrets;
use super::security::transport::TlsContext;
use super::{Fatal, bootstrap};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::{Address, NodeId, recovery};
use crate::io::process::clock;
use crate::io::secrets::secret_file;
use crate::sentinel::Identity;
use crate::sentinel::io::peer_link::handshake::ANYONE;
use crate::sentinel::io::peer_link::{
    self, HandshakeError, LinkEvent, LinkSettings, PeerIdentity, PeerTransport, Refusal, Secret,
};
use crate::sentinel::io::raft_log::{self, OpenError, RaftLog};
use crate::sentinel::ledger::decision::LOG_VERSION;
use crate::sentinel::recovery::{Plan, plan};
use slog::Logger;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The remedy for a sentinel whose fleet was recovered without it. It names the files because the directory of
/// a systemd unit is a symbolic link, which systemd creates again if it is moved.
pub(super) const SUPERSEDED_REMEDY: &str = "Move all files out of the sentinel's directory and start it again; \
    with an empty directory, it rejoins the recovered fleet";

/// The result of probing another voter's address. Later variants are stronger evidence against a recovery.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    Unreachable,
    /// A sentinel without a log, such as a replacement with an empty directory.
    Empty,
    OtherFleet,
    /// A sentinel that could not be identified, and why. It may be a member.
    Unverified(String),
    Member,
    /// A sentinel of this fleet after a recovery that the survivor missed.
    Recovered,
}

#[derive(Debug)]
pub(crate) struct OtherVoter {
    pub id: NodeId,
    pub address: Address,
    pub presence: Presence,
}

#[derive(Debug)]
pub(crate) struct GroupSummary {
    pub name: String,
    pub master: Address,
    pub quorum: usize,
}

/// A recovery that is ready to be stored. Holds the lock of the directory, so the sentinel cannot start meanwhile.
pub(crate) struct Recovery {
    config: SentinelConfig,
    log: RaftLog,
    plan: Plan,
}

impl Recovery {
    pub(crate) fn prepare(mut config: SentinelConfig) -> Result<Self, Fatal> {
        let dir = config.dir.display().to_string();
        // Opening would create a log.
        if !raft_log::exists(&config.dir) {
            return Err(Fatal::Failed(format!(
                "{dir} holds no Raft log that this user can read. Run this on a sentinel that still has its directory, \
                 as root or as that sentinel's user. If no directory is left, start all sentinels with empty ones"
            )));
        }
        bootstrap::installation::verify_for_recovery(&config)?;
        bootstrap::load_stored_membership(&mut config)?;
        let (log, stored, node) = raft_log::open(&config.dir, config.id).map_err(|error| match error {
            OpenError::InUse { .. } => Fatal::Failed(format!(
                "the sentinel of {dir} is still running. Stop it, run this command again, then start it; nothing was changed"
            )),
            OpenError::Damaged { .. } => Fatal::Failed(format!("{error}; recover from another survivor")),
            OpenError::OtherNode { .. } => Fatal::Unfit(error.to_string()),
            error => Fatal::from_error(error),
        })?;
        let identity = Identity { run_id: my_id(&node.uuid), uuid: node.uuid };
        let nonce =
            getrandom::u32().map_err(|error| Fatal::Failed(format!("the system has no entropy: {error}")))?;
        let plan = plan(&config, identity, stored, clock::now(), nonce)
            .map_err(|error| Fatal::Failed(format!("{}: {error}", log.path().display())))?;
        Ok(Recovery { config, log, plan })
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    /// Whether this sentinel is already the only voter, as after an earlier recovery.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.plan.is_only_voter(self.config.id)
    }

    pub(crate) fn groups(&self) -> Vec<GroupSummary> {
        let groups = self.plan.before.groups.values();
        let summary = groups.map(|group| GroupSummary {
            name: group.name.clone(),
            master: group.master.clone(),
            quorum: group.settings.quorum,
        });
        summary.collect()
    }

    pub(crate) fn incidents(&self) -> usize {
        self.plan.before.incidents.iter().count()
    }

    /// Unix time in milliseconds of the newest event in the log.
    pub(crate) fn last_event_ms(&self) -> Option<u64> {
        self.plan.before.events.back().map(|event| event.at_ms)
    }

    /// Probes every other voter. Fails if the old fleet still has a majority or was already recovered, or if
    /// a voter's address belongs to another fleet.
    pub(crate) fn check_others(&self) -> Result<Vec<OtherVoter>, Fatal> {
        let others = self.dial_others()?;
        if let Some(other) = others.iter().find(|other| other.presence == Presence::Recovered) {
            return Err(Fatal::Failed(format!(
                "the fleet was recovered already and runs at {}; nothing was changed. {SUPERSEDED_REMEDY}",
                other.address
            )));
        }
        if let Some(other) = others.iter().find(|other| other.presence == Presence::OtherFleet) {
            return Err(Fatal::Failed(format!(
                "the sentinel at {} runs in another fleet, which may supervise the same groups; nothing was changed. Stop \
                 it, empty its directory, and start it again only when the recovered sentinel runs",
                other.address
            )));
        }
        let describe = |other: &OtherVoter| match &other.presence {
            Presence::Member => Some(format!("sentinel {} answers at {}", other.id, other.address)),
            Presence::Unverified(why) => {
                Some(format!("sentinel {} may run at {} ({why})", other.id, other.address))
            }
            _ => None,
        };
        let (mut ids, answering): (BTreeSet<NodeId>, Vec<String>) =
            others.iter().filter_map(|other| Some((other.id, describe(other)?))).unzip();
        ids.insert(self.config.id);
        if !answering.is_empty() && self.plan.is_majority(&ids) {
            return Err(Fatal::Failed(format!(
                "the majority is not lost: {}. Start this sentinel again instead; nothing was changed. If those \
                 sentinels cannot work with this one, stop them and run this command again",
                answering.join("; ")
            )));
        }
        Ok(others)
    }

    fn dial_others(&self) -> Result<Vec<OtherVoter>, Fatal> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Fatal::from_error)?;
        let others = runtime.block_on(async {
            let (transport, secret) = self.peer_access()?;
            let mut dials = JoinSet::new();
            for (id, addresses) in self.plan.others.clone() {
                for address in addresses {
                    let (transport, secret, cluster) =
                        (transport.clone(), secret.clone(), self.plan.before.cluster_name());
                    dials.spawn(async move {
                        let presence = presence(&address, &transport, &secret, &cluster).await;
                        OtherVoter { id, address, presence }
                    });
                }
            }
            let mut others = dials.join_all().await;
            others.sort_by(|a, b| a.id.cmp(&b.id).then_with(|| b.presence.cmp(&a.presence)));
            others.dedup_by_key(|other| other.id);
            Ok(others)
        });
        // A hung DNS lookup must not delay the exit.
        runtime.shutdown_background();
        others
    }

    /// Reads only what the peer handshake needs: systemd removes the other credentials when the unit stops.
    fn peer_access(&self) -> Result<(PeerTransport, Secret), Fatal> {
        let quiet = Logger::root(slog::Discard, slog::o!());
        let path = self.config.cluster_secret_file.as_deref();
        let cluster = path.map(|path| secret_file::read("cluster-secret-file", path, &quiet)).transpose();
        let cluster =
            cluster.map_err(|why| Fatal::Failed(format!("{why}; name it with --cluster-secret-file")))?;
        let mut config = self.config.clone();
        (config.tls_port, config.tls_http, config.tls_replication) = (0, false, false);
        config.masters.clear();
        let transport = TlsContext::read(&config, &quiet)?.peer_transport();
        Ok((transport, start::cluster_secret(&Secrets { cluster, ..Secrets::default() })?))
    }

    /// Backs up the log, stores the recovered state and returns the path of the backup. After a crash the log
    /// is either the old one or the recovered one.
    pub(crate) fn store(mut self) -> Result<PathBuf, Fatal> {
        let backup = self.log.back_up().map_err(|error| {
            Fatal::Failed(format!(
                "cannot back up {}: {error}; nothing was changed",
                self.log.path().display()
            ))
        })?;
        self.log.replace(&self.plan.persist, &self.plan.cluster).map_err(Fatal::from_error)?;
        Ok(backup)
    }
}

/// An identity without a node ID. A peer answers its query but opens no link.
fn query_identity(cluster: String) -> PeerIdentity {
    let id = peer_link::id_of_asker(fastrand::u64(..));
    let (uuid, run_id) = (String::new(), String::new());
    PeerIdentity { cluster, id, uuid, run_id, address: None, log_version: LOG_VERSION }
}

async fn presence(address: &Address, transport: &PeerTransport, secret: &Secret, cluster: &str) -> Presence {
    match peer_link::connect(address, transport, &query_identity(String::new()), secret, ANYONE, &|_| Ok(()))
        .await
    {
        Ok(connection) => match connection.peer.cluster.as_str() {
            "" => Presence::Empty,
            theirs if theirs == cluster => Presence::Member,
            theirs if recovery::supersedes(theirs, cluster) => Presence::Recovered,
            _ => Presence::OtherFleet,
        },
        Err(HandshakeError::Io(_) | HandshakeError::Timeout | HandshakeError::NotAPeer) => {
            Presence::Unreachable
        }
        Err(error) => Presence::Unverified(error.to_string()),
    }
}

/// Asks every peer once whether the fleet was recovered without this sentinel. A peer link would report that
/// too, but connects up to 1 s later. In that time 2 outdated sentinels could elect a leader and reconfigure
/// servers.
pub(super) fn ask_if_superseded(links: &LinkSettings, events: &mpsc::Sender<LinkEvent>) {
    if links.identity.cluster.is_empty() {
        return;
    }
    for address in links.peers.values().flatten() {
        let address = address.clone();
        let (transport, secret, events) = (links.way.clone(), links.secret.clone(), events.clone());
        let identity = query_identity(links.identity.cluster.clone());
        tokio::spawn(async move {
            let answer =
                peer_link::connect(&address, &transport, &identity, &secret, ANYONE, &|_| Ok(())).await;
            let Err(error) = answer else { return };
            if let fatal @ Some(Refusal::Superseded) = error.fatal() {
                let peer = format!("the sentinel at {address}");
                // The receiver is gone if the process is already exiting.
                let _ = events.send(LinkEvent::Failed { peer, error: error.to_string(), fatal }).await;
            }
        });
    }
}
