//! The host agent process: connects the agent state machine to its server and to the sentinels.

use crate::base::config::agent::AgentConfig;
use crate::base::config::renames::Renames;
use crate::base::config::tls::ClientFiles;
use crate::base::model::TlsFault;
use crate::base::model::auth::Auth;
use crate::base::resp::link::LinkError;
use crate::base::stdx::time::Duration;
use crate::io::net::dial::Dialer;
use crate::io::net::probe_link::{LinkEvent, Links, Route};
use crate::io::process::clock;
use crate::io::process::reload;
use crate::io::process::shutdown::Shutdown;
use crate::io::process::systemd::Notifier;
use crate::io::secrets::secret_file;
use crate::io::secrets::tls_files::{self, TlsClientFiles};
use crate::sentinel::agent::problem::LinkProblem;
use crate::sentinel::agent::{Action, Agent, Input, Peer, Plan};
use slog::{Logger, error, info, warn};
use std::path::PathBuf;
use tokio::sync::mpsc;

/// An error that ends the process with status 1. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Fatal(String);

#[derive(Clone, PartialEq)]
struct Logins {
    server: Option<Auth>,
    sentinels: Option<Auth>,
}

impl Logins {
    fn read(config: &AgentConfig, logger: &Logger) -> Result<Self, String> {
        let password = |key: &str, file: &Option<PathBuf>| {
            file.as_ref().map(|path| secret_file::read_password(key, path, logger)).transpose()
        };
        let server = password("auth-pass-file", &config.auth_pass_file)?.map(|password| Auth {
            user: config.auth_user.clone(),
            password: password.expose().to_owned(),
            command: Some(Renames::from_file(&config.rename_commands).of("AUTH").to_owned()),
        });
        let sentinels = password("sentinel-pass-file", &config.sentinel_pass_file)?.map(|password| Auth {
            user: config.sentinel_user.clone(),
            password: password.expose().to_owned(),
            command: None,
        });
        Ok(Logins { server, sentinels })
    }
}

/// Runs until shutdown is requested. A fenced server stays fenced until the fence expires: stopping the agent
/// does not grant a write lease.
pub(crate) fn run(config: AgentConfig, logger: Logger) -> Result<(), Fatal> {
    let renames = Renames::from_file(&config.rename_commands);
    let logins = Logins::read(&config, &logger).map_err(Fatal)?;
    let client_tls = |files: Option<ClientFiles>| {
        files
            .map(|files| TlsClientFiles::verifying(files, config.tls_verify_name, &logger))
            .transpose()
            .map_err(Fatal)
    };
    let to_server = client_tls(config.tls_to_server())?;
    let to_sentinels = client_tls(config.tls_to_sentinels())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Fatal(format!("cannot start: {error}")))?;
    let ended = runtime.block_on(async {
        let mut shutdown = Shutdown::on_signals().map_err(|error| Fatal(format!("cannot start: {error}")))?;
        let mut notifier = Notifier::from_environment();
        let mut links = Links::new("agent");
        let dialer = Dialer::plain();
        let route = |client_tls: &Option<TlsClientFiles>| Route {
            ways: dialer.clone(),
            tls: client_tls.as_ref().map(|client_tls| client_tls.connector.clone()),
        };
        links.add(Peer::Server, config.server.clone(), logins.server.clone(), route(&to_server));
        for (index, address) in config.sentinels.iter().enumerate() {
            let peer = Peer::Sentinel(index);
            links.add(peer, address.clone(), logins.sentinels.clone(), route(&to_sentinels));
        }
        let clients = to_server.into_iter().chain(to_sentinels).collect();
        let mut new_logins = watch_files(config.clone(), logins, clients, &logger)?;
        let plan = Plan {
            group: config.group.clone(),
            server: config.server.clone(),
            announced: config.announced.clone().unwrap_or_else(|| config.server.clone()),
            sentinels: config.sentinels.clone(),
            lease: Duration::from_millis(config.lease_milliseconds),
        };
        let mut agent = Agent::new(plan, clock::mono());
        info!(logger, "agent started for server {}", config.server; "group" => &config.group);
        notifier.ready("querying the sentinels");
        let mut input = Input::Tick;
        loop {
            let now = clock::mono();
            notifier.heartbeat(now);
            let mut actions = Vec::new();
            agent.handle(now, input, &mut actions);
            for action in actions {
                match action {
                    Action::Dial { peer, timeout } => links.dial(&peer, timeout),
                    Action::Hangup(peer) => links.hangup(&peer),
                    Action::Send { peer, id, mut argv } => {
                        if peer == Peer::Server {
                            renames.apply(&mut argv);
                        }
                        links.send(&peer, id, &argv);
                    }
                    Action::Log { warning: true, text } => warn!(logger, "{}", text),
                    Action::Log { warning: false, text } => info!(logger, "{}", text),
                }
            }
            links.flush();
            notifier.status(agent.standing(now));
            let wait = agent.next_wakeup().since(clock::mono());
            let wait = notifier.heartbeat_interval().map_or(wait, |every| wait.min(every));
            input = tokio::select! {
                event = links.next() => match event {
                    LinkEvent::Up { peer } => Input::Up(peer),
                    LinkEvent::Down { peer, why } => Input::Down { peer, why: describe_link_error(why) },
                    LinkEvent::Replied { peer, request, reply } => Input::Replied { peer, id: request, reply },
                    // The agent does not subscribe to push messages.
                    LinkEvent::Pushed { .. } | LinkEvent::Tried { .. } | LinkEvent::AcksChecked { .. } => Input::Tick,
                },
                Some(logins) = new_logins.recv() => {
                    links.log_in_with(&Peer::Server, logins.server);
                    for index in 0..config.sentinels.len() {
                        links.log_in_with(&Peer::Sentinel(index), logins.sentinels.clone());
                    }
                    info!(logger, "new secrets loaded");
                    Input::Tick
                }
                name = shutdown.requested() => {
                    info!(logger, "stopping"; "reason" => name);
                    if let Some(text) = agent.shutdown_message(clock::mono()) {
                        warn!(logger, "{}", text);
                    }
                    notifier.stopping();
                    return Ok(());
                }
                () = tokio::time::sleep(wait) => Input::Tick,
            };
        }
    });
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// Describes a link error. An interrupted TLS handshake is not a refusal, because the peer may be shutting
/// down.
fn describe_link_error(why: LinkError) -> LinkProblem {
    let (text, refuses) = match why {
        LinkError::Refused => ("connection refused", false),
        LinkError::Reset => ("connection closed by the peer; does it require TLS?", false),
        LinkError::Timeout => ("timed out", false),
        LinkError::Unreachable => ("host is unreachable or its name does not resolve", false),
        LinkError::AuthRefused => ("password is missing or wrong", true),
        LinkError::Tls(fault) => (fault.sentence(), fault != TlsFault::Broken),
        LinkError::Malformed => ("the peer does not speak the Redis protocol", true),
        LinkError::Rejected(rejection) => (rejection.sentence(), true),
    };
    LinkProblem { text: text.to_owned(), refuses, hangs_up: why == LinkError::Reset }
}

/// Reloads certificates and passwords when their files change. Only new connections use them. The receiver gets
/// each change of the passwords.
fn watch_files(
    config: AgentConfig,
    mut known: Logins,
    mut clients: Vec<TlsClientFiles>,
    logger: &Logger,
) -> Result<mpsc::Receiver<Logins>, Fatal> {
    let passwords = config.auth_pass_file.iter().chain(&config.sentinel_pass_file).cloned();
    let paths: Vec<_> = clients.iter().flat_map(TlsClientFiles::paths).chain(passwords).collect();
    let mut due = reload::watch(move || paths.clone())
        .map_err(|error| Fatal(format!("cannot install signal handlers: {error}")))?;
    let (sender, receiver) = mpsc::channel(1);
    let logger = logger.clone();
    tokio::spawn(async move {
        while due.recv().await.is_some() {
            let (config, log) = (config.clone(), logger.clone());
            let read = move || {
                tls_files::log_reload_results(clients.iter_mut().map(TlsClientFiles::reload).collect(), &log);
                (clients, Logins::read(&config, &log))
            };
            let Ok((reloaded, logins)) = tokio::task::spawn_blocking(read).await else { return };
            clients = reloaded;
            match logins {
                Ok(logins) if logins == known => {}
                Ok(logins) => {
                    known = logins.clone();
                    if sender.send(logins).await.is_err() {
                        return;
                    }
                }
                Err(why) => error!(logger, "{why}; keeping the previous passwords"),
            }
        }
    });
    Ok(receiver)
}
