//! CONFIG REWRITE: determines the effective configuration to persist. `base::config::server::rewrite` edits the
//! text, and the `ConfigApplier` replaces the file.

use super::config::ConfigApplier;
use crate::base::config::server::rewrite::quote_argument;
use crate::base::config::server::{Reader, ServerConfig};
use crate::base::session::acl::Acl;
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;
use crate::server::replication::Role;
use std::borrow::Cow;

/// Returns the ACL text that `config` produces, with and without its `user` lines.
fn acl_texts(config: &ServerConfig) -> Result<(String, String), String> {
    let mut acl = Acl::beginning_with_channels(config.stock.channels_open);
    acl.has_latest_forms = config.compatibility.has_latest_forms();
    let password = config.requirepass.as_ref().map(|secret| secret.expose_bytes());
    if password.is_some() {
        acl.set_default_password(password.as_deref());
    }
    let plain = acl.text();
    acl.define(config.users.iter().map(crate::base::config::Secret::expose))?;
    Ok((acl.text(), plain))
}

/// The effective configuration: `replicaof` reflects the current role, which can change at run time.
pub(crate) fn effective_config<'a>(cx: &'a Context, role: &Role) -> Cow<'a, ServerConfig> {
    let replicaof = match role {
        Role::Master => None,
        Role::Replica(upstream) => Some(&upstream.master),
        Role::Awaiting => return Cow::Borrowed(&cx.config),
    };
    if cx.config.replicaof.as_ref() == replicaof {
        return Cow::Borrowed(&cx.config);
    }
    Cow::Owned(ServerConfig { replicaof: replicaof.cloned(), ..cx.config.clone() })
}

fn rewritten_text(
    cx: &Context,
    config: &ServerConfig,
    text: &str,
    read: &Reader<'_>,
) -> Result<String, String> {
    // Use the effective password, wherever it was set.
    let mut from_file = ServerConfig::said_by(text, read);
    from_file.requirepass.clone_from(&config.requirepass);
    from_file.compatibility = config.compatibility;
    if config.environment.has_users() {
        from_file.users.clone_from(&config.users);
    }
    let acl = &cx.hub.auth.acl;
    let effective_acl = acl.text();
    let users: Option<Vec<String>> = match acl_texts(&from_file) {
        _ if config.aclfile.is_some() => None,
        Ok((text, _)) if text == effective_acl => None,
        _ if config.environment.has_users() => {
            return Err(
                "the users have changed, but VEDETTE_SERVER_USER would replace them at the next start; \
                            change that variable, or use an aclfile"
                    .to_owned(),
            );
        }
        known => {
            let plain = known.map_or_else(|_| String::new(), |(_, plain)| plain);
            let lines = effective_acl.lines().filter(|line| !plain.lines().any(|known| known == *line));
            Some(
                lines.map(|line| line.split(' ').map(quote_argument).collect::<Vec<_>>().join(" ")).collect(),
            )
        }
    };
    let new = config.rewrite(text, read, users.as_deref())?;
    // Check the result, because a user from an included file would now be defined twice.
    match acl_texts(&ServerConfig::said_by(&new, read)) {
        Err(reason) if users.is_some() => Err(format!("{reason}; keep users in one file")),
        _ => Ok(new),
    }
}

pub(crate) fn rewrite_config(
    cx: &mut Context,
    config: &ServerConfig,
    applier: &dyn ConfigApplier,
) -> Result<(), CommandError> {
    let edited = applier.edit_file(&|text: &str, read: &Reader<'_>| rewritten_text(cx, config, text, read));
    match edited {
        Ok(()) => {
            cx.log(Level::Info, "CONFIG REWRITE: the configuration file was updated");
            cx.actions.push(crate::server::Action::RoleConfigured(config.replicaof.clone()));
            Ok(())
        }
        Err(reason) => {
            cx.log(Level::Warning, format!("CONFIG REWRITE failed: {reason}"));
            Err(CommandError::Text(format!("ERR Rewriting config file: {reason}")))
        }
    }
}
