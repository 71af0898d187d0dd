//! Checks for errors that prevent a sentinel from starting although its file is well formed. Both `vedette
//! check` and startup run them, so that the two agree.

use crate::base::config::ConfigError;
use crate::base::config::bind::Bind;
use crate::base::config::sentinel::SentinelConfig;
use crate::sentinel::io as sentinel;
use std::net::ToSocketAddrs;

pub(crate) fn errors(config: &SentinelConfig) -> Vec<ConfigError> {
    let mut found = sentinel::check_users(config);
    let conflict = sentinel::PasswordConflict::find(config).and_then(|conflict| conflict.refusal(config));
    found.extend(conflict.map(|why| ConfigError::key("requirepass", why)));
    let http = config.http.as_ref().map(|http| Bind::from(http.host.as_str()));
    found.extend(unknown_names("bind", &config.bind));
    found.extend(http.iter().flat_map(|http| unknown_names("http", http)));
    found
}

/// One error for each host name in `bind` that does not resolve.
pub(in crate::deploy) fn unknown_names(key: &str, bind: &Bind) -> Vec<ConfigError> {
    let error = |name: &str| {
        let message =
            format!("cannot resolve the name '{name}'; correct it, or use an address such as 127.0.0.1");
        ConfigError::key(key, message)
    };
    bind.names().filter(|name| is_unknown(name)).map(error).collect()
}

/// Whether the name definitely does not resolve. A temporary resolver failure, as early in boot, does not
/// count because a restart may succeed.
fn is_unknown(name: &str) -> bool {
    (name, 0).to_socket_addrs().is_err_and(|error| {
        // Resolver errors have no `ErrorKind`, only a message.
        error.raw_os_error().is_none() && !error.to_string().contains("Temporary failure")
    })
}
