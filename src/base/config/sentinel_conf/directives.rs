//! Parses `sentinel.conf` line by line. Each directive is imported, skipped with a reason, or rejected; none
//! is dropped silently.
//!
//! Checks that span several lines run after the whole file is read.

use super::{ConfParser, Group};
use crate::base::config::bind::Bind;
use crate::base::config::server::directives::is_secret;
use crate::base::config::{ConfigError, Secret, conf_line, secret_warnings};
use crate::base::model::Address;
use crate::base::stdx::byte_text;

const STATE: &str =
    "runtime state written by Redis Sentinel; Vedette rediscovers it and replicates it among the sentinels";

/// Global `sentinel` directives that have the same name in `sentinel.yaml`.
pub(super) const FLEET_KEYS: &[&str] =
    &["announce-ip", "announce-port", "resolve-hostnames", "announce-hostnames", "deny-scripts-reconfig"];
/// `sentinel KEY group value`.
pub(super) const GROUP_KEYS: &[&str] = &[
    "down-after-milliseconds",
    "failover-timeout",
    "parallel-syncs",
    "notification-script",
    "client-reconfig-script",
    "master-reboot-down-after-period",
];

const SCRIPT_ONCE: &str = "it runs once for the whole fleet, on the leader, whereas Redis Sentinel runs it on every sentinel; a \
     script that changes its own machine (a virtual IP, a local HAProxy file) needs another approach: see \
     Scripts in docs/reference/sentinel-compatibility.md";

impl ConfParser {
    pub(super) fn refuse(&mut self, key: &str, message: impl Into<String>) {
        let (at, key) = (Some((self.line, 1)), key.to_owned());
        let message = match &self.included {
            Some((file, line)) => format!("{} (in {file} line {line})", message.into()),
            None => message.into(),
        };
        self.errors.push(ConfigError { at, key, message });
    }

    fn place(&self) -> String {
        match &self.included {
            Some((file, line)) => format!("{file} line {line}"),
            None => format!("line {}", self.line),
        }
    }

    pub(super) fn skip(&mut self, key: &str, reason: &str) {
        self.left_out.push(format!("{}: {key}: {reason}", self.place()));
    }

    /// Sets a top-level key of the YAML. As in Redis, a repeated directive overrides the earlier one.
    pub(super) fn set_key(&mut self, key: &'static str, value: Option<&str>) {
        self.keys.retain(|(known, _)| *known != key);
        self.keys.extend(value.map(|value| (key, value.to_owned())));
    }

    pub(super) fn directive(&mut self, mut args: Vec<String>) {
        let name = args.remove(0).to_ascii_lowercase();
        if !is_utf8_except_passwords(&name, &args) {
            return self.refuse(&name, conf_line::NOT_UTF8);
        }
        let key = args.first().filter(|_| name == "sentinel").unwrap_or(&name).to_ascii_lowercase();
        let place = self.place();
        self.places.insert(key, place);
        let one = |args: &[String]| args.first().cloned().unwrap_or_default();
        match name.as_str() {
            "sentinel" if !args.is_empty() => self.sentinel(args),
            // The same as the `--sentinel` flag.
            "sentinel" => {}
            "port" => self.port = Some(one(&args)),
            "dir" => self.dir = Some(one(&args)),
            "protected-mode" => {
                self.protected = one(&args).eq_ignore_ascii_case("yes");
                if !self.protected && !one(&args).eq_ignore_ascii_case("no") {
                    self.skip(&name, "the value is neither yes nor no, so protected mode is off");
                }
            }
            "bind" => {
                self.bind = Some(if args.len() == 1 { Bind::from(args[0].as_str()) } else { Bind(args) })
            }
            // Probably an unset shell variable in the script that wrote the file. Reject it so that a mistake
            // cannot disable authentication.
            "requirepass" | "requirepass-file" | "aclfile" if args.is_empty() => {
                self.refuse(&name, "there is no value; use \"\" to leave it unset");
            }
            "requirepass" if !one(&args).is_empty() => {
                self.secrets.requirepass = Some(Secret::new(one(&args)));
                if args.len() > 1 {
                    self.skip(&name, "only the first word is the password; quote one that has spaces");
                }
            }
            "requirepass" => self.secrets.requirepass = None,
            "user" if args.len() >= 2 || (args.len() == 1 && !args[0].is_empty()) => {
                // Later checks see only the hashes.
                let subject = format!("{}: user: a password", self.place());
                self.notes.extend(secret_warnings::of_user(&subject, args.iter().map(String::as_str)));
                self.users.push(hash_passwords(&args));
            }
            "user" => self.refuse(&name, "expected a name and rules"),
            _ => self.server_directive(&name, &args),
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
            ("auth-user", [group, user]) => {
                self.group(group).user = (!user.is_empty()).then(|| (*user).to_owned());
            }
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
            ("sentinel-user", [user]) => self.set_key("sentinel-user", Some(user)),
            ("announce-port", ["0"]) => self.set_key("announce-port", None),
            ("known-sentinel", [_, host, port, ..]) => {
                self.known_sentinels.extend(address(host, port));
                self.skip("sentinel known-sentinel", STATE);
            }
            (
                "myid" | "current-epoch" | "config-epoch" | "leader-epoch" | "known-sentinel"
                | "state-config-file",
                _,
            ) => self.skip(&format!("sentinel {name}"), STATE),
            (key, [value]) if FLEET_KEYS.contains(&key) => {
                if let Some(known) = FLEET_KEYS.iter().find(|known| **known == key) {
                    self.set_key(known, Some(value));
                }
            }
            (key, [group, value]) if GROUP_KEYS.contains(&key) => {
                if key == "client-reconfig-script" {
                    self.notes.push(format!("{}: {key}: {SCRIPT_ONCE}", self.place()));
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
    // The first argument is the user name.
    let rules = args.iter().enumerate().map(|(at, word)| {
        conf_line::hashed_password_rule(word).filter(|_| at > 0).unwrap_or_else(|| word.clone())
    });
    rules.collect::<Vec<_>>().join(" ")
}

/// Everything but passwords is written to YAML, which must be UTF-8.
fn is_utf8_except_passwords(name: &str, args: &[String]) -> bool {
    let is_password = |at: usize| match name {
        "sentinel" => at + 1 == args.len() && args[0].to_ascii_lowercase().ends_with("-pass"),
        "user" => at > 0 && args[at].starts_with(['>', '<']),
        name => is_secret(name.as_bytes()),
    };
    args.iter().enumerate().all(|(at, word)| byte_text::is_plain(word) || is_password(at))
}
