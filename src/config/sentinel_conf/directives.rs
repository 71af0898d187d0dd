//! Parses `sentinel.conf` line by line. Each directive is imported, skipped with a reason, or rejected; none
//! is dropped silently.
//!
//! Checks that span several lines run after the whole file is read.

use super::{ConfParser, Group};
use crate::config::bind::Bind;
use crate::config::{ConfigError, Secret};
use crate::model::Address;

const FOREGROUND_REASON: &str = "Vedette runs in the foreground and logs to stderr; use systemd or a shell to daemonize it or redirect \
     the log";
const STATE: &str =
    "runtime state written by Redis Sentinel; Vedette rediscovers it and replicates it among the sentinels";

/// Directives that do not apply to Vedette, with the reason.
const SKIPPED_DIRECTIVES: &[(&[&str], &str)] = &[
    (
        &[
            "daemonize",
            "pidfile",
            "logfile",
            "supervised",
            "syslog-enabled",
            "syslog-ident",
            "syslog-facility",
        ],
        FOREGROUND_REASON,
    ),
    (&["loglevel"], "use --log-level"),
    (
        &["timeout", "tcp-keepalive", "tcp-backlog", "maxclients", "acllog-max-len", "always-show-logo"],
        "limits of the sentinel port are fixed",
    ),
    (
        &["set-proc-title", "proc-title-template", "latency-tracking", "latency-tracking-info-percentiles"],
        "not used",
    ),
];

/// Global `sentinel` directives that have the same name in `sentinel.yaml`.
const FLEET_KEYS: &[&str] =
    &["announce-ip", "announce-port", "resolve-hostnames", "announce-hostnames", "deny-scripts-reconfig"];
const TLS_KEYS: &[&str] = &[
    "tls-port",
    "tls-cert-file",
    "tls-key-file",
    "tls-ca-cert-file",
    "tls-auth-clients",
    "tls-replication",
    "tls-verify-name",
];
/// `sentinel KEY group value`.
const GROUP_KEYS: &[&str] = &[
    "down-after-milliseconds",
    "failover-timeout",
    "parallel-syncs",
    "notification-script",
    "client-reconfig-script",
    "master-reboot-down-after-period",
];

const SCRIPT_ONCE: &str = "it runs once for the whole fleet, on the leader, whereas Redis Sentinel runs it on every sentinel; a \
     script that changes its own machine (a virtual IP, a local HAProxy file) needs another approach: see \
     Scripts in docs/drop-in.md";

impl ConfParser {
    pub(super) fn refuse(&mut self, key: &str, message: impl Into<String>) {
        let (at, key) = (Some((self.line, 1)), key.to_owned());
        self.errors.push(ConfigError { at, key, message: message.into() });
    }

    fn skip(&mut self, key: &str, reason: &str) {
        self.left_out.push(format!("line {}: {key}: {reason}", self.line));
    }

    pub(super) fn directive(&mut self, mut args: Vec<String>) {
        let name = args.remove(0).to_ascii_lowercase();
        let one = |args: &[String]| args.first().cloned().unwrap_or_default();
        match name.as_str() {
            "sentinel" if !args.is_empty() => self.sentinel(args),
            "port" => self.port = Some(one(&args)),
            "dir" => self.dir = Some(one(&args)),
            "protected-mode" => {
                self.protected = one(&args).eq_ignore_ascii_case("yes");
            }
            "bind" => self.bind = Some(Bind(args)),
            // Probably an unset shell variable in the script that wrote the file. Reject it so that a mistake
            // cannot disable authentication.
            "requirepass" | "aclfile" if args.is_empty() => {
                self.refuse(&name, "there is no value; use \"\" to leave it unset");
            }
            "requirepass" if !one(&args).is_empty() => {
                self.secrets.requirepass = Some(Secret::new(one(&args)));
            }
            "requirepass" => {}
            "user" if args.len() >= 2 || (args.len() == 1 && !args[0].is_empty()) => {
                self.users.push(hash_passwords(&args));
            }
            "aclfile" => {
                if !one(&args).is_empty() {
                    self.keys.push(("aclfile", one(&args)));
                }
            }
            key if TLS_KEYS.contains(&key) => {
                let known = TLS_KEYS.iter().find(|known| **known == key);
                self.keys.extend(known.map(|known| (*known, one(&args))));
            }
            "include" => {
                self.refuse(
                    &name,
                    "other files are not read: replace this line with the contents of the included file",
                );
            }
            key => match SKIPPED_DIRECTIVES.iter().find(|(names, _)| names.contains(&key)) {
                Some((_, reason)) => self.skip(key, reason),
                None => self.refuse(
                    key,
                    "unknown directive; remove the line, and see the sentinel.yaml shipped with Vedette \
                     for the supported settings",
                ),
            },
        }
    }

    fn sentinel(&mut self, args: Vec<String>) {
        let name = args[0].to_ascii_lowercase();
        let rest: Vec<&str> = args[1..].iter().map(String::as_str).collect();
        match (name.as_str(), rest.as_slice()) {
            ("monitor", [group, host, port, quorum]) => {
                let (Some(address), Ok(quorum)) = (address(host, port), quorum.parse()) else {
                    return self.refuse("sentinel monitor", "expected: monitor name host port quorum");
                };
                let group = self.group(group);
                (group.address, group.quorum) = (Some(address), quorum);
            }
            // The list may include the old master, which Redis Sentinel makes a replica when it returns.
            ("known-replica" | "known-slave", [group, host, port]) => match address(host, port) {
                Some(address) => {
                    let line = self.line;
                    self.group(group).replicas.push((line, address));
                }
                None => self.refuse(&format!("sentinel {name}"), format!("expected: {name} group host port")),
            },
            ("auth-pass", [group, password]) => {
                let (group, password) = ((*group).to_owned(), Secret::new((*password).to_owned()));
                self.secrets.masters.insert(group, (None, password));
            }
            ("auth-user", [group, user]) => self.group(group).user = Some((*user).to_owned()),
            ("rename-command", [group, old, new]) => {
                let renames = &mut self.group(group).renames;
                if renames.take(old, new).is_none() {
                    self.refuse(
                        "sentinel rename-command",
                        "expected: rename-command name command new-name, both names without spaces",
                    );
                }
            }
            ("primary-reboot-down-after-period", [group, value]) => {
                let setting = ("master-reboot-down-after-period", (*value).to_owned());
                self.group(group).keys.push(setting);
            }
            ("sentinel-pass", [password]) => {
                let password = (!password.is_empty()).then(|| Secret::new((*password).to_owned()));
                self.secrets.sentinel_pass = password;
            }
            ("sentinel-user", [user]) => self.keys.push(("sentinel-user", (*user).to_owned())),
            (
                "myid" | "current-epoch" | "config-epoch" | "leader-epoch" | "known-sentinel"
                | "state-config-file",
                _,
            ) => self.skip(&format!("sentinel {name}"), STATE),
            (key, [value]) if FLEET_KEYS.contains(&key) => {
                let known = FLEET_KEYS.iter().find(|known| **known == key);
                self.keys.extend(known.map(|known| (*known, (*value).to_owned())));
            }
            (key, [group, value]) if GROUP_KEYS.contains(&key) => {
                if key == "client-reconfig-script" {
                    self.notes.push(format!("line {}: {key}: {SCRIPT_ONCE}", self.line));
                }
                if let Some(known) = GROUP_KEYS.iter().find(|known| **known == key) {
                    self.group(group).keys.push((known, (*value).to_owned()));
                }
            }
            _ => self.refuse(&format!("sentinel {name}"), "unknown directive or wrong number of arguments"),
        }
    }

    fn group(&mut self, name: &str) -> &mut Group {
        let at = self.groups.iter().position(|(known, _)| known == name).unwrap_or_else(|| {
            self.groups.push((name.to_owned(), Group::default()));
            self.groups.len() - 1
        });
        &mut self.groups[at].1
    }
}

fn address(host: &str, port: &str) -> Option<Address> {
    Address::new(host, port.parse().ok()?).to_string().parse().ok()
}

/// Formats a user line with its passwords replaced by SHA-256 hashes, so that the output has no cleartext
/// password.
fn hash_passwords(args: &[String]) -> String {
    use sha2::{Digest, Sha256};
    let hash = |password: &str| hex::encode(Sha256::digest(password.as_bytes()));
    let rules = args.iter().enumerate().map(|(at, word)| match word.as_bytes().first() {
        // The first argument is the user name.
        Some(b'>') if at > 0 => format!("#{}", hash(&word[1..])),
        Some(b'<') if at > 0 => format!("!{}", hash(&word[1..])),
        _ => word.clone(),
    });
    rules.collect::<Vec<_>>().join(" ")
}
