//! `vedette host drain`, `return` and `restart`: one host at a time leaves the fleet's work to the others.

use super::fleet::{Fleet, Progress, State, has_caught_up, note};
use super::machine::Machine;
use super::switchover::{candidates, move_master};
use super::turn::{self, OWNER, Turn};
use super::{HostOptions, join, units};
use crate::base::model::Address;
use crate::base::model::status::{GroupStatus, InstanceStatus};
use crate::base::model::upgrade::MIN_LEVEL;
use crate::client::fleet::with_note;
use crate::client::sentinel::forecast;
use crate::client::{Failure, SentinelOptions, duration, print_result};
use crate::deploy::init::host::Host;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The exit status if the host did not get its turn.
const NO_TURN: u8 = 3;
/// The length of an entry until the host knows that it has the turn. A command that ends before then blocks little.
const CLAIM_SECONDS: u64 = 60;
/// A free turn is claimed after a random delay, so that two hosts rarely do so together.
const CLAIM_DELAY_MS_MAX: u64 = 1000;
/// A host with a master lets the others go first, so that its master moves once, to a host that has had its turn.
const MASTER_DELAY: Duration = Duration::from_secs(3);
/// All hosts may wait together, and the status of a large fleet costs a sentinel tens of milliseconds.
const TURN_POLL_PAUSE: Duration = Duration::from_secs(1);
/// A leader that stays hands over when it stops.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// Longer than the sentinels take to notice that a process has restarted.
const STEADY_FOR: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
struct Subject {
    /// The host [default: this machine]
    host: Option<Host>,
    #[command(flatten, next_help_heading = "Connection options")]
    to: SentinelOptions,
}

#[derive(clap::Args, Debug)]
pub(super) struct TurnOptions {
    /// Longest wait until no other host is in maintenance, down or behind
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = duration::seconds(0..=u64::MAX))]
    wait: u64,
    /// End the maintenance after this long, so that a host that has not returned raises an alert
    #[arg(long = "for", default_value = "1h", value_name = "DURATION", value_parser = duration::seconds(1..=366 * 86_400))]
    length: u64,
    /// Go on although another host is down or behind, if the fleet would still survive
    #[arg(long)]
    allow_degraded: bool,
    /// Go on although clients cannot write without this host, as in a group with one server
    #[arg(long)]
    allow_outage: bool,
    #[command(flatten)]
    subject: Subject,
}

#[derive(clap::Args, Debug)]
pub(super) struct ReturnOptions {
    /// End the maintenance at once, even if the host is down or behind
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    subject: Subject,
}

impl TurnOptions {
    /// Whether this server is a master that must leave its host.
    fn must_move(&self, group: &GroupStatus, server: &InstanceStatus) -> bool {
        is_master(group, server) && (!self.allow_outage || candidates(group).next().is_some())
    }
}

struct Maintenance {
    fleet: Fleet,
    machine: Machine,
}

pub(super) fn drain(options: &HostOptions, turn: &TurnOptions) -> Result<(), Failure> {
    let (mut host, _) = Maintenance::open(options, &turn.subject)?;
    host.drain(turn)?;
    let text = format!(
        "{} is drained for {} s, and can be stopped. Afterwards run: vedette host return\n",
        host.machine, turn.length
    );
    print_result(options.json, &json!({ "host": host.name(), "drained": true }), text)
}

pub(super) fn give_back(options: &HostOptions, asked: &ReturnOptions) -> Result<(), Failure> {
    let (mut host, state) = Maintenance::open(options, &asked.subject)?;
    if !asked.force {
        let is_here = Machine::this(&state).is_some_and(|this| this == host.machine);
        host.wait_until_back(is_here)
            .map_err(|failure| with_note(failure, "to give up the turn, add --force"))?;
    }
    let changed = host.end()?;
    let end = if changed { "has returned, and its maintenance is over" } else { "was not drained" };
    let result = json!({ "host": host.name(), "drained": false, "changed": changed });
    print_result(options.json, &result, format!("{} {end}\n", host.machine))
}

pub(super) fn restart(options: &HostOptions, turn: &TurnOptions) -> Result<(), Failure> {
    let (mut host, state) = Maintenance::open(options, &turn.subject)?;
    let this = Machine::this(&state);
    if let Some(this) = this.as_ref().filter(|this| **this != host.machine) {
        return Err(Failure::usage(format!("this machine is {this}; run the command on {}", host.machine)));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::usage("restarting the units needs root; use sudo"));
    }
    let units = units::find(&host.fleet, &state, &host.machine)?;
    // Behind NAT, only the sentinel's unit tells the host from another machine that runs a proxy or an archiver.
    if this.is_none()
        && !host.machine.sentinels(&state).any(|peer| units.contains(&units::of_sentinel(peer.id)))
    {
        return Err(Failure::usage(format!("this machine is not {}; run the command there", host.machine)));
    }
    host.drain(turn)?;
    units::restart(&units)?;
    host.wait_until_back(false)?;
    host.end()?;
    let result = json!({ "host": host.name(), "drained": false, "restarted": units });
    print_result(options.json, &result, format!("{} has restarted, and is in sync\n", host.machine))
}

impl Maintenance {
    fn open(options: &HostOptions, subject: &Subject) -> Result<(Self, State), Failure> {
        let mut fleet = Fleet::open(&subject.to, options)?;
        let state = fleet.state()?;
        let machine = Machine::find(&state, subject.host.as_ref())?;
        Ok((Maintenance { fleet, machine }, state))
    }

    fn name(&self) -> &str {
        self.machine.names().next().unwrap_or_default()
    }

    /// A host that cannot be drained gives up its turn, so that its replicas can be promoted and others can go on.
    fn drain(&mut self, options: &TurnOptions) -> Result<(), Failure> {
        let started = Instant::now();
        loop {
            let wait = Duration::from_secs(options.wait).saturating_sub(started.elapsed());
            if let Err(reason) = self.take_turn(options, wait)? {
                let message = format!("{} got no turn within {} s: {reason}", self.machine, options.wait);
                return Err(Failure { status: NO_TURN, message });
            }
            // Another host may have failed meanwhile, or an operator may have paused one.
            let outcome = self.hand_over(options).and_then(|()| {
                let state = self.fleet.state()?;
                Ok(match turn::turn(&turn::entries(&state.status), &self.machine) {
                    Turn::Taken(reason) | Turn::Contested(reason) => Some(reason),
                    Turn::Own | Turn::Free => obstacle(&mut self.fleet, &state, &self.machine, options),
                })
            });
            match outcome {
                Ok(None) => return Ok(()),
                Ok(Some(reason)) => note(&format!("giving up the turn: {reason}")),
                Err(failure) => {
                    // If this fails too, the entries expire.
                    let _ = self.end();
                    return Err(failure);
                }
            }
            self.end()?;
        }
    }

    /// The inner error is the reason why `wait` was too short.
    fn take_turn(&mut self, options: &TurnOptions, wait: Duration) -> Result<Result<(), String>, Failure> {
        let machine = &self.machine;
        let (mut claim_at, mut attempts) = (None, 0);
        let started = Instant::now();
        self.fleet.step_within(Duration::ZERO, |fleet, state| {
            let entries = turn::entries(&state.status);
            let reason = match turn::turn(&entries, machine) {
                Turn::Own => return Ok(Progress::Done),
                Turn::Free => obstacle(fleet, state, machine, options),
                Turn::Taken(reason) => Some(reason),
                Turn::Contested(reason) => resume_all(fleet, state, machine).map(|_| Some(reason))?,
            };
            if let Some(reason) = reason {
                claim_at = None;
                std::thread::sleep(TURN_POLL_PAUSE.min(wait));
                // `wait` covers all turns of the others together, so it does not start again with each.
                return Ok(if started.elapsed() < wait {
                    Progress::Syncing(reason)
                } else {
                    Progress::Waiting(reason)
                });
            }
            let master = machine.servers(state).find(|(group, server)| options.must_move(group, server));
            let due = *claim_at.get_or_insert_with(|| {
                let delay = Duration::from_millis(fastrand::u64(..CLAIM_DELAY_MS_MAX));
                Instant::now() + delay + if master.is_some() { MASTER_DELAY } else { Duration::ZERO }
            });
            if Instant::now() < due && started.elapsed() < wait {
                return Ok(Progress::Syncing("other hosts may go first".to_owned()));
            }
            let entry = pausable(state, machine).next();
            match (entry, master) {
                (Some((group, address)), _) => {
                    pause(fleet, group, address, CLAIM_SECONDS).map_err(|it| explain_refusal(it, state))?;
                }
                // A host without a sentinel may have only masters, which cannot be paused.
                (None, Some((group, _))) => return move_master(fleet, group, None, &mut attempts),
                (None, None) => return Ok(Progress::Done),
            }
            Ok(Progress::Syncing("the turn is being committed".to_owned()))
        })
    }

    /// Pauses every process, and moves the leadership and the masters.
    fn hand_over(&mut self, options: &TurnOptions) -> Result<(), Failure> {
        let machine = &self.machine;
        let state = self.fleet.state()?;
        for (group, address) in pausable(&state, machine) {
            pause(&mut self.fleet, group, address, options.length)?;
        }
        note(&format!("{machine} has the turn"));
        // A transfer would interrupt a switchover, so it comes first.
        let _ = self.fleet.step_within(LEADER_WAIT, |_, state| {
            let leads = machine.sentinels(state).any(|peer| peer.leader);
            Ok(if leads { Progress::Waiting("the leadership is moving".to_owned()) } else { Progress::Done })
        })?;
        let mut attempts = BTreeMap::new();
        self.fleet.step(|fleet, state| {
            let Some((group, server)) = machine.servers(state).find(|(it, server)| {
                let is_unpaused_replica = !is_master(it, server) && server.paused.is_none();
                options.must_move(it, server) || is_unpaused_replica || it.failover.is_some()
            }) else {
                return Ok(Progress::Done);
            };
            if group.failover.is_some() {
                return Ok(Progress::Waiting(format!("a failover of {} is in progress", group.name)));
            }
            if is_master(group, server) {
                // This host's replicas are paused, so the leader chooses one elsewhere.
                return move_master(fleet, group, None, attempts.entry(group.name.clone()).or_default());
            }
            pause(fleet, &group.name, &server.address, options.length)?;
            Ok(Progress::Syncing(format!("{} is entering maintenance", server.address)))
        })
    }

    /// `checks_units`: the host is this machine, and its units may not have started.
    fn wait_until_back(&mut self, checks_units: bool) -> Result<(), Failure> {
        let machine = &self.machine;
        let mut back_at = None;
        self.fleet.step(|fleet, state| {
            let progress = match checks_units.then(units::stopped_helper).flatten() {
                Some(unit) => Progress::Waiting(format!("{unit} is not running; see `journalctl -u {unit}`")),
                None => absence(fleet, state, machine),
            };
            if !matches!(progress, Progress::Done) {
                back_at = None;
                return Ok(progress);
            }
            let back_for = back_at.get_or_insert_with(Instant::now).elapsed();
            // A host that has just lost power looks well until down-after.
            let has_answered = machine.servers(state).filter(|(_, it)| it.reachable).all(|(_, server)| {
                server.last_reply_ms.is_none_or(|ago| Duration::from_millis(ago) < back_for / 2)
            });
            Ok(if back_for >= STEADY_FOR && has_answered {
                Progress::Done
            } else {
                Progress::Syncing(format!("{machine} has just returned"))
            })
        })
    }

    /// Ends the turn. Returns whether the host had one.
    fn end(&mut self) -> Result<bool, Failure> {
        let state = self.fleet.state()?;
        resume_all(&mut self.fleet, &state, &self.machine)
    }
}

fn is_master(group: &GroupStatus, server: &InstanceStatus) -> bool {
    group.master.address == server.address
}

/// Why the host may not stop now.
fn obstacle(fleet: &mut Fleet, state: &State, machine: &Machine, options: &TurnOptions) -> Option<String> {
    let of_groups = || machine.servers(state).find_map(|(group, _)| join::maintenance(group));
    let missing = turn::missing_elsewhere(state, machine).filter(|_| !options.allow_degraded);
    missing.map(|reason| format!("{reason}; see `vedette status`")).or_else(of_groups).or_else(|| {
        if options.allow_outage {
            return None;
        }
        let forecast = match forecast::other_leader(fleet.session.target(), &state.status) {
            Some(mut leader) => forecast::ask(&mut leader, machine.names()),
            None => fleet.session.with_client(|client| forecast::ask(client, machine.names())),
        };
        forecast.map_or_else(|failure| Some(failure.message), |it| turn::fatal_loss(&it, machine))
    })
}

/// The processes whose maintenance a turn can start now, each with its group, and the sentinels first. A replica that
/// an operator has paused stays as it is.
fn pausable<'a>(state: &'a State, machine: &Machine) -> impl Iterator<Item = (&'a str, &'a Address)> {
    let sentinels =
        state.groups().take(1).flat_map(|group| machine.sentinels(state).map(move |it| (group, &it.address)));
    let replicas = machine.servers(state).filter(|(group, server)| {
        !is_master(group, server) && server.paused.as_ref().is_none_or(|pause| pause.owner == OWNER)
    });
    sentinels
        .chain(replicas.map(|(group, it)| (group, &it.address)))
        .map(|(group, at)| (group.name.as_str(), at))
}

fn pause(fleet: &mut Fleet, group: &str, address: &Address, seconds: u64) -> Result<(), Failure> {
    let (address, seconds) = (address.to_string(), seconds.to_string());
    fleet
        .session
        .request(&["SENTINEL", "PAUSE", group, "INSTANCE", &address, "FOR", &seconds, "OWNER", OWNER])
}

fn explain_refusal(failure: Failure, state: &State) -> Failure {
    match state.status.feature_level {
        level @ ..MIN_LEVEL => Failure::usage(format!(
            "the fleet is held at feature level {level}, which has no maintenance of hosts; restart the sentinels one at \
             a time with `systemctl restart` until one of this release leads, and run this again"
        )),
        _ => failure,
    }
}

fn resume_all(fleet: &mut Fleet, state: &State, machine: &Machine) -> Result<bool, Failure> {
    let entries = turn::entries(&state.status);
    let mut own =
        Vec::from_iter(turn::own_entries(&entries, machine).map(|it| (it.group.as_str(), &it.address)));
    let has_turn = !own.is_empty();
    // A sentinel of 0.4.0 may no longer show this entry.
    if state.status.paused_sentinels.is_none() {
        own.extend(pausable(state, machine).take(machine.sentinels(state).count()));
    }
    for (group, address) in own {
        fleet.session.request(&["SENTINEL", "RESUME", group, "INSTANCE", &address.to_string()])?;
    }
    Ok(has_turn)
}

/// What the host still lacks.
fn absence(fleet: &Fleet, state: &State, machine: &Machine) -> Progress {
    let is_down = |id| state.status.peers.iter().any(|peer| peer.id == id && peer.down);
    if let Some(peer) = machine.sentinels(state).find(|peer| !peer.connected || is_down(peer.id)) {
        let (id, address) = (peer.id, &peer.address);
        return Progress::Waiting(format!(
            "the sentinel at {address} is down; see `journalctl -u vedette-sentinel@{id}`"
        ));
    }
    let is_needed = |server: &InstanceStatus| server.paused.as_ref().is_none_or(|pause| pause.owner == OWNER);
    // Without a master there is nothing to catch up with, and only the end of the maintenance lets this server take over.
    let may_take_over = |group: &GroupStatus, server: &InstanceStatus| {
        server.reachable && !is_master(group, server) && group.why_not_served().is_some()
    };
    let behind = machine.servers(state).find(|(group, server)| {
        is_needed(server) && !has_caught_up(group, server) && !may_take_over(group, server)
    });
    let Some((group, server)) = behind else { return Progress::Done };
    let (name, address) = (&group.name, &server.address);
    match fleet.server(address).info() {
        Ok(info) if info.replication().is_syncing || info.number("loading") > 0 => {
            Progress::Syncing(format!("{address} is loading the data of {name}"))
        }
        Err(error) if !server.reachable => Progress::Waiting(error.problem),
        _ => Progress::Waiting(format!("{address} of {name} is not in sync; see `vedette status`")),
    }
}
