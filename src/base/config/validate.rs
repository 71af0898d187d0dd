//! Semantic validation of a parsed `sentinel.yaml`. Every error names the key and the fix, and all errors are
//! reported together so that the file can be corrected in one pass.

use super::ConfigError;
use super::bind::Bind;
use super::policy;
use super::sentinel::{MasterConfig, SentinelConfig};
use super::{ignored_replicas, limits, webhook};
use crate::base::model::installation;
use crate::base::model::policy::Mode;
use crate::base::model::upgrade::MIN_LEVEL;
use crate::base::stdx::glob;
use std::collections::{BTreeMap, BTreeSet};

/// Returns all validation errors, in file order.
pub(crate) fn validate(config: &SentinelConfig) -> Vec<ConfigError> {
    // The other checks cost time and output for each item, so an oversized list is reported alone.
    let mut errors = limits::check_counts(config);
    if !errors.is_empty() {
        return errors;
    }
    fleet(config, &mut errors);
    if let Err(why) =
        installation::check_settings(config.installation.as_ref(), config.restore_from_installation.as_ref())
    {
        errors.push(ConfigError::key("restore-from-installation", why));
    }
    let names =
        config.masters.iter().map(|group| &group.name).chain(config.clusters.iter().map(|it| &it.name));
    if let Some(name) = config.expect_archives.iter().find(|name| !names.clone().any(|known| known == *name))
    {
        errors.push(ConfigError::key(
            "expect-archives",
            format!("{name:?} is not listed in `masters` or `clusters`"),
        ));
    }
    if config.auth_user.is_some() && config.auth_pass_file.is_none() {
        errors.push(ConfigError::key(
            "auth-user",
            "a user needs a password; add auth-pass-file with the file that holds it",
        ));
    }
    masters(config, &mut errors);
    replicas(config, &mut errors);
    let mut names = BTreeSet::new();
    for (index, webhook) in config.webhooks.iter().enumerate() {
        let key = format!("webhooks[{index}]");
        if !names.insert(&webhook.name) {
            errors.push(ConfigError::key(
                format!("{key}.name"),
                format!("two webhooks are named '{}'; rename one", webhook.name),
            ));
        }
        webhook::check(&key, webhook, &mut errors);
    }
    super::hooks::validate("hooks", &config.hooks, &mut errors);
    let groups: Vec<&str> = config.masters.iter().map(|master| master.name.as_str()).collect();
    super::clusters::check(&config.clusters, &groups, &mut errors);
    super::drills::check(&config.drills, &groups, &mut errors);
    super::verify::check(&config.verify, &mut errors);
    timing(config, &mut errors);
    super::tls::validate(config, &mut errors);
    super::addresses::validate(config, &mut errors);
    super::http_users::validate(&config.http_users, config.http_view, &mut errors);
    errors
}

/// Returns warnings about settings that are valid but probably unintended.
pub fn warnings(config: &SentinelConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if config.aclfile.is_some() && !config.users.is_empty() {
        warnings.push("users: not used, because `aclfile` is set; keep users in one place".to_owned());
    }
    if let Some(level) = config.feature_level_max.filter(|level| *level < MIN_LEVEL) {
        warnings.push(format!(
            "feature-level-max: {level} is read as {MIN_LEVEL}, the lowest level of this version; set it to {MIN_LEVEL}, \
             or remove it"
        ));
    }
    warnings.extend(config.tls_verify_name.warning());
    warnings.extend(config.tls_allow_plaintext.then(|| super::tls::PLAINTEXT_WARNING.to_owned()));
    let voters = config.peers.len();
    if config.observe {
        warnings.push(
            "observe: this sentinel changes no server, runs no script, hook or drill, and accepts only observers \
             as peers"
                .to_owned(),
        );
    } else if config.joins() || config.founds() {
        // The file does not list the members of a joined or bootstrapped fleet.
    } else if config.masters.iter().any(|master| master.standby_zone.is_some()) {
        // The file does not say which peers are in the standby site, and so have no vote.
    } else if voters == 1 {
        warnings.push("peers: a single sentinel is a single point of failure; three are usual".to_owned());
    } else if voters.is_multiple_of(2) {
        warnings.push(format!(
            "peers: {voters} voters tolerate no more failures than {}; an odd number is usual",
            voters - 1
        ));
    }
    if let Some(own) = config.own_peer()
        && own.address.port != config.port
        && own.address.port != config.tls_port
    {
        warnings.push(format!(
            "port: this sentinel listens on {} but `peers` lists it as {} (correct only behind a port mapping)",
            config.port, own.address
        ));
    }
    let peers = config.peers.iter().map(|peer| &peer.address).chain(&config.join);
    // A bootstrapping sentinel discovers its peers through the masters.
    let masters = config.masters.iter().map(|master| &master.address).filter(|_| config.founds());
    if config.bind.is_loopback()
        && let Some(remote) = peers.chain(masters).find(|address| !address.is_loopback())
    {
        warnings.push(format!(
            "bind: {} accepts only local connections, but {remote} is remote, so no other sentinel could \
             reach this one; bind to this machine's address, or to \"*\" for all addresses",
            config.bind.0.join(" ")
        ));
    }
    for master in &config.masters {
        if config.peers.len() > 1 && master.address.is_loopback() && !config.all_peers_on_loopback() {
            warnings.push(format!(
                "masters: '{}' is at the loopback address {}, which is a different machine for each \
                 sentinel; give an address that all sentinels and clients can reach",
                master.name, master.address
            ));
        }
    }
    warnings
}

/// Returns the valid keys that have no effect as they are written.
pub(crate) fn ineffective_keys(config: &SentinelConfig) -> Vec<ConfigError> {
    let groups = config.masters.iter().map(|master| master.name.as_str());
    let names = Vec::from_iter(groups.chain(config.clusters.iter().map(|cluster| cluster.name.as_str())));
    let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let remedy = format!("correct it, unless the group is added at run time (this file has: {known})");
    let mut found = Vec::new();
    for (index, webhook) in config.webhooks.iter().enumerate() {
        for (at, pattern) in webhook.groups.iter().enumerate() {
            // Events of the whole fleet have an empty group name.
            if !names.iter().chain(&[""]).any(|name| glob::matches(pattern.as_bytes(), name.as_bytes())) {
                let message = format!("'{pattern}' matches no group, so it selects no event; {remedy}");
                found.push(ConfigError::key(format!("webhooks[{index}].groups[{at}]"), message));
            }
        }
    }
    for (index, drill) in config.drills.iter().enumerate() {
        if !names.contains(&drill.group.as_str()) {
            let message = format!("no group is named '{}', so the drill cannot run; {remedy}", drill.group);
            found.push(ConfigError::key(format!("drills[{index}].group"), message));
        }
        if let Some(window) = drill.window.as_ref().filter(|_| !drill.is_ever_in_window()) {
            let message = format!(
                "every scheduled time is outside the window {window}, so the drill never runs; change the \
                 schedule or the window, which are both in UTC"
            );
            found.push(ConfigError::key(format!("drills[{index}].schedule"), message));
        }
    }
    found
}

/// A group's name: the characters that Redis Sentinel allows, and short enough to be a label.
pub(crate) fn is_group_name(name: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    (1..=limits::NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

fn fleet(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    if config.id == 0 && !config.founds() {
        errors.push(ConfigError::key(
            "id",
            "missing field `id`, or the invalid id 0; give each sentinel its own number, starting from 1",
        ));
    }
    if let Some(host) = config.bind.fault() {
        errors.push(ConfigError::key(
            "bind",
            format!(
                "'{host}' is not a valid address to listen on; give one address, such as 127.0.0.1, a \
                 list, such as [\"10.0.0.1\", \"-::1\"], or \"*\" for all addresses"
            ),
        ));
    }
    let http = config.http.as_ref().map(|http| Bind::from(http.host.as_str()));
    if let Some(host) = http.as_ref().and_then(Bind::fault) {
        errors.push(ConfigError::key(
            "http",
            format!(
                "'{host}' is not a valid address to listen on; give an address of this machine, such as \
                 127.0.0.1:26380"
            ),
        ));
    }
    if config.http.as_ref().is_some_and(|http| {
        let same =
            http.host.parse().is_ok_and(|ip| config.bind.covers(ip)) || http.host == config.bind.first();
        (http.port == config.port || http.port == config.tls_port) && same
    }) {
        errors.push(ConfigError::key(
            "http",
            "the status page cannot share the sentinel port; the usual one is 26380",
        ));
    }
    if config.dir.as_os_str().is_empty() {
        errors.push(ConfigError::key(
            "dir",
            "is empty; give a directory that only this sentinel uses for its Raft log",
        ));
    }
    super::bootstrap::validate(config, errors);
    if config.founds() {
        return;
    }
    if config.peers.is_empty() && !config.joins() {
        errors.push(ConfigError::key(
            "peers",
            "list every sentinel of the fleet, including this one, in the form - { id: 1, address: \
             \"10.0.0.1:26379\" }; or set `bootstrap-expect` to form the fleet by discovery, or `join` to \
             join an existing fleet",
        ));
        return;
    }
    let (mut ids, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for (index, peer) in config.peers.iter().enumerate() {
        if peer.id == 0 {
            errors.push(ConfigError::key(
                format!("peers[{index}].id"),
                "0 is not a valid id; ids start from 1",
            ));
        }
        if !ids.insert(peer.id) {
            errors.push(ConfigError::key(
                format!("peers[{index}].id"),
                format!("two peers have the id {}; every sentinel needs its own", peer.id),
            ));
        }
        if !addresses.insert(&peer.address) {
            errors.push(ConfigError::key(
                format!("peers[{index}].address"),
                format!("two peers have the address {}; every sentinel needs its own", peer.address),
            ));
        }
    }
    if config.id != 0 && !ids.contains(&config.id) && !config.joins() {
        errors.push(ConfigError::key(
            "peers",
            format!("this sentinel (id {}) is not in the list; add it with its own address", config.id),
        ));
    }
    if config.cluster_secret_file.is_none()
        && let Some(remote) =
            config.peers.iter().map(|peer| &peer.address).chain(&config.join).find(|at| !at.is_loopback())
    {
        errors.push(ConfigError::key(
            "cluster-secret-file",
            format!(
                "the peer {remote} is not on loopback, so peers must authenticate each other; name a file \
                 with the same secret on every sentinel"
            ),
        ));
    }
}

fn masters(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for (index, master) in config.masters.iter().enumerate() {
        let key = format!("masters[{index}]");
        if !names.insert(&master.name) {
            errors.push(ConfigError::key(
                format!("{key}.name"),
                format!("two groups are named '{}'; rename one", master.name),
            ));
        }
        if !addresses.insert(&master.address) {
            errors.push(ConfigError::key(
                format!("{key}.address"),
                format!("another group already watches {}; one server belongs to one group", master.address),
            ));
        }
        // A joining sentinel does not know the number of voters yet.
        let voters = if config.joins() { 0 } else { config.bootstrap_expect.unwrap_or(config.peers.len()) };
        check_master(&key, master, voters, errors);
        super::hooks::validate(&format!("{key}.hooks"), &master.hooks, errors);
        super::renames::validate(format!("{key}.rename-commands"), &master.rename_commands, errors);
        let (notify_script, reconfig_script) = (&master.notification_script, &master.client_reconfig_script);
        super::hooks::validate_script(format!("{key}.notification-script"), notify_script.as_ref(), errors);
        super::hooks::validate_script(
            format!("{key}.client-reconfig-script"),
            reconfig_script.as_ref(),
            errors,
        );
    }
}

/// Checks that each server is listed only once across all groups.
fn replicas(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    let masters = config.masters.iter().enumerate();
    let mut places: BTreeMap<_, _> = masters
        .clone()
        .map(|(index, master)| (&master.address, format!("masters[{index}].address")))
        .collect();
    for (index, master) in masters {
        for (at, replica) in master.replicas.iter().enumerate() {
            let key = format!("masters[{index}].replicas[{at}]");
            if let Some(place) = places.get(replica) {
                let message = format!(
                    "{replica} is already listed at {place}; list each server only once, in one group"
                );
                errors.push(ConfigError::key(key, message));
            } else {
                places.insert(replica, key);
            }
        }
    }
}

fn check_master(key: &str, master: &MasterConfig, voters: usize, errors: &mut Vec<ConfigError>) {
    let mut refuse =
        |field: &str, message: String| errors.push(ConfigError::key(format!("{key}.{field}"), message));
    if !is_group_name(&master.name) {
        refuse(
            "name",
            format!(
                "'{}' is not a valid group name; use letters, digits, '.', '-' and '_' (at most 128)",
                master.name
            ),
        );
    }
    if master.quorum == 0 {
        refuse("quorum", "0 is not a valid quorum; give 1 or more".to_owned());
    } else if voters > 0 && master.quorum > voters {
        refuse(
            "quorum",
            format!("{} can never be reached with {voters} sentinels in peers; lower it", master.quorum),
        );
    }
    for (field, ms) in [
        ("down-after-milliseconds", master.down_after_milliseconds),
        ("crash-grace-milliseconds", master.crash_grace_milliseconds),
        ("failover-timeout", master.failover_timeout),
        ("master-reboot-down-after-period", master.master_reboot_down_after_period),
    ] {
        if let Err(message) = check_group_time(field, ms) {
            refuse(field, message);
        }
    }
    if !policy::is_host_timeout(master.host_timeout_milliseconds) {
        refuse(policy::HOST_TIMEOUT, format!("must be {}", policy::HOST_TIMEOUT_EXPECTED));
    }
    if master.parallel_syncs == 0 {
        refuse("parallel-syncs", "0 would never reconfigure a replica; give 1 or more".to_owned());
    }
    if master.mode == Mode::Available && !master.durability.is_async() {
        refuse(
            "mode",
            format!(
                "available may promote a replica that lacks acknowledged writes, which durability {} forbids; use \
                 mode safe, with `when-degraded: continue` to keep writing without replicas",
                master.durability
            ),
        );
    }
    for (field, message) in master.policy().complaints() {
        refuse(field, message);
    }
    if let Some(message) = master.standby_zone.as_deref().and_then(policy::zone_error) {
        refuse("standby-zone", message);
    }
    if !policy::is_return_after(master.return_to_zone_after) {
        refuse("return-to-zone-after", format!("give {}", policy::RETURN_AFTER_EXPECTED));
    } else if master.return_to_zone_after > 0 && master.prefer_zone.is_none() {
        refuse("return-to-zone-after", "add prefer-zone with the zone to return to".to_owned());
    }
    if let Err(message) = ignored_replicas::check(&master.ignore_replicas) {
        refuse(ignored_replicas::IGNORE_REPLICAS, message);
    }
    if master.auth_user.is_some() && master.auth_pass_file.is_none() {
        refuse(
            "auth-user",
            "a user needs a password; add auth-pass-file with the file that holds it".to_owned(),
        );
    }
}

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Checks a timeout of a group, from the file or the command line. Other keys pass. `SENTINEL SET` accepts lower
/// values, as Redis Sentinel does.
pub(crate) fn check_group_time(key: &str, ms: u64) -> Result<(), String> {
    let min = match key {
        "down-after-milliseconds" => 10,
        "failover-timeout" => 100,
        "crash-grace-milliseconds" | "master-reboot-down-after-period" => 0,
        _ => return Ok(()),
    };
    check_range(ms, min, DAY_MS)
}

fn check_range(ms: u64, min: u64, max: u64) -> Result<(), String> {
    match (min..=max).contains(&ms) {
        true => Ok(()),
        false => Err(format!("{ms} is out of range; give milliseconds from {min} to {max}")),
    }
}

fn between(refuse: &mut impl FnMut(&str, String), field: &str, value: u64, min: u64, max: u64) {
    if let Err(message) = check_range(value, min, max) {
        refuse(field, message);
    }
}

fn timing(config: &SentinelConfig, errors: &mut Vec<ConfigError>) {
    let mut refuse = |key: &str, message: String| errors.push(ConfigError::key(key, message));
    let raft = &config.raft;
    between(&mut refuse, "raft.heartbeat-milliseconds", raft.heartbeat_milliseconds, 5, 60_000);
    between(&mut refuse, "raft.election-milliseconds-min", raft.election_milliseconds_min, 20, 600_000);
    between(&mut refuse, "raft.election-milliseconds-max", raft.election_milliseconds_max, 20, 600_000);
    if raft.election_milliseconds_min < raft.heartbeat_milliseconds.saturating_mul(3) {
        refuse(
            "raft.election-milliseconds-min",
            format!(
                "{} is too close to the heartbeat interval of {} ms: a single late message would start an \
                 election; give at least three heartbeats",
                raft.election_milliseconds_min, raft.heartbeat_milliseconds
            ),
        );
    }
    if raft.election_milliseconds_max <= raft.election_milliseconds_min {
        refuse(
            "raft.election-milliseconds-max",
            "must be above election-milliseconds-min to avoid repeated split votes; twice the minimum is usual".to_owned(),
        );
    }
    between(&mut refuse, "lease-milliseconds", config.lease_milliseconds, 100, 60_000);
    if let Some(message) = config.zone().and_then(policy::zone_error) {
        refuse("availability-zone", message);
    }
    if config.blast_radius_percent > 100 {
        refuse(
            "blast-radius-percent",
            format!("{} is out of range: use 1 to 100, or 0 to disable", config.blast_radius_percent),
        );
    }
}

/// A minimal check that a request can be built from `url`: scheme, host and numeric port.
pub(super) fn is_http_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")) else {
        return false;
    };
    if url.len() > 2048 || !url.bytes().all(|b| b.is_ascii_graphic()) {
        return false;
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or("");
    let host_port = authority.rsplit('@').next().unwrap_or("");
    let (host, port) = match host_port.strip_prefix('[') {
        Some(inner) => match inner.split_once(']') {
            Some((host, rest)) => (host, rest.strip_prefix(':')),
            None => return false,
        },
        None => match host_port.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (host_port, None),
        },
    };
    !host.is_empty() && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port != 0))
}
