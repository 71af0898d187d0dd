//! Checks for errors that prevent a sentinel from starting although its file is well formed. Both `vedette
//! check` and startup run them, so that the two agree.

use crate::config::ConfigError;
use crate::config::bind::Bind;
use crate::config::sentinel::SentinelConfig;
use crate::daemon::sentinel;
use std::net::ToSocketAddrs;

pub(in crate::cli) fn errors(config: &SentinelConfig) -> Vec<ConfigError> {
    let mut found = sentinel::check_users(config);
    let http = config.http.as_ref().map(|http| Bind::from(http.host.as_str()));
    for (key, bind) in [("bind", Some(&config.bind)), ("http", http.as_ref())] {
        let names = bind.into_iter().flat_map(Bind::names);
        found.extend(names.filter(|name| is_unknown(name)).map(|name| {
            let message =
                format!("cannot resolve the name '{name}'; correct it, or use an address such as 127.0.0.1");
            ConfigError::key(key, message)
        }));
    }
    found
}

/// Whether the name definitely does not resolve. A temporary resolver failure, as early in boot, does not
/// count because a restart may succeed.
fn is_unknown(name: &str) -> bool {
    (name, 0).to_socket_addrs().is_err_and(|error| {
        // Resolver errors have no `ErrorKind`, only a message.
        error.raw_os_error().is_none() && !error.to_string().contains("Temporary failure")
    })
}
