//! The host agent as a process: links to its server and to the sentinels around the core.

use crate::agent::trouble::Trouble;
use crate::agent::{Action, Agent, Input, Plan, Whom};
use crate::config::agent::AgentConfig;
use crate::config::renames::Renames;
use crate::config::tls::ClientFiles;
use crate::daemon::clock;
use crate::daemon::shutdown::Shutdown;
use crate::daemon::systemd::Notifier;
use crate::daemon::tls_files::{self, Dialling};
use crate::daemon::{reload, secret_file};
use crate::model::TlsFault;
use crate::net::dial::Ways;
use crate::net::link::{LinkEvent, Links, Route};
use crate::sentinel::{Auth, LinkError};
use crate::stdx::time::Duration;
use slog::{Logger, info, warn};
use std::path::PathBuf;

/// Why the process ends with status 1, with the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(String);

/// Runs until it is asked to stop. A server that is fenced then stays so for as long as the fence
/// lasts: whoever stops the agent does not vouch.
pub fn run(config: AgentConfig, logger: Logger) -> Result<(), Fatal> {
    let renames = Renames::from_file(&config.rename_commands);
    let password = |key: &str, file: &Option<PathBuf>| {
        file.as_ref().map(|path| secret_file::read(key, path, &logger)).transpose().map_err(Fatal)
    };
    let server_auth = password("auth-pass-file", &config.auth_pass_file)?.map(|password| Auth {
        user: config.auth_user.clone(),
        password: password.expose().to_owned(),
        command: Some(renames.of("AUTH").to_owned()),
    });
    let sentinel_auth = password("sentinel-pass-file", &config.sentinel_pass_file)?.map(|password| Auth {
        user: config.sentinel_user.clone(),
        password: password.expose().to_owned(),
        command: None,
    });
    let dialling = |files: Option<ClientFiles>| {
        files
            .map(|files| Dialling::verifying(files, config.tls_verify_name, &logger))
            .transpose()
            .map_err(Fatal)
    };
    let to_server = dialling(config.tls_to_server())?;
    let to_sentinels = dialling(config.tls_to_sentinels())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Fatal(format!("cannot start: {error}")))?;
    let ended = runtime.block_on(async {
        let mut shutdown = Shutdown::on_signals().map_err(|error| Fatal(format!("cannot start: {error}")))?;
        let mut notifier = Notifier::from_environment();
        let mut lines = Links::new("agent");
        let ways = Ways::plain();
        let route = |dialling: &Option<Dialling>| Route {
            ways: ways.clone(),
            tls: dialling.as_ref().map(|dialling| dialling.connector.clone()),
        };
        lines.add(Whom::Server, config.server.clone(), server_auth.clone(), route(&to_server));
        for (index, address) in config.sentinels.iter().enumerate() {
            let whom = Whom::Sentinel(index);
            lines.add(whom, address.clone(), sentinel_auth.clone(), route(&to_sentinels));
        }
        renew(to_server.into_iter().chain(to_sentinels).collect(), &logger)?;
        let plan = Plan {
            group: config.group.clone(),
            server: config.server.clone(),
            announced: config.announced.clone().unwrap_or_else(|| config.server.clone()),
            sentinels: config.sentinels.clone(),
            lease: Duration::from_millis(config.lease_milliseconds),
        };
        let mut agent = Agent::new(plan, clock::mono());
        info!(logger, "stands beside {}", config.server; "group" => &config.group);
        notifier.ready("asking the sentinels");
        let mut input = Input::Tick;
        loop {
            let now = clock::mono();
            notifier.beat(now);
            let mut actions = Vec::new();
            agent.handle(now, input, &mut actions);
            for action in actions {
                match action {
                    Action::Dial { whom, timeout } => lines.dial(&whom, timeout),
                    Action::Hangup(whom) => lines.hangup(&whom),
                    Action::Send { whom, id, mut argv } => {
                        if whom == Whom::Server {
                            renames.apply(&mut argv);
                        }
                        lines.send(&whom, id, &argv);
                    }
                    Action::Tell { warning: true, text } => warn!(logger, "{}", text),
                    Action::Tell { warning: false, text } => info!(logger, "{}", text),
                }
            }
            lines.flush();
            notifier.status(agent.standing(now));
            let wait = agent.next_wakeup().since(clock::mono());
            let wait = notifier.beat_every().map_or(wait, |every| wait.min(every));
            input = tokio::select! {
                event = lines.next() => match event {
                    LinkEvent::Up { whom } => Input::Up(whom),
                    LinkEvent::Down { whom, why } => Input::Down { whom, why: trouble(why) },
                    LinkEvent::Replied { whom, request, reply } => Input::Replied { whom, id: request, reply },
                    // Nobody was asked to say anything by himself.
                    LinkEvent::Called { .. } | LinkEvent::Tried { .. } => Input::Tick,
                },
                name = shutdown.requested() => {
                    info!(logger, "stopping"; "reason" => name);
                    if let Some(text) = agent.last_words(clock::mono()) {
                        warn!(logger, "{}", text);
                    }
                    notifier.stopping();
                    return Ok(());
                }
                () = tokio::time::sleep(wait) => Input::Tick,
            };
        }
    });
    // A name lookup that hangs does not keep the process.
    runtime.shutdown_background();
    ended
}

/// In words. A handshake that breaks off may be that of a process that ends.
fn trouble(why: LinkError) -> Trouble {
    let (text, refuses) = match why {
        LinkError::Refused => ("nothing listens there", false),
        LinkError::Reset => ("it closed the connection; does it want TLS?", false),
        LinkError::Timeout => ("no answer in time", false),
        LinkError::Unreachable => ("there is no way to it, or its name is not known", false),
        LinkError::AuthRefused => ("it wants a password, or another one", true),
        LinkError::Tls(fault) => (fault.sentence(), fault != TlsFault::Broken),
        LinkError::Malformed => ("what answers there speaks another protocol", true),
        LinkError::Rejected(rejection) => (rejection.sentence(), true),
    };
    Trouble { text: text.to_owned(), refuses, hangs_up: why == LinkError::Reset }
}

/// Certificates that change count for connections from then on.
fn renew(mut sides: Vec<Dialling>, logger: &Logger) -> Result<(), Fatal> {
    if sides.is_empty() {
        return Ok(());
    }
    let paths: Vec<_> = sides.iter().flat_map(Dialling::paths).collect();
    let mut due = reload::watch(move || paths.clone())
        .map_err(|error| Fatal(format!("cannot listen to signals: {error}")))?;
    let logger = logger.clone();
    tokio::spawn(async move {
        while due.recv().await.is_some() {
            let log = logger.clone();
            let read = move || {
                tls_files::tell_of_reload(sides.iter_mut().map(Dialling::reload).collect(), &log);
                sides
            };
            match tokio::task::spawn_blocking(read).await {
                Ok(read) => sides = read,
                Err(_) => return,
            }
        }
    });
    Ok(())
}
