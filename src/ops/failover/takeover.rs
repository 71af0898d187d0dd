//! `vedette takeover`: recovers the fleet from a sentinel of the standby site, and forces each group to its best server there.
//!
//! Each step is skipped if it is done, so an interrupted takeover continues when the command is repeated.

use super::zone::{VOTES_WAIT, have_votes_moved, needs_replica};
use super::{FOLLOW_SECONDS, Request, execute};
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus, Status};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::fleet::{FleetClient, LEADER_WAIT, Sent};
use crate::client::sentinel::client::Client;
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions, print_result};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// For a restarted sentinel to read the servers, and for a failure of a moment ago to be noticed.
const READ_WAIT: Duration = Duration::from_secs(6);
const PARALLEL_GROUPS: usize = 64;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TakeoverOptions {
    /// Confirm that no client can write to the main site. If it still runs, both sites take writes
    #[arg(long, required = true)]
    main_site_is_down: bool,
    #[command(flatten)]
    sentinel: SentinelOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(options: &TakeoverOptions) -> Result<(), Failure> {
    let mut session = FleetClient::without_peers(best_sentinel(options.sentinel.resolve()?)?);
    // A standby sentinel notices the loss of the servers sooner than that of the majority.
    let is_ready = |it: &Status| refusal(it).is_none() && !(it.fresh && it.is_standby_sentinel(it.node));
    let (before, _) = session.poll_with(READ_WAIT, FleetClient::status_once, is_ready)?;
    if let Some(reason) = refusal(&before) {
        return Err(Failure::new(format!("{reason}; nothing was changed")));
    }
    if !before.fresh {
        recover(&mut session)?;
    }
    let mut outcomes = Vec::new();
    for groups in Vec::from_iter(without_master(&before)).chunks(PARALLEL_GROUPS) {
        let sessions = groups.iter().enumerate().map(|(index, group)| (session.duplicate(), index, *group));
        outcomes.extend(in_parallel(sessions, |(mut session, index, group)| {
            promote(&mut session, index, group, before.time_ms)
                .map_err(|failure| format!("{}: {}", group.name, failure.message))
        }));
    }
    let (text, groups): (String, Vec<Value>) = outcomes.iter().flatten().cloned().unzip();
    let errors = Vec::from_iter(outcomes.into_iter().filter_map(Result::err));
    // The sentinels fail skipped groups over if that is safe, and lower a sync quorum unless it is fixed.
    let (after, _) = session.poll(READ_WAIT, |status| stopped_groups(status).next().is_none())?;
    let left =
        Vec::from_iter(without_master(&before).filter_map(missing_replica).chain(stopped_groups(&after)));
    let all_errors = [&errors[..], &left].concat();
    let result = json!({ "sentinel": before.node, "recovered": !before.fresh, "groups": groups, "errors": all_errors });
    if !errors.is_empty() {
        print_result(options.json, &result, text)?;
        return Err(Failure::new(format!("{}\nRemove the cause, and repeat the command", errors.join("\n"))));
    }
    let neighbours =
        before.tolerance.iter().flat_map(|it| &it.sentinels).filter(|it| it.standby && it.reachable);
    session.poll(VOTES_WAIT, |status| {
        let votes =
            |id| status.tolerance.iter().flat_map(|it| &it.sentinels).any(|it| it.id == id && it.voter);
        status.clusters.iter().all(|cluster| cluster.serving)
            && (have_votes_moved(status).is_none() || neighbours.clone().all(|it| votes(it.id)))
    })?;
    if !left.is_empty() {
        print_result(options.json, &result, text)?;
        return Err(Failure::new(format!(
            "this site has taken over, but not every group takes writes\n{}",
            left.join("\n")
        )));
    }
    let mut text = text + "This site has taken over. When the old site returns, it becomes the standby.\n";
    if with_sites(&before).any(|group| !group.master.bundled) {
        text += "Its stock servers are then overwritten. To keep their last writes, copy their files before they start.\n";
    }
    print_result(options.json, &result, text)
}

fn stopped_groups(status: &Status) -> impl Iterator<Item = String> {
    skipped_groups(status).chain(with_sites(status).filter_map(unmet_sync_quorum))
}

fn unmet_sync_quorum(after: &GroupStatus) -> Option<String> {
    let (name, needed) = (&after.name, after.sync_quorum);
    let running = after.replicas.iter().filter(|it| !it.standby && it.reachable).count();
    (needs_replica(after) && (1..needed).contains(&running)).then(|| {
        format!(
            "{name} has {running} replica(s) here and a sync quorum of {needed}; start more, or run: \
             vedette config set {name} sync-quorum auto"
        )
    })
}

fn skipped_groups(status: &Status) -> impl Iterator<Item = String> {
    let lost =
        status.groups.iter().filter(|it| it.standby_zone.is_none() && !it.abandoned && !it.master.reachable);
    lost.map(|group| {
        format!("{} has no standby-zone and no master; vedette status shows the remedy", group.name)
    })
}

fn missing_replica(before: &GroupStatus) -> Option<String> {
    let name = &before.name;
    let running = before.replicas.iter().filter(|it| it.standby && it.reachable).count();
    (needs_replica(before) && running == 1).then(|| format!(
"{name} has no replica here to confirm writes; start one, or run: vedette config set {name} when-degraded continue"))
}

/// The sentinel with a majority or else the longest log. Every operator thus chooses the same one.
fn best_sentinel(mut target: Target) -> Result<Target, Failure> {
    // In parallel, because each sentinel of the lost site costs a timeout.
    let ask = |target: &Target, addresses: &[Address]| {
        in_parallel(addresses.iter(), |at| Ok((at.clone(), Client::connect_to(target, at)?.status()?)))
    };
    let mut answers: Vec<Result<(Address, Status), Failure>> = ask(&target, &target.sentinels);
    let given = target.sentinels.clone();
    answers.iter().flatten().for_each(|(_, status)| target.learn_peers(status));
    answers.extend(ask(
        &target,
        &Vec::from_iter(target.sentinels.iter().filter(|at| !given.contains(at)).cloned()),
    ));
    let rank = |status: &Status| {
        (status.fresh, status.is_standby_sentinel(status.node), status.raft_applied, Reverse(status.node))
    };
    let Some((best, _)) = answers.iter().flatten().max_by_key(|(_, status)| rank(status)) else {
        let errors = Vec::from_iter(answers.into_iter().filter_map(|it| Some(it.err()?.message)));
        return Err(Failure::new(errors.join("\n")));
    };
    target.sentinels = vec![best.clone()];
    Ok(target)
}

fn in_parallel<I: Send, O: Send>(inputs: impl Iterator<Item = I>, work: impl Fn(I) -> O + Sync) -> Vec<O> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(inputs.map(|input| scope.spawn(|| work(input))));
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn with_sites(status: &Status) -> impl Iterator<Item = &GroupStatus> {
    status.groups.iter().filter(|group| group.standby_zone.is_some() && !group.abandoned)
}

fn without_master(status: &Status) -> impl Iterator<Item = &GroupStatus> {
    with_sites(status).filter(|group| !group.master.reachable)
}

/// Why this sentinel's view contradicts the operator's word, or rules out a takeover.
fn refusal(status: &Status) -> Option<String> {
    if with_sites(status).next().is_none() {
        return Some(
            "no group has a standby-zone; after the loss of most sentinels, use vedette recover".to_owned(),
        );
    }
    if status.fresh && without_master(status).next().is_none() {
        return Some(
            "every master answers; to switch sites without loss, use vedette failover --to-zone ZONE"
                .to_owned(),
        );
    }
    let own = status.tolerance.iter().flat_map(|it| &it.sentinels).find(|it| it.id == status.node)?;
    let is_elsewhere =
        |group: &GroupStatus| (group.master.zone == group.standby_zone) != (own.zone == group.standby_zone);
    // Not decided by this sentinel's vote, because a switch of sites may have been interrupted.
    if !status.fresh && with_sites(status).all(|group| !group.master.reachable && !is_elsewhere(group)) {
        return Some(
            "no sentinel of the standby site answers; name one with --sentinel, or use vedette recover"
                .to_owned(),
        );
    }
    let moving =
        with_sites(status).filter(|group| !group.master.reachable || (!status.fresh && is_elsewhere(group)));
    let running = moving.flat_map(GroupStatus::servers).find(|server| !server.standby && server.reachable)?;
    Some(format!(
        "{} in the main site still answers, and may have newer writes; stop it, or continue there as vedette status advises",
        running.address
    ))
}

fn recover(session: &mut FleetClient) -> Result<(), Failure> {
    match session.send(&["SENTINEL", "TAKEOVER", "MAIN-SITE-IS-DOWN"].map(String::from)) {
        Sent::Accepted(_) => {}
        Sent::Retry(failure) | Sent::Refused(failure) => return Err(failure),
        Sent::Unknown(_) => {
            return Err(Failure::new(
                "the sentinel did not reply, as when it restarts for another operator's takeover; \
                 check vedette status, and repeat the command if a group still has no master",
            ));
        }
    }
    let since = Instant::now();
    while since.elapsed() < LEADER_WAIT {
        match session.status_once() {
            Ok(status) if status.fresh && !status.is_standby_sentinel(status.node) => return Ok(()),
            Ok(status) if (READ_WAIT..since.elapsed()).contains(&Duration::from_millis(status.uptime_ms)) => {
                break;
            }
            _ => session.pause(since)?,
        }
    }
    Err(Failure::new(format!(
        "the sentinel at {} did not take over, as when those of the main site still answer; its log has the reason",
        session.address()
    )))
}

/// `before` was read at `before_ms`, from the sentinel that has watched the lost master.
fn promote(
    session: &mut FleetClient,
    index: usize,
    before: &GroupStatus,
    before_ms: u64,
) -> Result<(String, Value), Failure> {
    let name = &before.name;
    let is_read = |server: &&InstanceStatus| server.standby && server.reachable && server.offset.is_some();
    let candidates = |status: &Status| {
        let group = status.groups.iter().filter(|group| group.name == *name);
        Vec::from_iter(group.flat_map(|group| &group.replicas).filter(is_read).cloned())
    };
    let expected = before.replicas.iter().filter(is_read).count();
    let (status, _) = session.poll(READ_WAIT, |status| candidates(status).len() >= expected)?;
    let earlier = |address: &Address| before.replicas.iter().find(|it| it.address == *address);
    // A server in a full sync has no lag, and its offset is not that of its data.
    let rank = |it: &InstanceStatus| {
        (
            earlier(&it.address).is_some_and(|it| it.lag_ms.is_some()),
            it.offset,
            it.priority != Some(0),
            Reverse(it.priority),
        )
    };
    let mut servers = candidates(&status);
    // Redis reports 0 or 1 after it has loaded an append-only file.
    if servers.len() > 1 && servers.iter().all(|it| !it.bundled && it.offset <= Some(1)) {
        return Err(Failure::new(format!(
            "the standby servers have restarted without their offsets; compare their data, and choose the newest with: \
             vedette failover {name} --force --to HOST:PORT"
        )));
    }
    // Spreads the masters over the hosts, among servers with the same data.
    let shift = index % servers.len().max(1);
    servers.rotate_left(shift);
    let best = servers
        .into_iter()
        .max_by_key(rank)
        .ok_or_else(|| Failure::new("no server of the standby site answers; start one"))?;
    let master = &best.address;
    let request = Request {
        successor: Some(master.clone()),
        force: true,
        follow: FOLLOW_SECONDS,
        ..Request::default()
    };
    let (_, mut result) = execute(session, Some(name), &request)?;
    let complete_ms =
        earlier(master).and_then(|it| it.complete_ms_ago).map(|ago| before_ms.saturating_sub(ago));
    let last_reply_ms = before.master.last_reply_ms.map(|ago| before_ms.saturating_sub(ago));
    let loss = match complete_ms.zip(last_reply_ms) {
        Some((complete, last)) => format!(
            "It has every write until {}. Later ones may be lost.\n  The old master last answered at {}.",
            rfc3339(Wall(complete)),
            rfc3339(Wall(last))
        ),
        None => "The loss is unknown, because this sentinel has not seen it catch up with the old master."
            .to_owned(),
    };
    result["complete_until_ms"] = json!(complete_ms);
    result["old_master_seen_ms"] = json!(last_reply_ms);
    Ok((format!("{name}: {master} is the master\n  {loss}\n"), result))
}
