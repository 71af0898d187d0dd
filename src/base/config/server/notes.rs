//! What the log and `vedette check` say about a valid configuration: where the server behaves differently
//! from Redis, and which directives have no effect.

use super::directives::STRING_BYTES_MAX;
use super::{ServerConfig, ignored};
use crate::base::config::secret_warnings;
use crate::base::config::tls_rules::Versions;

const PINNING: &str = "use systemd's CPUAffinity or taskset";

/// Ignored directives whose absence an operator would notice, each with what happens instead or the remedy.
const CONSEQUENCES: &[(&str, &str)] = &[
    ("hash-seed", "replicas take their master's secret seed, so SCAN cursors already carry over"),
    ("server_cpulist", PINNING),
    ("bio_cpulist", PINNING),
    ("aof_rewrite_cpulist", PINNING),
    ("bgsave_cpulist", PINNING),
    ("syslog-enabled", "the log goes to logfile, or to stderr, where systemd collects it"),
    ("propagation-error-behavior", "a replica that cannot apply a command resyncs instead of exiting"),
    ("enable-protected-configs", "CONFIG SET never changes dir or dbfilename"),
    ("lua-enable-insecure-api", "the Lua sandbox stays as it is"),
    ("socket-mark-id", "match this server's traffic by user or cgroup instead"),
];

const NO_BIND: &str = "there is no bind directive, so the server listens on loopback only, whereas Redis and \
                       Valkey listen on all addresses; for remote clients add `bind * -::*` and a password, \
                       or add `bind 127.0.0.1 -::1` to silence this warning";

impl ServerConfig {
    /// Differences from a stock server with the same configuration that the operator should know.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings: Vec<String> = CONSEQUENCES
            .iter()
            .filter(|(name, _)| ignored::changed_value(self, name).is_some())
            .map(|(name, consequence)| format!("{name} has no effect: {consequence}"))
            .collect();
        warnings.extend_from_slice(self.environment.warnings());
        warnings.extend(secret_warnings::of_server(self).iter().map(ToString::to_string));
        let mut warn_if = |applies: bool, text: &str| warnings.extend(applies.then(|| text.to_owned()));
        warn_if(self.lacks_bind(), NO_BIND);
        warn_if(
            self.stock.daemonize,
            "daemonize yes is ignored: the server stays in the foreground; use a service manager, or & in a \
             shell, to run it in the background",
        );
        warn_if(
            self.stock.wants_writable_replica,
            "replica-read-only no has no effect: if this server becomes a replica, it refuses writes",
        );
        warn_if(
            self.stock.has_key_passphrase,
            "tls-key-file-pass and tls-client-key-file-pass have no effect: keys must be stored unencrypted",
        );
        warn_if(self.stock.log_format == "logfmt", "log-format logfmt has no effect: choose legacy or json");
        warn_if(
            self.proto_max_bulk_bytes == STRING_BYTES_MAX,
            "proto-max-bulk-len: longer strings than 4095mb are always refused",
        );
        warn_if(self.tls.allow_plaintext, crate::base::config::tls::PLAINTEXT_WARNING);
        warn_if(
            Versions::names_obsolete(&self.tls.protocols),
            "tls-protocols: versions before TLSv1.2 are never offered",
        );
        warn_if(
            self.tls_ca_cert_file.is_some() && self.tls.ca_dir.is_some(),
            "tls-ca-cert-dir has no effect because tls-ca-cert-file is set; put all CAs into one of the two",
        );
        warnings
    }

    /// Whether this configuration sets the directive, and it has no effect.
    pub(crate) fn ignores(&self, name: &str) -> bool {
        self.stock.ignored.contains_key(name)
    }

    /// One line that names the other directives without effect, if any is set.
    pub(crate) fn ignored_directives(&self) -> Option<String> {
        let has_warning = |name: &str| {
            CONSEQUENCES.iter().any(|(known, _)| *known == name)
                && ignored::changed_value(self, name).is_some()
        };
        let names: Vec<&str> = self.stock.ignored.keys().copied().filter(|name| !has_warning(name)).collect();
        (!names.is_empty()).then(|| format!("accepted without effect: {}", names.join(", ")))
    }

    /// Whether the configuration was probably written for a server that remote clients reach. With only a few
    /// flags and no password, a stock server's protected mode would refuse them too.
    fn lacks_bind(&self) -> bool {
        let uses_tcp = self.port != 0 || self.tls_port != 0 || self.unix.path.is_none();
        let has_login = self.requirepass.is_some()
            || self.requirepass_file.is_some()
            || self.aclfile.is_some()
            || !self.users.is_empty();
        !self.stock.has_bind && uses_tcp && (self.file.is_some() || has_login || !self.protected_mode)
    }
}
