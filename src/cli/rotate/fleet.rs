//! Asks every sentinel and data server of the fleet for `INFO rotation`.

use crate::cli::connection::client::Client;
use crate::cli::connection::options::Target;
use crate::cli::connection::read_password;
use crate::cli::transfer::access::ServerAccessOptions;
use crate::cli::transfer::connection::{Access, Connection, in_parallel};
use crate::cli::{Failure, SentinelOptions};
use crate::model::Address;
use crate::model::info::Info;
use crate::model::rotation::{self, RotationInfo};
use crate::net::tls::Connector;
use serde::Serialize;
use std::sync::Arc;

/// Each daemon takes a thread while it is asked.
const PARALLEL_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Sentinel,
    Server,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Kind::Sentinel => "sentinel",
            Kind::Server => "server",
        })
    }
}

#[derive(Serialize)]
pub(super) struct Daemon {
    pub(super) kind: Kind,
    pub(super) address: Address,
    #[serde(flatten)]
    pub(super) info: RotationInfo,
}

#[derive(Default, Serialize)]
pub(super) struct Survey {
    pub(super) daemons: Vec<Daemon>,
    /// One sentence for each daemon that is missing from `daemons`.
    pub(super) problems: Vec<String>,
}

/// The credentials for the fleet's daemons.
pub(super) struct Fleet {
    target: Target,
    sentinels: Arc<Access>,
    servers: Arc<Access>,
}

impl Fleet {
    pub(super) fn new(to: &SentinelOptions, servers: &ServerAccessOptions) -> Result<Self, Failure> {
        let target = to.resolve()?;
        let sentinels = Access {
            user: target.user.clone(),
            password: target.password_file.as_deref().map(read_password).transpose()?,
            tls: target.tls.connector()?.map(Arc::new),
            flag_prefix: "--",
        };
        Ok(Fleet { target, sentinels: Arc::new(sentinels), servers: servers.load(to)? })
    }

    /// The same logins with other certificates, to try those before they are installed.
    pub(super) fn with_tls(&self, connector: Connector) -> Self {
        let tls = Some(Arc::new(connector));
        let copy = |access: &Access| {
            Arc::new(Access {
                user: access.user.clone(),
                password: access.password.clone(),
                tls: tls.clone(),
                flag_prefix: access.flag_prefix,
            })
        };
        Fleet { target: self.target.clone(), sentinels: copy(&self.sentinels), servers: copy(&self.servers) }
    }

    /// `vedette init` lists the host's own sentinel first.
    pub(super) fn first_sentinel(&self) -> &Address {
        self.target.current()
    }

    pub(super) fn connect(&self, kind: Kind, address: &Address) -> Connection {
        Connection::new(address, if kind == Kind::Server { &self.servers } else { &self.sentinels })
    }

    /// All daemons that a sentinel knows of.
    pub(super) fn members(&self) -> Result<Vec<(Kind, Address)>, Failure> {
        let mut client = Client::connect_any(&self.target)?;
        let status = client.status()?;
        let peers = status.peers.iter().filter(|peer| peer.id != status.node).map(|peer| &peer.address);
        let mut members: Vec<(Kind, Address)> =
            peers.chain([client.address()]).map(|address| (Kind::Sentinel, address.clone())).collect();
        for group in &status.groups {
            let servers = group.replicas.iter().chain([&group.master]);
            members.extend(servers.map(|server| (Kind::Server, server.address.clone())));
        }
        members.sort_by_key(|(kind, address)| (*kind == Kind::Server, address.clone()));
        Ok(members)
    }

    pub(super) fn survey(&self, members: &[(Kind, Address)]) -> Survey {
        let mut survey = Survey::default();
        for chunk in members.chunks(PARALLEL_MAX) {
            for answer in in_parallel(chunk, |(kind, address)| self.ask(*kind, address)) {
                match answer {
                    Ok(daemon) => survey.daemons.push(daemon),
                    Err(problem) => survey.problems.push(problem),
                }
            }
        }
        survey
    }

    fn ask(&self, kind: Kind, address: &Address) -> Result<Daemon, String> {
        let mut connection = self.connect(kind, address);
        let reply = connection.call(&["INFO", rotation::SECTION]).map_err(|why| {
            // That advice names flags, but the steps take their credentials from this host's files.
            format!("{kind} {}", why.problem)
        })?;
        let info = RotationInfo::from_info(&Info::parse(reply.as_str().unwrap_or_default())).ok_or_else(|| {
            format!(
                "{kind} {address} is a stock server or an older release and cannot be checked; upgrade it, or \
                 check it by hand and use --force"
            )
        })?;
        // Otherwise the restart of one more sentinel could cost the majority.
        if kind == Kind::Sentinel && connection.info_section("raft")?.text("vedette_fresh") != "yes" {
            return Err(format!("sentinel {address} has no contact with a majority; see `vedette status`"));
        }
        Ok(Daemon { kind, address: address.clone(), info })
    }
}
