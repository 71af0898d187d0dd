//! What no start of a sentinel gets over although its file is well formed. `vedette check` says it, and a start
//! before it begins, so that neither calls good what the other refuses.

use crate::config::ConfigError;
use crate::config::bind::Bind;
use crate::config::sentinel::SentinelConfig;
use crate::daemon::sentinel_loop;
use std::net::ToSocketAddrs;

pub(super) fn complaints(config: &SentinelConfig) -> Vec<ConfigError> {
    let mut found = sentinel_loop::check_users(config);
    let http = config.http.as_ref().map(|http| Bind::from(http.host.as_str()));
    for (key, bind) in [("bind", Some(&config.bind)), ("http", http.as_ref())] {
        let names = bind.into_iter().flat_map(Bind::names);
        found.extend(names.filter(|name| is_unknown(name)).map(|name| {
            let message = format!(
                "no address is known for the name '{name}'; correct it, or give an address, as 127.0.0.1"
            );
            ConfigError::key(key, message)
        }));
    }
    found
}

/// Nobody has heard of this name. Where nobody can be asked, as early in a boot, another start may go better.
fn is_unknown(name: &str) -> bool {
    (name, 0).to_socket_addrs().is_err_and(|error| {
        // The resolver's errors have no kind, only words.
        error.raw_os_error().is_none() && !error.to_string().contains("Temporary failure")
    })
}
