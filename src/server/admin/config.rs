//! CONFIG: reads and changes the entries of `base::config::server::DIRECTIVES`. A change to several directives is
//! atomic.

use crate::base::config::server::{DIRECTIVES, Reader, ServerConfig, directives};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::stdx::{byte_text, glob};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;

/// The current configuration and its proposed replacement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'a> {
    pub old: &'a ServerConfig,
    pub new: &'a ServerConfig,
    pub is_replica: bool,
}

/// Transforms the text of the configuration file.
pub(crate) type Edit<'a> = dyn Fn(&str, &Reader<'_>) -> Result<String, String> + 'a;

/// Applies the settings that live outside the server core: ports, certificates, the process and the
/// configuration file. It is called synchronously instead of through an action, because the reply must report
/// the outcome, even inside a transaction.
pub(crate) trait ConfigApplier: Send + Sync {
    /// Applies the external part of a change. On failure, changes nothing and returns the rejected directive
    /// and the reason.
    fn adjust(&self, change: &Change<'_>) -> Result<(), (&'static str, String)>;

    /// Claims the AOF before it is written while AOF is disabled. Fails if another server owns the file.
    fn claim_log(&self, config: &ServerConfig) -> Result<(), String>;

    /// Replaces the file's text atomically. On error the file is unchanged.
    fn edit_file(&self, edit: &Edit<'_>) -> Result<(), String>;

    /// Reads the certificates and keys again, unless [`Self::adjust`] will, because the change has other TLS settings.
    fn reload_certificates(&self, _change: &Change<'_>) -> Result<(), String> {
        Ok(())
    }

    /// The password that a start would now read from this file. `None` if that is not known.
    fn read_password_file(&self, _path: &std::path::Path) -> Option<String> {
        None
    }
}

/// Directives without a value to show.
const NOT_SHOWN: [&str; 3] = ["user", "rename-command", "loadmodule"];

/// As in Redis, setting one of these reads the files at once, even if the path is the same.
const TLS_FILES: [&str; 6] = [
    "tls-cert-file",
    "tls-key-file",
    "tls-client-cert-file",
    "tls-client-key-file",
    "tls-ca-cert-file",
    "tls-ca-cert-dir",
];

pub(crate) fn get(config: &ServerConfig, patterns: &[&[u8]], out: &mut Writer<'_>) {
    let patterns: Vec<Vec<u8>> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let matches = |name: &str| patterns.iter().any(|pattern| glob::matches(pattern, name.as_bytes()));
    let is_named = |name: &str| patterns.iter().any(|pattern| pattern == name.as_bytes());
    // Exporters redact the output of `CONFIG GET *` by name, and older ones know only `masterauth`.
    let is_unlisted = |name: &str| {
        matches!(name, "primaryauth" | "primaryuser") && !config.compatibility.has_latest_forms()
    };
    let mut found = Vec::new();
    let has_wildcard = patterns.iter().flatten().any(|byte| b"*?[\\".contains(byte));
    let candidates =
        DIRECTIVES.iter().filter(|row| has_wildcard || is_named(row.name) || row.alias.is_some_and(is_named));
    for row in candidates.filter(|row| !NOT_SHOWN.contains(&row.name)) {
        let names = [Some(row.name), row.alias];
        let is_shown =
            |name: &str| is_named(name) || (matches(name) && !row.is_hidden() && !is_unlisted(name));
        found.extend(names.into_iter().flatten().filter(|name| is_shown(name)).map(|name| (name, row)));
    }
    out.map(found.len());
    for (name, row) in found {
        out.bulk(name.as_bytes());
        out.bulk(&byte_text::decode(&(row.get)(config)));
    }
}

/// Checks a CONFIG SET, applies its external part, and returns the configuration to install.
pub(crate) fn prepare(
    cx: &mut Context,
    applier: Option<&dyn ConfigApplier>,
    is_replica: bool,
    needs_aof: bool,
    pairs: &[&[u8]],
) -> Result<ServerConfig, CommandError> {
    let failed = |name: &str, reason: &str| {
        CommandError::Text(format!(
            "ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
        ))
    };
    let mut next = cx.config.clone();
    let mut seen: Vec<&str> = Vec::new();
    for pair in pairs.as_chunks::<2>().0 {
        let name = String::from_utf8_lossy(pair[0]);
        let fail = |reason: &str| failed(&name, reason);
        let row = directives::find(&name).ok_or_else(|| {
            CommandError::Text(format!("ERR Unknown option or number of arguments for CONFIG SET - '{name}'"))
        })?;
        if matches!(row.name, "dir" | "dbfilename") {
            return Err(fail("can't set protected config"));
        }
        if !row.at_runtime {
            return Err(fail("can't set immutable config"));
        }
        if seen.contains(&row.name) {
            return Err(fail("duplicate parameter"));
        }
        seen.push(row.name);
        let value = byte_text::encode(pair[1]);
        // Spaces around a password are part of it.
        let values = if directives::is_secret(pair[0]) {
            vec![value]
        } else {
            directives::split_value(row.name, &value)
        };
        row.apply(&mut next, &values).map_err(|reason| fail(&reason))?;
    }
    next.check_cluster_mode().map_err(|(name, reason)| failed(name, reason))?;
    if cx.config.aof.enabled && !next.aof.enabled && needs_aof {
        let reason =
            "the group's durability is sync-disk; lower it first with SENTINEL SET NAME durability sync";
        return Err(failed("appendonly", reason));
    }
    if let Some(applier) = applier {
        let change = Change { old: &cx.config, new: &next, is_replica };
        if let Some(name) = seen.iter().find(|name| TLS_FILES.contains(name)) {
            applier.reload_certificates(&change).map_err(|reason| failed(name, &reason))?;
        }
        applier.adjust(&change).map_err(|(name, reason)| failed(name, &reason))?;
    }
    let known = cx.config.warnings();
    for warning in next.warnings().into_iter().filter(|warning| !known.contains(warning)) {
        cx.log(Level::Warning, warning);
    }
    Ok(next)
}

/// Installs a configuration in the context, and returns the old one.
pub(crate) fn install(cx: &mut Context, next: ServerConfig) -> ServerConfig {
    let old = std::mem::replace(&mut cx.config, next);
    let config = &cx.config;
    // Only on a change: an ACL file or ACL SETUSER may have changed or removed the default user's
    // password.
    if config.requirepass != old.requirepass {
        let password = config.requirepass.as_ref().map(|secret| secret.expose_bytes());
        cx.hub.auth.set_password(password.as_deref());
    }
    cx.hub.availability_zone.clone_from(&config.stock.availability_zone);
    cx.hub.settings.protected_mode = config.protected_mode;
    cx.hub.settings.clients_max = config.clients_max;
    cx.hub.settings.output_bytes_max = config.output_bytes_max();
    cx.hub.settings.output_soft = config.output_soft();
    cx.hub.auth.acl.channels_open = config.stock.channels_open;
    cx.hub.auth.acl.cluster_user = config.cluster_user();
    cx.hub.auth.acl.log.entries_max = config.stock.acl_log_max;
    cx.hub.auth.acl.log.entries.truncate(config.stock.acl_log_max);
    cx.hub.tracking.keys_max = config.tracking_keys_max;
    if !config.latency.tracking {
        cx.metrics.drop_histograms();
    }
    old
}

#[rustfmt::skip]
pub(crate) const SUBCOMMANDS: &[Command] = &[
    Command::new("config|get", AtLeast(3), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Returns the directives that match the glob patterns, with their values.")
        .docs(DocGroup::Server, "2.0.0", "O(N)").args("parameter(parameter)...")
        .history(&[("7.0.0", "Several patterns.")]),
    Command::new("config|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "5.0.0", "O(1)"),
    Command::new("config|resetstat", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Resets the counters of INFO and the latency histograms.")
        .docs(DocGroup::Server, "2.0.0", "O(1)"),
    Command::new("config|rewrite", Exactly(2), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Writes the current settings to the configuration file.")
        .docs(DocGroup::Server, "2.8.0", "O(1)"),
    Command::new("config|set", AtLeast(4), ADMIN | NO_SCRIPT | LOADING | STALE,
        "Changes directives. If one value is invalid, none is changed.")
        .docs(DocGroup::Server, "2.0.0", "O(N)").args("parameter_value(parameter value)...")
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .history(&[("7.0.0", "Several directives.")]),
];

#[rustfmt::skip]
pub(crate) const CONFIG: Command =
    Command::new("config", AtLeast(2), ADMIN | NO_SCRIPT | LOADING | STALE, "Reads and changes directives.")
        .docs(DocGroup::Server, "2.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);
