//! The bootstrap phase (`--bootstrap-expect`): connects the bootstrap state machine to the hello channel, to
//! other sentinels and to clients.
//!
//! It yields a node ID and the voters, which are stored in `founding.json`. From then on the sentinel starts
//! as if its `peers` were configured. A running sentinel answers the bootstrap queries of others with
//! [`statement`].

mod file;
mod hello;
pub(super) mod installation;
mod late_join;
mod listener;
mod search;

pub(super) use search::PeerSearch;

use super::Fatal;
use super::clients::accept::NewClient;
use super::lifecycle::start;
use super::security::secrets::Secrets;
use super::security::transport::TlsContext;
use crate::base::config::sentinel::{PeerConfig, SentinelConfig};
use crate::base::model::{Address, NodeId};
use crate::io::net::pending::PendingConnections;
use crate::io::net::stream::Stream;
use crate::io::process::clock;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use crate::sentinel::Sentinel;
use crate::sentinel::fleet::bootstrap::statement::VERSION;
use crate::sentinel::fleet::bootstrap::{
    Action, Bootstrap, BootstrapPeer, BootstrapState, Input, Stage, Statement,
};
use crate::sentinel::io::peer_link::{self, PeerIdentity, PeerTransport, Refusal};
use crate::sentinel::ledger::decision::LOG_VERSION;
use file::Directory;
use hello::{HelloEvent, Master};
use listener::BootstrapListener;
use slog::{Logger, info, warn};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

const TICK: Duration = Duration::from_millis(100);
const QUEUE: usize = 256;
/// Maximum concurrent queries from other sentinels.
const INCOMING_QUERIES_MAX: usize = 32;

/// The connections, signals and systemd notifier used during bootstrap.
pub(super) struct BootstrapIo<'a> {
    pub clients: &'a mut mpsc::Receiver<NewClient>,
    pub peers: &'a mut mpsc::Receiver<Stream>,
    pub shutdown: &'a mut Shutdown,
    pub notifier: &'a mut Notifier,
    /// Called before this sentinel waits for the others.
    pub on_wait: &'a (dyn Fn() + Sync),
}

/// Waits for bootstrap to complete and fills in `id` and `peers`. Returns false if shutdown is requested
/// first.
pub(super) async fn bootstrap(
    config: &mut SentinelConfig,
    tls: &TlsContext,
    secrets: &Secrets,
    io: BootstrapIo<'_>,
    logger: &Logger,
) -> Result<bool, Fatal> {
    let Some(expect) = config.bootstrap_expect.filter(|_| config.founds()) else { return Ok(true) };
    if let Some(id) = late_join::stored_id(&config.dir)? {
        let host = search::current_host(config, None).await;
        late_join::configure(config, id, host);
        return Ok(true);
    }
    let directory = Directory::open(&config.dir).map_err(Fatal::Failed)?;
    let stored_state = match file::read(&config.dir)? {
        Some(stored_state) => stored_state,
        None if directory.has_raft_log() => {
            return Err(Fatal::Failed(format!(
                "{} holds the log of a sentinel whose fleet already exists, so there is nothing to \
                 bootstrap: start it with its --id, and with --peers or --join, instead of \
                 --bootstrap-expect",
                config.dir.display()
            )));
        }
        None => {
            let stored_state = BootstrapState { run_id: new_run_id()?, ..BootstrapState::default() };
            directory.save(&stored_state).map_err(Fatal::Failed)?;
            stored_state
        }
    };
    let stored_state = if stored_state.founded {
        stored_state
    } else {
        let phase = BootstrapPhase::start(config, expect, tls, secrets, stored_state, directory, logger)?;
        match phase.run(io).await? {
            Outcome::Bootstrapped(stored_state) => stored_state,
            Outcome::Joins { id, member, own } => {
                info!(logger, "found an existing fleet; joining it"; "id" => id, "member" => %member);
                late_join::configure(config, id, Some(own.host));
                config.join = vec![member];
                return Ok(true);
            }
            Outcome::Stopped => return Ok(false),
        }
    };
    apply_voters(config, &stored_state)?;
    // The sentinel may have moved since bootstrap, so the current configuration takes precedence.
    let previous = config.own_peer().map(|own| own.address.host.clone());
    let now = (search::current_host(config, previous).await, port(config));
    if let Some(own) = config.peers.iter_mut().find(|peer| peer.id == config.id) {
        own.address = Address::new(now.0.unwrap_or_else(|| own.address.host.clone()), now.1);
    }
    Ok(true)
}

/// Fills in `id` and `peers` of a `bootstrap-expect` sentinel from its directory, without contacting other
/// sentinels.
pub(super) fn load_stored_membership(config: &mut SentinelConfig) -> Result<(), Fatal> {
    if !config.founds() {
        return Ok(());
    }
    if let Some(id) = late_join::stored_id(&config.dir)? {
        late_join::configure(config, id, None);
    } else if let Some(stored_state) = file::read(&config.dir)?.filter(|stored_state| stored_state.founded) {
        apply_voters(config, &stored_state)?;
    }
    Ok(())
}

fn apply_voters(config: &mut SentinelConfig, stored_state: &BootstrapState) -> Result<(), Fatal> {
    let Some((id, voters)) = stored_state.voters() else {
        return Err(Fatal::Failed(format!(
            "{}: founding.json does not list this sentinel",
            config.dir.display()
        )));
    };
    config.id = id;
    config.peers = voters.into_iter().map(|(id, address)| PeerConfig { id, address }).collect();
    Ok(())
}

/// The reply of a sentinel in an existing fleet to a bootstrap query.
pub(super) fn statement(core: &Sentinel) -> Vec<u8> {
    let config = core.config();
    let stored_state = file::read(&config.dir).ok().flatten().filter(|stored_state| stored_state.founded);
    let run_id = stored_state
        .as_ref()
        .map_or_else(|| core.identity().run_id.clone(), |stored_state| stored_state.run_id.clone());
    let next = core.ledger().membership.next_id().max(config.id + 1);
    let stage =
        stored_state.map_or(Stage::Stands, |stored_state| Stage::Founded { set: stored_state.promised });
    let statement = Statement {
        version: VERSION,
        who: BootstrapPeer { run_id, address: core.address().clone() },
        expect: config.bootstrap_expect.unwrap_or(config.peers.len()),
        groups: Vec::new(),
        next_id: Some(next.max(config.peers.iter().map(|peer| peer.id + 1).max().unwrap_or(0))),
        stage,
    };
    statement.encode()
}

fn new_run_id() -> Result<String, Fatal> {
    let mut rng = crate::base::stdx::Rng::with_seed(random_u64()?);
    Ok(crate::base::model::RunId::random(&mut rng).to_string())
}

fn random_u64() -> Result<u64, Fatal> {
    getrandom::u64().map_err(|error| Fatal::Failed(format!("the system has no entropy: {error}")))
}

/// The configured host to announce. If `None`, the local address of the connection to a master is used.
fn configured_host(config: &SentinelConfig) -> Option<String> {
    config.announce_ip.clone().or_else(|| config.bind.only().map(str::to_owned))
}

fn port(config: &SentinelConfig) -> u16 {
    let dialled = if config.tls_peers || config.port == 0 { config.tls_port } else { config.port };
    config.announce_port.unwrap_or(dialled)
}

enum Outcome {
    Bootstrapped(BootstrapState),
    /// A fleet exists, and its leader `member` assigned this id.
    Joins {
        id: NodeId,
        member: Address,
        own: Address,
    },
    Stopped,
}

enum QueryEvent {
    IdAssigned {
        id: NodeId,
        member: Address,
    },
    Answered {
        address: Address,
        answer: Result<Statement, String>,
    },
    /// The sentinel at this address queried this one.
    Asked {
        address: Address,
    },
}

struct BootstrapPhase {
    expect: usize,
    config: SentinelConfig,
    state: BootstrapState,
    directory: Directory,
    logger: Logger,
    transport: PeerTransport,
    secret: peer_link::Secret,
    identity: PeerIdentity,
    core: Option<Bootstrap>,
    /// The reply to bootstrap queries. It is updated only after the state is on disk.
    statement: watch::Sender<Vec<u8>>,
    own: watch::Sender<Option<BootstrapPeer>>,
    hello_events: mpsc::Receiver<HelloEvent>,
    query_events: mpsc::Receiver<QueryEvent>,
    query_sender: mpsc::Sender<QueryEvent>,
    incoming_queries: PendingConnections,
    tasks: JoinSet<()>,
}

impl BootstrapPhase {
    fn start(
        config: &SentinelConfig,
        expect: usize,
        tls: &TlsContext,
        secrets: &Secrets,
        stored_state: BootstrapState,
        directory: Directory,
        logger: &Logger,
    ) -> Result<Self, Fatal> {
        let (own, _) = watch::channel(None);
        let (hello_sender, received) = mpsc::channel(QUEUE);
        let (query_sender, queries) = mpsc::channel(QUEUE);
        let mut tasks = JoinSet::new();
        for master in &config.masters {
            let group = master.name.clone();
            let master = Master {
                address: master.address.clone(),
                auth: secrets.masters.get(&group).cloned(),
                route: tls.route(&group),
                group,
            };
            tasks.spawn(hello::run_hello_channel(master, own.subscribe(), hello_sender.clone()));
        }
        let identity = PeerIdentity {
            cluster: String::new(),
            id: peer_link::id_of_asker(random_u64()?),
            uuid: stored_state.run_id.clone(),
            run_id: stored_state.run_id.clone(),
            address: None,
            log_version: LOG_VERSION,
        };
        info!(logger, "bootstrapping: waiting until {} sentinels of these masters see each other", expect;
            "run_id" => &stored_state.run_id);
        Ok(BootstrapPhase {
            expect,
            config: config.clone(),
            state: stored_state,
            directory,
            logger: logger.clone(),
            transport: tls.peer_transport(),
            secret: start::cluster_secret(secrets)?,
            identity,
            core: None,
            statement: watch::channel(Vec::new()).0,
            own,
            hello_events: received,
            query_events: queries,
            query_sender,
            incoming_queries: PendingConnections::new(INCOMING_QUERIES_MAX),
            tasks,
        })
    }

    async fn run(mut self, io: BootstrapIo<'_>) -> Result<Outcome, Fatal> {
        let BootstrapIo { clients, peers, shutdown, notifier, on_wait } = io;
        on_wait();
        let mut listener = BootstrapListener::new(self.expect);
        let mut tick = tokio::time::interval(TICK);
        notifier.ready("bootstrapping: waiting for the other sentinels");
        if let Some(host) = configured_host(&self.config) {
            self.begin(Address::new(host, port(&self.config)));
        }
        while !self.state.founded {
            notifier.heartbeat(clock::now().mono);
            while self.tasks.try_join_next().is_some() {}
            tokio::select! {
                name = shutdown.requested() => {
                    info!(self.logger, "stopping"; "reason" => name);
                    return Ok(Outcome::Stopped);
                }
                Some(client) = clients.recv() => listener.accept(client.stream),
                Some(stream) = peers.recv() => self.answer_query(stream),
                Some(received) = self.hello_events.recv() => self.handle_hello_event(received)?,
                Some(event) = self.query_events.recv() => match event {
                    QueryEvent::Answered { address, answer } => self.input(Input::Answered { address, answer })?,
                    QueryEvent::IdAssigned { id, member } => {
                        // A sentinel that has made a bootstrap promise gets its ID from that bootstrap.
                        if let Some(own) = self.identity.address.clone().filter(|_| self.state.promised.is_empty()) {
                            return Ok(Outcome::Joins { id, member, own });
                        }
                    }
                    QueryEvent::Asked { address } => self.input(Input::Hello { address })?,
                },
                _ = tick.tick() => self.input(Input::Tick)?,
            }
        }
        Ok(Outcome::Bootstrapped(self.state))
    }

    fn begin(&mut self, address: Address) {
        let groups = self.config.masters.iter().map(|master| master.name.clone()).collect();
        let core = Bootstrap::new(address, self.expect, groups, self.state.clone(), clock::now().mono);
        self.identity.address = Some(core.own().address.clone());
        self.statement.send_replace(core.statement().encode());
        self.own.send_replace(Some(core.own().clone()));
        self.core = Some(core);
    }

    fn handle_hello_event(&mut self, received: HelloEvent) -> Result<(), Fatal> {
        match received {
            HelloEvent::LocalAddress(ip) if self.core.is_none() => {
                self.begin(Address::new(self.config.bind.reached_by(ip), port(&self.config)));
                Ok(())
            }
            HelloEvent::LocalAddress(_) => Ok(()),
            HelloEvent::PeerAddress(address) => self.input(Input::Hello { address }),
            HelloEvent::State { group, error: None } => {
                info!(self.logger, "looking for other sentinels at the master of {}", group);
                Ok(())
            }
            HelloEvent::State { error: Some(error), .. } => {
                warn!(self.logger, "cannot look for other sentinels at {}", error);
                Ok(())
            }
        }
    }

    fn input(&mut self, input: Input) -> Result<(), Fatal> {
        let Some(core) = &mut self.core else { return Ok(()) };
        let mut actions = Vec::new();
        core.handle(clock::now().mono, input, &mut actions);
        for action in actions {
            match action {
                Action::Keep(stored_state) => {
                    self.directory.save(&stored_state).map_err(Fatal::Failed)?;
                    self.state = stored_state;
                }
                Action::Log(sentence) => warn!(self.logger, "{}", sentence),
                Action::Founded => info!(self.logger, "bootstrap complete"; "sentinels" => self.expect),
                Action::Ask(address) => self.ask(address),
            }
        }
        if let Some(core) = &self.core {
            self.statement.send_replace(core.statement().encode());
        }
        Ok(())
    }

    fn ask(&mut self, address: Address) {
        let (transport, identity, secret) =
            (self.transport.clone(), self.identity.clone(), self.secret.clone());
        let (statement, queries) = (self.statement.subscribe(), self.query_sender.clone());
        let (may_join, announced) = (self.state.promised.is_empty(), self.config.announce_ip.is_some());
        self.tasks.spawn(async move {
            let ours = statement.borrow().clone();
            let answer = match peer_link::ask(&address, &transport, &identity, &secret, &ours).await {
                Ok(bytes) => Statement::decode(&bytes),
                Err(error) => Err(error.to_string()),
            };
            let has_fleet = |other: &Statement| matches!(other.stage, Stage::Founded { .. } | Stage::Stands);
            if may_join
                && answer.as_ref().is_ok_and(has_fleet)
                && let Some((id, member)) =
                    late_join::request_id(&address, &transport, &identity, &secret, announced).await
            {
                let _ = queries.send(QueryEvent::IdAssigned { id, member }).await;
                return;
            }
            let _ = queries.send(QueryEvent::Answered { address, answer }).await;
        });
    }

    /// Answers the query of another bootstrapping sentinel. A fleet member is refused until bootstrap
    /// completes.
    fn answer_query(&mut self, stream: Stream) {
        if self.core.is_none() || (self.transport.tls.is_some() && !stream.is_from_tls_port()) {
            return;
        }
        let (identity, secret) = (self.identity.clone(), self.secret.clone());
        let (statement, queries) = (self.statement.subscribe(), self.query_sender.clone());
        let mut slot = self.incoming_queries.admit();
        self.tasks.spawn(async move {
            let check = |peer: &peer_link::Hello| match peer_link::asks(peer) {
                true => Ok(()),
                false => Err(Refusal::NotFounded),
            };
            let accepted = slot.run(peer_link::accept(stream, &identity, &secret, &check)).await;
            let Some(Ok(connection)) = accepted else { return };
            let ours = statement.borrow().clone();
            let Some(asked) = slot.run(peer_link::answer(connection, &ours)).await else { return };
            drop(slot);
            if let Some(address) =
                asked.ok().and_then(|bytes| Some(Statement::decode(&bytes).ok()?.who.address))
            {
                let _ = queries.send(QueryEvent::Asked { address }).await;
            }
        });
    }
}
