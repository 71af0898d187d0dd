//! CONFIG REWRITE: determines the effective configuration to persist. `config::server::rewrite` edits the
//! text, and the `ConfigApplier` replaces the file.

use super::config::Surroundings;
use crate::commands::CommandError;
use crate::config::server::rewrite::word;
use crate::config::server::{Reader, ServerConfig};
use crate::server::replication::Role;
use crate::server::{Level, Server};
use crate::session::acl::Acl;
use std::borrow::Cow;

/// Returns the ACL text that `config` produces, with and without its `user` lines.
fn users_of(config: &ServerConfig) -> Result<(String, String), String> {
    let mut acl = Acl::beginning_with_channels(config.stock.channels_open);
    let password = config.requirepass.as_ref().map(|secret| secret.expose().as_bytes());
    if password.is_some() {
        acl.set_default_password(password);
    }
    let plain = acl.text();
    acl.define(config.users.iter().map(crate::config::Secret::expose))?;
    Ok((acl.text(), plain))
}

impl Server {
    /// The effective configuration: `replicaof` reflects the current role, which can change at run time.
    pub(in crate::server) fn config_in_force(&self) -> Cow<'_, ServerConfig> {
        let replicaof = match &self.replication.role {
            Role::Master => None,
            Role::Replica(upstream) => Some(&upstream.master),
            Role::Awaiting => return Cow::Borrowed(&self.config),
        };
        if self.config.replicaof.as_ref() == replicaof {
            return Cow::Borrowed(&self.config);
        }
        Cow::Owned(ServerConfig { replicaof: replicaof.cloned(), ..self.config.clone() })
    }

    fn rewritten(&self, text: &str, read: &Reader<'_>) -> Result<String, String> {
        let config = self.config_in_force();
        // Use the effective password, wherever it was set.
        let mut said = ServerConfig::said_by(text, read);
        said.requirepass.clone_from(&config.requirepass);
        let acl = &self.hub.auth.acl;
        let in_force = acl.text();
        let users: Option<Vec<String>> = match users_of(&said) {
            _ if config.aclfile.is_some() => None,
            Ok((text, _)) if text == in_force => None,
            known => {
                let plain = known.map_or_else(|_| String::new(), |(_, plain)| plain);
                let lines = in_force.lines().filter(|line| !plain.lines().any(|known| known == *line));
                Some(lines.map(|line| line.split(' ').map(word).collect::<Vec<_>>().join(" ")).collect())
            }
        };
        let new = config.rewrite(text, read, users.as_deref())?;
        // Users from an included file would be defined twice.
        match users_of(&ServerConfig::said_by(&new, read)) {
            Err(why) if users.is_some() => Err(format!("{why}; keep users in one file")),
            _ => Ok(new),
        }
    }

    pub(super) fn rewrite_config(&mut self, surroundings: &dyn Surroundings) -> Result<(), CommandError> {
        let edited = surroundings.edit_file(&|text: &str, read: &Reader<'_>| self.rewritten(text, read));
        match edited {
            Ok(()) => {
                self.log(Level::Info, "CONFIG REWRITE: the configuration file was updated");
                let replicaof = self.config_in_force().replicaof.clone();
                self.actions.push(crate::server::Action::RoleConfigured(replicaof));
                Ok(())
            }
            Err(why) => {
                self.log(Level::Warning, format!("CONFIG REWRITE failed: {why}"));
                Err(CommandError::Text(format!("ERR Rewriting config file: {why}")))
            }
        }
    }
}
