//! Compares a candidate with its master. What the master does now is taken to be what the clients need, so a flaw is a
//! difference that would cost them data or service after the promotion. To cover another one, add a row to [`ROWS`].

use super::servers::Servers;
use crate::base::model::Address;
use crate::base::model::cluster::Announcement;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::base::model::shared_state::UserSharing;
use crate::base::model::status::LAG_MS_MAX;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::configuration::{printable, shared_report};
use crate::sentinel::monitor::instances::Instance;

/// Far more than synchronized clocks differ, and about the shortest usual time to live of a lock.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_secs(10);

/// What follows "ADDRESS may be promoted, and", and the remedy.
type Flaw = (String, Step);

const ROWS: [fn(&Comparison<'_>) -> Option<Flaw>; 7] =
    [memory, eviction, clients, users, announcement, clock, lag];

pub(super) struct Comparison<'a> {
    group: &'a Group,
    master: &'a Instance,
    address: &'a Address,
    candidate: &'a Instance,
    /// The age of the oldest write that its promotion would lose.
    lag: Option<Duration>,
}

impl<'a> Comparison<'a> {
    pub(super) fn of(servers: Servers<'a>, address: &'a Address, lag: Option<Duration>) -> Option<Self> {
        let Servers { group, registry } = servers;
        Some(Comparison {
            group,
            master: registry.get(&group.master)?,
            address,
            candidate: registry.get(address)?,
            lag,
        })
    }

    pub(super) fn flaw(&self) -> Option<Finding> {
        let (text, step) = ROWS.iter().find_map(|row| row(self))?;
        let address = self.address;
        Some(
            Finding::new(format!("{address} may be promoted, and {text}"))
                .about([address])
                .step(step.on([address])),
        )
    }

    /// A value of the candidate, and that of the master.
    fn both<T>(&self, read: impl Fn(&'a Instance) -> Option<T>) -> Option<(T, T)> {
        Some((read(self.candidate)?, read(self.master)?))
    }
}

/// A replica ignores its `maxmemory`, which applies again once it is promoted.
fn memory(pair: &Comparison<'_>) -> Option<Flaw> {
    let (own, of_master) = pair.both(|it| Some(&it.stats.as_ref()?.memory))?;
    let limit = own.limit_bytes.filter(|limit| of_master.limit_bytes.is_none_or(|higher| higher > *limit))?;
    // An asynchronous cache may lose any key, and takes writes again once it has evicted enough.
    let is_cache = pair.group.required_durability().is_async()
        && own.policy.as_ref()?.starts_with("allkeys-")
        && of_master.policy.as_ref()?.starts_with("allkeys-");
    (own.used_bytes? > limit && !is_cache).then(|| {
        let step = Step::new(Action::RaiseMemory, format!("Raise maxmemory on {}", pair.address));
        ("is above its maxmemory".to_owned(), step)
    })
}

/// Only one of the two would make room in a full data set.
fn eviction(pair: &Comparison<'_>) -> Option<Flaw> {
    let (own, of_master) = pair.both(|it| it.stats.as_ref())?;
    let (policy, _) =
        pair.both(|it| it.stats.as_ref()?.memory.policy.as_ref()).filter(|(own, other)| own != other)?;
    // The master's clients and backlog count against its limit, so a replica uses less.
    let is_full = own.is_near_memory_limit()
        || (of_master.is_near_memory_limit() && own.memory.limit_bytes == of_master.memory.limit_bytes);
    (is_full && own.evicts() != of_master.evicts()).then(|| {
        let effect = if own.evicts() { "evict keys" } else { "refuse writes" };
        let text = format!("Give {} the master's maxmemory-policy", pair.address);
        (format!("would {effect} with its maxmemory-policy {policy}"), Step::new(Action::Configure, text))
    })
}

fn clients(pair: &Comparison<'_>) -> Option<Flaw> {
    let (own, of_master) = pair.both(|it| Some(&it.stats.as_ref()?.clients))?;
    let limit = own.limit.filter(|limit| of_master.limit.is_some_and(|higher| higher > *limit))?;
    (of_master.connected? > limit).then(|| {
        let step = Step::new(Action::Configure, format!("Raise maxclients on {}", pair.address));
        (format!("its maxclients {limit} is too low for the master's clients"), step)
    })
}

fn users(pair: &Comparison<'_>) -> Option<Flaw> {
    // With `share-users no`, the operator has chosen the difference.
    let is_separate = |server: &Instance| {
        server.current_info().and_then(shared_report).is_some_and(|it| it.sharing == UserSharing::No)
    };
    let (own, of_master) = pair.both(|it| (!is_separate(it)).then_some(&it.configuration.users))?;
    let (own, of_master) = own.confirmed_with(of_master)?;
    let user = printable(own.refused_user(of_master)?);
    let text = format!("Define that user on {} as on the master, or delete it on all servers", pair.address);
    Some((format!("would refuse the user '{user}'"), Step::new(Action::Configure, text)))
}

/// The sentinels cannot try an address for the clients. But if those use the master's own address, they need no
/// translated one. A floating address is announced by all servers, and is no server's own.
fn announcement(pair: &Comparison<'_>) -> Option<Flaw> {
    let (Comparison { group, address, .. }, master) = (pair, &pair.group.master);
    let (own, of_master) = (group.announced.get(*address)?, group.announced.get(master)?);
    let has_port = |it: &Announcement, at: &Address| [it.port, it.tls_port].contains(&Some(at.port));
    // A name may resolve to the IP address.
    let is_other_host = |ip: &&String| {
        **ip != address.host && (**ip == master.host || Address::new(*ip, 0).is_ip() == address.is_ip())
    };
    let has_own_hostname = own.hostname.is_some() && own.hostname != of_master.hostname;
    let (setting, value) = match own.ip.as_ref().filter(is_other_host) {
        _ if of_master.ip.as_ref().is_some_and(|ip| *ip != master.host) || !has_port(of_master, master) => {
            return None;
        }
        Some(ip) if !has_own_hostname => ("cluster-announce-ip", printable(ip)),
        _ if has_port(own, address) => return None,
        _ => ("cluster-announce-port", own.port.or(own.tls_port)?.to_string()),
    };
    let step = Step::new(Action::Configure, format!("Correct {setting} on {address}"));
    Some((format!("sends clients elsewhere with {setting} {value}"), step))
}

/// Expiry times are absolute, so the new master applies its own clock to those of the old one.
fn clock(pair: &Comparison<'_>) -> Option<Flaw> {
    let (own, of_master) = pair.both(|it| it.checks.clock)?;
    let sides = [(own.ahead_of(of_master), "ahead of", "early"), (of_master.ahead_of(own), "behind", "late")];
    let (_, side, effect) = sides.into_iter().find(|(difference, ..)| *difference > CLOCK_DIFFERENCE_MAX)?;
    let limit = CLOCK_DIFFERENCE_MAX.as_secs();
    let text = format!("Synchronize the clocks of {} and {}", pair.address, pair.group.master);
    Some((
        format!("its clock is over {limit} s {side} the master's, so keys would expire {effect}"),
        Step::new(Action::Configure, text),
    ))
}

fn lag(pair: &Comparison<'_>) -> Option<Flaw> {
    let lag = pair.lag.filter(|lag| *lag > Duration::from_millis(LAG_MS_MAX))?;
    let text =
        format!("Check the bandwidth from the master to {}, and the load of that server", pair.address);
    Some((
        format!("lacks the writes of the last {} s", lag.as_secs()),
        Step::new(Action::RepairNetwork, text),
    ))
}
