//! Builds the exit message of a sentinel whose Raft log is missing, corrupt or from another node. It ends
//! with the steps for rejoining as a new member: a command, or under systemd the edits to the file.
//!
//! The local log cannot tell which IDs are in use, so the other members are queried without a node ID.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::{Address, NodeId};
use crate::io::net::tls::Connector;
use crate::sentinel::fleet::bootstrap::Statement;
use crate::sentinel::io::Fatal;
use crate::sentinel::io::peer_link::{self, PeerIdentity, PeerTransport, Secret};
use crate::sentinel::io::raft_log::{self, OpenError};
use crate::sentinel::ledger::decision::{Entry, LOG_VERSION};
use crate::sentinel::ledger::{BadSnapshot, Ledger};
use std::sync::Arc;
use tokio::task::JoinSet;

/// Fails if the log was written by a newer version. `--join` moves the log of another node ID aside, which
/// must not happen to such a log. The storage layer cannot detect this, because the snapshot and the entries
/// are opaque to it.
pub(crate) fn refuse_newer_log(config: &SentinelConfig) -> Result<(), Fatal> {
    // Opening would create a missing log, and start-up would then not recognize it as new.
    if !raft_log::exists(&config.dir) {
        return Ok(());
    }
    // Every other outcome is reported by the open that follows.
    let Err(OpenError::OtherNode { found, .. }) = raft_log::open(&config.dir, config.id) else {
        return Ok(());
    };
    let Ok((log, stored, _)) = raft_log::open(&config.dir, found) else { return Ok(()) };
    let snapshot = stored.snapshot.and_then(|snapshot| Ledger::decode(&snapshot.state).err());
    let newer = snapshot.filter(BadSnapshot::is_newer).map(|error| error.to_string()).or_else(|| {
        let mut proposals = stored.entries.iter().filter(|entry| entry.kind == 0 && !entry.data.is_empty());
        proposals.find_map(|entry| Entry::decode(&entry.data).err()).map(|error| error.to_string())
    });
    newer.map_or(Ok(()), |error| Err(Fatal::Unfit(format!("{}: {error}", log.path().display()))))
}

/// Appends the remedy to the error `why`. `next` is the next unused ID as far as this node knows.
pub(crate) async fn advise(
    why: &str,
    config: &SentinelConfig,
    transport: &PeerTransport,
    secret: &Secret,
    next: NodeId,
) -> Fatal {
    let others = config.peers.iter().filter(|peer| peer.id != config.id).map(|peer| &peer.address);
    let addresses = Vec::from_iter(others.chain(&config.join).cloned());
    let answers = ask_all(&addresses, transport, secret).await;
    let next = answers.iter().map(|(_, next)| *next).max().unwrap_or(0).max(next);
    // systemd sets this for the main process of a unit. Unlike INVOCATION_ID, an inherited value does not match.
    let is_unit = std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string());
    let remedy = remedy(config, next, answers.first().map(|(member, _)| member), is_unit);
    Fatal::Unfit(format!("{why}. {remedy}"))
}

/// The lowest ID above all that the fleet has used. `None` if no member accepts the cluster secret.
pub(crate) fn next_free_id(
    members: &[Address],
    tls: Option<Connector>,
    secret: Option<&crate::base::config::Secret>,
) -> Option<NodeId> {
    let secret = Secret::new(secret?.expose().as_bytes()).ok()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let answers = runtime.block_on(async {
        let transport = PeerTransport { tls: tls.map(Arc::new), ..PeerTransport::plain() };
        ask_all(members, &transport, &secret).await
    });
    answers.into_iter().map(|(_, next)| next).max()
}

/// The members that answer, fastest first, each with the next unused ID that it knows.
async fn ask_all(
    addresses: &[Address],
    transport: &PeerTransport,
    secret: &Secret,
) -> Vec<(Address, NodeId)> {
    let Ok(random) = getrandom::u64() else { return Vec::new() };
    let identity = PeerIdentity {
        cluster: String::new(),
        id: peer_link::id_of_asker(random),
        uuid: String::new(),
        run_id: String::new(),
        address: None,
        log_version: LOG_VERSION,
    };
    let mut asked = JoinSet::new();
    for address in addresses.iter().cloned() {
        let (transport, identity, secret) = (transport.clone(), identity.clone(), secret.clone());
        asked.spawn(async move {
            let answer = peer_link::ask(&address, &transport, &identity, &secret, &[]).await.ok()?;
            Some((address, Statement::decode(&answer).ok()?.next_id?))
        });
    }
    let mut answers = Vec::new();
    while let Some(answer) = asked.join_next().await {
        answers.extend(answer.ok().flatten());
    }
    answers
}

fn remedy(config: &SentinelConfig, next: NodeId, answered: Option<&Address>, is_unit: bool) -> String {
    let own = config
        .own_peer()
        .map_or_else(|| Address::new(config.bind.first(), config.port), |own| own.address.clone());
    let highest = config.peers.iter().map(|peer| peer.id).max().unwrap_or(config.id).max(config.id);
    let new = next.max(highest + 1);
    let other = config.peers.iter().find(|peer| peer.id != config.id).map(|peer| &peer.address);
    let member = answered.or(other).or(config.join.first());
    let member = member.map_or_else(|| "HOST:PORT".to_owned(), ToString::to_string);
    let (file, flag) = match config.file.display().to_string() {
        file if file.is_empty() => ("its variables".to_owned(), String::new()),
        file => (file.clone(), format!(" --config {file}")),
    };
    let (old, dir) = (config.id, config.dir.display());
    let replace = format!("vedette peer replace {old} {new} {own} --sentinel {member} --no-wait");
    let edits = format!("replace {old} with {new} in {file}, both as `id` and in its own line of `peers`");
    // Only the unit has the credentials and the user that this sentinel needs.
    let steps = match is_unit {
        true => format!("{edits}, and add `join: [\"{member}\"]`; run `{replace}`; then restart this unit"),
        false => format!(
            "for later starts, {edits}; now run: {replace} && vedette sentinel{flag} --id {new} --join {member}"
        ),
    };
    format!(
        "This directory cannot be used for voting again. If every sentinel of the fleet runs this version, empty {dir} \
         and start this one again: it rejoins under the id {old}. Otherwise, to rejoin as a new member and keep the \
         old log beside the new one: {steps}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejoin_command_uses_free_id_and_reachable_member() {
        let yaml = "id: 2\ndir: x\npeers:\n  - { id: 1, address: \"127.0.0.1:1\" }\n  \
                    - { id: 2, address: \"127.0.0.1:2\" }\n  - { id: 3, address: \"127.0.0.1:3\" }\n";
        let config = SentinelConfig::read(yaml, |_| ()).unwrap();
        let text = remedy(&config, 0, None, false);
        assert!(text.contains("peer replace 2 4 127.0.0.1:2 --sentinel 127.0.0.1:1 "), "{text}");
        assert!(text.contains("`peers`"), "{text}");
        let text = remedy(&config, 7, Some(&Address::new("127.0.0.1", 3)), false);
        assert!(text.contains("peer replace 2 7 127.0.0.1:2 --sentinel 127.0.0.1:3 "), "{text}");
        assert!(text.ends_with("--id 7 --join 127.0.0.1:3"), "{text}");
        let text = remedy(&config, 0, None, true);
        assert!(text.contains("`join: [\"127.0.0.1:1\"]`") && !text.contains("vedette sentinel"), "{text}");
    }
}
