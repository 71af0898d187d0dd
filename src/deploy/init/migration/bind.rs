//! The listen addresses of each host, derived from those of one old host.

use crate::base::config::bind::Bind;
use crate::deploy::init::topology::PlannedHost;

/// A daemon that listened on single addresses must not become reachable on all.
pub(super) struct Listeners {
    /// The old file's wildcards. Without any, each daemon listens on its own host.
    wildcards: Vec<String>,
    /// Addresses that mean nothing on the other hosts.
    left_out: Vec<String>,
}

impl Listeners {
    pub(super) fn new(old: &Bind, hosts: &[PlannedHost]) -> Result<Self, &'static str> {
        if old.is_loopback() {
            return Err(
                "bind has only loopback addresses, so no other host reaches it; name the file that is in use",
            );
        }
        let is_wildcard = |word: &String| Bind::from(word.as_str()).only().is_none();
        let (wildcards, mut left_out): (Vec<_>, Vec<_>) = old.0.iter().cloned().partition(is_wildcard);
        left_out.retain(|word| {
            let is_host = hosts.iter().any(|host| host.host.as_str() == word.trim_start_matches('-'));
            !is_host && !Bind::from(word.as_str()).is_loopback()
        });
        Ok(Listeners { wildcards, left_out })
    }

    /// The value of `bind`.
    pub(super) fn on(&self, host: &str) -> String {
        if self.wildcards.is_empty() { format!("{host} 127.0.0.1 -::1") } else { self.wildcards.join(" ") }
    }

    /// The reason to report for `bind`, if a part of it is left out.
    pub(super) fn reason(&self) -> Option<String> {
        let addresses = self.left_out.join(", ");
        (!addresses.is_empty() && self.wildcards.is_empty()).then(|| {
            format!("{addresses} is not in --hosts; each daemon listens on its own host and on loopback")
        })
    }
}
