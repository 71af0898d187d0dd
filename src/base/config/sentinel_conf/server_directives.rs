//! The general server directives in a `sentinel.conf`. Redis Sentinel is a mode of the server, so it accepts
//! them all. Those for TLS and users take effect. The others are skipped with a reason, unless that would
//! weaken security.

use super::{ConfParser, Files};
use crate::base::config::server::directives;
use crate::base::config::{hooks, spelling};
use std::path::Path;

const FOREGROUND_REASON: &str = "Vedette runs in the foreground and logs to stderr; use systemd or a shell to \
                                 daemonize it or redirect the log";

/// Directives that affect Redis Sentinel but not Vedette, with the reason.
const SKIPPED: &[(&[&str], &str)] = &[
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
    (&["log-format"], "use --log-format"),
    (
        &["timeout", "tcp-keepalive", "tcp-backlog", "maxclients", "acllog-max-len", "always-show-logo"],
        "limits of the sentinel port are fixed",
    ),
    (&["unixsocket", "unixsocketperm", "unixsocketgroup"], "a sentinel listens on TCP only"),
    (&["bind-source-addr"], "the system chooses the source address"),
    (&["masterauth", "masteruser"], "a sentinel logs in with `sentinel auth-pass` and `sentinel auth-user`"),
    (&["tls-key-file-pass", "tls-client-key-file-pass"], "keys must be stored unencrypted"),
];

/// Directives that name a file and have the same name in `sentinel.yaml`.
const FILE_KEYS: [&str; 8] = [
    "aclfile",
    "requirepass-file",
    "requirepass-extra-file",
    "tls-cert-file",
    "tls-key-file",
    "tls-client-cert-file",
    "tls-client-key-file",
    "tls-ca-cert-file",
];
/// Directives that have the same name in `sentinel.yaml`, and whose values are keywords or numbers.
pub(super) const KEYWORD_KEYS: [&str; 6] = [
    "tls-port",
    "tls-allow-plaintext",
    "tls-auth-clients",
    "tls-replication",
    "tls-verify-name",
    "tls-prefer-server-ciphers",
];
const LIST_KEYS: [&str; 3] = ["tls-protocols", "tls-ciphers", "tls-ciphersuites"];

impl ConfParser {
    pub(super) fn server_directive(&mut self, name: &str, args: &[String]) {
        let Some(row) = directives::find(name) else {
            let remedy = spelling::directive_hint(name).unwrap_or_else(|| {
                "remove the line, and see docs/reference/configuration.md for the supported settings"
                    .to_owned()
            });
            return self.refuse(&name.escape_debug().to_string(), format!("unknown directive; {remedy}"));
        };
        let first = args.first().map_or("", String::as_str);
        let given = Some(first).filter(|value| !value.is_empty());
        match row.name {
            key if FILE_KEYS.contains(&key) => self.set_key(key, given),
            key if KEYWORD_KEYS.contains(&key) => self.set_key(key, Some(&first.to_ascii_lowercase())),
            key if LIST_KEYS.contains(&key) => self.set_key(key, Some(&args.join(" "))),
            "tls-ca-cert-dir" => self.ca_dir = given.map(str::to_owned),
            "acl-pubsub-default" => self.channels_open = first.eq_ignore_ascii_case("allchannels"),
            "tls-auth-clients-user" if !first.eq_ignore_ascii_case("off") => self.refuse(
                name,
                "clients would get the rights of the default user instead of those of their certificate's \
                 user; remove the line and have them send AUTH",
            ),
            "rename-command" => self.refuse(
                name,
                "the commands of a sentinel cannot be renamed; remove the line and deny the command in a \
                 `user` line instead",
            ),
            key => {
                let reason = SKIPPED.iter().find(|(names, _)| names.contains(&key));
                self.skip(name, reason.map_or("has no effect on a sentinel", |(_, reason)| *reason));
            }
        }
    }

    /// Resolves relative paths once `dir` is known. Redis Sentinel makes that its working directory.
    pub(super) fn resolve_paths(&mut self, files: &Files<'_>) {
        if let Some(ca_dir) = self.ca_dir.take() {
            if self.keys.iter().any(|(key, _)| *key == "tls-ca-cert-file") {
                self.left_out.push(
                    "tls-ca-cert-dir: tls-ca-cert-file is used instead; put all CAs into one of the two"
                        .into(),
                );
            } else {
                // The key accepts a directory too.
                self.set_key("tls-ca-cert-file", Some(&ca_dir));
            }
        }
        let dir = Path::new(self.dir.as_deref().unwrap_or("."));
        for (_, path) in self.keys.iter_mut().filter(|(key, _)| FILE_KEYS.contains(key)) {
            *path = (files.locate)(dir, Path::new(path.as_str())).display().to_string();
        }
        let dir = files.working_dir.join(dir);
        let settings = self.groups.iter_mut().flat_map(|(_, group)| &mut group.keys);
        for (_, path) in settings.filter(|(key, _)| key.ends_with("-script")) {
            *path = hooks::script_path(&dir, path);
        }
    }

    /// Applies `acl-pubsub-default allchannels` by writing it into each user's rules.
    pub(super) fn open_channels(&mut self) {
        if !self.channels_open {
            return;
        }
        for user in &mut self.users {
            let (name, rules) = user.split_once(' ').unwrap_or((user.as_str(), ""));
            *user = format!("{name} allchannels {rules}");
        }
        self.notes.push(
            "acl-pubsub-default: applies to `user` lines only; give allchannels to users from an aclfile or \
             ACL SETUSER"
                .to_owned(),
        );
    }
}
