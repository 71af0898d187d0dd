//! Adapts a sentinel's configuration to observe mode, so that the file of a running Redis Sentinel, or the file
//! that is meant for production, can be used unchanged.

use super::bind::Bind;
use super::hooks::HooksConfig;
use super::sentinel::{PeerConfig, SentinelConfig};
use crate::base::model::Address;

/// A lone observer listens this far above the port of the Redis Sentinel whose file it reads.
const PORT_OFFSET: u16 = 1000;
const LOOPBACK: &str = "127.0.0.1";

/// Removes everything that acts on the outside world, except webhooks. Without a membership, the observer
/// forms a fleet of one.
pub(super) fn restrict(config: &mut SentinelConfig) {
    // A later start without observe mode must not inherit this log.
    config.dir.push("observe");
    config.hooks = HooksConfig::default();
    config.deny_scripts_reconfig = true;
    config.drills.clear();
    config.clusters.clear();
    let is_alone = config.peers.is_empty() && !config.joins();
    for master in &mut config.masters {
        master.hooks = HooksConfig::default();
        (master.notification_script, master.client_reconfig_script) = (None, None);
        // Synchronous durability needs leases, which an observer does not grant.
        (master.durability, master.when_degraded) = Default::default();
        if is_alone {
            master.quorum = 1;
        }
    }
    // Discovery publishes on the masters' hello channel, which Redis Sentinel reads.
    config.bootstrap_expect = None;
    if is_alone {
        config.id = config.id.max(1);
        let port = if config.port == 0 { config.tls_port } else { config.port };
        config.peers = vec![PeerConfig { id: config.id, address: Address::new(LOOPBACK, port) }];
    }
}

/// Moves the listener of a `sentinel.conf` off the ports that Redis Sentinel occupies: to this sentinel's port in
/// `peers`, or else to a plaintext port on loopback.
pub(super) fn move_listener(config: &mut SentinelConfig) {
    (config.announce_ip, config.announce_port) = (None, None);
    (config.port, config.tls_port) = match config.own_peer().map(|own| own.address.port) {
        Some(port) if config.tls_peers => (0, port),
        Some(port) => (port, 0),
        None => {
            config.bind = Bind::from(LOOPBACK);
            config.tls_peers = false;
            let taken = config.port.max(config.tls_port);
            (taken.checked_add(PORT_OFFSET).unwrap_or_else(|| taken - PORT_OFFSET), 0)
        }
    };
}
