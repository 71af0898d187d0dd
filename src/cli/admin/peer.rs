//! `vedette peer`: lists and changes fleet membership. A change is requested once, then polled until it
//! completes.

use crate::base::model::{Address, NodeId};
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::sentinel::peers::{Peer, peers};
use crate::client::{Failure, SentinelOptions, duration, print, print_result};
use clap::Subcommand;
use std::time::{Duration, Instant};

/// Delays the hint, because the new sentinel may be starting right now.
const HINT_AFTER: Duration = Duration::from_secs(3);

#[derive(Subcommand)]
pub(in crate::cli) enum PeerAction {
    /// Show the committed membership of the fleet
    List {
        #[command(flatten)]
        to: SentinelOptions,
        /// Print as JSON
        #[arg(long)]
        json: bool,
    },
    /// Promote a non-voter to voter, or add a new sentinel that is started with `--join`
    Add {
        /// ID of the new sentinel
        id: NodeId,
        /// Address of the new sentinel
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Remove a sentinel permanently
    Remove {
        /// ID of the sentinel to remove
        id: NodeId,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Replace a sentinel, which may be down, with a new one
    Replace {
        /// ID of the sentinel to remove
        #[arg(value_name = "OLD-ID")]
        old: NodeId,
        /// ID of the new sentinel
        #[arg(value_name = "NEW-ID")]
        new: NodeId,
        /// Address of the new sentinel
        #[arg(value_name = "HOST:PORT")]
        address: Address,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

#[derive(clap::Args)]
pub(in crate::cli) struct ChangeOptions {
    #[command(flatten)]
    to: SentinelOptions,
    /// Return as soon as the fleet has accepted the change
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting after this long (the change itself continues)
    #[arg(long, default_value_t = 120, value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
    timeout: u64,
    /// Print the resulting membership as JSON
    #[arg(long)]
    json: bool,
}

pub(in crate::cli) fn run(action: &PeerAction) -> Result<(), Failure> {
    let (args, options, wanted): (Vec<String>, &ChangeOptions, Vec<(NodeId, bool)>) = match action {
        PeerAction::List { to, json } => return list(to, *json),
        PeerAction::Add { id, address, options } => {
            (vec!["ADD".into(), id.to_string(), address.to_string()], options, vec![(*id, true)])
        }
        PeerAction::Remove { id, options } => {
            (vec!["REMOVE".into(), id.to_string()], options, vec![(*id, false)])
        }
        PeerAction::Replace { old, new, address, options } => (
            vec!["REPLACE".into(), old.to_string(), new.to_string(), address.to_string()],
            options,
            vec![(*old, false), (*new, true)],
        ),
    };
    let mut session = FleetClient::open(&options.to, None, Interrupt::default())?;
    let mut request = vec!["SENTINEL", "PEER"];
    request.extend(args.iter().map(String::as_str));
    session.request(&request)?;
    match (options.no_wait, options.json) {
        (false, _) => follow(&mut session, options, &wanted),
        (true, true) => print_peers(session.with_client(peers)?, &mut session, true),
        (true, false) => print(format!("accepted; follow it with: {}\n", session.command(&["peer", "list"]))),
    }
}

/// Polls until each added sentinel is a voter or, in the standby site, a standby, and each removed one is gone.
fn follow(
    session: &mut FleetClient,
    options: &ChangeOptions,
    wanted: &[(NodeId, bool)],
) -> Result<(), Failure> {
    let started = Instant::now();
    let mut shown = String::new();
    let mut hinted = false;
    let undo = |id: NodeId| options.to.command(&["peer", "remove", &id.to_string()]);
    loop {
        // Errors are ignored: the queried sentinel may fail briefly, or be the one that is removed.
        if let Ok(peers) = session.with_client(peers) {
            let state = |id: NodeId| peers.iter().find(|peer| peer.id == id).map(|peer| peer.state.as_str());
            let done = |(id, stays): &(NodeId, bool)| match stays {
                true => matches!(state(*id), Some("voter" | "standby")),
                false => state(*id).is_none(),
            };
            if wanted.iter().all(done) {
                return print_peers(peers, session, options.json);
            }
            let describe =
                |(id, _): &(NodeId, bool)| format!("{id}: {}", state(*id).unwrap_or("not a member"));
            let line = wanted.iter().map(describe).collect::<Vec<_>>().join(", ");
            if line != shown {
                eprintln!("sentinel {line}");
                shown = line;
            }
            let unconnected = |(id, stays): &(NodeId, bool)| {
                peers.iter().find(|peer| *stays && peer.id == *id && !peer.connected && !peer.leader)
            };
            if let Some(peer) = wanted.iter().find_map(unconnected).filter(|_| started.elapsed() > HINT_AFTER)
                && !hinted
            {
                hinted = true;
                eprintln!(
                    "sentinel {} is not connected yet: start it at {} with --join {}; Ctrl-C ends only this \
                     command, and this undoes the addition: {}",
                    peer.id,
                    peer.address,
                    peers.iter().find(|peer| peer.leader).map_or(session.address(), |leader| &leader.address),
                    undo(peer.id)
                );
            }
        }
        if started.elapsed() > Duration::from_secs(options.timeout) {
            let advice = wanted.iter().find(|(_, stays)| *stays).map(|(id, _)| {
                format!(
                    ". Check that the new sentinel was started with --join and that its address is correct. Undo \
                     the addition with: {}",
                    undo(*id)
                )
            });
            return Err(Failure::new(format!(
                "not finished after {} s ({shown}); the change continues{}",
                options.timeout,
                advice.unwrap_or_default()
            )));
        }
        session.pause(started)?;
    }
}

fn list(to: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let mut session = FleetClient::open(to, None, Interrupt::default())?;
    print_peers(session.with_client(peers)?, &mut session, json)
}

fn print_peers(mut peers: Vec<Peer>, session: &mut FleetClient, json: bool) -> Result<(), Failure> {
    // A user may be allowed to list the peers but not to read the status.
    if let Ok(status) = session.status_once() {
        for peer in &mut peers {
            peer.version = status.sentinel_version(peer.id).map(str::to_owned);
        }
    }
    print_result(json, &peers, table(&peers))
}

fn table(peers: &[Peer]) -> String {
    let mut text = format!("{:<6} {:<24} {:<9} {:<5} {}\n", "id", "address", "state", "link", "version");
    let newest = peers.iter().map(|peer| peer.log_version).max().unwrap_or(0);
    for peer in peers {
        let is_older = peer.connected && peer.log_version < newest;
        let state = if peer.leader { "leader" } else { peer.state.as_str() };
        let link = if peer.connected { "up" } else { "down" };
        text.push_str(&format!(
            "{:<6} {:<24} {state:<9} {link:<5} {}{}\n",
            peer.id,
            peer.address.to_string(),
            peer.version.as_deref().unwrap_or("unknown"),
            if is_older { ", older version" } else { "" }
        ));
    }
    text
}
