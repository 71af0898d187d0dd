//! Asks the sentinels, and the data servers that a change concerns, for `INFO rotation`.

use super::scope::{Check, Scope, Subject};
use crate::base::model::Address;
use crate::base::model::info::Info;
use crate::base::model::rotation::{self, RotationInfo};
use crate::base::stdx::byte_text;
use crate::client::data::access::ServerAccessOptions;
use crate::client::data::connection::{Access, Connection, RequestError, in_parallel};
use crate::client::fleet::list;
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::client::sentinel::read_password;
use crate::client::{Failure, SentinelOptions};
use crate::io::net::tls::Connector;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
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
    /// One sentence for each daemon that should have answered and did not.
    pub(super) problems: Vec<String>,
    /// Groups with their own password or TLS settings. Their servers are not in `daemons`.
    pub(super) skipped_groups: BTreeSet<String>,
    /// Only `rotate status` has flags for the servers. The steps take their credentials from this host's files.
    #[serde(skip)]
    names_flags: bool,
}

impl Survey {
    fn add(&mut self, kind: Kind, answer: Result<Daemon, RequestError>) {
        match answer {
            Ok(daemon) => self.daemons.push(daemon),
            Err(error) => self.add_problem(kind, &error),
        }
    }

    fn add_problem(&mut self, kind: Kind, error: &RequestError) {
        let text = if self.names_flags { error.to_string() } else { error.problem.clone() };
        self.problems.push(format!("{kind} {text}"));
    }

    pub(super) fn skipped_note(&self) -> Option<String> {
        (!self.skipped_groups.is_empty()).then(|| {
            let names = list(self.skipped_groups.iter().map(String::as_str));
            format!("Groups with their own password or TLS settings were not asked: {names}.")
        })
    }
}

/// All daemons that a sentinel knows of.
pub(super) struct Members {
    sentinels: BTreeSet<Address>,
    /// The group of each server.
    servers: BTreeMap<Address, String>,
}

impl Members {
    pub(super) fn has_server(&self, address: &Address) -> bool {
        self.servers.contains_key(address)
    }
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

    /// The fingerprint of the password for the data servers.
    pub(super) fn server_login(&self) -> Option<String> {
        self.servers.password.as_ref().map(|password| rotation::fingerprint(&byte_text::decode(password)))
    }

    pub(super) fn members(&self) -> Result<Members, Failure> {
        let mut client = Client::connect_any(&self.target)?;
        let status = client.status()?;
        let peers = status.peers.iter().filter(|peer| peer.id != status.node).map(|peer| &peer.address);
        let servers = status.groups.iter().flat_map(|group| {
            let servers = group.replicas.iter().chain([&group.master]);
            servers.map(|server| (server.address.clone(), group.name.clone()))
        });
        Ok(Members {
            sentinels: peers.chain([client.address()]).cloned().collect(),
            servers: servers.collect(),
        })
    }

    /// Asks the sentinels first, because their logins show which groups are in the scope.
    pub(super) fn survey(&self, members: &Members, scope: &Scope) -> Survey {
        let mut survey = Survey { names_flags: scope.subject == Subject::Status, ..Survey::default() };
        for answer in in_batches(&members.sentinels, |address| self.ask(Kind::Sentinel, address)) {
            survey.add(Kind::Sentinel, answer);
        }
        if scope.subject != Subject::SentinelPassword {
            self.survey_servers(&members.servers, scope, &mut survey);
        }
        survey
    }

    fn survey_servers(&self, servers: &BTreeMap<Address, String>, scope: &Scope, survey: &mut Survey) {
        let sentinels = Vec::from_iter(survey.daemons.iter().map(|sentinel| &sentinel.info));
        let mut checks: BTreeMap<&String, Check> =
            servers.values().map(|group| (group, scope.check(group, &sentinels))).collect();
        let asked = servers.iter().filter(|(_, group)| checks[group].logs_in());
        let answers = in_batches(asked, |(address, group)| (group, self.ask(Kind::Server, address)));
        let accepting: BTreeSet<&String> =
            answers.iter().filter(|(_, answer)| answer.is_ok()).map(|(group, _)| *group).collect();
        for (group, answer) in &answers {
            let is_refused =
                answer.as_ref().is_err_and(|error| error.is_permanent) && !accepting.contains(group);
            // If no server accepts the login, this command's password is the wrong one.
            if is_refused && checks[group] == Check::TryLogin && !accepting.is_empty() {
                checks.insert(*group, scope.without_login());
            }
        }
        for (_, answer) in answers.into_iter().filter(|(group, _)| checks[group].logs_in()) {
            survey.add(Kind::Server, answer);
        }
        let anonymous = servers.iter().filter(|(_, group)| checks[group] == Check::Handshake);
        for error in in_batches(anonymous, |(address, _)| self.handshake_error(address)).into_iter().flatten()
        {
            survey.add_problem(Kind::Server, &error);
        }
        let skipped = checks.into_iter().filter(|(_, check)| !check.logs_in());
        survey.skipped_groups = skipped.map(|(group, _)| group.clone()).collect();
    }

    /// Any reply, even `NOAUTH`, shows that both sides have accepted the other's certificate.
    fn handshake_error(&self, address: &Address) -> Option<RequestError> {
        let tls = Some(self.servers.tls.clone()?);
        let access = Access { user: None, password: None, tls, flag_prefix: self.servers.flag_prefix };
        Connection::new(address, &Arc::new(access)).exchange(&["PING"]).err()
    }

    fn ask(&self, kind: Kind, address: &Address) -> Result<Daemon, RequestError> {
        let mut connection = self.connect(kind, address);
        let reply = connection.call(&["INFO", rotation::SECTION])?;
        let info =
            RotationInfo::from_info(&Info::parse(reply.as_str().unwrap_or_default())).ok_or_else(|| {
                format!("{address} is a stock server and cannot be checked; check it by hand and use --force")
            })?;
        // Otherwise the restart of one more sentinel could cost the majority.
        if kind == Kind::Sentinel && connection.info_section("raft")?.text("vedette_fresh") != "yes" {
            return Err(format!("{address} has no contact with a majority; see `vedette status`").into());
        }
        Ok(Daemon { kind, address: address.clone(), info })
    }
}

fn in_batches<T: Copy + Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let items = Vec::from_iter(items);
    items.chunks(PARALLEL_MAX).flat_map(|batch| in_parallel(batch.iter().copied(), &work)).collect()
}
